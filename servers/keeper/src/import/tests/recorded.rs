//! Files that real servers have written, in a folder for each version. Only the padding of the logs is shortened.
//!
//! Each server got the same requests below `/early`, and after a restart below `/late`. The data of the
//! ephemeral znode `held` is the password that its client has received.

use std::fs;

use crate::core::txn::ZnodeOwner;
use crate::import::files::{self, Files};
use crate::import::log::{LogReader, Record};
use crate::import::recover::recover;
use crate::import::{Checks, Source, snapshot, txn};

const CHECKS: Checks = Checks { compares_digest: true, requires_log: true, has_other_voters: false };

fn versions() -> Vec<Files> {
    let folders = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/zookeeper")).expect("listed");
    let source = |it: fs::DirEntry| Source { data_dir: it.path(), log_dir: it.path(), checks: CHECKS };
    folders.map(|folder| Files::list(&source(folder.expect("listed"))).expect("listed")).collect()
}

#[test]
fn each_version_gives_its_znodes_and_passwords_from_a_snapshot_and_from_the_log() {
    for mut files in versions() {
        let read = |files: &Files| recover(files, CHECKS).expect("accepted").expect("it has data").tree;
        let tree = read(&files);
        for root in ["/early", "/late"] {
            let node = |name: &str| tree.get(&format!("{root}{name}")).expect("it exists");
            assert_eq!(node("").children().collect::<Vec<_>>(), ["container", "held", "ttl", "ü"]);
            assert_eq!((node("").creations(), &*node("").acl()[0].id.scheme), (5, "digest"));
            assert_eq!(
                (node("/container").owner(), node("/ttl").owner()),
                (ZnodeOwner::Container, ZnodeOwner::Ttl(3000))
            );
            let session = tree.session(node("/held").stat().ephemeral_owner).expect("it is alive");
            assert_eq!(node("/held").data.as_deref(), Some(&session.password[..]));
        }
        files.snapshots.truncate(1);
        assert_eq!(read(&files), tree, "{files:?}");
    }
}

/// A kill can make any transaction the last one.
#[test]
fn the_digest_matches_after_every_transaction() {
    let mut compared = 0;
    for Files { snapshots, logs, .. } in versions() {
        let first = files::open(&snapshots[0].path).expect("opened");
        let mut image = snapshot::read(first, snapshots[0].compression()).expect("intact").image;
        for log in logs {
            let mut reader = LogReader::new(files::open(&log.path).expect("opened")).expect("a log");
            while let Record::Txn(bytes) = reader.record().expect("intact") {
                let (txn, digest) = txn::decode(&bytes).expect("a transaction");
                assert!(image.replay(&txn), "{log:?}: {txn:?}");
                assert!(digest.is_none_or(|digest| digest.check(&image).is_ok()), "{log:?}: {txn:?}");
                compared += usize::from(digest.is_some());
            }
        }
    }
    assert!(compared > 50, "only {compared} digests");
}

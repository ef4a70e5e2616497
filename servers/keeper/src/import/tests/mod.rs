//! Imports of directories that are intact, torn, or damaged.

mod recorded;
pub(super) mod writer;

use std::fs;

use tempfile::TempDir;

use self::writer::{History, PADDING, compressed, encoded, jute, log_of, sealed};
use super::error::Problem;
use super::snapshot::Compression;
use super::*;
use crate::core::ensemble::{Obstacle, Provenance};
use crate::core::txn::{Change, Txn};
use crate::server::Server;
use crate::storage::Old;

pub(super) const COMPRESSIONS: [Compression; 3] = [Compression::None, Compression::Gzip, Compression::Snappy];

struct ZooKeeper {
    source: Source,
    _directory: TempDir,
}

impl ZooKeeper {
    fn with(files: &[(&str, &[u8])]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let checks = Checks { compares_digest: true, requires_log: true, has_other_voters: false };
        let source = Source { data_dir: directory.path().into(), log_dir: directory.path().into(), checks };
        let made = Self { source, _directory: directory };
        fs::create_dir(made.path("")).expect("created");
        files.iter().for_each(|(name, bytes)| made.write(name, bytes));
        made
    }

    fn of(history: &History) -> Self {
        Self::with(&[("snapshot.0", &history.snapshot(0, 0)), ("log.1", &log_of(&history.txns))])
    }

    fn path(&self, name: &str) -> PathBuf {
        self.source.data_dir.join(files::FOLDER).join(name)
    }

    /// Some file systems sync a file that is overwritten, so it is removed first.
    fn write(&self, name: &str, bytes: &[u8]) {
        let _ = fs::remove_file(self.path(name));
        fs::write(self.path(name), bytes).expect("written");
    }

    fn recover(&self) -> Result<Option<Recovered>, ImportError> {
        recover::recover(&Files::list(&self.source)?, self.source.checks)
    }

    #[track_caller]
    fn tree(&self) -> Tree {
        self.recover().expect("accepted").expect("it has data").tree
    }

    #[track_caller]
    fn assert_refused(&self, words: &str) {
        let error = self.recover().expect_err("refused").to_string();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn a_fuzzy_snapshot_and_its_log_give_the_exact_tree() {
    for seed in 0..300 {
        let history = History::random(seed as u64, 70);
        let name = ["snapshot.20", "snapshot.20.gz", "snapshot.20.snappy"][seed % 3];
        let snapshot = compressed(&history.snapshot(0x20, seed % 7), COMPRESSIONS[seed % 3]);
        let (older, newer) = (log_of(&history.txns[0x10..0x22]), log_of(&history.txns[0x22..]));
        let tree = ZooKeeper::with(&[(name, &snapshot), ("log.11", &older), ("log.23", &newer)]).tree();
        tree.check_invariants();
        assert_eq!(tree, history.trees[70], "seed {seed}");
    }
}

#[test]
fn a_torn_last_record_is_dropped_but_a_cut_one_is_refused() {
    let history = History::random(1, 9);
    let (zookeeper, log) = (ZooKeeper::of(&history), log_of(&history.txns));
    let start = log_of(&history.txns[..8]).len() - PADDING;
    for end in start..log.len() - PADDING {
        zookeeper.write("log.1", &[&log[..end], &[0; PADDING]].concat());
        assert_eq!(zookeeper.tree(), history.trees[8], "torn at {end}");
        if log[start..end].iter().any(|byte| *byte != 0) {
            zookeeper.write("log.1", &log[..end]);
            zookeeper.assert_refused("log.1 is truncated");
        }
    }
}

#[test]
fn every_flipped_bit_of_a_record_is_refused() {
    let history = History::random(2, 4);
    let (zookeeper, log) = (ZooKeeper::of(&history), log_of(&history.txns));
    for bit in 16 * 8..(log.len() - PADDING) * 8 {
        let mut damaged = log.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        zookeeper.write("log.1", &damaged);
        zookeeper.assert_refused("log.1 is ");
    }
}

#[test]
fn every_prefix_of_a_snapshot_is_unfinished_and_every_changed_byte_is_noticed() {
    let plain = History::random(3, 20).snapshot(20, 0);
    for compression in COMPRESSIONS {
        let bytes = compressed(&plain, compression);
        for end in 0..bytes.len() {
            let read = snapshot::read(&bytes[..end], compression);
            assert!(matches!(read, Err(Problem::Truncated)), "{compression:?} to {end}: {read:?}");
        }
    }
    for at in 0..plain.len() {
        let mut damaged = plain.clone();
        damaged[at] ^= 4;
        assert!(snapshot::read(&damaged[..], Compression::None).is_err(), "byte {at}");
    }
}

#[test]
fn an_unfinished_snapshot_is_skipped_only_if_the_log_replaces_it() {
    let history = History::random(4, 20);
    let zookeeper = ZooKeeper::of(&history);
    zookeeper.write("snapshot.9", &history.snapshot(9, 0)[..100]);
    assert_eq!(zookeeper.tree(), history.trees[20]);
    zookeeper.write("log.1", &log_of(&history.txns[..8]));
    zookeeper.assert_refused("snapshot.9 needs the log up to zxid 0x9");
}

#[test]
fn missing_files_are_refused() {
    let history = History::random(5, 60);
    let (first, start) = (history.snapshot(0, 0), log_of(&history.txns[..4]));
    ZooKeeper::with(&[("snapshot.0", &first), ("log.1", &start), ("log.6", &log_of(&history.txns[5..]))])
        .assert_refused("log.6 continues with zxid 0x6, but the data before it ends at 0x4");
    ZooKeeper::with(&[("snapshot.4", &history.snapshot(4, 20)), ("log.1", &start)])
        .assert_refused("snapshot.4 needs the log");
    ZooKeeper::with(&[("log.1", &start)]).assert_refused("version-2 has no snapshot");
    let mut bare = ZooKeeper::with(&[("snapshot.9", &history.snapshot(9, 0))]);
    bare.assert_refused("version-2 has no transaction log");
    bare.source.checks.requires_log = false;
    assert_eq!(bare.tree(), history.trees[9]);
    let never_joined = ZooKeeper::with(&[("snapshot.0", &first), ("currentEpoch", b"0")]);
    assert!(never_joined.recover().expect("accepted").is_none());
}

#[test]
fn a_long_record_can_be_torn_beyond_the_padding() {
    let mut history = History::random(1, 3);
    history.txns[2].change =
        Change::SetData { path: "/".into(), data: Some(vec![1; 9000].into()), version: 1 };
    let (zookeeper, log) = (ZooKeeper::of(&history), log_of(&history.txns));
    let prefix_end = log_of(&history.txns[..2]).len() - PADDING + 12;
    for torn in [&log[..log.len() - PADDING - 1], &[&log[..prefix_end], &[0; 5000]].concat()] {
        zookeeper.write("log.1", torn);
        assert_eq!(zookeeper.tree(), history.trees[2]);
    }
    for end in [0, 16, 8000] {
        zookeeper.write("log.1", &log[..end]);
        zookeeper.assert_refused("log.1 is truncated");
    }
}

#[test]
fn the_log_of_a_member_may_lag_behind_its_snapshot_but_not_be_missing() {
    let history = History::random(5, 60);
    let mut zookeeper = ZooKeeper::of(&history);
    zookeeper.write("log.1", &log_of(&history.txns[..8]));
    zookeeper.write("snapshot.8", &history.snapshot(8, 20));
    zookeeper.source.checks.has_other_voters = true;
    zookeeper.assert_refused("snapshot.8 needs the log");
    zookeeper.write("log.9", &log_of(&history.txns[8..10]));
    assert_eq!(zookeeper.tree(), history.trees[10]);
    zookeeper.source.checks.has_other_voters = false;
    zookeeper.assert_refused("snapshot.8 needs the log");
}

#[test]
fn a_later_epoch_does_not_hide_the_missing_end_of_an_earlier_one() {
    let history = History::random(5, 60);
    let zookeeper = ZooKeeper::of(&history);
    let later: Vec<_> = history.txns[30..]
        .iter()
        .zip((1 << 32) + 1..)
        .map(|(txn, zxid)| Txn { zxid, ..txn.clone() })
        .collect();
    zookeeper.write("log.100000001", &log_of(&later));
    zookeeper.write("log.1", &log_of(&history.txns[..30]));
    assert_eq!(zookeeper.tree().len(), history.trees[60].len());
    zookeeper.write("log.1", &log_of(&history.txns[..2]));
    zookeeper.assert_refused("log.100000001 has the transaction");
    zookeeper.write("log.100000001", &log_of(&[Txn { change: Change::Check, ..later[0].clone() }]));
    zookeeper.write("snapshot.9", b"");
    zookeeper.assert_refused("snapshot.9 needs the log up to zxid 0x9, which ends at 0x2");
}

#[test]
fn unknown_versions_and_wrong_digests_are_refused() {
    let history = History::random(6, 9);
    for name in ["snapshot.0", "log.1"] {
        let zookeeper = ZooKeeper::of(&history);
        let mut bytes = fs::read(zookeeper.path(name)).expect("read");
        bytes[7] = 3;
        zookeeper.write(name, &bytes);
        zookeeper.assert_refused(&format!("{name} has the unknown format version 3"));
    }
    let mut zookeeper = ZooKeeper::of(&history);
    for (version, words) in [(2, "a digest at zxid 0x9"), (3, "the unknown digest version 3")] {
        let digest = jute(|out| _ = out.long(9).int(version).long(1));
        zookeeper.write("snapshot.9", &sealed([history.snapshot(9, 0), digest].concat()));
        zookeeper.assert_refused(&format!("snapshot.9 has {words}"));
    }
    zookeeper.source.checks.compares_digest = false;
    assert_eq!(zookeeper.tree(), history.trees[9]);
}

#[test]
fn the_current_epoch_ranks_a_server_and_new_zxids_follow_the_accepted_one() {
    let history = History::random(7, 3);
    let zookeeper = ZooKeeper::of(&history);
    zookeeper.write("log.200000001", &log_of(&[Txn { zxid: 0x2_0000_0001, ..history.txns[0].clone() }]));
    zookeeper.write("currentEpoch", b"4");
    zookeeper.write("acceptedEpoch", b"6");
    let Recovered { tree, epoch, zxid } = zookeeper.recover().expect("accepted").expect("it has data");
    assert_eq!((epoch, zxid, tree.last_zxid()), (4, 0x2_0000_0001, 7 << 32));
}

#[test]
fn the_close_of_a_session_may_have_paths_and_a_digest() {
    let close =
        |ephemerals| Txn { zxid: 5, session: 1, time_ms: 0, change: Change::CloseSession { ephemerals } };
    // This list is as long as a digest.
    let listed = close(vec!["/abc".into()]);
    let bytes = encoded(&listed);
    for (bytes, expected) in [(&bytes[..], listed), (&bytes[..32], close(Vec::new()))] {
        assert_eq!(txn::decode(bytes).expect("decoded"), (expected.clone(), None));
        let (txn, digest) = txn::decode(&jute(|out| _ = out.raw(bytes).int(2).long(9))).expect("decoded");
        assert_eq!((txn, digest.map(|digest| digest.sum)), (expected, Some(9)));
    }
}

#[tokio::test]
async fn the_import_is_repeated_until_the_keeper_has_served_and_later_changes_are_refused() {
    let history = History::random(8, 9);
    let zookeeper = ZooKeeper::of(&history);
    let Source { data_dir, log_dir, .. } = &zookeeper.source;
    let config = Config { port: 0, ..Config::new(own_directory(data_dir, log_dir).expect("taken over")) };
    let prepare = || prepare(&zookeeper.source, &config);
    let writer = fs::File::options().append(true).open(zookeeper.path("log.1")).expect("opened");
    assert!(matches!(prepare(), Err(ImportError::Running { .. })));
    drop(writer);
    for length in [5, 8] {
        zookeeper.write("log.1", &log_of(&history.txns[..length]));
        prepare().expect("imported");
    }
    Server::start(config.clone()).await.expect("started").stop().await.expect("stopped");
    prepare().expect("nothing has changed");
    zookeeper.write("log.1", &log_of(&history.txns));
    assert!(matches!(prepare(), Err(ImportError::Diverged { path, .. }) if path.ends_with("log.1")));
    fs::remove_dir_all(zookeeper.path("")).expect("removed");
    prepare().expect("the files of ZooKeeper may be deleted");
    assert_eq!(own_directory(data_dir, log_dir), Some(config.data_dir));
}

#[tokio::test]
async fn a_server_that_has_set_its_data_aside_does_not_import_again() {
    let zookeeper = ZooKeeper::of(&History::random(8, 9));
    let Source { data_dir, log_dir, .. } = &zookeeper.source;
    let config = Config { port: 0, ..Config::new(own_directory(data_dir, log_dir).expect("taken over")) };
    prepare(&zookeeper.source, &config).expect("imported");
    Server::start(config.clone()).await.expect("started").stop().await.expect("stopped");
    let rejoining = Provenance { has_given_way: true, ..Provenance::default() };
    Directory::reset(&config.data_dir, &config.storage, 1, &rejoining, Old::Keep).expect("set aside");
    prepare(&zookeeper.source, &config).expect("nothing has changed");
    let Err(error) = Server::start(config).await else { panic!("it serves the tree from before the move") };
    assert!(error.to_string().contains(&Obstacle::NeedsList.to_string()), "{error}");
}

#[tokio::test]
async fn a_restored_backup_is_not_replaced_by_the_files_of_zookeeper() {
    let zookeeper = ZooKeeper::of(&History::random(8, 9));
    let Source { data_dir, log_dir, .. } = &zookeeper.source;
    let config = Config { port: 0, ..Config::new(own_directory(data_dir, log_dir).expect("taken over")) };
    Directory::seed(&config.data_dir, &config.storage, Tree::new(), (0, 0), Seed::Restore).expect("restored");
    prepare(&zookeeper.source, &config).expect("nothing is imported");
    assert!(Directory::is_restored(&config.data_dir).expect("readable"));
    Server::start(config.clone()).await.expect("started").stop().await.expect("stopped");
    prepare(&zookeeper.source, &config).expect("nothing has changed");
}

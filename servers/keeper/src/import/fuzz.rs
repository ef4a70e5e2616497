//! Fuzzes the readers of ZooKeeper's files.

use quorumkv_fuzzing::{Case, fuzz, peak_of};

use super::image::Image;
use super::log::{LogReader, Record};
use super::snapshot::{self, Compression};
use super::tests::COMPRESSIONS;
use super::tests::writer::{History, compressed, encoded, jute, log_of, sealed};
use super::txn;
use crate::core::tree::{self, Tree};
use crate::wire::{op, path};

/// The length of a snapshot's seal.
const SEAL_BYTES: usize = 13;

/// Whatever is imported must be a valid tree, which the keeper can store and load.
fn check(image: Image) {
    let Ok(tree) = image.into_tree(1) else { return };
    tree.check_invariants();
    assert_eq!(Tree::decode(&mut &tree::fuzz::encoded(&tree)[..]).expect("it loads"), tree);
}

/// A snapshot with quotas, and with each trailer of later versions: a digest, the last zxid, and both.
fn snapshots_with_trailers() -> Vec<Vec<u8>> {
    let tree = tree::fuzz::samples().pop().expect("there are some");
    let plain = History { txns: Vec::new(), trees: vec![tree] }.snapshot(0, 0);
    let (digest, last_zxid) = (jute(|out| _ = out.long(9).int(2).long(7)), jute(|out| _ = out.long(9)));
    let append = |bytes: &[u8], trailer: &[u8]| sealed([bytes, trailer].concat());
    let with_digest = append(&plain, &digest);
    vec![append(&plain, &last_zxid), append(&with_digest, &last_zxid), with_digest]
}

/// The transactions that a [`History`] lacks, each without and with a digest.
fn rare_txns() -> Vec<Vec<u8>> {
    let check = jute(|out| _ = out.string("/a").int(1));
    let changes = [
        jute(|out| _ = out.int(op::CLOSE_SESSION)),
        jute(|out| _ = out.int(op::DELETE_CONTAINER).string("/a")),
        jute(|out| _ = out.int(op::RECONFIG).string(path::CONFIG).string("server.1=a:1:2").int(-1)),
        jute(|out| _ = out.int(op::MULTI).length(1).int(op::CHECK).buffer(Some(&check))),
        jute(|out| _ = out.int(op::MULTI).length(1).int(op::ERROR).buffer(Some(&[0; 4]))),
    ];
    let (header, digest) =
        (jute(|out| _ = out.long(5).int(1).long(31).long(310)), jute(|out| _ = out.int(2).long(7)));
    changes
        .iter()
        .flat_map(|change| [[&header[..], change].concat(), [&header[..], change, &digest].concat()])
        .collect()
}

/// Odd flavours get a correct checksum, to reach the code behind it.
#[test]
fn zookeeper_snapshot() {
    let plain = History::random(1, 30).snapshot(30, 0);
    let mut samples = snapshots_with_trailers();
    samples.extend(COMPRESSIONS.map(|it| compressed(&plain, it)));
    fuzz!(samples, |case: &mut Case| {
        if case.flavour % 2 == 1 {
            case.bytes = sealed(case.bytes[..case.bytes.len().saturating_sub(SEAL_BYTES)].to_vec());
        }
        for compression in COMPRESSIONS {
            let (read, taken) = peak_of(|| snapshot::read(&case.bytes[..], compression));
            // Deflate expands by a factor of up to 1032.
            let expanded = case.bytes.len() * if compression == Compression::None { 1 } else { 1032 };
            assert!(taken <= 32 * expanded + (2 << 20), "allocated {taken}");
            if let Ok(snapshot) = read {
                check(snapshot.image);
            }
        }
    });
}

#[test]
fn zookeeper_log() {
    fuzz!(History::random(2, 20).txns.chunks(5).map(log_of).collect(), |case: &mut Case| {
        let ((), taken) = peak_of(|| {
            let Ok(mut reader) = LogReader::new(&case.bytes[..]) else { return };
            while let Ok(Record::Txn(_)) = reader.record() {}
        });
        assert!(taken <= 4 * case.bytes.len() + (128 << 10), "allocated {taken}");
    });
}

#[test]
fn zookeeper_txn() {
    let history = History::random(3, 60);
    let base = history.snapshot(30, 0);
    fuzz!(history.txns.iter().map(encoded).chain(rare_txns()).collect(), |case: &mut Case| {
        let (decoded, taken) = peak_of(|| txn::decode(&case.bytes));
        assert!(taken <= 64 * case.bytes.len() + 4096, "allocated {taken}");
        let Ok((txn, _)) = decoded else { return };
        let mut image = snapshot::read(&base[..], Compression::None).expect("it is intact").image;
        image.replay(&txn);
        check(image);
    });
}

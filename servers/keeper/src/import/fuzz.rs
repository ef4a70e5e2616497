//! Fuzzes the readers of ZooKeeper's files.

use quorumkv_fuzzing::{Case, fuzz, peak_of};

use super::image::Image;
use super::log::{LogReader, Record};
use super::snapshot::{self, Compression};
use super::tests::COMPRESSIONS;
use super::tests::writer::{History, compressed, encoded, log_of, sealed};
use super::txn;
use crate::core::tree::{self, Tree};

/// The length of a snapshot's seal.
const SEAL_BYTES: usize = 13;

/// Whatever is imported must be a valid tree, which the keeper can store and load.
fn check(image: Image) {
    let Ok(tree) = image.into_tree(1) else { return };
    tree.check_invariants();
    assert_eq!(Tree::decode(&mut &tree::fuzz::encoded(&tree)[..]).expect("it loads"), tree);
}

/// Odd flavours get a correct checksum, to reach the code behind it.
#[test]
fn zookeeper_snapshot() {
    let plain = History::random(1, 30).snapshot(30, 0);
    fuzz!(COMPRESSIONS.map(|it| compressed(&plain, it)).to_vec(), |case: &mut Case| {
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
    fuzz!(history.txns.iter().map(encoded).collect(), |case: &mut Case| {
        let (decoded, taken) = peak_of(|| txn::decode(&case.bytes));
        assert!(taken <= 64 * case.bytes.len() + 4096, "allocated {taken}");
        let Ok((txn, _)) = decoded else { return };
        let mut image = snapshot::read(&base[..], Compression::None).expect("it is intact").image;
        image.replay(&txn);
        check(image);
    });
}

//! Fuzzes the reader of backups.

use std::io::Cursor;

use quorumkv_fuzzing::{Case, fuzz, peak_of};

use super::file::{FORMAT, MAGIC, decode};
use crate::core::tree::Tree;
use crate::core::tree::fuzz::{encoded, samples};

fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes
}

fn file_of(tree: &Tree) -> Vec<u8> {
    sealed([&MAGIC[..], &FORMAT.to_be_bytes(), &encoded(tree)].concat())
}

/// Only the exact file of a tree is accepted. Odd flavours get a correct checksum, to reach the code behind it.
#[test]
fn backup_file() {
    fuzz!(samples().iter().map(file_of).collect(), |case: &mut Case| {
        if case.flavour % 2 == 1 {
            case.bytes = sealed(case.bytes[..case.bytes.len().saturating_sub(4)].to_vec());
        }
        let (decoded, taken) = peak_of(|| decode(Cursor::new(&case.bytes)));
        assert!(taken <= 256 * case.bytes.len() + (128 << 10), "allocated {taken}");
        if let Ok(tree) = decoded {
            assert_eq!(file_of(&tree), case.bytes);
        }
    });
}

//! Tells damage from a bad read.

use std::io;
use std::path::{Path, PathBuf};

use quorumkv_mutants::mutant;

use crate::error::{Error, Result};

/// The most reads after the first one.
const MAX_REREADS: usize = 4;

/// Reads bytes and checks them. They count as damaged only if two reads in a row return the same wrong bytes.
#[inline]
pub(crate) fn read_checked<T>(
    path: impl FnOnce() -> PathBuf,
    read: impl Fn() -> Result<Vec<u8>>,
    check: impl Fn(Vec<u8>) -> Result<T>,
) -> Result<T> {
    match read().and_then(&check) {
        Err(Error::Damaged { .. } | Error::Unreadable { .. }) if mutant!(FirstBadReadIsDamage => false, else true) => {
            reread(&path(), &read, &check)
        }
        result => result,
    }
}

#[cold]
fn reread<T>(
    path: &Path,
    read: &dyn Fn() -> Result<Vec<u8>>,
    check: &dyn Fn(Vec<u8>) -> Result<T>,
) -> Result<T> {
    let mut previous = None;
    for _ in 0..MAX_REREADS {
        let bytes = read()?;
        match check(bytes.clone()) {
            Err(_) if previous.as_ref() != Some(&bytes) => previous = Some(bytes),
            result => return result,
        }
    }
    Err(Error::unreadable(path)(io::Error::other("each read returns other bytes")))
}

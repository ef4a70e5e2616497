//! What ZooKeeper's snapshots and logs have in common, and the limits of their readers.

use std::io::{self, Read};
use std::sync::Arc;

use super::error::Problem;
use crate::wire::jute::Decoder;
use crate::wire::{Acl, Id, path};

/// The maximum length of a transaction, and of a field in a snapshot.
pub(super) const MAX_RECORD_BYTES: usize = 64 << 20;

/// The maximum number of znodes, of sessions and of ACLs in a snapshot.
pub(super) const MAX_ITEMS: usize = 100_000_000;

/// The maximum number of entries in one ACL.
pub(super) const MAX_ACL_ENTRIES: usize = 1 << 16;

/// The maximum allocation ahead of the bytes read.
const MAX_UNREAD_BYTES: usize = 64 << 10;

/// The only version of both formats.
const VERSION: i32 = 2;

/// Checks the start of a file: its magic number, its version, and a database id that has no meaning.
pub(super) fn check_header(header: &[u8; 16], magic: [u8; 4]) -> Result<(), Problem> {
    let rest = header.strip_prefix(&magic).ok_or_else(|| Problem::damaged("its magic number is wrong"))?;
    match Decoder::new(rest).int()? {
        VERSION => Ok(()),
        other => Err(Problem::Unknown { what: "format version", number: other.into() }),
    }
}

/// Checks a length or a count.
pub(super) fn bounded(what: &str, number: i32, limit: usize) -> Result<usize, Problem> {
    match usize::try_from(number) {
        Ok(found) if found <= limit => Ok(found),
        Ok(found) => Err(Problem::Limit { what: what.to_owned(), found, limit }),
        Err(_) => Err(Problem::Damaged(format!("{what} is negative"))),
    }
}

pub(super) fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut array = [0; N];
    input.read_exact(&mut array)?;
    Ok(array)
}

/// Reads `length` bytes, or fewer at the end of the input. Memory grows only with the bytes that arrive.
pub(super) fn read_at_most(input: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length.min(MAX_UNREAD_BYTES));
    input.take(length as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Reads exactly `length` bytes.
pub(super) fn read_bytes(input: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let bytes = read_at_most(input, length)?;
    if bytes.len() == length { Ok(bytes) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Checks a stored path. The empty one is the root.
pub(super) fn znode_path(bytes: Option<&[u8]>) -> Result<Arc<str>, Problem> {
    match bytes.map(str::from_utf8) {
        Some(Ok("")) => Ok(path::ROOT.into()),
        Some(Ok(text)) => {
            path::validate(text).map(|()| text.into()).map_err(|error| Problem::Damaged(error.to_string()))
        }
        Some(Err(_)) | None => Err(Problem::damaged("a path is not text")),
    }
}

/// An entry of an ACL. Like Java, this replaces bytes that are not UTF-8.
pub(super) fn acl_entry(permissions: i32, scheme: Option<&[u8]>, id: Option<&[u8]>) -> Acl {
    let [scheme, id] = [scheme, id].map(|bytes| String::from_utf8_lossy(bytes.unwrap_or_default()));
    Acl { permissions, id: Id::new(scheme, id) }
}

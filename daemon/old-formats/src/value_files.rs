//! Reads the large values of a database of the formats 2 to 5, which are in the files of `values/`.
//!
//! A record with the flag 0x80 has a pointer in place of its value: the number of a file u64, the offset u64, the length
//! there u32, the value's length u32, and the CRC32C there u32. Unequal lengths mean LZ4.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{Buf, Bytes};
use kvd_state::OpenStateError;
use kvd_state::conversion::{ConversionError, Malformed};

use crate::error::classify;

const IN_VALUE_FILE: u8 = 0x80;
const POINTER_LENGTH: usize = 28;

/// One byte of an LZ4 block stands for at most this many.
const MAX_LZ4_RATIO: u64 = 255;

pub(crate) fn has_pointer(record: &[u8]) -> bool {
    record.first().is_some_and(|flags| flags & IN_VALUE_FILE != 0)
}

/// Replaces the pointer at the end of a record with its value.
pub(crate) fn resolve(database: &Path, record: &[u8]) -> Result<Bytes, ConversionError> {
    let parts = record.split_last_chunk::<POINTER_LENGTH>();
    let Some(([flags, header @ ..], pointer)) = parts else { return Err(Malformed("a pointer").into()) };
    let mut pointer = &pointer[..];
    let (path, offset) = (database.join("values").join(pointer.get_u64().to_string()), pointer.get_u64());
    let (length, value_length, checksum) = (pointer.get_u32(), pointer.get_u32(), pointer.get_u32());
    let damaged = |problem| ConversionError::from(OpenStateError::Damaged { path: path.clone(), problem });
    let mut value = read(&path, offset, length).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => damaged("it is missing"),
        io::ErrorKind::UnexpectedEof => damaged("it is truncated"),
        _ => classify(error.into()),
    })?;
    if crc32c::crc32c(&value) != checksum {
        return Err(damaged("a value does not match its checksum"));
    }
    if length != value_length {
        let is_possible = u64::from(value_length) <= MAX_LZ4_RATIO * u64::from(length);
        let decompressed =
            is_possible.then(|| lz4_flex::block::decompress(&value, value_length as usize).ok());
        let whole = decompressed.flatten().filter(|value| value.len() == value_length as usize);
        value = whole.ok_or_else(|| damaged("a value is malformed"))?;
    }
    Ok([&[flags & !IN_VALUE_FILE], header, &value].concat().into())
}

/// Allocates no more than the file has.
fn read(path: &Path, offset: u64, length: u32) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if offset.saturating_add(length.into()) > file.metadata()?.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut bytes = vec![0; length as usize];
    file.read_exact_at(&mut bytes, offset)?;
    Ok(bytes)
}

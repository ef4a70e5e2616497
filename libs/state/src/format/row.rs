//! The rows of keys, which `data` and `past` hold, and the places of their large values.

use bytes::{Buf, BufMut, Bytes};
use fjall::Slice;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::{EntryId, LeaseId, Version};

use super::{ID_LENGTH, Malformed, NUMBER, id_bytes, joined, split_id, take};
use crate::Record;

const POINTER_LENGTH: usize = 2 * NUMBER + 3 * size_of::<u32>();
const MAX_HEADER_LENGTH: usize = ID_LENGTH + 3 * NUMBER;

// Flags in the first byte of a row. No epoch's counter comes near them.
const IN_VALUE_FILE: u8 = 0x80;
const HAS_UPDATES: u8 = 0x40;
const HAS_LEASE: u8 = 0x20;
const FLAGS: u8 = IN_VALUE_FILE | HAS_UPDATES | HAS_LEASE;

/// One version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DataRow {
    /// The entry that wrote it.
    pub(crate) id: EntryId,
    pub(crate) meta: KeyMeta,
    pub(crate) value: StoredValue,
}

/// The value of a row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StoredValue {
    Inline(Bytes),
    InFile(ValuePointer),
}

/// The location of a [large value](crate::values).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ValuePointer {
    pub(crate) file: u64,
    pub(crate) offset: u64,
    /// The bytes in the file. If there are fewer than the value has, they are compressed (LZ4).
    pub(crate) length: u32,
    pub(crate) value_length: u32,
    /// CRC32C of the bytes in the file.
    pub(crate) checksum: u32,
}

/// A key of the keyspace `places`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Place {
    pub(crate) file: u64,
    pub(crate) offset: u64,
    /// The version that replaced the value's row, which is then in `past`.
    pub(crate) replaced: Option<Version>,
}

impl DataRow {
    /// Decodes a row. An inline value shares the memory of the stored bytes.
    pub(crate) fn decode(mut stored: Bytes) -> Result<Self, Malformed> {
        let (id, meta, flags, rest) = split_header(&stored).ok_or(Malformed("a record"))?;
        let value = if flags & IN_VALUE_FILE == 0 {
            let header = stored.len() - rest.len();
            stored.advance(header);
            StoredValue::Inline(stored)
        } else {
            StoredValue::InFile(decode_pointer(rest).ok_or(Malformed("a place"))?)
        };
        Ok(Self { id, meta, value })
    }

    /// Decodes a row that was read from the database.
    pub(crate) fn read(stored: Slice) -> Result<Self, Malformed> {
        Self::decode(Bytes::from_owner(stored))
    }

    pub(crate) fn encode(&self) -> Slice {
        match &self.value {
            StoredValue::Inline(value) => record_value(self.id, self.meta, value),
            StoredValue::InFile(pointer) => pointer_value(self.id, self.meta, pointer),
        }
    }

    pub(crate) const fn pointer(&self) -> Option<ValuePointer> {
        match self.value {
            StoredValue::Inline(_) => None,
            StoredValue::InFile(pointer) => Some(pointer),
        }
    }

    /// The length of the row with its value inline, which is the same on all nodes.
    pub(crate) fn inline_length(&self) -> usize {
        let value = match &self.value {
            StoredValue::Inline(value) => value.len(),
            StoredValue::InFile(pointer) => pointer.value_length as usize,
        };
        header(self.id, self.meta, 0).1 + value
    }
}

impl From<Record> for DataRow {
    fn from(Record { id, meta, value, .. }: Record) -> Self {
        Self { id, meta, value: StoredValue::Inline(value) }
    }
}

impl ValuePointer {
    /// Its key in `places`, for a row that was `replaced` or is current.
    pub(crate) const fn place(&self, replaced: Option<Version>) -> Place {
        Place { file: self.file, offset: self.offset, replaced }
    }
}

impl Place {
    /// The first possible key at an offset of a file.
    pub(crate) fn first_at(file: u64, offset: u64) -> Slice {
        Self { file, offset, replaced: None }.encode()
    }

    pub(crate) fn encode(self) -> Slice {
        let numbers = [self.file, self.offset].into_iter().chain(self.replaced.map(Version::get));
        Vec::from_iter(numbers.flat_map(u64::to_be_bytes)).into()
    }

    pub(crate) fn decode(mut key: &[u8]) -> Option<Self> {
        let (file, offset, replaced) = (take(&mut key)?, take(&mut key)?, take(&mut key).map(Version::new));
        key.is_empty().then_some(Self { file, offset, replaced })
    }
}

/// Encodes a row with its value. That is copied, so that the database never holds on to the frame that it came
/// in.
pub(crate) fn record_value(id: EntryId, meta: KeyMeta, value: &[u8]) -> Slice {
    let (header, length) = header(id, meta, 0);
    joined(&header[..length], value)
}

/// Encodes a row whose value is in a file.
pub(crate) fn pointer_value(id: EntryId, meta: KeyMeta, pointer: &ValuePointer) -> Slice {
    let (header, length) = header(id, meta, IN_VALUE_FILE);
    let mut row = Vec::with_capacity(length + POINTER_LENGTH);
    row.put_slice(&header[..length]);
    row.put_u64(pointer.file);
    row.put_u64(pointer.offset);
    row.put_u32(pointer.length);
    row.put_u32(pointer.value_length);
    row.put_u32(pointer.checksum);
    row.into()
}

/// Whether the value of a stored row is in a file.
pub(crate) fn has_pointer(stored: &[u8]) -> bool {
    stored.first().is_some_and(|first| first & IN_VALUE_FILE != 0)
}

/// Decodes a row that must have its value inline. The record shares the memory of the stored bytes.
pub(crate) fn decode_record(stored: Bytes) -> Result<Record, Malformed> {
    match DataRow::decode(stored)? {
        DataRow { id, meta, value: StoredValue::Inline(value) } => Ok(Record::new(id, value).with_meta(meta)),
        DataRow { value: StoredValue::InFile(_), .. } => Err(Malformed("a record")),
    }
}

/// The bytes before the value, and their number.
fn header(id: EntryId, meta: KeyMeta, mut flags: u8) -> ([u8; MAX_HEADER_LENGTH], usize) {
    let mut header = [0; MAX_HEADER_LENGTH];
    let mut rest = &mut header[..];
    rest.put_slice(&id_bytes(id));
    if has_updates(meta) {
        flags |= HAS_UPDATES;
        rest.put_u64(meta.created.get());
        rest.put_u64(meta.updates);
    }
    if let Some(lease) = meta.lease {
        flags |= HAS_LEASE;
        rest.put_u64(lease.get());
    }
    let length = MAX_HEADER_LENGTH - rest.len();
    header[0] |= flags;
    (header, length)
}

fn split_header(stored: &[u8]) -> Option<(EntryId, KeyMeta, u8, &[u8])> {
    let (id, mut rest) = stored.split_first_chunk::<ID_LENGTH>()?;
    let (mut id, flags) = (*id, id[0] & FLAGS);
    id[0] &= !FLAGS;
    let mut meta = KeyMeta::default();
    if flags & HAS_UPDATES != 0 {
        (meta.created, meta.updates) = (Version::new(take(&mut rest)?), take(&mut rest)?);
    }
    if flags & HAS_LEASE != 0 {
        meta.lease = Some(LeaseId::new(take(&mut rest)?));
    }
    // Replicas compare bytes, so a row has only one encoding.
    let is_canonical = has_updates(meta) == (flags & HAS_UPDATES != 0);
    is_canonical.then_some((split_id(&id)?.0, meta, flags, rest))
}

fn has_updates(meta: KeyMeta) -> bool {
    meta.created != Version::ZERO || meta.updates != 0
}

fn decode_pointer(mut bytes: &[u8]) -> Option<ValuePointer> {
    (bytes.len() == POINTER_LENGTH).then(|| ValuePointer {
        file: bytes.get_u64(),
        offset: bytes.get_u64(),
        length: bytes.get_u32(),
        value_length: bytes.get_u32(),
        checksum: bytes.get_u32(),
    })
}

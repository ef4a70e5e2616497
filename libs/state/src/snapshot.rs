//! Splits the state into chunks, from which another node is restored.
//!
//! A chunk is a sequence of rows, keyspace by keyspace:
//!
//! | bytes | meaning |
//! |---|---|
//! | 1 | keyspace: 0 `data`, 1 `meta`, 2 `past`, 3 `changes` |
//! | 2 | length of the key |
//! | 4 | length of the value |
//! | | key, value, as [stored](super::format) |
//!
//! Rows have their values, never pointers. The dead rows of the history are left out, since each node removes
//! them at its own pace. The other keyspaces are derived from these.
//!
//! The last applied entry is not among the rows: it is the snapshot's identity. A cursor is the keyspace and
//! the key of the last row before it, so cursors grow from chunk to chunk; the empty one begins.

use std::ops::Bound;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use fjall::{Readable, Slice};
use quorumkv_protocol::peer::{Digest, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, Version};
use xxhash_rust::xxh3::Xxh3;

use crate::error::{ChunkError, ReadError};
use crate::format::{self, ChangeId, ChangeRow, DataRow, Malformed, MetaRow};
use crate::store::is_key;
use crate::{Record, State, Values, View};

const DATA: u8 = 0;
const META: u8 = 1;
const PAST: u8 = 2;
const CHANGES: u8 = 3;

/// Bytes before the key of a row.
const ROW_HEADER: usize = 1 + 2 + 4;

/// A snapshot of the state. Other nodes can copy it chunk by chunk while the state changes.
#[derive(Debug)]
pub struct SnapshotSource {
    view: View,
}

impl SnapshotSource {
    /// Takes a snapshot of `state`. As long as the snapshot exists, it keeps replaced values on the disk.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn open(state: &State) -> Result<Self, ReadError> {
        Ok(Self { view: state.view()? })
    }

    /// The last entry that the snapshot covers.
    #[must_use]
    pub fn identity(&self) -> EntryId {
        self.view.applied()
    }

    /// The number of the snapshot's database.
    #[must_use]
    pub fn database(&self) -> u64 {
        self.view.database()
    }

    /// The chunk that begins at `cursor`, which is empty or the `next` of the chunk before. Its data has at
    /// most `max_bytes`, or a single row.
    ///
    /// # Errors
    /// See [`ChunkError`].
    pub fn chunk(&self, cursor: &[u8], max_bytes: usize) -> Result<SnapshotChunk, ChunkError> {
        let mut data = BytesMut::new();
        let next = self.view.walk(cursor, max_bytes, |header, key, value| {
            data.reserve(header.len() + key.len() + value.len());
            data.put_slice(header);
            data.put_slice(key);
            data.put_slice(value);
        })?;
        let data = data.freeze();
        let cursor = Bytes::copy_from_slice(cursor);
        Ok(SnapshotChunk {
            position: SnapshotPosition { snapshot: self.identity(), cursor },
            next,
            checksum: crc32c::crc32c(&data),
            data,
        })
    }
}

impl View {
    /// Whether other replicas have the same rows at this version. The first configuration is in no entry, so a
    /// node that joined later and replays the log lacks it until the first change of members replaces it.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn is_comparable(&self) -> Result<bool, ReadError> {
        Ok(self.snapshot().get(self.store().meta(), format::CONFIGURATION)?.is_some())
    }

    /// The digest of the chunk that begins at `cursor`, and the cursor of the next one. The chunk is the same
    /// as that of a [`SnapshotSource`].
    ///
    /// # Errors
    /// See [`ChunkError`].
    pub fn digest(&self, cursor: &[u8], max_bytes: usize) -> Result<(Digest, Option<Bytes>), ChunkError> {
        let mut hash = Xxh3::new();
        let next = self.walk(cursor, max_bytes, |header, key, value| {
            hash.update(header);
            hash.update(key);
            hash.update(value);
        })?;
        Ok((Digest(hash.digest128()), next))
    }

    /// Calls `add` with the header, key and value of each row after `cursor`. Ends before the rows exceed
    /// `max_bytes`, but after one row at least. Returns the cursor to continue from; `None` if there are no
    /// more rows.
    fn walk(
        &self,
        cursor: &[u8],
        max_bytes: usize,
        add: impl FnMut(&[u8; ROW_HEADER], &[u8], &[u8]),
    ) -> Result<Option<Bytes>, ChunkError> {
        if self.has_recent() {
            return Err(ReadError::NoSpace.into());
        }
        let mut walk = Walk { length: 0, last: Bytes::copy_from_slice(cursor), max_bytes, add };
        let (first, after) = match cursor.split_first() {
            None => (DATA, cursor),
            Some((&keyspace, key)) if is_key_of(keyspace, key) => (keyspace, key),
            Some(_) => return Err(ChunkError::Cursor),
        };
        let last = if self.history_start().is_some() { CHANGES } else { META };
        for keyspace in first..=last {
            if !walk.fill(self, keyspace, if keyspace == first { after } else { &[] })? {
                return Ok(Some(walk.last));
            }
        }
        Ok(None)
    }

    /// The rows of a keyspace after a key that are part of a snapshot, and perhaps dead ones of `past`.
    fn replicated_rows(&self, keyspace: u8, after: &[u8]) -> fjall::Iter {
        let store = self.store();
        let (handle, first) = match keyspace {
            DATA => (store.data(), Bound::Unbounded),
            META => (store.meta(), Bound::Excluded(Slice::new(format::APPLIED))),
            PAST => (store.past(), Bound::Unbounded),
            _ => (store.changes(), Bound::Included(ChangeId::first_of(self.settings().compacted).encode())),
        };
        let begin = match &first {
            Bound::Included(key) | Bound::Excluded(key) if *after < **key => first,
            _ if after.is_empty() => first,
            _ => Bound::Excluded(Slice::new(after)),
        };
        self.snapshot().range(handle, (begin, Bound::Unbounded))
    }
}

/// Whether a keyspace can have this key.
fn is_key_of(keyspace: u8, key: &[u8]) -> bool {
    match keyspace {
        DATA | META => is_key(key),
        PAST => format::decode_past_key(key).is_ok(),
        CHANGES => ChangeId::decode(key).is_ok(),
        _ => false,
    }
}

/// A chunk that is being read.
struct Walk<F> {
    length: usize,
    /// The cursor of its last row.
    last: Bytes,
    max_bytes: usize,
    add: F,
}

impl<F: FnMut(&[u8; ROW_HEADER], &[u8], &[u8])> Walk<F> {
    /// Adds the rows of a keyspace after `key` to the chunk. Returns whether these were all of them.
    fn fill(&mut self, view: &View, keyspace: u8, key: &[u8]) -> Result<bool, ReadError> {
        let mut last = None;
        for row in view.replicated_rows(keyspace, key) {
            let (key, stored) = row.into_inner()?;
            if keyspace == PAST && format::decode_past_key(&key)?.1 < view.settings().compacted {
                continue;
            }
            // A large value is read only if the chunk has space for it.
            let large_value = match keyspace {
                DATA | PAST if format::has_pointer(&stored) => Some(DataRow::read(stored.clone())?),
                _ => None,
            };
            let value_length = large_value.as_ref().map_or(stored.len(), DataRow::inline_length);
            let length = ROW_HEADER + key.len() + value_length;
            if self.length > 0 && self.length + length > self.max_bytes {
                self.last =
                    last.map_or_else(|| self.last.clone(), |key: Slice| [&[keyspace], &*key].concat().into());
                return Ok(false);
            }
            let value = match large_value {
                Some(DataRow { id, meta, value }) => {
                    format::record_value(id, meta, &view.files().value(value, Values::Read)?)
                }
                None => stored,
            };
            (self.add)(&row_header(keyspace, key.len(), value.len()), &key, &value);
            self.length += length;
            last = Some(key);
        }
        if let Some(key) = last {
            self.last = [&[keyspace], &*key].concat().into();
        }
        Ok(true)
    }
}

fn row_header(keyspace: u8, key: usize, value: usize) -> [u8; ROW_HEADER] {
    let mut header = [keyspace; ROW_HEADER];
    let key = u16::try_from(key).expect("fjall holds no longer keys");
    let value = u32::try_from(value).expect("fjall holds no longer values");
    header[1..3].copy_from_slice(&key.to_be_bytes());
    header[3..].copy_from_slice(&value.to_be_bytes());
    header
}

/// A checked row of another state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StoredRow {
    pub(crate) table: Table,
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
}

/// The keyspace of a row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Table {
    Data(Record),
    Meta(MetaRow),
    /// With the user's key.
    Past {
        key: Bytes,
        replaced: Version,
        row: DataRow,
    },
    Change(ChangeId, ChangeRow),
}

/// Decodes a chunk of the snapshot `identity`. The rows share its memory.
pub(crate) fn decode(mut chunk: Bytes, identity: EntryId) -> Result<Vec<StoredRow>, Malformed> {
    let mut rows = Vec::new();
    while !chunk.is_empty() {
        let row = decode_row(&mut chunk).ok_or(Malformed("a row of a snapshot"))?;
        let (keyspace, key, value) = row;
        let (table, version) = decode_table(keyspace, &key, value.clone())?;
        if version > identity.version {
            return Err(Malformed("a row from after the snapshot"));
        }
        rows.push(StoredRow { table, key, value });
    }
    Ok(rows)
}

/// The meaning of a row, and the version of the entry that wrote it, or zero if it does not tell.
fn decode_table(keyspace: u8, key: &[u8], value: Bytes) -> Result<(Table, Version), Malformed> {
    Ok(match keyspace {
        DATA if is_key(key) => {
            let record = format::decode_record(value)?;
            if record.meta.lease.is_some() && !format::is_tracked(key) {
                return Err(Malformed("a key of a lease"));
            }
            let version = record.id.version;
            (Table::Data(record), version)
        }
        META => {
            let row = MetaRow::decode(key, &value)?;
            let version = match &row {
                MetaRow::Access(row) => row.version,
                MetaRow::Configuration(configuration) => configuration.id.version,
                MetaRow::Horizon(horizon) => *horizon,
                MetaRow::Result(row) => row.version,
                MetaRow::Lease(_) | MetaRow::Settings(_) => Version::ZERO,
            };
            (Table::Meta(row), version)
        }
        PAST => {
            let ((key, replaced), row) = (format::decode_past_key(key)?, DataRow::decode(value)?);
            if row.pointer().is_some() || row.id.version >= replaced {
                return Err(Malformed("a row of the history"));
            }
            (Table::Past { key, replaced, row }, replaced)
        }
        CHANGES => {
            let id = ChangeId::decode(key)?;
            (Table::Change(id, ChangeRow::decode(&value)?), id.version)
        }
        _ => return Err(Malformed("a row of a snapshot")),
    })
}

fn decode_row(chunk: &mut Bytes) -> Option<(u8, Bytes, Bytes)> {
    let keyspace = chunk.try_get_u8().ok()?;
    let key_length = usize::from(chunk.try_get_u16().ok()?);
    let value_length = usize::try_from(chunk.try_get_u32().ok()?).ok()?;
    if chunk.len() < key_length.checked_add(value_length)? {
        return None;
    }
    Some((keyspace, chunk.split_to(key_length), chunk.split_to(value_length)))
}

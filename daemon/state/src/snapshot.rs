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
//! Keys have records in place of their rows. The dead rows of the history are left out, since each node removes
//! them at its own pace. The other keyspaces are derived from these.
//!
//! The last applied entry is not among the rows: it is the snapshot's identity. A cursor is the keyspace and
//! the key of the last row before it, so cursors grow from chunk to chunk; the empty one begins. A keyspace alone is
//! the cursor before its first row.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kvd_storage_engine::{Access, Address, Direction, Keyspace, Scan, successor};
use quorumkv_protocol::peer::{Digest, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, Version};
use xxhash_rust::xxh3::Xxh3;

use crate::error::{ChunkError, ReadError};
use crate::format::{
    self, CHANGES, ChangeId, ChangeRow, DATA, DataRow, LOST, META, Malformed, MetaRow, PAST, StoredValue,
};
use crate::store::is_key;
use crate::{Record, State, View};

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
        let next = self.view.walk(&mut Walk::new(cursor, max_bytes, |part: &[u8]| data.put_slice(part)))?;
        Ok(self.view.chunk_of(cursor, data.freeze(), next))
    }
}

/// An intact row whose value is damaged. A copy of the state can keep it, so that its key goes on failing there.
#[derive(Debug)]
pub struct LostValue {
    /// The position of the chunk that would begin with it.
    pub(crate) position: SnapshotPosition,
    pub(crate) keyspace: Keyspace,
    pub(crate) key: Bytes,
    /// With a [lost address](Address::lost).
    pub(crate) row: DataRow,
    next: Bytes,
}

impl LostValue {
    /// The cursor after its row.
    #[must_use]
    pub fn next_cursor(&self) -> Bytes {
        self.next.clone()
    }
}

impl View {
    /// Like [`SnapshotSource::chunk`], but it ends before the first row that cannot be read. The view of another
    /// replica after the same entry can continue from there.
    ///
    /// # Errors
    /// It cannot get beyond the cursor.
    pub fn readable_chunk(&self, cursor: &[u8], max_bytes: usize) -> Result<SnapshotChunk, ChunkError> {
        let mut data = BytesMut::new();
        let mut walk = Walk::new(cursor, max_bytes, |part: &[u8]| data.put_slice(part));
        let next = match self.walk(&mut walk) {
            // The other replica may be unable to read the end of the keyspace that this one has passed.
            Err(_) if walk.keyspace > walk.last.first().copied().unwrap_or(0) => {
                Some(vec![walk.keyspace].into())
            }
            Err(_) if walk.length > 0 => Some(walk.last.clone().into()),
            next => next?,
        };
        Ok(self.chunk_of(cursor, data.freeze(), next))
    }

    /// The row at which a [readable chunk](Self::readable_chunk) cannot begin, if only its value is damaged.
    #[must_use]
    pub fn lost_value(&self, cursor: &[u8]) -> Option<LostValue> {
        let (tag, after) = cursor.split_first().map_or((0, cursor), |(&tag, key)| (tag, key));
        let keyspace = Keyspace(tag.into());
        if self.has_recent() || !matches!(keyspace, DATA | PAST) {
            return None;
        }
        let mut rows = self.replicated_rows(keyspace, after);
        let (key, mut row) = loop {
            let (key, stored) = rows.next_row().ok()??;
            if keyspace == DATA || format::decode_past_key(key).ok()?.1 >= self.settings().compacted {
                break (Bytes::copy_from_slice(key), DataRow::decode(stored).ok()?);
            }
        };
        let is_damaged = self.value_once(row.value.clone()).is_err_and(|error| error.is_damage());
        match &mut row.value {
            StoredValue::Logged { address, .. } if is_damaged => *address = Address::lost(address.length),
            StoredValue::Inline(_) | StoredValue::Logged { .. } => return None,
        }
        let position = SnapshotPosition { snapshot: self.applied(), cursor: Bytes::copy_from_slice(cursor) };
        let next = Bytes::from([&[tag][..], &key[..]].concat());
        Some(LostValue { position, keyspace, key, row, next })
    }

    fn chunk_of(&self, cursor: &[u8], data: Bytes, next: Option<Bytes>) -> SnapshotChunk {
        let position = SnapshotPosition { snapshot: self.applied(), cursor: Bytes::copy_from_slice(cursor) };
        SnapshotChunk { position, next, checksum: crc32c::crc32c(&data), data }
    }

    /// Whether other replicas have the same rows at this index. The first configuration is in no entry, so a
    /// node that joined later and replays the log lacks it until the first change of members replaces it.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn is_comparable(&self) -> Result<bool, ReadError> {
        Ok(self.snapshot().get(META, format::CONFIGURATION, Access::CACHED, |_| ())?.is_some())
    }

    /// The digest of the chunk that begins at `cursor`, and the cursor of the next one. The chunk is the same
    /// as that of a [`SnapshotSource`].
    ///
    /// # Errors
    /// See [`ChunkError`].
    pub fn digest(&self, cursor: &[u8], max_bytes: usize) -> Result<(Digest, Option<Bytes>), ChunkError> {
        let mut hash = Xxh3::new();
        let next = self.walk(&mut Walk::new(cursor, max_bytes, |part: &[u8]| hash.update(part)))?;
        Ok((Digest(hash.digest128()), next))
    }

    /// Adds rows to a chunk until they would exceed its size, but one row at least. Returns the cursor to continue
    /// from; `None` if there are no more rows.
    fn walk(&self, walk: &mut Walk<impl FnMut(&[u8])>) -> Result<Option<Bytes>, ChunkError> {
        if self.has_recent() {
            return Err(ReadError::NoSpace.into());
        }
        let cursor = walk.last.clone();
        let (first, after) = match cursor.split_first() {
            None => (0, &[][..]),
            Some((&keyspace, key @ [])) if (META.0..=CHANGES.0).contains(&usize::from(keyspace)) => {
                (keyspace, key)
            }
            Some((&keyspace, key)) if is_key_of(Keyspace(keyspace.into()), key) => (keyspace, key),
            Some(_) => return Err(ChunkError::Cursor),
        };
        let last = if self.history_start().is_some() { CHANGES } else { META };
        for tag in (first..).take_while(|&tag| usize::from(tag) <= last.0) {
            if !walk.fill(self, tag, if tag == first { after } else { &[] })? {
                return Ok(Some(std::mem::take(&mut walk.last).into()));
            }
        }
        Ok(None)
    }

    /// The rows of a keyspace after a key that are part of a snapshot, and perhaps dead ones of `past`.
    fn replicated_rows(&self, keyspace: Keyspace, after: &[u8]) -> Scan<'_> {
        let compacted = self.settings().compacted;
        let first = if keyspace == CHANGES { ChangeId::first_of(compacted).encode() } else { Bytes::new() };
        self.snapshot()
            .scan(keyspace, (successor(after).max(first), None), Direction::Ascending)
            .since(compacted.get())
    }
}

/// Whether a keyspace can have this key.
fn is_key_of(keyspace: Keyspace, key: &[u8]) -> bool {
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
    last: Vec<u8>,
    /// The keyspace that is being read.
    keyspace: u8,
    max_bytes: usize,
    /// Gets the parts of each row, and nothing of a row that cannot be read.
    add: F,
}

impl<F: FnMut(&[u8])> Walk<F> {
    fn new(cursor: &[u8], max_bytes: usize, add: F) -> Self {
        Self { length: 0, last: cursor.to_vec(), keyspace: 0, max_bytes, add }
    }

    /// Adds the rows of a keyspace after `key` to the chunk. Returns whether these were all of them.
    fn fill(&mut self, view: &View, tag: u8, key: &[u8]) -> Result<bool, ReadError> {
        self.keyspace = tag;
        let keyspace = Keyspace(tag.into());
        let mut rows = view.replicated_rows(keyspace, key);
        while let Some((key, stored)) = rows.next_row()? {
            if keyspace == PAST && format::decode_past_key(key)?.1 < view.settings().compacted {
                continue;
            }
            if keyspace == CHANGES && stored == LOST {
                return Err(Malformed("a change").into());
            }
            let row = matches!(keyspace, DATA | PAST).then(|| DataRow::decode(stored)).transpose()?;
            let value_length = row.as_ref().map_or(stored.len(), DataRow::record_length);
            let length = ROW_HEADER + key.len() + value_length;
            // A value is read only if the chunk has space for it.
            if self.length > 0 && self.length + length > self.max_bytes {
                return Ok(false);
            }
            let read = |DataRow { id, meta, value }: DataRow| {
                view.value_once(value).map(|value| (format::record_header(id, meta), value))
            };
            let record = row.map(read).transpose().map_err(|error| match format::decode_past_key(key) {
                Ok((key, _)) if keyspace == PAST => error.of_key(&key),
                _ => error.of_key(key),
            })?;
            (self.add)(&row_header(tag, key.len(), value_length));
            (self.add)(key);
            if let Some(((header, length), value)) = record {
                (self.add)(&header[..length]);
                (self.add)(&value);
            } else {
                (self.add)(stored);
            }
            self.length += length;
            self.last.clear();
            self.last.push(tag);
            self.last.extend_from_slice(key);
        }
        Ok(true)
    }
}

fn row_header(keyspace: u8, key: usize, value: usize) -> [u8; ROW_HEADER] {
    let mut header = [keyspace; ROW_HEADER];
    let key = u16::try_from(key).expect("the log has no longer keys");
    let value = u32::try_from(value).expect("the log has no longer values");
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

impl StoredRow {
    /// Checks a row of the state after the entry `identity`.
    pub(crate) fn decode(
        keyspace: Keyspace,
        key: Bytes,
        value: Bytes,
        identity: EntryId,
    ) -> Result<Self, Malformed> {
        let (table, version) = decode_table(keyspace, &key, value.clone())?;
        if version.lowest_index() > identity.index {
            return Err(Malformed("a row from after the snapshot"));
        }
        Ok(Self { table, key, value })
    }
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
        record: Record,
    },
    Change(ChangeId, ChangeRow),
}

/// Decodes a chunk of the snapshot `identity`. The rows share its memory.
pub(crate) fn decode(mut chunk: Bytes, identity: EntryId) -> Result<Vec<StoredRow>, Malformed> {
    let mut rows = Vec::new();
    while !chunk.is_empty() {
        let (tag, key, value) = decode_row(&mut chunk).ok_or(Malformed("a row of a snapshot"))?;
        rows.push(StoredRow::decode(Keyspace(tag.into()), key, value, identity)?);
    }
    Ok(rows)
}

/// The meaning of a row, and the version of the entry that wrote it, or zero if it does not tell.
fn decode_table(keyspace: Keyspace, key: &[u8], value: Bytes) -> Result<(Table, Version), Malformed> {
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
                MetaRow::Configuration(configuration) => configuration.id.index.as_version(),
                MetaRow::Horizon(version) | MetaRow::Version(version) => *version,
                MetaRow::Result(row) => row.version.max(row.index.as_version()),
                MetaRow::Deletions(_) | MetaRow::Lease(_) | MetaRow::Settings(_) => Version::ZERO,
            };
            (Table::Meta(row), version)
        }
        PAST => {
            let ((key, replaced), record) = (format::decode_past_key(key)?, format::decode_record(value)?);
            if record.id.version >= replaced {
                return Err(Malformed("a row of the history"));
            }
            (Table::Past { key, replaced, record }, replaced)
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

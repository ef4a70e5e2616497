//! A cache for rows of the database. It saves the search of several runs, and the read of the value.

use std::sync::Weak;

use ahash::RandomState;
use bytes::Bytes;
use kvd_storage_engine::Address;
use quick_cache::sync::Cache;
use quick_cache::{Lifecycle, OptionsBuilder, Weighter};
use quorumkv_protocol::WriteId;
use quorumkv_protocol::range::Projection;

use crate::Record;
use crate::batch::{Change, Key, detached};
use crate::format::{DataRow, StoredValue};

/// The approximate memory of a row, besides its key and value.
const OVERHEAD_BYTES: usize = 288;

/// The size of a shard. Its readers wait while its hash table grows.
const SHARD_BYTES: u64 = 16 << 20;

/// The cache remembers an evicted key for every two rows of this size that fit.
const USUAL_ROW_BYTES: u64 = 2 << 10;

/// A written value from this size on enters the cache only in place of a cached one.
const MAX_UNREAD_BYTES: usize = 8 << 10;

/// What a reader needs to know about a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// Everything but the value.
    Metadata,
    /// The value too.
    Value,
    /// The value, or only its checksum if this entry wrote it.
    ValueUnless(WriteId),
}

impl From<Projection> for Need {
    fn from(projection: Projection) -> Self {
        if projection == Projection::Values { Self::Value } else { Self::Metadata }
    }
}

/// What is known about a key.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// `None` if the key is absent.
    pub(crate) record: Option<Record>,
    /// The checksum of the value, if it is known.
    pub(crate) checksum: Option<u32>,
    /// Whether the record has its value, and not an empty one.
    has_value: bool,
    /// Where the value is, for a row of the database that does not have it inline.
    address: Option<Address>,
}

impl Row {
    pub(crate) fn whole(record: Option<Record>) -> Self {
        Self { checksum: record.as_ref().map(Record::checksum), record, has_value: true, address: None }
    }

    /// A row of the write buffer. Its value is copied only if it is needed.
    pub(crate) fn buffered(change: &Change, need: Need) -> Self {
        let Some(record) = &change.record else { return Self::whole(None) };
        let omitted = Self::without_value(record, None, record.checksum());
        match change.position {
            _ if omitted.satisfies(need) => omitted,
            Some(_) => Self::whole(Some(record.with_value(detached(&record.value)))),
            None => Self::whole(Some(record.clone())),
        }
    }

    /// A row of the database with its value.
    pub(crate) fn stored(record: Record, address: Option<Address>) -> Self {
        Self { address, ..Self::whole(Some(record)) }
    }

    pub(crate) fn without_value(record: &Record, address: Option<Address>, checksum: u32) -> Self {
        Self {
            record: Some(record.with_value(Bytes::new())),
            checksum: Some(checksum),
            has_value: false,
            address,
        }
    }

    fn to_stored(&self) -> Option<DataRow> {
        let Record { id, meta, value, .. } = self.record.as_ref()?;
        let value = match self.address.zip(self.checksum) {
            Some((address, checksum)) => StoredValue::Logged { address, checksum },
            None => StoredValue::Inline(value.clone()),
        };
        Some(DataRow { id: *id, meta: *meta, value })
    }

    pub(crate) fn satisfies(&self, need: Need) -> bool {
        self.has_value
            || match need {
                Need::Metadata => true,
                Need::Value => false,
                Need::ValueUnless(id) => {
                    self.checksum.is_some() && self.record.as_ref().is_some_and(|record| record.id == id)
                }
            }
    }

    pub(crate) fn value_bytes(&self) -> usize {
        self.record.as_ref().map_or(0, |record| record.value.len())
    }
}

/// A row, and the [pin](super::Pin) that keeps it from being evicted.
type Cached = (Row, Weak<()>);

/// Cached rows. They are as in the database after the last batch that has left the write buffer, except that the
/// keys of the batch that is being moved may be as after it. No reader looks for those here.
pub(crate) struct RowCache {
    cache: Cache<Key, Cached, Policy, RandomState, Policy>,
}

#[derive(Clone, Copy)]
struct Policy;

impl Weighter<Key, Cached> for Policy {
    fn weight(&self, key: &Key, (row, _): &Cached) -> u64 {
        // An allocator rounds up by an eighth at most.
        ((key.len() + row.value_bytes()) / 8 * 9 + OVERHEAD_BYTES) as u64
    }
}

impl Lifecycle<Key, Cached> for Policy {
    type RequestState = ();

    fn begin_request(&self) {}

    fn is_pinned(&self, _: &Key, (_, pin): &Cached) -> bool {
        pin.strong_count() > 0
    }
}

impl RowCache {
    /// An empty cache of this many bytes.
    pub(crate) fn new(bytes: u64) -> Self {
        let count = |each: u64| usize::try_from(bytes / each).unwrap_or(usize::MAX);
        let options = OptionsBuilder::new()
            .weight_capacity(bytes)
            .estimated_items_capacity(count(USUAL_ROW_BYTES))
            .shards(count(SHARD_BYTES).clamp(4, 4096))
            .build()
            .expect("both capacities are given");
        Self { cache: Cache::with_options(options, Policy, RandomState::new(), Policy) }
    }

    /// The row of a key, if it has what is needed.
    pub(crate) fn get(&self, key: &[u8], need: Need) -> Option<Row> {
        self.cache.get(key).map(|(row, _)| row).filter(|row| row.satisfies(need))
    }

    /// Adds a row that was read from the database.
    pub(crate) fn insert(&self, key: &[u8], row: Row, pin: Weak<()>) {
        self.cache.insert(Key::from_slice(key), (row, pin));
    }

    /// What the database has for a key, if that is cached. It does not count as a use.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<Option<DataRow>> {
        let mut found = None;
        // The cache's own `peek` would clone the value, which allocates a reference count.
        self.cache.remove_if(key, |(row, _)| {
            found = Some(row.to_stored());
            false
        });
        found
    }

    /// Whether written rows of so many bytes may enter the cache. They must evict nothing: a key that is only written
    /// is worth less than one that was read.
    pub(crate) fn has_space_for(&self, bytes: usize) -> bool {
        self.cache.weight() + 2 * bytes as u64 <= self.cache.capacity() / 8 * 7
    }

    /// The key is being written to the database. Unless the cache `has_space`, only a cached row is updated.
    pub(crate) fn write_through(
        &self,
        key: &[u8],
        record: &Record,
        address: Option<Address>,
        has_space: bool,
    ) {
        let row = || (self.written_row(key, record, address), Weak::new());
        if has_space {
            self.cache.insert(Key::from_slice(key), row());
        } else if self.cache.contains_key(key) {
            drop(self.cache.replace(Key::from_slice(key), row(), true));
        }
    }

    pub(crate) fn remove(&self, key: &[u8]) {
        self.cache.remove(key);
    }

    fn written_row(&self, key: &[u8], record: &Record, address: Option<Address>) -> Row {
        let value = &record.value;
        let is_read = || self.cache.peek(key).is_some_and(|(row, _)| row.value_bytes() > 0);
        match address {
            Some(_) if value.len() >= MAX_UNREAD_BYTES && !is_read() => {
                Row::without_value(record, address, record.checksum())
            }
            _ => Row::stored(record.with_value(detached(value)), address),
        }
    }

    /// The approximate memory in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.cache.weight()
    }
}

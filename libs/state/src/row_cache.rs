//! A cache for rows of the database. For each read, fjall searches a skip list, which is scattered in memory,
//! or blocks of tables.

use std::sync::Weak;

use ahash::RandomState;
use bytes::Bytes;
use fjall::Slice;
use quick_cache::sync::Cache;
use quick_cache::{Lifecycle, OptionsBuilder, Weighter};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::range::Projection;

use crate::Record;

/// The approximate memory of a row, besides its key and value.
const OVERHEAD_BYTES: usize = 256;

/// The size of a shard. Its readers wait while its hash table grows.
const SHARD_BYTES: u64 = 16 << 20;

/// The cache remembers an evicted key for every two rows of this size that fit.
const USUAL_ROW_BYTES: u64 = 2 << 10;

/// What a reader needs to know about a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// Everything but the value.
    Metadata,
    /// The value too.
    Value,
    /// The value, or only its checksum if this entry wrote it.
    ValueUnless(EntryId),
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
}

impl Row {
    pub(crate) fn whole(record: Option<Record>) -> Self {
        Self { checksum: record.as_ref().map(Record::checksum), record, has_value: true }
    }

    pub(crate) fn without_value(record: &Record, checksum: Option<u32>) -> Self {
        let record = Record::new(record.id, Bytes::new()).with_meta(record.meta);
        Self { record: Some(record), checksum, has_value: false }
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
    cache: Cache<Slice, Cached, Policy, RandomState, Policy>,
}

#[derive(Clone, Copy)]
struct Policy;

impl Weighter<Slice, Cached> for Policy {
    fn weight(&self, key: &Slice, (row, _): &Cached) -> u64 {
        // An allocator rounds up by an eighth at most.
        ((key.len() + row.value_bytes()) / 8 * 9 + OVERHEAD_BYTES) as u64
    }
}

impl Lifecycle<Slice, Cached> for Policy {
    type RequestState = ();

    fn begin_request(&self) {}

    fn is_pinned(&self, _: &Slice, (_, pin): &Cached) -> bool {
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

    /// Like [`get`](Self::get) with the value, but it does not count as a use.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<Row> {
        self.cache.peek(key).map(|(row, _)| row).filter(|row| row.has_value)
    }

    /// Adds a row that was read from the database.
    pub(crate) fn insert(&self, key: &[u8], row: Row, pin: Weak<()>) {
        self.cache.insert(key.into(), (row, pin));
    }

    /// Whether written rows of so many bytes may enter the cache. They must evict nothing: a key that is only written
    /// is worth less than one that was read.
    pub(crate) fn has_space_for(&self, bytes: usize) -> bool {
        self.cache.weight() + 2 * bytes as u64 <= self.cache.capacity() / 8 * 7
    }

    /// The key is being written to the database. Unless the cache `has_space`, only a cached row is updated. A value
    /// from `large_bytes` on enters only in place of a cached one.
    pub(crate) fn write_through(
        &self,
        key: &[u8],
        record: Option<&Record>,
        has_space: bool,
        large_bytes: usize,
    ) {
        if !has_space && !self.cache.contains_key(key) {
            return;
        }
        let row = match record {
            None => return drop(self.cache.remove(key)),
            // With a copy, the write buffer frees whole pages of its allocator, and this thread frees its own rows.
            Some(Record { id, value, meta, .. }) if value.len() < large_bytes => {
                Row::whole(Some(Record::new(*id, Bytes::copy_from_slice(value)).with_meta(*meta)))
            }
            Some(record) if self.peek(key).is_some() => Row::whole(Some(record.clone())),
            Some(record) => Row::without_value(record, Some(record.checksum())),
        };
        if has_space {
            self.insert(key, row, Weak::new());
        } else {
            drop(self.cache.replace(key.into(), (row, Weak::new()), true));
        }
    }

    /// The approximate memory in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.cache.weight()
    }
}

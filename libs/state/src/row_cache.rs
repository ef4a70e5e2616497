//! A cache for rows that were read. It saves the search of several runs, and the read of the value.

use std::sync::Weak;

use ahash::RandomState;
use bytes::Bytes;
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
    cache: Cache<Box<[u8]>, Cached, Policy, RandomState, Policy>,
}

#[derive(Clone, Copy)]
struct Policy;

impl Weighter<Box<[u8]>, Cached> for Policy {
    fn weight(&self, key: &Box<[u8]>, (row, _): &Cached) -> u64 {
        // An allocator rounds up by an eighth at most.
        ((key.len() + row.value_bytes()) / 8 * 9 + OVERHEAD_BYTES) as u64
    }
}

impl Lifecycle<Box<[u8]>, Cached> for Policy {
    type RequestState = ();

    fn begin_request(&self) {}

    fn is_pinned(&self, _: &Box<[u8]>, (_, pin): &Cached) -> bool {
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
        self.cache.insert(key.into(), (row, pin));
    }

    /// The database has new records for these keys. Only cached rows are updated: most keys are written, but not read.
    pub(crate) fn write_through<'a>(&self, records: impl Iterator<Item = (&'a Bytes, Option<&'a Record>)>) {
        if self.cache.is_empty() {
            return;
        }
        for (key, record) in records {
            let Some((old, pin)) = self.cache.peek(&**key) else { continue };
            let row = match record {
                None => {
                    self.cache.remove(&**key);
                    continue;
                }
                // With a copy, the write buffer frees whole pages of its allocator, and this thread frees its own rows.
                Some(Record { id, value, meta, .. }) if old.has_value && old.record.is_some() => {
                    Row::whole(Some(Record::new(*id, Bytes::copy_from_slice(value)).with_meta(*meta)))
                }
                Some(record) => Row::without_value(record, Some(record.checksum())),
            };
            drop(self.cache.replace(key[..].into(), (row, pin), true));
        }
    }

    /// The approximate memory in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.cache.weight()
    }
}

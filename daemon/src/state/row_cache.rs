//! A cache for rows of the database. For each read, fjall searches a skip list, which is scattered in memory,
//! or blocks of tables.

use ahash::RandomState;
use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use super::Record;
use super::recent::Batch;

/// The approximate memory of a row, besides its key and value.
const OVERHEAD_BYTES: usize = 128;

/// Cached rows. They are always as in the database after the last batch.
pub(super) struct RowCache {
    cache: Cache<Bytes, Record, Weight, RandomState, DefaultLifecycle<Bytes, Record>>,
}

#[derive(Clone, Copy)]
struct Weight;

impl Weighter<Bytes, Record> for Weight {
    fn weight(&self, key: &Bytes, record: &Record) -> u64 {
        (key.len() + record.value.len() + OVERHEAD_BYTES) as u64
    }
}

impl RowCache {
    /// An empty cache of this many bytes.
    pub(super) fn new(bytes: u64) -> Self {
        let usual = usize::try_from(bytes).unwrap_or(usize::MAX) / (4 * OVERHEAD_BYTES);
        let cache = Cache::with(usual, bytes, Weight, RandomState::new(), DefaultLifecycle::default());
        Self { cache }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Record> {
        self.cache.get(key)
    }

    /// Adds a row that was read from the database.
    pub(super) fn insert(&self, key: &[u8], record: Record) {
        self.cache.insert(Bytes::copy_from_slice(key), record);
    }

    /// The database has this batch.
    pub(super) fn moved(&self, batch: &Batch) {
        for (key, record) in batch.data() {
            match record {
                // A row that was cached before stays, because it is read occasionally.
                Some(record) => drop(self.cache.replace(key.clone(), record.clone(), true)),
                None => drop(self.cache.remove(key)),
            }
        }
    }
}

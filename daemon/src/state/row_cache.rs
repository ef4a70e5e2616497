//! A cache for rows of the database. For each read, fjall searches a skip list, which is scattered in memory,
//! or blocks of tables.

use ahash::RandomState;
use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use super::batch::Batch;
use super::{Record, Values};

/// The approximate memory of a row, besides its key and value.
const OVERHEAD_BYTES: usize = 160;

/// A record, and whether it has its value. That of a large value is cached without it until somebody reads it.
type Row = (Record, Values);

/// Cached rows. They are always as in the database after the last batch.
pub(super) struct RowCache {
    cache: Cache<Bytes, Row, Weight, RandomState, DefaultLifecycle<Bytes, Row>>,
}

#[derive(Clone, Copy)]
struct Weight;

impl Weighter<Bytes, Row> for Weight {
    fn weight(&self, key: &Bytes, (record, _): &Row) -> u64 {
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

    /// The record of a key. It may have its value even if that is not needed.
    pub(super) fn get(&self, key: &[u8], needed: Values) -> Option<Record> {
        let (record, cached) = self.cache.get(key)?;
        (cached == Values::Read || needed == Values::Omit).then_some(record)
    }

    /// Adds a row that was read from the database.
    pub(super) fn insert(&self, key: &[u8], record: Record, values: Values) {
        self.cache.insert(Bytes::copy_from_slice(key), (record, values));
    }

    /// The database has this batch.
    pub(super) fn moved(&self, batch: &Batch) {
        for (key, record) in batch.data() {
            // A row that was cached before stays, because it is read occasionally.
            let Some((_, values)) = self.cache.peek(key) else { continue };
            let record = match (record, values) {
                (Some(record), Values::Read) => record.clone(),
                (Some(record), Values::Omit) => Record::new(record.id, Bytes::new()).with_meta(record.meta),
                (None, _) => {
                    self.cache.remove(key);
                    continue;
                }
            };
            drop(self.cache.replace(key.clone(), (record, values), true));
        }
    }
}

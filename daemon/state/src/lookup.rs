//! Reads single keys, and loads them ahead of a reader that must not wait for the disk.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use quorumkv_protocol::range::{KeyValue, Projection};
use quorumkv_protocol::{Version, WriteId};

use crate::row_cache::{Need, Row};
use crate::{ReadError, Record, State};

/// A pin that holds this many bytes of values takes no more.
const MAX_PINNED_BYTES: usize = 8 << 20;

/// Keeps [prefetched](State::prefetch) rows in the cache, however small that is, until it is dropped.
#[derive(Debug, Default)]
pub struct Pin {
    alive: Arc<()>,
    bytes: usize,
}

impl Pin {
    /// Whether it takes no more rows.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.bytes >= MAX_PINNED_BYTES
    }
}

/// The approximate memory of a state's caches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CachedBytes {
    /// That of single keys.
    pub rows: u64,
    /// That of blocks of tables.
    pub blocks: u64,
}

impl State {
    /// The record of `key`. The entry that wrote it may be later than the result of a previous call of
    /// [`applied`](Self::applied).
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Record>, ReadError> {
        Ok(self.row(key, Need::Value)?.0.record)
    }

    /// The checksum of the key's value, if the entry `id` wrote it. That does not read the value log.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn checksum(&self, key: &[u8], id: WriteId) -> Result<Option<u32>, ReadError> {
        let (Row { record, checksum, .. }, _) = self.row(key, Need::ValueUnless(id))?;
        Ok(checksum.filter(|_| record.is_some_and(|record| record.id == id)))
    }

    /// One key, and the applied version at which it is so. Unless values are projected, its value is empty, and
    /// the value log is not read.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn item(
        &self,
        key: &Bytes,
        projection: Projection,
    ) -> Result<(Option<KeyValue>, Version), ReadError> {
        let (row, applied) = self.row(key, projection.into())?;
        let item = row.record.map(|Record { id, value, meta, .. }| {
            let value = if projection == Projection::Values { value } else { Bytes::new() };
            meta.item(key.clone(), value, id.version)
        });
        Ok((item, applied))
    }

    /// Whether the key can be read now without a wait for the disk.
    #[must_use]
    pub fn is_resident(&self, key: &[u8], need: Need) -> bool {
        self.store().resident(key, need).is_some()
    }

    /// Makes a key [resident](Self::is_resident), unless the pin is full. An error is left to the read that follows.
    pub fn prefetch(&self, key: &[u8], need: Need, pin: &mut Pin) {
        if !pin.is_full()
            && let Ok((row, _)) = self.store().read(key, need, &Arc::downgrade(&pin.alive))
        {
            pin.bytes += row.value_bytes();
        }
    }

    /// Whether the database is no larger than the cache for its blocks, so that a view rarely waits for the disk.
    #[must_use]
    pub fn fits_cache(&self) -> bool {
        self.store().fits_cache()
    }

    /// The approximate memory of the caches.
    #[must_use]
    pub fn cached_bytes(&self) -> CachedBytes {
        self.store().cached_bytes()
    }

    /// The number of single keys that were read without being resident, since the last call.
    #[must_use]
    pub fn take_blocking_reads(&self) -> u64 {
        self.shared.blocking_reads.swap(0, Ordering::Relaxed)
    }

    fn row(&self, key: &[u8], need: Need) -> Result<(Row, Version), ReadError> {
        let store = self.store();
        store.resident(key, need).map_or_else(
            || {
                self.shared.blocking_reads.fetch_add(1, Ordering::Relaxed);
                store.read(key, need, &Weak::new())
            },
            Ok,
        )
    }
}

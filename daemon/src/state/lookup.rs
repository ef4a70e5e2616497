//! Reads single keys, and loads them ahead of a reader that must not wait for the disk.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorumkv_protocol::range::{KeyValue, Projection};
use quorumkv_protocol::{EntryId, Version};

use super::row_cache::{Need, Row};
use super::{ReadError, Record, State};

/// A pin that holds this many bytes of values takes no more.
const MAX_PINNED_BYTES: usize = 8 << 20;

/// A further thread gives up its permit after this many keys, so that other requests do not wait for a whole batch.
const KEYS_PER_PERMIT: usize = 16;

/// Keeps [prefetched](State::prefetch) rows in the cache, however small that is, until it is dropped.
#[derive(Debug, Default)]
pub struct Pin {
    alive: Arc<()>,
    bytes: AtomicUsize,
}

impl Pin {
    /// Whether it takes no more rows.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= MAX_PINNED_BYTES
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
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

    /// The checksum of the key's value, if the entry `id` wrote it. That mostly needs no value file.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn checksum(&self, key: &[u8], id: EntryId) -> Result<Option<u32>, ReadError> {
        let (Row { record, checksum, .. }, _) = self.row(key, Need::ValueUnless(id))?;
        Ok(checksum.filter(|_| record.is_some_and(|record| record.id == id)))
    }

    /// One key, and the applied version at which it is so. Unless values are projected, its value is empty, and
    /// no value file is read.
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

    /// Whether the key can be read now without the database.
    #[must_use]
    pub fn is_resident(&self, key: &[u8], need: Need) -> bool {
        self.store().resident(key, need).is_some()
    }

    /// Makes a key [resident](Self::is_resident), unless the pin is full. An error is left to the read that follows.
    pub fn prefetch(&self, key: &[u8], need: Need, pin: &Pin) {
        if !pin.is_full()
            && let Ok((row, _)) = self.store().read(key, need, &Arc::downgrade(&pin.alive))
        {
            pin.bytes.fetch_add(row.value_bytes(), Ordering::Relaxed);
        }
    }

    /// [Prefetches](Self::prefetch) keys in order. After `serial_time`, further threads share the remaining keys: one
    /// for each permit that `acquire` returns.
    ///
    /// Each thread may exceed a full pin by one value. Their permits are returned then, to be held with the pin.
    pub fn prefetch_all<P: Send>(
        &self,
        keys: &[(Bytes, Need)],
        pin: &Pin,
        serial_time: Duration,
        mut acquire: impl FnMut() -> Option<P>,
    ) -> Vec<P> {
        let (next, until) = (AtomicUsize::new(0), Instant::now() + serial_time);
        let load_one = || {
            let key = keys.get(next.fetch_add(1, Ordering::Relaxed)).filter(|_| !pin.is_full());
            key.inspect(|(key, need)| self.prefetch(key, *need, pin)).is_some()
        };
        let help = |permit| {
            (0..KEYS_PER_PERMIT).all(|_| load_one());
            pin.is_full().then_some(permit)
        };
        thread::scope(|scope| {
            let mut helpers = Vec::new();
            let mut held = Vec::new();
            while load_one() {
                held.extend(
                    helpers.extract_if(.., |helper| ScopedJoinHandle::is_finished(helper)).filter_map(join),
                );
                while until <= Instant::now()
                    && next.load(Ordering::Relaxed) + helpers.len() + 1 < keys.len()
                    && let Some(permit) = acquire()
                {
                    let builder = thread::Builder::new().name("prefetch".to_owned());
                    // If it cannot be started, the others do its work.
                    let Ok(helper) = builder.spawn_scoped(scope, move || help(permit)) else { break };
                    helpers.push(helper);
                }
            }
            held.extend(helpers.into_iter().filter_map(join));
            held
        })
    }

    /// Whether the database is no larger than the cache for its blocks, so that a view rarely waits for the disk.
    #[must_use]
    pub fn fits_cache(&self) -> bool {
        self.store().fits_cache()
    }

    /// The approximate memory of the cached rows in bytes.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.store().cached_bytes()
    }

    /// The number of single keys that were read without being resident, since the last call.
    #[must_use]
    pub fn take_blocking_reads(&self) -> u64 {
        self.shared.blocking_reads.swap(0, Ordering::Relaxed)
    }

    fn row(&self, key: &[u8], need: Need) -> Result<(Row, Version), ReadError> {
        let store = self.store();
        self.shared.lookups.fetch_add(1, Ordering::Relaxed);
        store.resident(key, need).map_or_else(
            || {
                self.shared.blocking_reads.fetch_add(1, Ordering::Relaxed);
                store.read(key, need, &Weak::new())
            },
            Ok,
        )
    }
}

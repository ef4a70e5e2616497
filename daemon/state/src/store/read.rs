//! Reads single keys, and the batches of the write buffer.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_storage_engine::{Access, Snapshot};
use quorumkv_protocol::Version;

use super::Store;
use crate::Record;
use crate::batch::Batch;
use crate::error::ReadError;
use crate::format::{DATA, DataRow, StoredValue};
use crate::lookup::CachedBytes;
use crate::recent::BatchHandle;
use crate::row_cache::{Need, Row};

/// The write buffer keeps its keys sorted for this long after the last range.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);

impl Store {
    /// The row of a key and the applied version at which the key has it, if that needs no wait for the disk.
    pub(crate) fn resident(&self, key: &[u8], need: Need) -> Option<(Row, Version)> {
        // Writes look up metadata. Caching it would cost more than the lookup, and the write replaces it.
        let pin = (need != Need::Metadata).then(Weak::new);
        // Damage is left to the read that follows.
        self.look_up(key, need, Access::RESIDENT, pin.as_ref()).ok()
    }

    /// Like [`resident`](Self::resident), but it waits for the disk, and caches the row with a pin.
    pub(crate) fn read(&self, key: &[u8], need: Need, pin: &Weak<()>) -> Result<(Row, Version), ReadError> {
        self.look_up(key, need, Access::CACHED, Some(pin)).map_err(|error| error.of_key(key))
    }

    fn look_up(
        &self,
        key: &[u8],
        need: Need,
        access: Access,
        pin: Option<&Weak<()>>,
    ) -> Result<(Row, Version), ReadError> {
        loop {
            let recent = self.read_recent();
            let (applied, moves) = (recent.position().version, recent.moves());
            let buffered = recent.get(key).map(|change| Row::buffered(change, need));
            if let Some(row) = buffered.or_else(|| self.rows.get(key, need)) {
                return Ok((row, applied));
            }
            // No batch has the key, so a snapshot that is taken under this lock has its row at the applied version.
            let snapshot = self.database.snapshot();
            drop(recent);
            let row = read_stored(&snapshot, key, need, access)?;
            let Some(pin) = pin else { return Ok((row, applied)) };
            let recent = self.read_recent();
            if recent.moves() == moves && recent.get(key).is_none() {
                self.rows.insert(key, row.clone(), pin.clone());
                return Ok((row, recent.position().version));
            }
        }
    }

    /// See [`State::fits_cache`](crate::State::fits_cache).
    pub(crate) fn fits_cache(&self) -> bool {
        self.fits_cache.load(Ordering::Relaxed)
    }

    /// Compares the size of the database with that of its cache.
    pub(crate) fn measure(&self) {
        self.fits_cache
            .store(self.usage().plain_bytes <= self.options.block_cache_bytes() / 4 * 3, Ordering::Relaxed);
    }

    pub(crate) fn cached_bytes(&self) -> CachedBytes {
        CachedBytes { rows: self.rows.bytes(), blocks: self.database.cached_bytes() }
    }

    /// Reads a batch. If that is the open one, no entry is applied meanwhile, so `read` must be brief.
    pub(crate) fn with_batch<T>(&self, handle: &BatchHandle, read: impl FnOnce(&Batch) -> T) -> T {
        if let Some(batch) = handle.closed() {
            return read(batch);
        }
        let recent = self.read_recent();
        read(handle.closed().unwrap_or_else(|| recent.open()))
    }

    /// Prepares a batch for ranges. Its keys are sorted once, while entries continue to be applied.
    pub(crate) fn sort_keys(&self, handle: &BatchHandle) {
        *self.last_range.lock() = Some(Instant::now());
        if let (Some(keys), upto) = self.with_batch(handle, |batch| (batch.unsorted_keys(), batch.end)) {
            let keys = BTreeSet::from_iter(keys);
            self.with_batch(handle, |batch| batch.set_order(keys, upto.version));
        }
    }

    /// Whether a range has recently read the write buffer.
    pub(super) fn has_ranges(&self) -> bool {
        self.last_range.lock().is_some_and(|at| at.elapsed() < ORDER_TIMEOUT)
    }
}

/// The row in the database. The value log is read only if that is needed.
fn read_stored(snapshot: &Snapshot, key: &[u8], need: Need, access: Access) -> Result<Row, ReadError> {
    let Some(DataRow { id, meta, value }) = snapshot.get(DATA, key, access, DataRow::decode)?.transpose()?
    else {
        return Ok(Row::whole(None));
    };
    let record = |value| Record::new(id, value).with_meta(meta);
    let (value, address) = match value {
        StoredValue::Inline(value) => (value, None),
        StoredValue::Logged { address, checksum } => {
            let omitted = Row::without_value(&record(Bytes::new()), Some(address), checksum);
            if omitted.satisfies(need) {
                return Ok(omitted);
            }
            // The row cache gets the value, and its neighbours are unrelated.
            (snapshot.value(address, Access { fills_cache: false, ..access })?, Some(address))
        }
    };
    Ok(Row::stored(record(value), address))
}

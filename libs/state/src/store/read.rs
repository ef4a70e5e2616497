//! Reads single keys, and takes the snapshots on which views are built.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::{Readable, Snapshot};
use quorumkv_protocol::{EntryId, Version};

use super::{Store, is_key, lock};
use crate::batch::Batch;
use crate::error::ReadError;
use crate::format::{DataRow, StoredValue};
use crate::recent::BatchHandle;
use crate::row_cache::{Need, Row};
use crate::tombstone_ranges::TombstoneRanges;
use crate::values::Files;
use crate::{Record, Values};

/// The write buffer keeps its keys sorted for this long after the last range.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);

/// A value up to this size is cached even if its reader did not ask for it.
const SMALL_VALUE_BYTES: usize = 512;

/// The database between two batches.
#[derive(Clone)]
pub(crate) struct Checkpoint {
    pub(crate) snapshot: Snapshot,
    /// The last entry in the snapshot.
    pub(crate) stored: EntryId,
    /// The ranges without keys in the snapshot.
    pub(crate) tombstone_ranges: Arc<TombstoneRanges>,
    /// The files of its large values.
    pub(crate) files: Files,
}

impl Store {
    /// The row of a key and the applied version at which the key has it, if that needs no database.
    pub(crate) fn resident(&self, key: &[u8], need: Need) -> Option<(Row, Version)> {
        let recent = self.read_recent();
        let row = recent.get(key).map(Row::whole).or_else(|| self.rows.get(key, need))?;
        Some((row, recent.applied().version))
    }

    /// Like [`resident`](Self::resident), but a row that is not is read from the database, and cached with a pin.
    pub(crate) fn read(&self, key: &[u8], need: Need, pin: &Weak<()>) -> Result<(Row, Version), ReadError> {
        loop {
            let moves = self.read_recent().moves();
            if let Some(found) = self.resident(key, need) {
                return Ok(found);
            }
            let row = if is_key(key) { self.read_stored(key, need)? } else { Row::whole(None) };
            let recent = self.read_recent();
            if recent.moves() == moves && recent.get(key).is_none() {
                self.rows.insert(key, row.clone(), pin.clone());
                return Ok((row, recent.applied().version));
            }
        }
    }

    /// The row in the database.
    fn read_stored(&self, key: &[u8], need: Need) -> Result<Row, ReadError> {
        // The row is copied, because fjall's may be a part of a whole block.
        let decode = |stored: fjall::Slice| DataRow::decode(Bytes::copy_from_slice(&stored));
        let Some(stored) = self.data.get(key)? else { return Ok(Row::whole(None)) };
        let DataRow { id, meta, value } = decode(stored)?;
        let pointer = match value {
            StoredValue::Inline(value) => {
                let record = Record::new(id, value).with_meta(meta);
                let omitted = Row::without_value(&record, Some(record.checksum()));
                let is_omitted = record.value.len() > SMALL_VALUE_BYTES && omitted.satisfies(need);
                return Ok(if is_omitted { omitted } else { Row::whole(Some(record)) });
            }
            StoredValue::InFile(pointer) => pointer,
        };
        // The pointer's checksum is that of the bytes in the file, which may be compressed.
        let checksum = (pointer.length == pointer.value_length).then_some(pointer.checksum);
        let omitted = Row::without_value(&Record::new(id, Bytes::new()).with_meta(meta), checksum);
        if omitted.satisfies(need) {
            return Ok(omitted);
        }
        // The value may be relocated and its file removed at any moment. A checkpoint has the right files.
        let Checkpoint { snapshot, files, .. } = self.checkpoint();
        let row = snapshot.get(&self.data, key)?.map(decode).transpose()?;
        Ok(Row::whole(row.map(|row| files.record(row, Values::Read)).transpose()?))
    }

    /// See [`State::fits_cache`](crate::State::fits_cache).
    pub(crate) fn fits_cache(&self) -> bool {
        self.fits_cache.load(Ordering::Relaxed)
    }

    /// Compares the size of the database with that of its cache.
    pub(super) fn measure(&self) {
        let bytes = self.data.disk_space() + self.past.disk_space() + self.values.files().bytes();
        self.fits_cache.store(bytes <= self.database.cache_capacity(), Ordering::Relaxed);
    }

    pub(crate) fn cached_bytes(&self) -> u64 {
        self.rows.bytes()
    }

    /// The database after the last batch that is completely committed. This does not wait for a commit.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        let before_commit = lock(&self.before_commit);
        before_commit.clone().unwrap_or_else(|| self.new_checkpoint())
    }

    /// No commit may be in progress.
    pub(super) fn new_checkpoint(&self) -> Checkpoint {
        Checkpoint {
            snapshot: self.database.snapshot(),
            stored: *lock(&self.committed),
            tombstone_ranges: self.tombstone_ranges.known(),
            files: self.values.files(),
        }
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
        *lock(&self.last_range) = Some(Instant::now());
        if let (Some(keys), upto) = self.with_batch(handle, |batch| (batch.unsorted_keys(), batch.applied)) {
            let keys = BTreeSet::from_iter(keys);
            self.with_batch(handle, |batch| batch.set_order(keys, upto.version));
        }
    }

    /// Whether a range has recently read the write buffer.
    pub(super) fn has_ranges(&self) -> bool {
        lock(&self.last_range).is_some_and(|at| at.elapsed() < ORDER_TIMEOUT)
    }
}

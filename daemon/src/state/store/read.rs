//! Reads single keys, and takes the snapshots on which views are built.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::{Readable, Snapshot};
use quorumkv_protocol::{EntryId, Version};

use super::{Store, is_key, lock};
use crate::state::batch::Batch;
use crate::state::error::ReadError;
use crate::state::format::DataRow;
use crate::state::recent::BatchHandle;
use crate::state::tombstone_ranges::TombstoneRanges;
use crate::state::values::Files;
use crate::state::{Record, Values};

/// The write buffer keeps its keys sorted for this long after the last range.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);

/// A value up to this size is cached even if its reader did not ask for it.
const SMALL_VALUE_BYTES: usize = 512;

/// The database between two batches.
#[derive(Clone)]
pub(in crate::state) struct Checkpoint {
    pub(in crate::state) snapshot: Snapshot,
    /// The last entry in the snapshot.
    pub(in crate::state) stored: EntryId,
    /// The ranges without keys in the snapshot.
    pub(in crate::state) tombstone_ranges: Arc<TombstoneRanges>,
    /// The files of its large values.
    pub(in crate::state) files: Files,
}

impl Store {
    /// The record of a key, and the applied version at which the key has it. The record may have its value even
    /// if that is to be omitted.
    pub(in crate::state) fn get(
        &self,
        key: &[u8],
        values: Values,
    ) -> Result<(Option<Record>, Version), ReadError> {
        loop {
            let moves = {
                let recent = self.read_recent();
                if let Some(record) = recent.get(key).or_else(|| self.rows.get(key, values).map(Some)) {
                    return Ok((record, recent.applied().version));
                }
                recent.moves()
            };
            let stored = if is_key(key) { self.get_stored(key, values)? } else { None };
            let recent = self.read_recent();
            if recent.moves() == moves {
                if let Some(record) = recent.get(key) {
                    return Ok((record, recent.applied().version));
                }
                if let Some((record, values)) = &stored {
                    self.rows.insert(key, record.clone(), *values);
                }
                return Ok((stored.map(|(record, _)| record), recent.applied().version));
            }
        }
    }

    /// The record in the database, and whether it has its value.
    fn get_stored(&self, key: &[u8], values: Values) -> Result<Option<(Record, Values)>, ReadError> {
        // The row is copied, because fjall's may be a part of a whole block.
        let decode = |stored: fjall::Slice| DataRow::decode(Bytes::copy_from_slice(&stored));
        let Some(stored) = self.data.get(key)? else { return Ok(None) };
        // With history on, the leader looks up every key that is written.
        if values == Values::Omit && stored.len() > SMALL_VALUE_BYTES {
            let DataRow { id, meta, .. } = DataRow::read(stored)?;
            return Ok(Some((Record::new(id, Bytes::new()).with_meta(meta), values)));
        }
        let row = decode(stored)?;
        let values = if row.pointer().is_some() { values } else { Values::Read };
        if row.pointer().is_none() || values == Values::Omit {
            return Ok(Some((Files::default().record(row, values)?, values)));
        }
        // The value may be relocated and its file removed at any moment. A checkpoint has the right files.
        let Checkpoint { snapshot, files, .. } = self.checkpoint();
        let row = snapshot.get(&self.data, key)?.map(decode).transpose()?;
        row.map(|row| Ok((files.record(row, values)?, values))).transpose()
    }

    /// The database after the last batch that is completely committed. This does not wait for a commit.
    pub(in crate::state) fn checkpoint(&self) -> Checkpoint {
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
    pub(in crate::state) fn with_batch<T>(&self, handle: &BatchHandle, read: impl FnOnce(&Batch) -> T) -> T {
        if let Some(batch) = handle.closed() {
            return read(batch);
        }
        let recent = self.read_recent();
        read(handle.closed().unwrap_or_else(|| recent.open()))
    }

    /// Prepares a batch for ranges. Its keys are sorted once, while entries continue to be applied.
    pub(in crate::state) fn sort_keys(&self, handle: &BatchHandle) {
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

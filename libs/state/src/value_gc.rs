//! Garbage collection of large values that were replaced or deleted.
//!
//! A replaced value stays in its [file](super::values). Tracking that exactly would cost each write a lookup.
//! Instead, a few values of each file are sampled periodically to estimate its live fraction. When there is
//! too much garbage, the live values of the emptiest file are copied out incrementally, and the file is
//! removed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use fjall::{Keyspace, PersistMode, Readable, Slice, Snapshot};

use crate::disk_space::DiskSpace;
use crate::error::ReadError;
use crate::format::{self, DataRow, Place, ValuePointer};
use crate::store::{Checkpoint, Store};
use crate::values::Files;

/// The tolerated garbage: a fraction of the live bytes, plus a constant. More is tolerated under load,
/// because each copy delays writes.
const GARBAGE_WHILE_BUSY: (f64, u64) = (0.5, 32 << 20);
const GARBAGE_WHILE_IDLE: (f64, u64) = (0.1, 4 << 20);
const GARBAGE_WHILE_FULL: (f64, u64) = (0.01, 1 << 20);

/// The space that a step needs for its rows, besides the values that it copies.
const ROW_BYTES: u64 = 1 << 20;

/// The number of files to sample after each move of entries into the database, and of values to look up in
/// each.
const SAMPLED_FILES: usize = 2;
const SAMPLED_VALUES: usize = 24;

/// The samples of a file that are averaged while nothing is written. A single one takes a half-empty file for
/// three quarters full once in a hundred times, and its space would stay allocated until the next write.
const SAMPLES_WHILE_IDLE: usize = 4;

/// The bytes to copy at a time if nothing was written since the last time.
const IDLE_BYTES: u64 = 4 << 20;

/// The maximum number of bytes to copy at a time. Views wait meanwhile.
const MAX_BYTES: u64 = 32 << 20;

/// The live fraction assumed for a file whose sample missed its live values, when there is no space to copy
/// them.
const MIN_IN_USE: f64 = 0.01;

/// The maximum number of values to examine in one step.
const MAX_VALUES: usize = 2048;

/// The garbage collector of the value files.
#[derive(Default, Debug)]
pub(crate) struct ValueGc {
    usage: Mutex<Usage>,
    /// Whether a copy has found no space since the garbage was last within its allowance.
    lacks_space: AtomicBool,
}

impl ValueGc {
    /// Whether garbage is waiting for space to copy the live values beside it.
    pub(crate) fn lacks_space(&self) -> bool {
        self.lacks_space.load(Ordering::Relaxed)
    }
}

#[derive(Default, Debug)]
struct Usage {
    /// The estimated live fraction of each file, from 0 to 1. Files without a sample count as fully live.
    in_use: BTreeMap<u64, f64>,
    /// The number of samples of each file since entries were last moved into the database.
    samples: BTreeMap<u64, u32>,
    /// The last file that was sampled.
    sampled: u64,
    /// How many files to sample before everything is up to date.
    due: usize,
    /// The file that is being emptied, and the offset of the next value in it.
    emptying: Option<(u64, u64)>,
}

impl Usage {
    /// The files to sample now.
    fn next_sampled(&mut self, files: &Files) -> Vec<(u64, u64)> {
        let after = files.lengths().filter(|(number, _)| *number > self.sampled);
        let next: Vec<_> = after
            .chain(files.lengths())
            .take(SAMPLED_FILES.min(files.lengths().len()).min(self.due))
            .collect();
        self.due = if next.is_empty() { 0 } else { self.due - next.len() };
        self.sampled = next.last().map_or(self.sampled, |(number, _)| *number);
        next
    }

    /// Averages a sample with the others of the same contents.
    fn record_sample(&mut self, file: u64, in_use: f64) {
        let samples = self.samples.entry(file).or_default();
        *samples += 1;
        let mean = self.in_use.entry(file).or_default();
        *mean = (*mean * f64::from(*samples - 1) + in_use) / f64::from(*samples);
    }

    /// Whether a file may have nothing in use, so that emptying it needs no space.
    fn is_unused(&self, file: u64) -> bool {
        self.in_use.get(&file) == Some(&0.0)
    }

    /// The approximate bytes in use in a file from `offset` on.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is an estimate")]
    fn bytes_in_use(&self, files: &Files, file: u64, offset: u64) -> u64 {
        let length = files.lengths().find(|(number, _)| *number == file).map_or(0, |(_, length)| length);
        (length.saturating_sub(offset) as f64 * self.in_use.get(&file).copied().unwrap_or(1.0)) as u64
    }

    /// The file to evacuate: the one with the least live data, if the total garbage exceeds the allowance.
    fn choose(&self, files: &Files, excluded: Option<u64>, (share, more): (f64, u64)) -> Option<u64> {
        let in_use = |number: u64| self.in_use.get(&number).copied().unwrap_or(1.0);
        #[expect(clippy::cast_precision_loss, reason = "it is an estimate")]
        let bytes: f64 = files.lengths().map(|(number, length)| length as f64 * in_use(number)).sum();
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is an estimate")]
        let allowed = ((1.0 + share) * bytes) as u64 + more;
        if files.bytes() <= allowed {
            return None;
        }
        let others = files.lengths().map(|(number, _)| number).filter(|number| Some(*number) != excluded);
        others.filter(|number| in_use(*number) < 1.0).min_by(|a, b| in_use(*a).total_cmp(&in_use(*b)))
    }
}

/// A value with the row that refers to it.
struct LiveValue<'a> {
    keyspace: &'a Keyspace,
    /// The key of the row in its keyspace.
    key: Slice,
    row: DataRow,
    place: Place,
    pointer: ValuePointer,
}

/// How far a file was evacuated.
enum Evacuation {
    /// It is removed.
    Intact,
    /// Up to this offset, where a value exceeded the copy budget.
    UpToValue(u64),
    /// Up to this offset, after [`MAX_VALUES`].
    UpToLimit(u64),
}

/// How far large values were scrubbed.
#[derive(Debug)]
pub(crate) enum CheckProgress {
    /// Up to this row of `places`.
    UpTo(Slice),
    /// To the end.
    All,
}

impl Store {
    /// The files to which rows refer.
    pub(crate) fn files_in_use(&self) -> fjall::Result<Vec<u64>> {
        let (snapshot, mut found) = (self.database().snapshot(), Vec::new());
        let mut begin = Place::first_at(0, 0);
        while let Some(row) = snapshot.range(self.places(), begin..).next() {
            let Place { file, .. } = Place::decode(&row.key()?).unwrap_or_default();
            found.push(file);
            let Some(next) = file.checked_add(1) else { break };
            begin = Place::first_at(next, 0);
        }
        Ok(found)
    }

    /// Frees some space, if there are too many replaced values. Returns whether there is more to do.
    pub(crate) fn collect_values(&self, space: &DiskSpace) -> fjall::Result<bool> {
        if self.values().files().lengths().len() == 0 {
            return Ok(false);
        }
        // The rows of the values change only under this lock.
        let _one_at_a_time = self.moving();
        let mut usage = self.value_gc().usage.lock().unwrap_or_else(PoisonError::into_inner);
        let written = self.values().take_written();
        for (number, length) in usage.next_sampled(&self.values().files()) {
            let in_use = self.sample(number, length)?;
            usage.record_sample(number, in_use);
        }
        let (spare, excluded) = match written {
            1.. => (GARBAGE_WHILE_BUSY, self.values().current()),
            0 if space.is_full() => (GARBAGE_WHILE_FULL, None),
            0 => (GARBAGE_WHILE_IDLE, None),
        };
        let mut left = (IDLE_BYTES + 2 * written).min(MAX_BYTES);
        while left > 0 {
            let files = self.values().files();
            let chosen = usage.emptying.take().or_else(|| Some((usage.choose(&files, excluded, spare)?, 0)));
            let Some((file, offset)) = chosen else {
                self.value_gc().lacks_space.store(false, Ordering::Relaxed);
                return Ok(usage.due > 0);
            };
            // The estimate may be too low, and a copy that runs out of space is garbage. So a step copies no more
            // than it has claimed.
            let live = usage.bytes_in_use(&files, file, offset);
            let claim_for = |bytes: u64| Some((space.claim(bytes + ROW_BYTES)?, bytes.clamp(1, left)));
            let claim = claim_for(live.max(left)).or_else(|| claim_for(live));
            // A file frees its space only when it is empty, so nothing is copied unless all of it fits.
            if claim.is_none() && !(usage.is_unused(file) && space.permits_writes(ROW_BYTES)) {
                self.value_gc().lacks_space.store(true, Ordering::Relaxed);
                return Ok(usage.due > 0);
            }
            drop(files);
            if self.values().current() == Some(file) {
                self.values().seal()?;
            }
            match self.empty(file, offset, claim.as_ref().map_or(0, |(_, budget)| *budget))? {
                (Evacuation::Intact, copied) => {
                    usage.in_use.remove(&file);
                    left = left.saturating_sub(copied);
                }
                // The sample has missed something.
                (Evacuation::UpToValue(_), _) if claim.is_none() => {
                    usage.in_use.insert(file, MIN_IN_USE);
                }
                (Evacuation::UpToValue(offset) | Evacuation::UpToLimit(offset), _) => {
                    usage.emptying = Some((file, offset));
                    break;
                }
            }
        }
        Ok(true)
    }

    /// Entries were moved into the database, so other values may have been replaced.
    pub(crate) fn values_changed(&self) {
        let mut usage = self.value_gc().usage.lock().unwrap_or_else(PoisonError::into_inner);
        usage.samples.clear();
        usage.due = SAMPLES_WHILE_IDLE * self.values().files().lengths().len();
    }

    /// Estimates the live fraction of a file from the values at a few offsets.
    fn sample(&self, file: u64, length: u64) -> fjall::Result<f64> {
        let snapshot = self.database().snapshot();
        let mut in_use = 0_u32;
        for _ in 0..SAMPLED_VALUES {
            let offset = rand::random_range(0..length.max(1));
            let upto = Place::first_at(file, 0)..Place::first_at(file, offset + 1);
            let row = snapshot.range(self.places(), upto).next_back();
            let Some(row) = row else { continue };
            let (pointer, key) = row.into_inner()?;
            // The leftovers of a failed batch belong to no value.
            let value = self.live_value(&snapshot, &pointer, &key)?.map(|value| value.pointer);
            in_use += u32::from(value.is_some_and(|at| offset < at.offset + u64::from(at.length)));
        }
        Ok(f64::from(in_use) / SAMPLED_VALUES as f64)
    }

    /// The value that a row of `places` describes, if a row of `data` or `past` still refers to it.
    fn live_value(
        &self,
        snapshot: &Snapshot,
        place: &[u8],
        key: &Slice,
    ) -> fjall::Result<Option<LiveValue<'_>>> {
        let Some(place) = Place::decode(place) else { return Ok(None) };
        let (keyspace, key) = match place.replaced {
            Some(replaced) => (self.past(), format::past_key(key, replaced)),
            None => (self.data(), key.clone()),
        };
        let Some(Ok(row)) = snapshot.get(keyspace, &key)?.map(DataRow::read) else { return Ok(None) };
        let pointer = row.pointer().filter(|pointer| pointer.place(place.replaced) == place);
        Ok(pointer.map(|pointer| LiveValue { keyspace, key, row, place, pointer }))
    }

    /// Copies up to so many bytes of live values out of a file, from this offset. Returns the progress and
    /// the copied bytes. Removes the file if nothing is left in it.
    fn empty(&self, file: u64, offset: u64, max_bytes: u64) -> fjall::Result<(Evacuation, u64)> {
        let (snapshot, files) = (self.database().snapshot(), self.values().files());
        let mut batch = self.new_batch(64);
        let (mut copied, mut next) = (0, Evacuation::Intact);
        let range = Place::first_at(file, offset)..Place::first_at(file + 1, 0);
        for (number, row) in snapshot.range(self.places(), range).enumerate() {
            let (pointer, key) = row.into_inner()?;
            let in_use = self.live_value(&snapshot, &pointer, &key)?;
            let length = in_use.as_ref().map_or(0, |value| u64::from(value.pointer.length));
            // A nonzero budget always copies one value, which may be larger than the budget.
            let is_too_much = length > 0 && (max_bytes == 0 || copied > 0 && copied + length > max_bytes);
            if number == MAX_VALUES || is_too_much {
                let offset = Place::decode(&pointer).map_or(offset, |place| place.offset);
                next =
                    if is_too_much { Evacuation::UpToValue(offset) } else { Evacuation::UpToLimit(offset) };
                break;
            }
            copied += length;
            if let Some(value) = in_use {
                let at = self.values().copy(&files, &value.pointer)?;
                batch.insert(
                    value.keyspace,
                    value.key,
                    format::pointer_value(value.row.id, value.row.meta, &at),
                );
                batch.insert(self.places(), at.place(value.place.replaced).encode(), key);
            }
            batch.remove(self.places(), pointer);
        }
        if !batch.is_empty() {
            self.values().sync()?;
            // Copied values do not count as newly written.
            self.values().take_written();
            self.write(batch, || ())?;
            self.count_commit();
        }
        if matches!(next, Evacuation::Intact) {
            // After a power loss, the disk may have an earlier state, which still needs the file.
            self.database().persist(PersistMode::SyncData)?;
            self.values().remove(file);
        }
        Ok((next, copied))
    }

    /// Relocates every live value, however little garbage there is.
    #[cfg(test)]
    pub(crate) fn evacuate_all(&self) -> fjall::Result<()> {
        let _one_at_a_time = self.moving();
        self.values().seal()?;
        for (file, _) in self.values().files().lengths() {
            while !matches!(self.empty(file, 0, u64::MAX)?, (Evacuation::Intact, _)) {}
        }
        Ok(())
    }

    /// Reads large values back, from this row of `places` on, up to so many bytes. An error may say that one
    /// is damaged.
    pub(crate) fn check_values(&self, from: &[u8], max_bytes: u64) -> Result<CheckProgress, ReadError> {
        let Checkpoint { snapshot, files, .. } = self.checkpoint();
        let mut read = 0;
        for row in snapshot.range(self.places(), from..) {
            let (pointer, key) = row.into_inner()?;
            if read >= max_bytes {
                return Ok(CheckProgress::UpTo(pointer));
            }
            if let Some(LiveValue { pointer, .. }) = self.live_value(&snapshot, &pointer, &key)? {
                read += u64::from(pointer.length);
                files.read(&pointer).map_err(fjall::Error::Io)?;
            }
        }
        Ok(CheckProgress::All)
    }
}

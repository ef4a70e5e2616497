//! The rules of log compaction: when it is due, and which records it removes. The store applies them to its
//! files, and the simulator to its model of them.
//!
//! A [`Pass`] has two scans. The first maps the keys of the dirty records to their last offsets. The second
//! visits the partition from its start, and drops the records that those supersede.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::ops::Range;

use quorumkv_mutants::mutant;

use super::settings::Compaction;

/// What one pass leaves for the next.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Progress {
    /// Before this offset, the partition has one record of each key.
    pub clean_until: i64,
    /// The tombstones that expire next: those before this offset, which were compacted by this time.
    pub tombstones: Option<(i64, i64)>,
}

/// The size and age of a segment.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    /// The offset after its last record.
    pub end: i64,
    /// Its size.
    pub bytes: u64,
    /// The time from which the age of its first batch counts.
    pub oldest_ms: i64,
    /// The time from which the age of its newest record counts.
    pub newest_ms: i64,
    /// Whether records may still be appended to it.
    pub is_active: bool,
}

/// The work that is due in a partition.
#[derive(Debug)]
pub struct Plan {
    /// The uncompacted offsets that are eligible for compaction.
    dirty: Range<i64>,
    /// The tombstones before this offset have expired.
    expired_before: i64,
    /// The tombstones that expire later.
    waiting: Option<(i64, i64)>,
}

/// What the second scan has done with a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchOutcome {
    /// Only the records remain that [`Pass::keeps`] has accepted.
    Filtered,
    /// It stays whole, because its records cannot be decoded.
    Unreadable,
    /// It stays whole, because it would be too long when it is recompressed.
    TooLong,
}

/// One compaction of one partition.
#[derive(Debug)]
pub struct Pass<S> {
    plan: Plan,
    /// The last offset of each key. Keys are stored as 128-bit keyed hashes, so they collide neither by
    /// chance nor by a producer's design.
    offsets: HashMap<(u64, u64), i64, S>,
    max_keys: usize,
    /// Whether a batch has stayed whole. It may hold a record that a later tombstone must hide.
    has_unfiltered: bool,
    has_tombstones: bool,
    /// The first superseded record of the current batch.
    superseded: Option<i64>,
    stale_from: Option<i64>,
}

impl Extent {
    /// Whether the active segment is to be sealed. Appends do not roll a small file, whatever its settings.
    #[must_use]
    pub const fn is_complete(&self, settings: &Compaction, now_ms: i64) -> bool {
        now_ms.saturating_sub(self.oldest_ms) >= settings.max_lag_ms || self.bytes >= settings.segment_bytes
    }
}

impl Plan {
    /// The plan for a partition with these segments; `None` if no compaction is due.
    #[must_use]
    pub fn of(segments: &[Extent], progress: Progress, settings: &Compaction, now_ms: i64) -> Option<Self> {
        let is_older = |time_ms: i64, age_ms: i64| now_ms.saturating_sub(time_ms) >= age_ms;
        let Progress { clean_until, tombstones } = progress;
        let (mut dirty, mut dirty_bytes, mut bytes, mut is_due) = (clean_until..clean_until, 0, 0, false);
        for segment in segments {
            if segment.end > clean_until {
                let min_lag_ms = mutant!(CompactionIgnoresLag => 0, else settings.min_lag_ms);
                if segment.is_active || !is_older(segment.newest_ms, min_lag_ms) {
                    break;
                }
                (dirty.end, dirty_bytes) = (segment.end, dirty_bytes + segment.bytes);
                is_due |= is_older(segment.oldest_ms, settings.max_lag_ms);
            }
            bytes += segment.bytes;
        }
        let is_dirty = dirty_bytes as f64 > settings.dirty_ratio * bytes as f64;
        let tombstone_ms = mutant!(TombstoneExpiresEarly => 0, else settings.tombstone_ms);
        let expired = tombstones.filter(|(_, at_ms)| is_older(*at_ms, tombstone_ms));
        (is_due || is_dirty || expired.is_some()).then(|| Self {
            dirty,
            expired_before: expired.map_or(0, |(before, _)| before),
            waiting: tombstones.filter(|_| expired.is_none()),
        })
    }
}

impl<S: BuildHasher> Pass<S> {
    /// Begins a pass over at most `max_keys` distinct dirty keys. Producers must not know the `secret`.
    pub const fn new(plan: Plan, max_keys: usize, secret: S) -> Self {
        Self {
            plan,
            offsets: HashMap::with_hasher(secret),
            max_keys,
            has_unfiltered: false,
            has_tombstones: false,
            superseded: None,
            stale_from: None,
        }
    }

    /// The offsets of the first scan. Their end moves down when the map is full.
    pub fn dirty(&self) -> Range<i64> {
        self.plan.dirty.clone()
    }

    /// Takes the next record of the first scan, and returns whether the scan continues.
    pub fn map(&mut self, offset: i64, key: Option<&[u8]>) -> bool {
        if self.offsets.len() >= self.max_keys {
            let end = self.plan.dirty.end;
            self.plan.dirty.end = mutant!(UnmappedRecordsClean => end, else end.min(offset));
        } else if let Some(key) = key.filter(|_| self.plan.dirty.contains(&offset)) {
            self.offsets.insert(self.digest(key), offset);
        }
        offset < self.plan.dirty.end
    }

    /// Takes the next record of the second scan, and returns whether it stays. `last` is the last offset of
    /// the partition, if the scan reaches it.
    pub fn keeps(&mut self, offset: i64, key: Option<&[u8]>, is_tombstone: bool, last: Option<i64>) -> bool {
        // Without the last record of the partition, consumers would never reach its end.
        let is_pinned = mutant!(LastRecordCompacted => false, else last == Some(offset));
        // Earlier releases accepted records without a key, which nothing supersedes.
        let Some(key) = key.filter(|_| !is_pinned) else { return true };
        let supersedes =
            |mapped: &i64| mutant!(OlderRecordSupersedes => *mapped != offset, else *mapped > offset);
        if self.offsets.get(&self.digest(key)).is_some_and(supersedes) {
            self.superseded.get_or_insert(offset);
            return false;
        }
        let is_needed = mutant!(TombstoneExpiresBeforeRecord => false, else self.has_unfiltered);
        if !is_tombstone || is_needed || offset >= self.plan.dirty.end {
            return true;
        }
        let is_waiting = offset >= self.plan.expired_before;
        self.has_tombstones |= is_waiting;
        is_waiting
    }

    /// Ends a batch of the second scan.
    pub fn end_batch(&mut self, outcome: BatchOutcome) {
        let superseded = self.superseded.take();
        self.has_unfiltered |= outcome != BatchOutcome::Filtered;
        // Every pass notices an unreadable batch. This one looks clean unless its keys are mapped again.
        if mutant!(UnfilteredBatchClean => false, else outcome == BatchOutcome::TooLong) {
            self.stale_from = self.stale_from.or(superseded);
        }
    }

    /// The first superseded record that has stayed because its batch would be too long.
    pub const fn stale_from(&self) -> Option<i64> {
        self.stale_from
    }

    /// The progress after a second scan that has ended at this time.
    pub fn progress(&self, ended_ms: i64) -> Progress {
        let clean_until = self.plan.dirty.end.min(self.stale_from.unwrap_or(i64::MAX));
        let tombstones = self.plan.waiting.or_else(|| self.has_tombstones.then_some((clean_until, ended_ms)));
        Progress { clean_until, tombstones }
    }

    fn digest(&self, key: &[u8]) -> (u64, u64) {
        let secret = self.offsets.hasher();
        (secret.hash_one((0_u8, key)), secret.hash_one((1_u8, key)))
    }
}

//! Finds tombstone ranges (gaps): where keys were deleted recently, and where a scan was slow.

use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::Snapshot;
use quorumkv_protocol::range::Order;

use crate::batch::Batch;
use crate::error::ReadError;
use crate::live::Live;
use crate::store::Store;
use crate::tombstone_ranges::{MAX_BOUND_LENGTH, MIN_TOMBSTONES, TombstoneRanges, after};

/// A search begins only after this many deletes, because it would not pay before.
const MIN_DELETES: usize = 1000;

/// The most memory for the recorded keys, which suffices for some hundred thousand keys of usual length. If
/// there are more before a search begins or while it runs, the search is cancelled. A scan will then be slow,
/// and show where to look.
const MAX_RECORDED_BYTES: usize = 32 << 20;

/// The approximate memory of a recorded key, besides its own bytes.
const OVERHEAD: usize = 64;

/// The maximum number of slow ranges to record for a search.
const MAX_SLOW_RANGES: usize = 64;

/// The known gaps, and hints where to find others.
#[derive(Default)]
pub(crate) struct Search {
    hints: Mutex<Hints>,
}

#[derive(Default)]
struct Hints {
    known: Arc<TombstoneRanges>,
    /// Keys that were deleted since the last search.
    deleted: Keys,
    /// Ranges in which it took long to find the next key.
    slow: Vec<KeyRange>,
    /// Keys that were written since the current search began. Its findings may be out of date there.
    written: Option<Keys>,
}

/// Keys that are recorded for a search.
#[derive(Default)]
struct Keys {
    keys: Vec<Bytes>,
    bytes: usize,
}

impl Keys {
    /// Adds copies of the keys. The original of a key would keep its whole message in memory, with the
    /// values.
    fn add<'a>(&mut self, keys: impl Iterator<Item = &'a Bytes>) {
        for key in keys {
            self.bytes += key.len() + OVERHEAD;
            self.keys.push(Bytes::copy_from_slice(key));
        }
    }

    const fn are_too_many(&self) -> bool {
        self.bytes > MAX_RECORDED_BYTES
    }
}

/// If it took this long to find the next key, many keys were deleted before it.
pub(crate) const SLOW_STEP: Duration = Duration::from_millis(2);

/// A range from the first key up to the second.
type KeyRange = (Bytes, Bytes);

/// Few keys come after this one. A gap needs an end, and there is no last key.
const NEARLY_LAST: &[u8] = b"\xff";

impl Search {
    fn hints(&self) -> MutexGuard<'_, Hints> {
        self.hints.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The known gaps. Until the next commit, the database has no key in them.
    pub(crate) fn known(&self) -> Arc<TombstoneRanges> {
        Arc::clone(&self.hints().known)
    }

    /// The database has this batch. Must be called before a snapshot can show it.
    pub(crate) fn committed(&self, batch: &Batch) {
        let written = || batch.data().filter(|(_, record)| record.is_some()).map(|(key, _)| key);
        let deleted = batch.data().filter(|(_, record)| record.is_none()).map(|(key, _)| key);
        let hints = &mut *self.hints();
        if hints.known.include(written()) {
            Arc::make_mut(&mut hints.known).cut(written());
        }
        // Gaps do not begin or end at longer keys.
        hints.deleted.add(deleted.filter(|key| key.len() <= MAX_BOUND_LENGTH));
        if hints.deleted.are_too_many() {
            hints.deleted = Keys::default();
        }
        if let Some(since) = &mut hints.written {
            // Long keys count as well, because they can be in a gap.
            since.add(written());
            if since.are_too_many() {
                hints.written = None;
            }
        }
    }

    /// It took long to find out that there is no key in this range.
    pub(crate) fn was_slow(&self, begin: &[u8], end: Bound<&[u8]>) {
        let end = match end {
            Bound::Included(end) | Bound::Excluded(end) => end,
            Bound::Unbounded => NEARLY_LAST,
        };
        let slow = &mut self.hints().slow;
        if slow.len() < MAX_SLOW_RANGES && *begin < *end {
            slow.push((Bytes::copy_from_slice(begin), Bytes::copy_from_slice(end)));
        }
    }
}

/// One search, in a snapshot of the state.
struct SearchRun<'a> {
    store: &'a Store,
    snapshot: Snapshot,
    tombstone_ranges: TombstoneRanges,
    found: Vec<(Bytes, Bytes, usize)>,
    stop: &'a AtomicBool,
}

impl Store {
    /// Looks for gaps, if there is a reason to. This takes about as long as a scan that has to walk through
    /// them, or until `stop` is set.
    pub(crate) fn search(&self, stop: &AtomicBool) -> Result<(), ReadError> {
        let (mut searching, mut deleted, slow) = {
            let _no_commit = self.no_commit();
            let mut hints = self.tombstone_ranges().hints();
            if hints.deleted.keys.len() < MIN_DELETES && hints.slow.is_empty() {
                return Ok(());
            }
            hints.written = Some(Keys::default());
            let (deleted, slow) = (std::mem::take(&mut hints.deleted).keys, std::mem::take(&mut hints.slow));
            let tombstone_ranges = TombstoneRanges::clone(&hints.known);
            let snapshot = self.database().snapshot();
            (SearchRun { store: self, snapshot, tombstone_ranges, found: Vec::new(), stop }, deleted, slow)
        };
        deleted.sort_unstable();
        deleted.dedup();
        searching.among(&deleted)?;
        for (begin, end) in slow {
            if searching.is_cancelled() {
                break;
            }
            searching.between(begin, end)?;
        }
        let found = searching.found;
        let _no_commit = self.no_commit();
        let hints = &mut *self.tombstone_ranges().hints();
        if let Some(written) = hints.written.take().filter(|_| !found.is_empty()) {
            let known = Arc::make_mut(&mut hints.known);
            for (start, end, deleted) in found {
                known.insert(start, end, deleted);
            }
            known.cut(written.keys.iter());
        }
        Ok(())
    }
}

impl SearchRun<'_> {
    /// Whether the search was cancelled.
    fn is_cancelled(&self) -> bool {
        self.stop.load(Ordering::Relaxed) || self.store.tombstone_ranges().hints().written.is_none()
    }

    /// Looks for sequences of deleted keys without an existing key between them. `deleted` is in order.
    fn among(&mut self, deleted: &[Bytes]) -> Result<(), ReadError> {
        let Some(last) = deleted.last() else { return Ok(()) };
        let limit = after(last);
        let mut at = 0;
        while at + MIN_TOMBSTONES <= deleted.len() && !self.is_cancelled() {
            let start = &deleted[at];
            let end = self.first_key(start, &limit)?.unwrap_or_else(|| limit.clone());
            let next = at + deleted[at..].partition_point(|key| *key < end);
            if next - at >= MIN_TOMBSTONES {
                self.found(self.begin(start)?, end, next - at);
            }
            at = next.max(at + MIN_TOMBSTONES);
        }
        Ok(())
    }

    /// Looks in a range where a scan was slow.
    fn between(&mut self, begin: Bytes, end: Bytes) -> Result<(), ReadError> {
        let started = Instant::now();
        let end = self.first_key(&begin, &end)?.unwrap_or(end);
        // If the search is fast here, the scan was waiting for something else.
        if started.elapsed() > SLOW_STEP / 2 {
            self.found(begin, end, MIN_DELETES);
        }
        Ok(())
    }

    /// The start of the gap that continues at `start`. This is the start of an earlier gap, if no key is
    /// between the two.
    fn begin(&self, start: &Bytes) -> Result<Bytes, ReadError> {
        match self.tombstone_ranges.last_end(start).filter(|end| *end < start) {
            Some(end) if self.first_key(end, start)?.is_none() => Ok(end.clone()),
            _ => Ok(start.clone()),
        }
    }

    fn found(&mut self, start: Bytes, end: Bytes, deleted: usize) {
        self.tombstone_ranges.insert(start.clone(), end.clone(), deleted);
        self.found.push((start, end, deleted));
    }

    /// The first key from `begin` on and before `end`.
    fn first_key(&self, begin: &Bytes, end: &Bytes) -> Result<Option<Bytes>, ReadError> {
        let database = (&self.snapshot, self.store.data(), &self.tombstone_ranges);
        let row = Live::new(database, (begin.clone(), Some(end.clone())), Order::Ascending).next();
        Ok(row.map(|row| row.key().map(|key| Bytes::copy_from_slice(&key))).transpose()?)
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::mutation::{Body, Effect, Entry, Mutation, Outcome};
    use quorumkv_protocol::{ClientId, EntryId, Epoch, NodeId, RequestId};

    use super::*;
    use crate::{Options, State};

    #[test]
    fn keys_are_noted_only_while_they_take_little_memory() {
        let dir = tempfile::tempdir().expect("a directory");
        let state = State::open(dir.path(), Options::default()).expect("a new state");
        let commit = |effect| {
            let version = state.applied().version.next();
            let request = RequestId { client: ClientId::new(1), sequence: version.get() };
            let (effects, outcome) = (vec![effect].into(), Outcome::Applied);
            let body = Body::Write(Mutation::of_request(request, 1, effects, outcome)).into();
            let id = EntryId::new(Epoch::new(1, NodeId::new(9)), version);
            state.apply(&[Entry { id, body }]).expect("apply");
            state.move_to_database().expect("move");
        };
        let (short, long) = (Bytes::from("short"), Bytes::from(vec![b'x'; MAX_BOUND_LENGTH + 1]));
        let store = state.store();
        let hints = || store.tombstone_ranges().hints();
        hints().written = Some(Keys::default());
        for key in [&short, &long] {
            commit(Effect::put(key.clone(), Bytes::new()));
            commit(Effect::Delete { key: key.clone() });
        }
        assert_eq!(hints().deleted.keys, std::slice::from_ref(&short));
        assert_eq!(hints().written.as_ref().map(|written| written.keys.len()), Some(2));

        hints().written = Some(Keys { keys: Vec::new(), bytes: MAX_RECORDED_BYTES });
        hints().deleted.bytes = MAX_RECORDED_BYTES;
        commit(Effect::put(short.clone(), Bytes::new()));
        assert!(hints().written.is_none());
        commit(Effect::Delete { key: short });
        assert!(hints().deleted.keys.is_empty() && hints().deleted.bytes == 0);
    }
}

//! The watches of one connection, and their cursors.

use std::collections::BTreeSet;
use std::mem;

use quorumkv_mutants::mutant;
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{MAX_DECODED_ELEMENTS, Rejection, Version};
use thiserror::Error;

use crate::batch::{Batch, Position};
use crate::history::History;
use crate::output::Output;
use crate::ring::{Bounds, Excerpt, Ring, history_start};
use crate::router::{Mark, Router, StreamId};
use crate::slab::Slot;
use crate::watches::{Lane, Watches};

/// The bytes of events after which a batch ends with the current version.
pub const BATCH_BYTES: usize = 64 << 10;

/// The number of intervals that one call frees, because the router is locked meanwhile.
const RELEASED_AT_ONCE: usize = 256;

/// The watches of one connection.
///
/// *Live* watches share one cursor, which skips the versions that the router has not marked. A watch that begins
/// before that cursor is *behind*: it has its own until it catches up. The two lanes take turns.
#[derive(Debug)]
pub struct Stream {
    watches: Watches,
    batch_bytes: usize,
    /// All events of the live watches up to this version are in the output.
    cursor: Version,
    /// No watch has an event after `due` and up to `routed`.
    due: Version,
    routed: Version,
    /// The watches that are behind, by their cursors.
    behind: BTreeSet<(Version, Slot)>,
    /// The lane of the last read, and the version that the last one for watches that are behind has reached.
    last_lane: Lane,
    last_behind: Version,
    fragment: Option<Fragment>,
    /// The watches that have ended, and are still in the indexes.
    ended: Vec<Slot>,
}

/// A version that is half sent. Nothing else is read until it is complete.
#[derive(Debug)]
struct Fragment {
    lane: Lane,
    position: Position,
    /// The watches that have a part of it.
    unfinished: BTreeSet<WatchId>,
    /// The watches that were created meanwhile, and have missed that part.
    parked: BTreeSet<Slot>,
}

/// The events that a stream examines next.
#[derive(Debug)]
pub struct Read {
    lane: Lane,
    from: Position,
    upto: Version,
    /// The events, or else the version after which the ring has them.
    excerpt: Result<Excerpt, Version>,
    needs_previous: bool,
}

/// A client created a watch with the id of one that exists. That one continues.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("watch {} exists already", .0.0)]
pub struct DuplicateWatch(pub WatchId);

impl Read {
    /// Whether [`Stream::deliver`] may read the state. If not, [`NoHistory`](crate::NoHistory) will do.
    #[must_use]
    pub const fn needs_history(&self) -> bool {
        self.excerpt.is_err() || self.needs_previous
    }

    /// The number of events, if the ring has them. At most so many previous values are looked up.
    #[must_use]
    pub fn events_in_ring(&self) -> Option<usize> {
        let Excerpt { after, upto, pages } = self.excerpt.as_ref().ok()?;
        Some(pages.iter().map(|page| page.count(*after, *upto)).sum())
    }
}

impl Stream {
    /// A stream without watches, on a node whose ring has reached `applied`. It has to be
    /// [closed](Self::close).
    pub fn open(router: &mut Router, applied: Version, batch_bytes: usize) -> Self {
        let watches = Watches::new(router.open(applied));
        Self {
            watches,
            batch_bytes,
            cursor: router.routed(),
            due: router.routed(),
            routed: router.routed(),
            behind: BTreeSet::new(),
            last_lane: Lane::Behind,
            last_behind: Version::ZERO,
            fragment: None,
            ended: Vec::new(),
        }
    }

    /// The identity by which the router wakes this stream.
    #[must_use]
    pub const fn id(&self) -> StreamId {
        self.watches.stream
    }

    /// Starts a watch, and answers with `Created` or `Ended`. Without `after`, it begins at the ring's last
    /// version, so the shell passes a read barrier first.
    ///
    /// # Errors
    /// The id is in use.
    pub fn create(
        &mut self,
        id: WatchId,
        filter: &WatchFilter,
        after: Option<Version>,
        bounds: Bounds,
        router: &mut Router,
        out: &mut Output,
    ) -> Result<(), DuplicateWatch> {
        if self.watches.ids.contains_key(&id) {
            return Err(DuplicateWatch(id));
        }
        self.sync(router);
        let after = after.unwrap_or(bounds.applied);
        let start = mutant!(FutureWatchStartsNow => after.min(bounds.applied), else after);
        match bounds
            .admit(after, filter.previous)
            .and_then(|()| self.watches.insert(id, filter, start, router))
        {
            Ok(slot) => {
                // The router did not know the new spans when it marked the versions so far.
                self.due = self.routed;
                match &mut self.fragment {
                    Some(fragment) => _ = fragment.parked.insert(slot),
                    None => self.place(slot),
                }
                out.respond(&WatchResponse::Created { watch: id, after });
            }
            Err(reason) => out.respond(&WatchResponse::Ended { watch: id, reason }),
        }
        Ok(())
    }

    /// Ends a watch without an answer. An unknown id is ignored: the watch may just have ended.
    pub fn cancel(&mut self, id: WatchId, router: &mut Router) {
        if let Some(slot) = self.withdraw(id) {
            self.watches.release(slot, router);
        }
    }

    /// Frees some of the watches. Returns true when none is left: the stream is then closed, and must not be used.
    pub fn close(&mut self, router: &mut Router) -> bool {
        self.ended.extend(mem::take(&mut self.watches.ids).into_values());
        self.release_ended(router);
        if self.ended.is_empty() {
            router.close(self.id());
        }
        self.ended.is_empty()
    }

    /// Learns from the router which versions concern this stream. Idle cursors advance over the others.
    pub fn sync(&mut self, router: &mut Router) {
        let mark = router.take_mark(self.id());
        self.routed = router.routed();
        if self.cursor >= self.due {
            let idle = mutant!(IdleWatchStalls => self.cursor, else self.routed);
            self.cursor = mark.map_or(idle, |Mark { first, .. }| first.previous()).max(self.cursor);
        }
        self.due = mark.map_or(self.due, |Mark { last, .. }| last);
        self.release_ended(router);
    }

    /// Whether there is something to do before the router next wakes this stream.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.cursor < self.due || !self.behind.is_empty() || self.fragment.is_some() || !self.ended.is_empty()
    }

    /// Chooses the next events to examine. The stream must not be used until they are [delivered](Self::deliver).
    #[must_use]
    pub fn next_read(&self, ring: &Ring) -> Option<Read> {
        let whole = |upto| Position { upto, changes: 0 };
        // The cursors that are behind take turns too, so that a long catch-up does not delay a short one.
        let behind = self.behind.range((self.last_behind.next(), 0)..).next().or_else(|| self.behind.first());
        let is_due = self.cursor < self.due;
        let (lane, from, upto) = match (&self.fragment, behind) {
            (Some(fragment), _) => (fragment.lane, fragment.position, fragment.position.upto.next()),
            (None, Some(&(after, _))) if !is_due || self.last_lane == Lane::Live => {
                (Lane::Behind, whole(after), self.cursor)
            }
            (None, _) if is_due => (Lane::Live, whole(self.cursor), self.due),
            (None, _) => return None,
        };
        let start = ring.bounds().start;
        let excerpt = if from.upto < start { Err(start) } else { Ok(ring.read(from.upto, upto)) };
        Some(Read { lane, from, upto, excerpt, needs_previous: self.watches.with_previous > 0 })
    }

    /// Adds one batch of events to the output, or ends the watches whose events are gone.
    ///
    /// # Errors
    /// Those of the history. Nothing has changed then.
    pub fn deliver<H: History>(
        &mut self,
        read: &Read,
        history: &H,
        out: &mut Output,
    ) -> Result<(), H::Error> {
        let in_history = history_start(&history.settings());
        let mut batch = Batch::new(&self.watches, read.lane, read.from, history, self.batch_bytes);
        let end = match &read.excerpt {
            Ok(excerpt) => batch.read_pages(&excerpt.pages, excerpt.upto)?,
            Err(_) if in_history.is_some_and(|start| start <= read.from.upto) => {
                batch.read_history(read.upto)?
            }
            Err(in_ring) => {
                self.skip_to(in_history.map_or(*in_ring, |start| start.min(*in_ring)), read, out);
                return Ok(());
            }
        };
        let waiting =
            self.fragment.iter().filter(|_| end.changes == 0).flat_map(|fragment| &fragment.unfinished);
        let written = batch.write(end, &waiting.copied().collect::<Vec<_>>(), out);
        let reason =
            in_history.map_or(Rejection::HistoryOff, |start| Rejection::Compacted { oldest: start.next() });
        written.ended.into_iter().for_each(|id| self.end(id, reason, out));
        self.advance(read, end, written.unfinished);
        Ok(())
    }

    /// [`sync`](Self::sync), [`next_read`](Self::next_read) and [`deliver`](Self::deliver), for a shell without
    /// locks. Returns whether there was anything to read.
    ///
    /// # Errors
    /// Those of the history.
    pub fn step<H: History>(
        &mut self,
        ring: &Ring,
        router: &mut Router,
        history: &H,
        out: &mut Output,
    ) -> Result<bool, H::Error> {
        self.sync(router);
        let Some(read) = self.next_read(ring) else { return Ok(false) };
        self.deliver(&read, history, out).map(|()| true)
    }

    /// Reports the cursor. It goes into the same output as the events, so it never overtakes them. Returns false
    /// if there is no such report now: a version is half sent, or too many watches are behind to name them.
    pub fn progress(&self, out: &mut Output) -> bool {
        if self.fragment.is_some() || self.behind.len() > MAX_DECODED_ELEMENTS {
            return false;
        }
        let upto = mutant!(ProgressOvertakesEvents => self.routed, else self.cursor);
        let except = self.behind.iter().map(|&(_, slot)| self.watches.slab[slot].id).collect();
        out.respond(&WatchResponse::Progress { upto, except });
        true
    }

    /// The version that [`progress`](Self::progress) would report, if it holds for a watch, or with `None` for
    /// all of them.
    #[must_use]
    pub fn cursor(&self, watch: Option<WatchId>) -> Option<Version> {
        let is_live = match watch {
            Some(id) => self.watches.slab[*self.watches.ids.get(&id)?].lane == Lane::Live,
            None => self.behind.is_empty(),
        };
        (is_live && self.fragment.is_none()).then_some(self.cursor)
    }

    /// Moves the cursors that a read has served to its end.
    fn advance(&mut self, read: &Read, end: Position, unfinished: Vec<WatchId>) {
        self.last_lane = read.lane;
        if read.lane == Lane::Live {
            self.cursor = if end.upto >= self.due { self.routed.max(end.upto) } else { end.upto };
        } else {
            self.last_behind = end.upto;
            for slot in self.behind_within(read.from.upto, end.upto) {
                let watch = &mut self.watches.slab[slot];
                self.behind.remove(&(mem::replace(&mut watch.after, end.upto), slot));
                self.place(slot);
            }
        }
        if end.changes > 0 {
            let (lane, parked) = (read.lane, BTreeSet::new());
            let new = Fragment { lane, position: end, unfinished: BTreeSet::new(), parked };
            let fragment = self.fragment.get_or_insert(new);
            fragment.position = end;
            fragment.unfinished.extend(unfinished);
        } else if let Some(fragment) = self.fragment.take() {
            fragment.parked.into_iter().for_each(|slot| self.place(slot));
        }
    }

    /// The events of a read are gone, up to `floor`. A cursor never skips them: its watch ends.
    fn skip_to(&mut self, floor: Version, read: &Read, out: &mut Output) {
        let Watches { slab, ids, .. } = &self.watches;
        let slots = match read.lane {
            Lane::Live => ids.values().copied().filter(|&slot| slab[slot].lane == Lane::Live).collect(),
            Lane::Behind | Lane::Parked => self.behind_within(read.from.upto, floor),
        };
        // A live watch that has no events before the floor loses nothing.
        let lost = if read.lane == Lane::Live { floor.min(self.due) } else { floor };
        let passed = slots.into_iter().map(|slot| &slab[slot]).filter(|watch| watch.after < lost);
        let passed = passed.filter(|_| mutant!(WatchSkipsCompacted => false, else true));
        for id in passed.map(|watch| watch.id).collect::<Vec<_>>() {
            self.end(id, Rejection::Compacted { oldest: floor.next() }, out);
        }
        let upto = floor.min(if read.lane == Lane::Live { self.due } else { self.cursor });
        self.advance(read, Position { upto, changes: 0 }, Vec::new());
    }

    /// The watches that are behind, with cursors from one version on and before another.
    fn behind_within(&self, from: Version, to: Version) -> Vec<Slot> {
        self.behind.range((from, 0)..(to.max(from), 0)).map(|&(_, slot)| slot).collect()
    }

    /// Puts a watch into the lane that its cursor belongs to.
    fn place(&mut self, slot: Slot) {
        let watch = &mut self.watches.slab[slot];
        watch.lane = if watch.after < self.cursor { Lane::Behind } else { Lane::Live };
        if watch.lane == Lane::Behind {
            self.behind.insert((watch.after, slot));
        }
    }

    fn end(&mut self, id: WatchId, reason: Rejection, out: &mut Output) {
        let slot = self.withdraw(id);
        self.ended.extend(slot);
        out.respond(&WatchResponse::Ended { watch: id, reason });
    }

    /// Takes a watch out of its lane, and frees its id.
    fn withdraw(&mut self, id: WatchId) -> Option<Slot> {
        let slot = self.watches.ids.remove(&id)?;
        let watch = &mut self.watches.slab[slot];
        watch.lane = Lane::Parked;
        self.behind.remove(&(watch.after, slot));
        if let Some(fragment) = &mut self.fragment {
            fragment.unfinished.remove(&id);
            fragment.parked.remove(&slot);
        }
        Some(slot)
    }

    fn release_ended(&mut self, router: &mut Router) {
        let mut released = 0;
        while released < RELEASED_AT_ONCE
            && let Some(slot) = self.ended.pop()
        {
            released += self.watches.release(slot, router).max(1);
        }
    }
}

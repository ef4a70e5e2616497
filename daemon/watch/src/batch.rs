//! One bounded pass over events, for all watches of a lane at once.

use std::collections::BTreeMap;
use std::mem;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorumkv_mutants::mutant;
use quorumkv_protocol::watch::{Event, WatchId};
use quorumkv_protocol::{MAX_DECODED_ELEMENTS, Version};

use crate::history::History;
use crate::output::Output;
use crate::page::Page;
use crate::ring::history_start;
use crate::rope::Rope;
use crate::slab::Slot;
use crate::watches::{Lane, Watches};

/// The number of changes after which a batch ends, even if none of them was of interest.
const MAX_EXAMINED: usize = 4096;

/// A version is split only if it takes a batch beyond this multiple of its size.
const SPLIT_FACTOR: usize = 4;

/// A place between two events.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Position {
    /// All events up to this version are before it.
    pub(crate) upto: Version,
    /// So are this many changes of the next version.
    pub(crate) changes: usize,
}

/// Watches that get the same events, so that an event costs the same for a thousand of them as for one.
#[derive(Debug)]
struct Group {
    watches: Vec<WatchId>,
    after: Version,
    previous: bool,
    /// Whether an event was due whose previous value is not available.
    is_ended: bool,
    /// Indices into [`Batch::events`].
    events: Vec<usize>,
}

/// An event that some group gets.
#[derive(Debug)]
struct Selected {
    version: Version,
    event: Piece,
    previous: Option<Piece>,
}

/// A range of a page's rope, or with `None` of the rope that was loaded from the history.
#[derive(Clone, Debug)]
struct Piece {
    page: Option<usize>,
    range: Range<usize>,
}

/// What a batch has written.
#[derive(Default)]
pub(crate) struct Written {
    /// The watches that got the first part of a version.
    pub(crate) unfinished: Vec<WatchId>,
    /// The watches that lack a previous value.
    pub(crate) ended: Vec<WatchId>,
}

pub(crate) struct Batch<'a, H> {
    audience: Audience<'a>,
    history: &'a H,
    history_start: Option<Version>,
    pages: &'a [Arc<Page>],
    loaded: Rope<BytesMut>,
    events: Vec<Selected>,
    /// Where the batch begins, and how far it has examined the changes.
    from: Position,
    position: Position,
    examined: usize,
    /// The bytes that all groups together get, and the number from which the batch ends.
    bytes: usize,
    limit: usize,
}

/// The watches of a lane, grouped as their intervals are first hit.
struct Audience<'a> {
    watches: &'a Watches,
    lane: Lane,
    /// The version after which the batch begins.
    after: Version,
    groups: Vec<Group>,
    of_interval: BTreeMap<Slot, Vec<usize>>,
    /// A watch with several intervals is a group by itself.
    of_watch: BTreeMap<Slot, usize>,
}

impl<'a, H: History> Batch<'a, H> {
    pub(crate) fn new(
        watches: &'a Watches,
        lane: Lane,
        from: Position,
        history: &'a H,
        limit: usize,
    ) -> Self {
        let (of_interval, of_watch) = (BTreeMap::new(), BTreeMap::new());
        Self {
            audience: Audience { watches, lane, after: from.upto, groups: Vec::new(), of_interval, of_watch },
            history,
            history_start: history_start(&history.settings()),
            pages: &[],
            loaded: Rope::default(),
            events: Vec::new(),
            from,
            position: Position { upto: from.upto, changes: 0 },
            examined: 0,
            bytes: 0,
            limit,
        }
    }

    /// Fills the batch from pages of the ring. Returns where it ends.
    pub(crate) fn read_pages(&mut self, pages: &'a [Arc<Page>], upto: Version) -> Result<Position, H::Error> {
        self.pages = pages;
        let mut matched = Vec::new();
        for (number, page) in pages.iter().enumerate() {
            for change in page.changes(self.from.upto, upto) {
                let event = Piece { page: Some(number), range: change.event };
                if self.examine(change.version, change.key, Some(event), &mut matched)?.is_break() {
                    return Ok(self.position);
                }
            }
        }
        Ok(Position { upto, changes: 0 })
    }

    /// Fills the batch from the history. Returns where it ends.
    pub(crate) fn read_history(&mut self, upto: Version) -> Result<Position, H::Error> {
        let (history, mut matched, mut last) = (self.history, Vec::new(), Ok(ControlFlow::Continue(())));
        history.changes(self.from.upto, upto, &mut |version, key| {
            last = self.examine(version, key, None, &mut matched);
            *last.as_ref().unwrap_or(&ControlFlow::Break(()))
        })?;
        Ok(if last?.is_break() { self.position } else { Position { upto, changes: 0 } })
    }

    /// Takes the next change into the batch, unless that is full. `event` is its encoding, if the ring has it.
    fn examine(
        &mut self,
        version: Version,
        key: &[u8],
        event: Option<Piece>,
        matched: &mut Vec<usize>,
    ) -> Result<ControlFlow<()>, H::Error> {
        if version.previous() != self.position.upto {
            self.position = Position { upto: version.previous(), changes: 0 };
            if self.bytes >= self.limit || self.examined >= MAX_EXAMINED {
                return Ok(ControlFlow::Break(()));
            }
        }
        let is_sent = self.position.upto == self.from.upto && self.position.changes < self.from.changes;
        if !is_sent {
            let has_previous = self.history_start.is_some_and(|start| version > start);
            self.audience.select(version, key, has_previous, matched);
            if !matched.is_empty() {
                let previous =
                    has_previous && matched.iter().any(|&group| self.audience.groups[group].previous);
                let selected = self.load(version, key, event, previous)?;
                if !self.add(selected, matched) {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        self.position.changes += 1;
        self.examined += 1;
        Ok(ControlFlow::Continue(()))
    }

    /// Reads from the history what the ring does not have.
    fn load(
        &mut self,
        version: Version,
        key: &[u8],
        event: Option<Piece>,
        previous: bool,
    ) -> Result<Selected, H::Error> {
        let key = if event.is_none() || previous { Bytes::copy_from_slice(key) } else { Bytes::new() };
        let previous = if previous { self.history.get_at(&key, version.previous())? } else { None };
        let previous = previous.map(|item| Piece { page: None, range: self.loaded.push_previous(&item) });
        let event = match event {
            Some(event) => event,
            None => {
                let event = self
                    .history
                    .get_at(&key, version)?
                    .map_or_else(|| Event::delete(key, version), Event::put);
                Piece { page: None, range: self.loaded.push_event(&event) }
            }
        };
        Ok(Selected { version, event, previous })
    }

    /// Gives an event to its groups, if it fits. The first one always does.
    fn add(&mut self, selected: Selected, groups: &[usize]) -> bool {
        let length = |piece: &Piece| match piece.page {
            Some(page) => self.pages[page].rope.length(&piece.range),
            None => self.loaded.length(&piece.range),
        };
        let bytes = self.bytes
            + groups.len() * (length(&selected.event) + selected.previous.as_ref().map_or(0, length));
        if self.bytes > 0 && bytes > SPLIT_FACTOR * self.limit {
            return false;
        }
        groups.iter().for_each(|&group| self.audience.groups[group].events.push(self.events.len()));
        self.events.push(selected);
        self.bytes = bytes;
        true
    }

    /// Writes one message for each distinct list of events. `waiting` are watches that have the first part of a
    /// version: they are told if the batch completes it, even if it has no more events for them.
    pub(crate) fn write(mut self, end: Position, waiting: &[WatchId], out: &mut Output) -> Written {
        let loaded = mem::take(&mut self.loaded).freeze();
        let mut written = Written::default();
        let mut messages = BTreeMap::<(bool, &[usize]), Vec<WatchId>>::new();
        for group in &self.audience.groups {
            if group.is_ended {
                written.ended.extend(&group.watches);
            } else if let Some(&last) = group.events.last() {
                messages.entry((group.previous, &group.events)).or_default().extend(&group.watches);
                if self.events[last].version > end.upto {
                    written.unfinished.extend(&group.watches);
                }
            }
        }
        if end.changes == 0 && !waiting.is_empty() {
            let mut told: Vec<_> = messages.values().flatten().chain(&written.ended).copied().collect();
            told.sort_unstable();
            let others = waiting.iter().filter(|watch| told.binary_search(watch).is_err());
            messages.insert((false, &[]), others.copied().collect());
        }
        let upto = mutant!(
            FragmentCompletesVersion => if end.changes > 0 { end.upto.next() } else { end.upto },
            else end.upto
        );
        let rope = |piece: &Piece| piece.page.map_or(&loaded, |page| &self.pages[page].rope);
        for ((previous, events), watches) in messages {
            let pieces = self.pieces(events, previous);
            let bytes = pieces.iter().map(|piece| rope(piece).length(&piece.range)).sum();
            for watches in watches.chunks(MAX_DECODED_ELEMENTS) {
                out.respond_with_events(watches, (events.len(), bytes), upto, |out| {
                    pieces.iter().for_each(|piece| rope(piece).write(piece.range.clone(), out));
                });
            }
        }
        written
    }

    /// The encoding of a list of events, with adjacent pieces joined.
    fn pieces(&self, events: &[usize], with_previous: bool) -> Vec<Piece> {
        let mut pieces = Vec::<Piece>::new();
        for Selected { event, previous, .. } in events.iter().map(|&event| &self.events[event]) {
            let previous = previous.clone().filter(|_| with_previous);
            let range = event.range.start..event.range.end - usize::from(previous.is_some());
            for piece in [Piece { page: event.page, range }].into_iter().chain(previous) {
                match pieces.last_mut() {
                    Some(last) if last.page == piece.page && last.range.end == piece.range.start => {
                        last.range.end = piece.range.end;
                    }
                    _ => pieces.push(piece),
                }
            }
        }
        pieces
    }
}

impl Audience<'_> {
    /// Sets `matched` to the groups that get a change. No event is sent without the previous value that was
    /// requested: the group ends instead.
    fn select(&mut self, version: Version, key: &[u8], has_previous: bool, matched: &mut Vec<usize>) {
        matched.clear();
        let watches = self.watches;
        watches.index.containing(key, &mut |interval| match self.of_interval.get(&interval) {
            Some(groups) => matched.extend(groups),
            None => {
                let groups = self.group(interval);
                matched.extend(&groups);
                self.of_interval.insert(interval, groups);
            }
        });
        if !self.of_watch.is_empty() {
            matched.sort_unstable();
            matched.dedup();
        }
        matched.retain(|&group| {
            let group = &mut self.groups[group];
            let is_due = version > group.after;
            group.is_ended |=
                mutant!(PreviousOmitted => false, else is_due && group.previous && !has_previous);
            is_due && !group.is_ended
        });
    }

    /// The groups of the watches of an interval.
    fn group(&mut self, interval: Slot) -> Vec<usize> {
        let (mut groups, mut alike) = (Vec::new(), BTreeMap::new());
        for slot in self.watches.index.members(interval).iter() {
            let watch = &self.watches.slab[slot];
            if watch.lane != self.lane || (self.lane == Lane::Behind && watch.after < self.after) {
                continue;
            }
            let (after, previous, new) = (watch.after.max(self.after), watch.previous, self.groups.len());
            let has_others = watch.intervals.len() > 1;
            let group = match has_others {
                true => *self.of_watch.entry(slot).or_insert(new),
                false => *alike.entry((after, previous)).or_insert(new),
            };
            if group == new {
                self.groups.push(Group {
                    watches: vec![watch.id],
                    after,
                    previous,
                    is_ended: false,
                    events: Vec::new(),
                });
            } else if !has_others {
                self.groups[group].watches.push(watch.id);
            }
            if group == new || has_others {
                groups.push(group);
            }
        }
        groups
    }
}

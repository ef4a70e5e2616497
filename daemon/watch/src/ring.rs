//! The most recent events of a node, in bounded memory.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{Event, EventKind};
use quorumkv_protocol::{Rejection, Version, frame};

use crate::page::Page;

/// The number of events after which an excerpt takes no further page. It bounds the time for which the ring is
/// locked, and the work of one step.
const EXCERPT_EVENTS: usize = 1024;

/// The most recent events. It is fed on every node, also while nobody watches there: without history, a watch can
/// only resume at a node that has kept its events.
#[derive(Debug)]
pub struct Ring {
    /// The pages that have events.
    pages: VecDeque<Arc<Page>>,
    memory: usize,
    bounds: Bounds,
}

/// The versions for which a node has events.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The ring has all events after this version, up to `applied`.
    pub(crate) start: Version,
    pub(crate) applied: Version,
    settings: ClusterSettings,
    /// The mark of the last compaction. Turning history on sets a mark as well, but ends no watch.
    compacted: Version,
}

/// Consecutive events of the ring. They stay readable when the ring evicts them.
#[derive(Debug)]
pub struct Excerpt {
    /// It has all events after this version, up to `upto`.
    pub(crate) after: Version,
    pub(crate) upto: Version,
    pub(crate) pages: Vec<Arc<Page>>,
}

/// An event for display.
#[derive(Debug)]
pub struct RecentChange {
    /// Its version.
    pub version: Version,
    /// Its kind.
    pub kind: EventKind,
    /// Its key.
    pub key: Bytes,
    /// The new value, unless it is so large that the ring has not copied it.
    pub value: Option<Bytes>,
}

impl Ring {
    /// An empty ring for a state that has applied this version, and has these settings.
    #[must_use]
    pub const fn new(applied: Version, settings: ClusterSettings) -> Self {
        let bounds = Bounds { start: applied, applied, settings, compacted: Version::ZERO };
        Self { pages: VecDeque::new(), memory: 0, bounds }
    }

    /// Appends entries that the state already has, so that a read that follows an event is never behind it. Older
    /// pages are evicted until the ring has at most `capacity` bytes, or only one page. A version without events counts
    /// too, because a read may report it, and a client may then wait for its watch to reach it.
    ///
    /// # Panics
    /// If the page has a version that the ring has passed.
    pub fn append(&mut self, page: Page, capacity: usize) {
        let bounds = &mut self.bounds;
        assert!(page.after >= bounds.applied, "the ring gets each version once, in order");
        bounds.applied =
            mutant!(RingSkipsEmptyEntries => page.last_change().unwrap_or(bounds.applied), else page.upto);
        page.settings.iter().for_each(|&settings| bounds.change_settings(settings));
        if page.len() > 0 {
            self.memory += page.memory;
            self.pages.push_back(Arc::new(page));
        }
        self.evict(capacity, |_| true);
    }

    /// Evicts events up to a version until the ring has at most `capacity` bytes, as far as the history has them
    /// or a compaction has passed them.
    pub fn trim(&mut self, upto: Version, capacity: usize) {
        let Some(in_history) = history_start(&self.bounds.settings) else { return };
        // Only the ring has the events from before history was turned on.
        let is_compacted = self.bounds.compacted > in_history;
        self.evict(capacity, |page| {
            page.upto <= upto && (is_compacted || page.first_change() > Some(in_history))
        });
    }

    fn evict(&mut self, capacity: usize, may_go: impl Fn(&Page) -> bool) {
        while self.memory > capacity
            && self.pages.len() > 1
            && let Some(evicted) = self.pages.pop_front_if(|page| may_go(page))
        {
            self.memory -= evicted.memory;
            self.bounds.start = evicted.last_change().unwrap_or(self.bounds.start);
        }
    }

    /// A snapshot has replaced the state. Watches continue from the history, or end.
    pub fn reset(&mut self, applied: Version, settings: ClusterSettings) {
        let start = mutant!(SnapshotSkipsEvents => self.bounds.start, else applied);
        if applied == self.bounds.applied {
            self.bounds.change_settings(settings);
        } else {
            *self = Self::new(applied, settings);
            self.bounds.start = start;
        }
    }

    /// The last version that was appended.
    #[must_use]
    pub const fn applied(&self) -> Version {
        self.bounds.applied
    }

    /// The versions for which the node has events.
    #[must_use]
    pub const fn bounds(&self) -> Bounds {
        self.bounds
    }

    /// The bytes that the events take.
    #[must_use]
    pub const fn memory(&self) -> usize {
        self.memory
    }

    /// The first events after a version, or after the ring's start if that is later.
    #[must_use]
    pub fn read_after(&self, after: Version) -> Excerpt {
        self.read(after, self.bounds.applied)
    }

    /// The newest pages, up to the one with which they have this many events.
    #[must_use]
    pub fn read_newest(&self, events: usize) -> Excerpt {
        let (mut first, mut found) = (self.pages.len(), 0);
        while first > 0 && found < events {
            first -= 1;
            found += self.pages[first].len();
        }
        let after = self.pages.get(first).map_or(self.bounds.applied, |page| page.after);
        Excerpt { after, upto: self.bounds.applied, pages: self.pages.range(first..).cloned().collect() }
    }

    pub(crate) fn read(&self, after: Version, mut upto: Version) -> Excerpt {
        let first = self.pages.partition_point(|page| page.upto <= after);
        let (mut pages, mut events) = (Vec::new(), 0);
        for page in self.pages.range(first..) {
            if events >= EXCERPT_EVENTS || page.after >= upto {
                upto = upto.min(page.after);
                break;
            }
            events += page.len();
            pages.push(Arc::clone(page));
        }
        Excerpt { after: after.max(self.bounds.start), upto, pages }
    }
}

impl Excerpt {
    /// Up to `limit` events of the keys in a span, the newest first.
    #[must_use]
    pub fn newest(&self, span: &Span, limit: usize) -> Vec<RecentChange> {
        let mut found = Vec::new();
        for page in self.pages.iter().rev() {
            let changes: Vec<_> =
                page.changes(self.after, self.upto).filter(|change| span.contains(change.key)).collect();
            for change in changes.into_iter().rev().take(limit - found.len()) {
                let is_whole = page.rope.length(&change.event) == change.event.len();
                let event =
                    is_whole.then(|| frame::decode::<Event>(page.rope.get(change.event)).ok()).flatten();
                found.push(RecentChange {
                    version: change.version,
                    kind: event.as_ref().map_or(EventKind::Put, |event| event.kind),
                    key: Bytes::copy_from_slice(change.key),
                    value: event.map(|event| event.item.value),
                });
            }
            if found.len() == limit {
                break;
            }
        }
        found
    }
}

impl Bounds {
    fn change_settings(&mut self, settings: ClusterSettings) {
        let was_on = self.settings.history.is_some();
        if was_on && settings.history.is_some() && settings.compacted > self.settings.compacted {
            self.compacted = settings.compacted;
        }
        self.settings = settings;
    }

    /// Checks that a watch can begin after a version. One that a compaction has passed is rejected even while the
    /// ring has its events, so that all nodes give the same answer.
    pub(crate) fn admit(&self, after: Version, previous: bool) -> Result<(), Rejection> {
        let in_ring = self.start.max(self.compacted.previous());
        let floor = match (history_start(&self.settings), previous) {
            (Some(in_history), true) => in_history,
            (Some(in_history), false) => in_history.min(in_ring),
            (None, true) => return Err(Rejection::HistoryOff),
            (None, false) => in_ring,
        };
        if after < floor { Err(Rejection::Compacted { oldest: floor.next() }) } else { Ok(()) }
    }
}

/// The version after which the history has all events, with their previous values; `None` if it is off.
pub(crate) fn history_start(settings: &ClusterSettings) -> Option<Version> {
    settings.history.map(|_| settings.compacted.previous())
}

//! Finds the streams that new events concern, and enforces the node's limits on watches.

use std::collections::BTreeMap;

use quorumkv_protocol::{Limit, Rejection, Version};

use crate::index::{Interval, SpanIndex};
use crate::ring::Excerpt;
use crate::slab::{Slab, Slot};

/// Identifies an open stream. It is used again after the stream is closed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StreamId(Slot);

/// The versions within which a stream has events that it has not been told of. It has none outside of them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mark {
    pub(crate) first: Version,
    pub(crate) last: Version,
}

/// Looks up each changed key once for all streams, and marks those that watch it. The others are not touched.
#[derive(Debug, Default)]
pub struct Router {
    /// The members are streams.
    index: SpanIndex,
    marks: Slab<Option<Mark>>,
    routed: Version,
    watches: usize,
    watch_bytes: usize,
}

impl Router {
    /// The version up to which the streams are marked.
    #[must_use]
    pub const fn routed(&self) -> Version {
        self.routed
    }

    /// The number of watches of all streams.
    #[must_use]
    pub const fn watches(&self) -> usize {
        self.watches
    }

    /// Routes the events that were [read after](crate::Ring::read_after) the version [`routed`](Self::routed).
    /// Calls `wake` for each stream that had no mark before, and now has to [`sync`](crate::Stream::sync).
    pub fn route(&mut self, excerpt: &Excerpt, mut wake: impl FnMut(StreamId)) {
        let mut mark = |marks: &mut Slab<Option<Mark>>, stream: Slot, new: Mark| match &mut marks[stream] {
            Some(old) => *old = Mark { first: old.first.min(new.first), last: old.last.max(new.last) },
            unmarked @ None => {
                *unmarked = Some(new);
                wake(StreamId(stream));
            }
        };
        if excerpt.after > self.routed {
            // The ring lacks these events, so they may concern any stream.
            let gap = Mark { first: self.routed.next(), last: excerpt.after };
            for stream in self.marks.slots().collect::<Vec<_>>() {
                mark(&mut self.marks, stream, gap);
            }
        }
        for (interval, new) in self.hits(excerpt) {
            self.index.members(interval).iter().for_each(|stream| mark(&mut self.marks, stream, new));
        }
        self.routed = self.routed.max(excerpt.upto);
    }

    /// The intervals that have events in an excerpt.
    fn hits(&self, excerpt: &Excerpt) -> BTreeMap<Slot, Mark> {
        let mut hits = BTreeMap::new();
        let pages = if self.index.is_empty() { &[] } else { &*excerpt.pages };
        for change in pages.iter().flat_map(|page| page.changes(self.routed, excerpt.upto)) {
            let mark = Mark { first: change.version, last: change.version };
            self.index.containing(change.key, &mut |interval| {
                hits.entry(interval).or_insert(mark).last = mark.last;
            });
        }
        hits
    }

    /// Nothing has to be routed while there are no streams, so the first one skips to the `applied` version.
    pub(crate) fn open(&mut self, applied: Version) -> StreamId {
        if self.marks.is_empty() {
            self.routed = self.routed.max(applied);
        }
        StreamId(self.marks.insert(None))
    }

    pub(crate) fn close(&mut self, stream: StreamId) {
        self.marks.remove(stream.0);
    }

    pub(crate) fn take_mark(&mut self, stream: StreamId) -> Option<Mark> {
        self.marks[stream.0].take()
    }

    pub(crate) fn subscribe(&mut self, stream: StreamId, interval: &Interval) {
        self.index.join(interval, stream.0);
    }

    pub(crate) fn unsubscribe(&mut self, stream: StreamId, interval: &Interval) {
        let slot = self.index.find(interval).expect("the stream has subscribed to the interval");
        self.index.leave(slot, stream.0);
    }

    /// Counts a watch of this many bytes against the limits.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), Rejection> {
        Limit::Watches.check(self.watches + 1)?;
        Limit::WatchBytes.check(self.watch_bytes + bytes)?;
        (self.watches, self.watch_bytes) = (self.watches + 1, self.watch_bytes + bytes);
        Ok(())
    }

    pub(crate) const fn refund(&mut self, bytes: usize) {
        (self.watches, self.watch_bytes) = (self.watches - 1, self.watch_bytes - bytes);
    }
}

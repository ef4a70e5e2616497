//! The watches of one stream, by id and by key.

use std::collections::BTreeMap;

use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{WatchFilter, WatchId};
use quorumkv_protocol::{Limit, Rejection, Version};

use crate::index::{Interval, SpanIndex};
use crate::router::{Router, StreamId};
use crate::slab::{Slab, Slot, Slots};

/// The bytes that each span after a watch's first counts as, besides its keys: its place in the indexes.
const SPAN_BYTES: usize = 128;

/// The reads that serve a watch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// It shares the stream's cursor, so it costs nothing to advance.
    Live,
    /// It is catching up with the stream's cursor.
    Behind,
    /// No read serves it: it has ended, or it was created while a version was half sent.
    Parked,
}

#[derive(Debug)]
pub(crate) struct Watch {
    pub(crate) id: WatchId,
    /// It gets no events up to this version. While it is behind, this is its cursor.
    pub(crate) after: Version,
    pub(crate) lane: Lane,
    pub(crate) previous: bool,
    /// Its intervals in the stream's index.
    pub(crate) intervals: Slots,
    /// Its share of [`Limit::WatchBytes`].
    bytes: u32,
}

#[derive(Debug)]
pub(crate) struct Watches {
    pub(crate) stream: StreamId,
    pub(crate) slab: Slab<Watch>,
    pub(crate) ids: BTreeMap<WatchId, Slot>,
    /// The members are watches. The router has the same intervals, with the stream as their member.
    pub(crate) index: SpanIndex,
    /// The number of watches that need previous values.
    pub(crate) with_previous: usize,
}

impl Watches {
    pub(crate) fn new(stream: StreamId) -> Self {
        Self {
            stream,
            slab: Slab::default(),
            ids: BTreeMap::new(),
            index: SpanIndex::default(),
            with_previous: 0,
        }
    }

    /// Adds a parked watch, if it is within the limits.
    pub(crate) fn insert(
        &mut self,
        id: WatchId,
        filter: &WatchFilter,
        after: Version,
        router: &mut Router,
    ) -> Result<Slot, Rejection> {
        let &WatchFilter { ref spans, previous } = filter;
        if spans.is_empty() {
            return Err(Rejection::LimitExceeded(Limit::WatchSpans));
        }
        Limit::WatchSpans.check(spans.len())?;
        spans.iter().try_for_each(Span::validate)?;
        let bytes = spans.iter().map(Span::bytes).sum::<usize>() + (spans.len() - 1) * SPAN_BYTES;
        router.charge(bytes)?;
        let bytes = u32::try_from(bytes).expect("it is within the limit");
        let slot = self.slab.insert(Watch {
            id,
            after,
            lane: Lane::Parked,
            previous,
            intervals: Slots::Empty,
            bytes,
        });
        for interval in spans.iter().filter_map(Interval::of) {
            let joined = self.index.join(&interval, slot);
            self.slab[slot].intervals.insert(joined);
            if self.index.members(joined).len() == 1 {
                router.subscribe(self.stream, &interval);
            }
        }
        self.ids.insert(id, slot);
        self.with_previous += usize::from(previous);
        Ok(slot)
    }

    /// Frees a watch whose id has been removed. Returns the number of its intervals.
    pub(crate) fn release(&mut self, slot: Slot, router: &mut Router) -> usize {
        let watch = self.slab.remove(slot);
        for interval in watch.intervals.iter() {
            if let Some(unused) = self.index.leave(interval, slot) {
                router.unsubscribe(self.stream, &unused);
            }
        }
        router.refund(watch.bytes as usize);
        self.with_previous -= usize::from(watch.previous);
        watch.intervals.len()
    }
}

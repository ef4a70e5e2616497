//! The positions of the current entries. The writer updates them, and readers use them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::format::LogId;
use crate::record::Change;
use crate::segment::Segment;
use crate::tail::Tail;

/// A segment and its written extent at one moment.
pub(crate) struct SegmentExtent {
    pub(crate) segment: Arc<Segment>,
    /// Absolute position after its last record.
    pub(crate) end: u64,
    pub(crate) is_active: bool,
}

/// The index with its lock. The lock is held for work in memory only, never during a disk operation.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) log: LogId,
    /// Whether the next group begins a new segment.
    pub(crate) roll: AtomicBool,
    index: RwLock<Index>,
}

impl Shared {
    pub(crate) fn new(log: LogId, index: Index) -> Shared {
        Shared { log, roll: AtomicBool::new(false), index: RwLock::new(index) }
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Index> {
        self.index.read()
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Index> {
        self.index.write()
    }
}

/// A segment and its used extent.
#[derive(Debug)]
struct Extent {
    segment: Arc<Segment>,
    /// Absolute position after its last record.
    end: u64,
    /// The highest index of any entry in it. This includes overwritten entries: the overwriting record may
    /// not be durable yet, so after a crash, the entry may count again.
    highest: u64,
}

/// A part of one segment with entries to read.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) segment: Arc<Segment>,
    /// The index of the first entry; the others follow.
    pub(crate) first: u64,
    /// The entries' absolute positions, ascending.
    pub(crate) positions: Vec<u64>,
    /// Absolute position of the end of the last entry, or a later one.
    pub(crate) end: u64,
}

/// The whole log as an index in memory: 8 bytes for each retained entry.
#[derive(Debug)]
pub(crate) struct Index {
    pub(crate) tail: Tail,
    /// Absolute positions of the entries from `tail.base.index + 1` to `tail.last.index`. They always
    /// ascend, because a current entry is never older on disk than its predecessor.
    positions: VecDeque<u64>,
    /// Oldest first. Never empty once the log is open. The last one is being written.
    extents: VecDeque<Extent>,
}

impl Index {
    pub(crate) fn new(tail: Tail) -> Index {
        Index { tail, positions: VecDeque::new(), extents: VecDeque::new() }
    }

    /// Adds a segment whose next record goes to `end`.
    pub(crate) fn push_segment(&mut self, segment: Arc<Segment>, end: u64) {
        self.extents.push_back(Extent { segment, end, highest: 0 });
    }

    /// The segment being written.
    pub(crate) fn active(&self) -> &Arc<Segment> {
        &self.extents.back().expect("an open log has a segment").segment
    }

    /// The oldest segment.
    pub(crate) fn oldest(&self) -> &Segment {
        &self.extents.front().expect("an open log has a segment").segment
    }

    /// Adds a record of the active segment that occupies `position..end`.
    pub(crate) fn apply(&mut self, change: Change, position: u64, end: u64) {
        let extent = self.extents.back_mut().expect("an open log has a segment");
        extent.end = end;
        if let Change::Entry(mark) = change {
            extent.highest = extent.highest.max(mark.index);
            self.positions.push_back(position);
        }
        self.tail.apply(change);
        let retained = self.tail.last.index - self.tail.base.index;
        self.positions.truncate(usize::try_from(retained).expect("as many as were pushed"));
        assert_eq!(self.positions.len() as u64, retained, "one position per retained entry");
    }

    /// Drops the oldest segments that hold only entries below `below`, and returns them, oldest first. The
    /// active segment always stays.
    pub(crate) fn trim(&mut self, below: u64) -> Vec<Arc<Segment>> {
        let mut removed = Vec::new();
        while self.extents.len() > 1 && self.extents[0].highest < below {
            removed.extend(self.extents.pop_front().map(|extent| extent.segment));
        }
        let start = self.extents[0].segment.start;
        let gone = self.positions.partition_point(|position| *position < start);
        if gone > 0 {
            self.positions.drain(..gone);
            let base = self.tail.mark(self.tail.base.index + gone as u64).expect("a retained entry");
            self.tail.trim(base);
        }
        removed
    }

    /// The oldest segment with a sequence above `after`.
    pub(crate) fn written_after(&self, after: u64) -> Option<SegmentExtent> {
        let at = self.extents.iter().position(|extent| extent.segment.sequence > after)?;
        let Extent { segment, end, .. } = &self.extents[at];
        let is_active = at + 1 == self.extents.len();
        Some(SegmentExtent { segment: Arc::clone(segment), end: *end, is_active })
    }

    /// The highest index of any entry in the segments up to this one; 0 if they hold none.
    pub(crate) fn highest_upto(&self, sequence: u64) -> u64 {
        let upto = self.extents.iter().take_while(|extent| extent.segment.sequence <= sequence);
        upto.map(|extent| extent.highest).max().unwrap_or(0)
    }

    /// The size of the retained log: whole segments, and the used part of the active one.
    pub(crate) fn bytes(&self) -> u64 {
        self.end() - self.oldest().start
    }

    /// Absolute position after the last record.
    pub(crate) fn end(&self) -> u64 {
        self.extents.back().expect("an open log has a segment").end
    }

    /// The highest index of any entry in the oldest segments that are not needed to keep this many bytes; 0
    /// if all are needed.
    pub(crate) fn highest_beyond(&self, bytes: u64) -> u64 {
        let next = self.extents.iter().skip(1).map(|extent| extent.segment.start);
        let is_dispensable = |(_, next): &(&Extent, u64)| self.end() - next >= bytes;
        let beyond = self.extents.iter().zip(next).take_while(is_dispensable);
        beyond.map(|(extent, _)| extent.highest).max().unwrap_or(0)
    }

    /// Where to read the entries from index `from` on. The spans hold at most `max_bytes` of records, but
    /// at least one entry if there is one.
    pub(crate) fn plan(&self, from: u64, max_bytes: u64) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        let Some(skip) =
            from.checked_sub(self.tail.base.index + 1).and_then(|skip| usize::try_from(skip).ok())
        else {
            return spans;
        };
        let mut bytes = 0;
        for (at, position) in self.positions.iter().copied().enumerate().skip(skip) {
            let extent =
                &self.extents[self.extents.partition_point(|extent| extent.segment.start <= position) - 1];
            // Records between two entries, mostly overwritten ones, are read along with them.
            let end = self.positions.get(at + 1).map_or(extent.end, |next| extent.end.min(*next));
            bytes += end - position;
            if bytes > max_bytes && !spans.is_empty() {
                break;
            }
            match spans.last_mut().filter(|span| span.segment.start == extent.segment.start) {
                Some(span) => {
                    span.positions.push(position);
                    span.end = end;
                }
                None => spans.push(Span {
                    segment: extent.segment.clone(),
                    first: self.tail.base.index + 1 + at as u64,
                    positions: vec![position],
                    end,
                }),
            }
        }
        spans
    }
}

//! The part of a scan that reads one partition.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::cursor::Position;
use super::{Context, Order, Origin};
use crate::core::log::PartitionId;
use crate::storage::records::{self, Preview};
use crate::wire::batch::Batch;

/// The size of a read towards the end. A read towards the start has about the same.
const READ_BYTES: usize = 64 << 10;

/// What a read costs at least, and what the lookup of a time costs, in the bytes of the budget.
const MIN_READ_COST: usize = 4 << 10;
const LOOKUP_COST: usize = 128 << 10;

pub(super) struct Lane {
    id: PartitionId,
    order: Order,
    /// The offsets that are not examined yet.
    unread: Range<i64>,
    /// The number of offsets that were left when this page began.
    initial: i64,
    /// The time of the origin, until it is looked up.
    origin_ms: Option<i64>,
    /// Matches that are not on the page yet, in the order of the scan.
    found: VecDeque<Preview>,
    /// The estimated time of the next unread record.
    frontier_ms: i64,
    has_failed: bool,
}

impl Lane {
    pub(super) fn new(context: &Context<'_>, id: PartitionId, start: i64, end: i64) -> Self {
        let Context { scan, store, .. } = context;
        let order = scan.order;
        let (first, last, frontier_ms) = match order {
            Order::NewestFirst => {
                (end, start, store.partition(id).and_then(|it| it.newest_ms()).unwrap_or(i64::MIN))
            }
            Order::OldestFirst => (start, end, i64::MIN),
        };
        let position = match (&scan.cursor, scan.origin) {
            (Some(cursor), _) => cursor.position(id.index).unwrap_or(Position::Offset(last)),
            (None, Some(Origin::Time(_))) => Position::Time,
            (None, Some(Origin::Offset(offset))) => Position::Offset(inclusive(offset, order)),
            (None, None) => Position::Offset(first),
        };
        let (unread, found) = (start..end, VecDeque::new());
        let mut lane =
            Self { id, order, unread, initial: 0, origin_ms: None, found, frontier_ms, has_failed: false };
        match (position, scan.origin) {
            (Position::Offset(offset), _) => lane.move_to(offset),
            (Position::Time, Some(Origin::Time(time_ms))) => lane.origin_ms = Some(time_ms),
            (Position::Time, _) => {}
            (Position::Failed, _) => lane.fail(),
        }
        lane.initial = lane.left();
        lane
    }

    pub(super) const fn index(&self) -> i32 {
        self.id.index
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// The lane with the highest rank is next. `None` if it has nothing more.
    pub(super) fn rank(&self) -> Option<(i64, i32)> {
        let frontier_ms = (!self.unread.is_empty()).then_some(self.frontier_ms);
        let time_ms = self.found.front().map(|record| record.time_ms).or(frontier_ms)?;
        Some(match self.order {
            Order::NewestFirst => (time_ms, self.id.index),
            // The complement reverses the order without an overflow.
            Order::OldestFirst => (!time_ms, !self.id.index),
        })
    }

    pub(super) fn pop(&mut self) -> Option<Preview> {
        self.found.pop_front()
    }

    /// The offsets that are not on a page yet.
    fn remaining(&self) -> Range<i64> {
        match (self.found.front(), self.order) {
            (Some(next), Order::NewestFirst) => self.unread.start..next.offset + 1,
            (Some(next), Order::OldestFirst) => next.offset..self.unread.end,
            (None, _) => self.unread.clone(),
        }
    }

    pub(super) fn left(&self) -> i64 {
        let Range { start, end } = self.remaining();
        end - start
    }

    pub(super) fn covered(&self) -> i64 {
        self.initial - self.left()
    }

    /// Where the next page continues; `None` if it does not read this partition.
    pub(super) fn position(&self) -> Option<Position> {
        let Range { start, end } = self.remaining();
        match self.order {
            _ if self.has_failed => Some(Position::Failed),
            _ if self.origin_ms.is_some() => Some(Position::Time),
            Order::NewestFirst => (start < end).then_some(Position::Offset(end)),
            // Records may be appended before the next page is read.
            Order::OldestFirst => Some(Position::Offset(start)),
        }
    }

    /// Examines the next batches, and keeps up to `wanted` matches. It has none at the moment.
    pub(super) fn advance(&mut self, context: &mut Context<'_>, wanted: usize) {
        if self.read(context, wanted).is_err() {
            // The store has noted the segment for repair.
            self.fail();
        }
    }

    fn read(&mut self, context: &mut Context<'_>, wanted: usize) -> io::Result<()> {
        if let Some(time_ms) = self.origin_ms.take() {
            context.spent_bytes += LOOKUP_COST;
            let boundary_ms = inclusive(time_ms, self.order);
            let found = context.store.offset_at(self.id, Some(boundary_ms), self.unread.start)?;
            self.move_to(found.map_or(i64::MAX, |(offset, _)| offset));
            (self.initial, self.frontier_ms) = (self.left(), time_ms);
            return Ok(());
        }
        let bytes = match self.order {
            Order::NewestFirst => context.store.read_before(self.id, self.unread.end)?,
            Order::OldestFirst => context.store.read(self.id, self.unread.start, READ_BYTES)?,
        };
        context.spent_bytes += bytes.len().max(MIN_READ_COST);
        let mut batches: Vec<_> = records::batches(bytes).collect();
        if self.order == Order::NewestFirst {
            batches.reverse();
        }
        let before = self.unread.clone();
        for (header, batch) in batches {
            self.examine(context, &header, &batch, wanted - self.found.len());
            if self.found.len() == wanted || self.unread.is_empty() || context.is_spent() {
                break;
            }
        }
        if self.unread == before {
            // Retention or a deletion has removed the records since the view was taken.
            self.skip_rest();
        }
        Ok(())
    }

    /// Keeps the next `wanted` matches of a batch, and moves past the offsets that this settles.
    fn examine(&mut self, context: &mut Context<'_>, header: &Batch, batch: &Bytes, wanted: usize) {
        let is_backward = self.order == Order::NewestFirst;
        let (mut matches, mut has_more, mut decoded_bytes) = (VecDeque::new(), false, 0);
        let decoded = records::read(batch, |record| {
            decoded_bytes += record.bytes();
            if !self.unread.contains(&record.offset)
                || (has_more && !is_backward)
                || !context.matches(&record)
            {
                return true;
            }
            has_more = matches.len() == wanted;
            if is_backward {
                matches.truncate(wanted - 1);
                matches.push_front(Preview::of(&record, context.scan.field_bytes));
            } else if !has_more {
                matches.push_back(Preview::of(&record, context.scan.field_bytes));
            }
            true
        });
        if header.compression() != 0 {
            // It is unknown how much a malformed batch has decompressed.
            context.spent_bytes += if decoded.is_ok() { decoded_bytes } else { records::MAX_DECOMPRESSED };
        }
        context.undecodable += usize::from(decoded.is_err());
        let last = matches.back().filter(|_| has_more).map(|record| record.offset);
        let oldest_ms = if header.has_append_time() { header.newest_ms } else { header.first_ms };
        if is_backward {
            self.move_to(last.unwrap_or(header.base));
            self.frontier_ms = if has_more { header.newest_ms } else { oldest_ms };
        } else {
            self.move_to(last.map_or(header.end(), |offset| offset + 1));
            self.frontier_ms = if has_more { oldest_ms } else { header.newest_ms };
        }
        self.found.extend(matches);
    }

    /// Moves the boundary of the unread offsets. It never moves back.
    fn move_to(&mut self, offset: i64) {
        let offset = offset.min(self.unread.end).max(self.unread.start);
        match self.order {
            Order::NewestFirst => self.unread.end = offset,
            Order::OldestFirst => self.unread.start = offset,
        }
    }

    fn fail(&mut self) {
        self.has_failed = true;
        self.skip_rest();
    }

    /// Gives up the unread offsets, which do not count as covered.
    fn skip_rest(&mut self) {
        self.initial -= self.unread.end - self.unread.start;
        self.move_to(if self.order == Order::NewestFirst { i64::MIN } else { i64::MAX });
    }
}

/// The boundary at which a scan that includes this offset or time begins.
const fn inclusive(origin: i64, order: Order) -> i64 {
    match order {
        Order::NewestFirst => origin.saturating_add(1),
        Order::OldestFirst => origin,
    }
}

//! Iterates over the keys of the database, and skips its gaps.

use std::ops::Bound;

use bytes::Bytes;
use fjall::{Guard, Iter, Keyspace, Readable, Snapshot};
use quorumkv_protocol::range::Order;

use crate::MAX_KEY_LENGTH;
use crate::tombstone_ranges::TombstoneRanges;

/// The keys from the first on and before the second, if there is one.
pub(crate) type Interval = (Bytes, Option<Bytes>);

/// Rows in the order of their keys, or in its reverse.
pub(crate) struct Live<'a> {
    snapshot: &'a Snapshot,
    data: &'a Keyspace,
    /// The gaps at the time of the snapshot.
    tombstone_ranges: &'a TombstoneRanges,
    order: Order,
    /// The rows up to the next gap, or to the end.
    rows: Option<Iter>,
    /// The keys beyond that gap.
    rest: Option<Interval>,
}

impl<'a> Live<'a> {
    /// The rows in an interval.
    pub(crate) const fn new(
        (snapshot, data, tombstone_ranges): (&'a Snapshot, &'a Keyspace, &'a TombstoneRanges),
        interval: Interval,
        order: Order,
    ) -> Self {
        Self { snapshot, data, tombstone_ranges, order, rows: None, rest: Some(interval) }
    }

    /// Takes the keys up to the next gap from the rest.
    fn next_interval(&mut self) -> Option<Interval> {
        let (from, to) = self.rest.take().filter(|rest| !is_empty(rest))?;
        let gap = match self.order {
            Order::Ascending => self.tombstone_ranges.next(&from),
            Order::Descending => self.tombstone_ranges.previous(to.as_deref()),
        };
        let overlaps =
            |&(start, end): &(&Bytes, &Bytes)| from < end && to.as_ref().is_none_or(|to| start < to);
        let Some((start, end)) = gap.filter(overlaps) else { return Some((from, to)) };
        let (below, above) = ((from, Some(start.clone())), (end.clone(), to));
        let (next, rest) = if self.order == Order::Ascending { (below, above) } else { (above, below) };
        self.rest = Some(rest);
        Some(next)
    }
}

impl Iterator for Live<'_> {
    type Item = Guard;

    fn next(&mut self) -> Option<Guard> {
        loop {
            if let Some(row) = self.rows.as_mut().and_then(|rows| advance(rows, self.order)) {
                return Some(row);
            }
            self.rows = None;
            let interval = self.next_interval()?;
            self.rows = bounds(&interval).map(|bounds| self.snapshot.range::<&[u8], _>(self.data, bounds));
        }
    }
}

/// The next row in an order.
pub(crate) fn advance(rows: &mut Iter, order: Order) -> Option<Guard> {
    match order {
        Order::Ascending => rows.next(),
        Order::Descending => rows.next_back(),
    }
}

/// Whether no key can be in the interval.
pub(crate) fn is_empty((from, to): &Interval) -> bool {
    to.as_ref().is_some_and(|to| to <= from)
}

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

/// The bounds of an interval that is not empty. fjall takes no bound that is longer than a key, and there is no
/// key between such a bound and its longest possible prefix.
fn bounds(interval: &Interval) -> Option<Bounds<'_>> {
    let begin = match &*interval.0 {
        [] => Bound::Unbounded,
        from if from.len() > MAX_KEY_LENGTH => Bound::Excluded(&from[..MAX_KEY_LENGTH]),
        from => Bound::Included(from),
    };
    let end = match interval.1.as_deref() {
        None => Bound::Unbounded,
        Some(to) if to.len() > MAX_KEY_LENGTH => Bound::Included(&to[..MAX_KEY_LENGTH]),
        Some(to) => Bound::Excluded(to),
    };
    let is_between_keys = matches!((begin, end), (Bound::Excluded(from), Bound::Included(to)) if from == to);
    (!is_empty(interval) && !is_between_keys).then_some((begin, end))
}

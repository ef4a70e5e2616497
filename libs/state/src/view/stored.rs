//! Reads the keys of the database at a version.
//!
//! A key has its row in `data`, if that was written by then. Otherwise it has its first row in `past` that was
//! replaced later, if that was written by then. Otherwise it was absent.

use std::iter::Peekable;
use std::ops::Bound;
use std::time::Instant;

use bytes::Bytes;
use fjall::{Guard, Readable};
use quorumkv_protocol::Version;
use quorumkv_protocol::range::Order;

use super::overlay::overlay;
use super::{Keys, Sources};
use crate::error::ReadError;
use crate::format::{self, DataRow};
use crate::live::{self, Interval, Live};
use crate::tombstone_ranges::after;
use crate::tombstone_search::SLOW_STEP;

/// The number of rows of `data` that are first read ahead of `past`, and the most. It doubles in between.
const FIRST_CHUNK: usize = 4;
const MAX_CHUNK: usize = 256;

/// After this many rows of one key in `past`, a seek is cheaper than further steps.
const MAX_STEPS_PER_KEY: usize = 16;

/// A row of `past`.
pub(super) struct PastRow {
    key: Bytes,
    pub(super) replaced: Version,
    pub(super) row: DataRow,
}

impl PastRow {
    pub(super) fn read(row: Guard) -> Result<Self, ReadError> {
        let (key, stored) = row.into_inner()?;
        let (key, replaced) = format::decode_past_key(&key)?;
        Ok(Self { key, replaced, row: DataRow::read(stored)? })
    }

    fn at(self, version: Version) -> Option<DataRow> {
        (self.row.id.version <= version && version < self.replaced).then_some(self.row)
    }
}

impl Sources {
    /// The row of a key at a version.
    pub(super) fn stored_row(&self, key: &[u8], at: Version) -> Result<Option<DataRow>, ReadError> {
        match self.checkpoint.snapshot.get(self.store.data(), key)?.map(DataRow::read).transpose()? {
            Some(row) if row.id.version <= at => Ok(Some(row)),
            _ if at < self.checkpoint.stored.version && format::is_tracked(key) => self.past_row(key, at),
            _ => Ok(None),
        }
    }

    fn past_row(&self, key: &[u8], at: Version) -> Result<Option<DataRow>, ReadError> {
        let replaced_later =
            format::past_key(key, at.next())..=format::past_key(key, self.checkpoint.stored.version);
        let first = self.checkpoint.snapshot.range(self.store.past(), replaced_later).next();
        Ok(first.map(PastRow::read).transpose()?.and_then(|row| row.at(at)))
    }

    /// The keys of an interval at a version.
    pub(super) fn stored_keys(&self, interval: Interval, order: Order, at: Version) -> Keys<'_> {
        let mut current = self.current_keys(interval.clone(), order, at);
        if at >= self.checkpoint.stored.version {
            return current;
        }
        // `past` is read only as far as `data` was. Its tombstones further on would be passed for every page.
        let (mut rest, mut size) = (Some(interval), FIRST_CHUNK);
        let chunks = std::iter::from_fn(move || {
            let mut interval = rest.take()?;
            let chunk = Vec::from_iter(current.by_ref().take(size));
            if let Some(Ok((last, _))) = chunk.get(size - 1) {
                let (head, tail) = split_after(interval, last, order);
                (interval, rest) = (head, Some(tail));
            }
            size = (2 * size).min(MAX_CHUNK);
            let past =
                PastKeys { rows: self.past_rows(&interval, order), sources: self, interval, order, at };
            Some(overlay(order, Box::new(chunk.into_iter()), Box::new(past)))
        });
        Box::new(chunks.flatten())
    }

    /// The keys of `data`. A long search for the next one is reported, so that later scans can skip that gap.
    fn current_keys(&self, (from, to): Interval, order: Order, at: Version) -> Keys<'_> {
        let database = (&self.checkpoint.snapshot, self.store.data(), &*self.checkpoint.tombstone_ranges);
        let mut rows = Live::new(database, (from.clone(), to.clone()), order);
        let mut previous: Option<Bytes> = None;
        let mut next = move || -> Result<_, ReadError> {
            let asked = Instant::now();
            let row = rows.next().map(Guard::into_inner).transpose()?;
            if asked.elapsed() > SLOW_STEP {
                let (found, previous) = (row.as_ref().map(|(key, _)| &**key), previous.as_deref());
                let (below, above) =
                    if order == Order::Ascending { (previous, found) } else { (found, previous) };
                let end = above.or(to.as_deref()).map_or(Bound::Unbounded, Bound::Excluded);
                self.store.tombstone_ranges().was_slow(&below.map_or_else(|| from.clone(), after), end);
            }
            let Some((key, stored)) = row else { return Ok(None) };
            // The key is copied, because it would keep its whole block in memory, with the small values.
            let key = previous.insert(Bytes::copy_from_slice(&key)).clone();
            let row = DataRow::read(stored)?;
            Ok(Some((key, (row.id.version <= at).then_some(Some(row)))))
        };
        Box::new(std::iter::from_fn(move || next().transpose()))
    }

    fn past_rows(&self, interval: &Interval, order: Order) -> PastRows<'_> {
        let bounds = format::past_bounds(&interval.0, interval.1.as_deref());
        let is_empty = matches!(&bounds, (Bound::Included(from), Bound::Excluded(to)) if from >= to);
        let mut rows = (!is_empty && !live::is_empty(interval))
            .then(|| self.checkpoint.snapshot.range(self.store.past(), bounds));
        let rows: Box<dyn Iterator<Item = _>> =
            Box::new(std::iter::from_fn(move || live::advance(rows.as_mut()?, order).map(PastRow::read)));
        rows.peekable()
    }
}

type PastRows<'a> = Peekable<Box<dyn Iterator<Item = Result<PastRow, ReadError>> + 'a>>;

/// The keys of `past` in an interval, each with its row at a version, if it is there.
struct PastKeys<'a> {
    sources: &'a Sources,
    rows: PastRows<'a>,
    interval: Interval,
    order: Order,
    at: Version,
}

impl PastKeys<'_> {
    /// Passes the rows of the key of `first`, and returns the one at the version.
    fn select(&mut self, first: PastRow) -> Result<Option<DataRow>, ReadError> {
        let key = first.key.clone();
        let mut found = first.at(self.at);
        for _ in 0..MAX_STEPS_PER_KEY {
            match self.rows.next_if(|row| !row.as_ref().is_ok_and(|row| row.key != key)) {
                Some(row) => found = row?.at(self.at).or(found),
                None => return Ok(found),
            }
        }
        let (_, rest) = split_after(self.interval.clone(), &key, self.order);
        self.rows = self.sources.past_rows(&rest, self.order);
        self.sources.past_row(&key, self.at)
    }
}

impl Iterator for PastKeys<'_> {
    type Item = Result<(Bytes, Option<Option<DataRow>>), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.rows.next()?;
        Some(first.and_then(|first| Ok((first.key.clone(), self.select(first)?.map(Some)))))
    }
}

/// The part of an interval up to a key in an order, and the rest.
fn split_after((from, to): Interval, key: &Bytes, order: Order) -> (Interval, Interval) {
    match order {
        Order::Ascending => {
            let next = after(key);
            ((from, Some(next.clone())), (next, to))
        }
        Order::Descending => ((key.clone(), to), (from, Some(key.clone()))),
    }
}

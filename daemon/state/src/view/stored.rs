//! Reads the keys of the database at a version.
//!
//! A key has its row in `data`, if that was written by then. Otherwise it has its first row in `past` that was
//! replaced later, if that was written by then. Otherwise it was absent.

use std::iter::Peekable;
use std::ops::RangeInclusive;

use bytes::Bytes;
use kvd_storage_engine::{Access, Direction, Interval, successor};
use quorumkv_protocol::Version;
use quorumkv_protocol::range::Order;

use super::overlay::overlay;
use super::{Keys, Sources};
use crate::error::ReadError;
use crate::format::{self, DATA, DataRow, PAST};

/// After this many rows of one key in `past`, a seek is cheaper than further steps.
const MAX_STEPS_PER_KEY: usize = 16;

/// A row of `past`.
pub(super) struct PastRow {
    key: Bytes,
    pub(super) replaced: Version,
    pub(super) row: DataRow,
}

impl PastRow {
    fn decode(key: &[u8], stored: &[u8]) -> Result<Self, ReadError> {
        let (key, replaced) = format::decode_past_key(key)?;
        Ok(Self { key, replaced, row: DataRow::decode(stored)? })
    }

    fn at(self, version: Version) -> Option<DataRow> {
        (self.row.id.version <= version && version < self.replaced).then_some(self.row)
    }
}

impl Sources {
    /// The row of a key at a version.
    pub(super) fn stored_row(&self, key: &[u8], at: Version) -> Result<Option<DataRow>, ReadError> {
        match self.snapshot.get(DATA, key, Access::CACHED, DataRow::decode)?.transpose()? {
            Some(row) if row.id.version <= at => Ok(Some(row)),
            _ if at < self.stored && format::is_tracked(key) => self.past_row(key, at),
            _ => Ok(None),
        }
    }

    fn past_row(&self, key: &[u8], at: Version) -> Result<Option<DataRow>, ReadError> {
        let first = self.replaced_rows(key, at.next()..=self.stored, Direction::Ascending).next();
        Ok(first.transpose()?.and_then(|row| row.at(at)))
    }

    /// The rows of a key that were replaced at these versions.
    pub(super) fn replaced_rows<'a>(
        &'a self,
        key: &[u8],
        versions: RangeInclusive<Version>,
        direction: Direction,
    ) -> impl Iterator<Item = Result<PastRow, ReadError>> + use<'a> {
        let (first, last) = versions.into_inner();
        let interval = (format::past_key(key, first), Some(successor(&format::past_key(key, last))));
        self.snapshot.scan(PAST, interval, direction).since(first.get()).decoded(PastRow::decode)
    }

    /// The keys of an interval at a version.
    pub(super) fn stored_keys(&self, interval: Interval, order: Order, at: Version) -> Keys<'_> {
        let current = Box::new(self.snapshot.scan(DATA, interval.clone(), direction(order)).decoded(
            move |key, row| {
                let row = DataRow::decode(row)?;
                Ok((Bytes::copy_from_slice(key), (row.id.version <= at).then_some(Some(row))))
            },
        ));
        if at >= self.stored {
            return current;
        }
        let past =
            PastKeys { rows: self.past_rows(&interval, order, at), sources: self, interval, order, at };
        overlay(order, current, Box::new(past))
    }

    /// The rows of an interval that were replaced after a version, and perhaps earlier ones.
    fn past_rows(&self, interval: &Interval, order: Order, at: Version) -> PastRows<'_> {
        let rows = self.snapshot.scan(PAST, format::past_interval(interval), direction(order));
        let rows: Box<dyn Iterator<Item = _>> =
            Box::new(rows.since(at.next().get()).decoded(PastRow::decode));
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
        match self.order {
            Order::Ascending => self.interval.0 = successor(&key),
            Order::Descending => self.interval.1 = Some(key.clone()),
        }
        self.rows = self.sources.past_rows(&self.interval, self.order, self.at);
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

const fn direction(order: Order) -> Direction {
    match order {
        Order::Ascending => Direction::Ascending,
        Order::Descending => Direction::Descending,
    }
}

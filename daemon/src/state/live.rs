//! Iterates over the keys of the database, and skips its gaps.

use std::collections::{BTreeMap, btree_map};
use std::iter::Peekable;
use std::ops::Bound;

use bytes::Bytes;
use fjall::{Guard, Iter, Keyspace, Readable, Snapshot};

use super::Record;
use super::error::ReadError;
use super::format::{self, DataRow};
use super::tombstone_ranges::TombstoneRanges;
use super::values::Files;

/// Rows in the order of their keys.
pub(super) struct Live<'a> {
    snapshot: &'a Snapshot,
    data: &'a Keyspace,
    /// The gaps at the time of the snapshot.
    tombstone_ranges: &'a TombstoneRanges,
    end: Bound<&'a [u8]>,
    /// The rows up to the next gap, or to the end.
    rows: Option<Iter>,
    /// The end of that gap.
    resume: Option<Bytes>,
}

impl<'a> Live<'a> {
    /// The rows between two bounds.
    pub(super) fn new(
        (snapshot, data, tombstone_ranges): (&'a Snapshot, &'a Keyspace, &'a TombstoneRanges),
        (begin, end): (Bound<&[u8]>, Bound<&'a [u8]>),
    ) -> Self {
        let mut live = Self { snapshot, data, tombstone_ranges, end, rows: None, resume: None };
        live.enter(begin);
        live
    }

    fn enter(&mut self, begin: Bound<&[u8]>) {
        let key = match begin {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        let (begin, empty_range) = match self.tombstone_ranges.next(key) {
            Some((start, end)) if **start <= *key => {
                (Bound::Included(&**end), self.tombstone_ranges.next(end))
            }
            empty_range => (begin, empty_range),
        };
        (self.rows, self.resume) = (None, None);
        if self.is_past_end(begin) {
            return;
        }
        let empty_range = empty_range.filter(|(start, _)| !self.is_past_end(Bound::Included(start)));
        let end = empty_range.map_or(self.end, |(start, _)| Bound::Excluded(&**start));
        self.rows = Some(self.snapshot.range::<&[u8], _>(self.data, (begin, end)));
        self.resume = empty_range.map(|(_, end)| end.clone());
    }

    /// Whether no key can be between this bound and the end.
    fn is_past_end(&self, begin: Bound<&[u8]>) -> bool {
        match (begin, self.end) {
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
            (Bound::Included(begin), Bound::Included(end)) => begin > end,
            (
                Bound::Included(begin) | Bound::Excluded(begin),
                Bound::Excluded(end) | Bound::Included(end),
            ) => begin >= end,
        }
    }
}

impl Iterator for Live<'_> {
    type Item = Guard;

    fn next(&mut self) -> Option<Guard> {
        loop {
            if let Some(row) = self.rows.as_mut()?.next() {
                return Some(row);
            }
            let resume = self.resume.take()?;
            self.enter(Bound::Included(&resume));
        }
    }
}

/// Whether a scan returns values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Values {
    /// Records have their values.
    Read,
    /// Records have empty values, and no value file is read.
    Omit,
}

/// Records in the order of their keys: those in the database, and those that are only in memory.
pub(super) struct Merged<'a> {
    stored: Live<'a>,
    files: &'a Files,
    values: Values,
    /// The next record from memory, if it was asked for.
    next: Option<(Bytes, Record)>,
    recent: Option<Peekable<btree_map::Range<'a, Bytes, Option<Record>>>>,
}

impl<'a> Merged<'a> {
    /// Merges both, between the same bounds.
    pub(super) fn new(
        (stored, files, values): (Live<'a>, &'a Files, Values),
        recent: Option<&'a BTreeMap<Bytes, Option<Record>>>,
        bounds: (Bound<&'a [u8]>, Bound<&'a [u8]>),
    ) -> Self {
        let recent = recent.filter(|_| !stored.is_past_end(bounds.0));
        Self {
            stored,
            files,
            values,
            next: None,
            recent: recent.map(|recent| recent.range::<[u8], _>(bounds).peekable()),
        }
    }

    fn stored(&mut self) -> Result<Option<(Bytes, Record)>, ReadError> {
        let Some(row) = self.stored.next() else { return Ok(None) };
        let (key, stored) = row.into_inner()?;
        let stored = Bytes::from_owner(stored);
        Ok(Some(match self.values {
            Values::Read => (Bytes::from_owner(key), self.files.record(stored)?),
            Values::Omit => {
                let (DataRow::Here(Record { id, .. }) | DataRow::InValueFile(id, _)) =
                    format::decode_stored(stored)?;
                // The key is copied, because it would keep its whole block in memory, with the small values.
                (Bytes::copy_from_slice(&key), Record::new(id, Bytes::new()))
            }
        }))
    }

    fn merge(&mut self) -> Result<Option<(Bytes, Record)>, ReadError> {
        loop {
            if self.next.is_none() {
                self.next = self.stored()?;
            }
            let Some(recent) = &mut self.recent else { return Ok(self.next.take()) };
            let is_before =
                |(key, _): &(&Bytes, _)| self.next.as_ref().is_none_or(|(next, _)| **key <= *next);
            let Some((key, record)) = recent.next_if(is_before) else { return Ok(self.next.take()) };
            self.next.take_if(|(next, _)| *next == *key);
            if let Some(record) = record {
                let record = match self.values {
                    Values::Read => record.clone(),
                    Values::Omit => Record::new(record.id, Bytes::new()),
                };
                return Ok(Some((key.clone(), record)));
            }
        }
    }
}

impl Iterator for Merged<'_> {
    type Item = Result<(Bytes, Record), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.merge().transpose()
    }
}

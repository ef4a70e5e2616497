//! Scans the live rows of an interval.

use bytes::Bytes;

use crate::block::compare;
use crate::cursor::{Cursor, Direction, Walk};
use crate::error::{Error, Result};
use crate::gaps::Gap;
use crate::layout::Tree;
use crate::table::Access;

/// After this many consecutive tombstones, a seek may be cheaper than further steps.
const GAP_ROWS: u64 = 16;

/// A walk through tombstones records its progress at this interval.
const PROGRESS_ROWS: u64 = 4096;

/// The keys from the first on, and before the second if there is one.
pub type Interval = (Bytes, Option<Bytes>);

/// The lowest key above this one.
#[must_use]
pub fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Rows in order. Nothing is read before the first one is asked for, and nothing follows an error.
#[derive(Debug)]
pub struct Scan<'a> {
    tree: &'a Tree,
    interval: Interval,
    walk: Walk,
    cursor: Option<Cursor<'a>>,
    is_done: bool,
    tombstones: u64,
}

impl<'a> Scan<'a> {
    pub(crate) const fn new(tree: &'a Tree, interval: Interval, direction: Direction) -> Self {
        let walk = Walk { direction, access: Access::CACHED, since: 0, checks_keys: false };
        Self { tree, interval, walk, cursor: None, is_done: false, tombstones: 0 }
    }

    /// Permits it to leave out rows before this [time](crate::options::Expiry::time), and so whole tables.
    #[must_use]
    pub const fn since(mut self, time: u64) -> Self {
        self.walk.since = time;
        self
    }

    /// The number of tombstones that it has stepped over.
    #[must_use]
    pub const fn tombstones(&self) -> u64 {
        self.tombstones
    }

    /// The next key and its value.
    pub fn next_row(&mut self) -> Result<Option<(&[u8], &[u8])>> {
        if std::mem::replace(&mut self.is_done, true) {
            return Ok(None);
        }
        self.advance()?;
        self.is_done = match self.row() {
            Some((_, Some(_))) => false,
            Some((first, None)) => !self.skip_tombstones(&Bytes::copy_from_slice(first))?,
            None => true,
        };
        let row = self.cursor.as_ref().filter(|_| !self.is_done).and_then(Cursor::row);
        Ok(row.and_then(|(key, value)| Some((key, value?))))
    }

    /// An iterator over the decoded rows.
    pub fn decoded<T, E: From<Error>>(
        mut self,
        mut decode: impl FnMut(&[u8], &[u8]) -> std::result::Result<T, E>,
    ) -> impl Iterator<Item = std::result::Result<T, E>> {
        std::iter::from_fn(move || match self.next_row() {
            Ok(row) => row.map(|(key, value)| decode(key, value)),
            Err(error) => Some(Err(error.into())),
        })
    }

    fn advance(&mut self) -> Result<()> {
        let (from, to) = &self.interval;
        match &mut self.cursor {
            Some(cursor) => cursor.advance()?,
            None => self.cursor = Some(Cursor::seek(&self.tree.runs, from, to.as_deref(), self.walk)?),
        }
        Ok(())
    }

    fn row(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let (from, to) = &self.interval;
        self.cursor.as_ref()?.row().filter(|(key, _)| match self.walk.direction {
            Direction::Ascending => to.as_ref().is_none_or(|to| compare(key, to).is_lt()),
            Direction::Descending => compare(key, from).is_ge(),
        })
    }

    /// Passes the tombstones from `first` on, and records them as a gap if they are many. Returns whether a row follows.
    fn skip_tombstones(&mut self, first: &Bytes) -> Result<bool> {
        let (mut count, mut last) = (0_u64, Vec::new());
        while let Some((key, None)) = self.row() {
            count += 1;
            if count >= GAP_ROWS {
                key.clone_into(&mut last);
                // Looking at doubling distances at most doubles the steps.
                if count.is_power_of_two()
                    && let Some(gap) = self.tree.gaps.around(key)
                    && self.is_ahead(&gap)
                {
                    match self.walk.direction {
                        Direction::Ascending => self.interval.0 = gap.end,
                        Direction::Descending => self.interval.1 = Some(gap.start),
                    }
                    self.cursor = None;
                }
                // The next commit inherits only what is known by then, and may come before a long walk ends.
                if count.is_multiple_of(PROGRESS_ROWS) {
                    self.record_gap(first, &last);
                }
            }
            self.advance()?;
        }
        self.tombstones += count;
        if count >= GAP_ROWS {
            self.record_gap(first, &last);
        }
        Ok(self.row().is_some())
    }

    /// Whether skipping this gap narrows the interval. With rows out of order it may not, and the scan would never end.
    fn is_ahead(&self, gap: &Gap) -> bool {
        match self.walk.direction {
            Direction::Ascending => gap.end > self.interval.0,
            Direction::Descending => self.interval.1.as_ref().is_none_or(|to| gap.start < *to),
        }
    }

    fn record_gap(&self, first: &Bytes, last: &[u8]) {
        self.tree.gaps.add(match self.walk.direction {
            Direction::Ascending => first.clone()..successor(last),
            Direction::Descending => Bytes::copy_from_slice(last)..successor(first),
        });
    }
}

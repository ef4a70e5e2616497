//! Reads a database as it was at one moment.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::context::Context;
use crate::cursor::Direction;
use crate::error::{Error, Result};
use crate::filter::Fingerprint;
use crate::layout::{Layout, Segment};
use crate::options::{Address, Keyspace};
use crate::scan::{Interval, Scan};
use crate::table::Access;

/// A larger value would evict many blocks, and takes too long to decompress for a reader that must not wait.
const LARGE_VALUE_BYTES: u32 = 128 << 10;

/// The database after one commit. It keeps replaced tables on the disk. Clones are cheap.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub(crate) context: Arc<Context>,
    pub(crate) layout: Arc<Layout>,
}

/// The size of a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The size of all tables.
    pub stored_bytes: u64,
    /// The same before compression.
    pub plain_bytes: u64,
    /// The part of the stored bytes that released values take.
    pub garbage_bytes: u64,
    /// The number of values that are not released.
    pub values: u64,
    /// The most runs that a keyspace has.
    pub runs: usize,
}

impl Snapshot {
    /// The [note](crate::edit::Edit::set_note) of the last edit that had one.
    #[must_use]
    pub fn note(&self) -> &[u8] {
        &self.layout.note
    }

    /// The time before which rows [have expired](crate::edit::Edit::expire_before).
    #[must_use]
    pub fn mark(&self) -> u64 {
        self.layout.mark
    }

    /// Decodes the row of a key, if there is one.
    pub fn get<T>(
        &self,
        keyspace: Keyspace,
        key: &[u8],
        access: Access,
        decode: impl FnOnce(&[u8]) -> T,
    ) -> Result<Option<T>> {
        let fingerprint = Fingerprint::of(key);
        for run in self.layout.trees[keyspace.0].runs.iter().rev() {
            if let Some(table) = run.table_of(key)
                && table.may_contain(fingerprint, access)?
                && let Some((block, row)) = table.find(key, access)?
            {
                return Ok(block.value(row).map(decode));
            }
        }
        Ok(None)
    }

    /// The rows of an interval, including expired ones that no merge has dropped yet.
    #[must_use]
    pub fn scan(&self, keyspace: Keyspace, interval: Interval, direction: Direction) -> Scan<'_> {
        Scan::new(&self.layout.trees[keyspace.0], interval, direction)
    }

    /// A value that is not released.
    pub fn value(&self, address: Address, mut access: Access) -> Result<Bytes> {
        if address.length > LARGE_VALUE_BYTES {
            access = access.waits.then_some(Access::ONCE).ok_or(Error::WouldBlock)?;
        }
        let segment = self.layout.segment_of(address.ordinal).map(|index| &self.layout.segments[index]);
        let row = segment.map(|segment| segment.table.find(&address.ordinal.to_be_bytes(), access));
        let value = row.transpose()?.flatten().and_then(|(block, row)| block.owned_value(row));
        value.filter(|value| value.len() == address.length as usize).ok_or_else(|| {
            let what = if address.is_lost() {
                "a bad block has destroyed the value".to_owned()
            } else {
                format!("value {} is missing", address.ordinal)
            };
            Error::damaged(&self.context.directory, what)
        })
    }

    /// Measures it, without reading the disk.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let Layout { trees, segments, .. } = &*self.layout;
        Usage {
            stored_bytes: self.layout.tables().map(|table| u64::from(table.length)).sum(),
            plain_bytes: self.layout.tables().map(|table| table.row_bytes).sum(),
            garbage_bytes: segments.iter().map(Segment::garbage_bytes).sum(),
            values: segments
                .iter()
                .map(|segment| u64::from(segment.table.rows.saturating_sub(segment.released)))
                .sum(),
            runs: trees.iter().map(|tree| tree.runs.len()).max().unwrap_or(0),
        }
    }

    /// A range with the numbers of all its tables.
    #[must_use]
    pub fn table_numbers(&self) -> Range<u64> {
        0..self.context.next_table()
    }

    /// Whether damage was found behind valid checksums. Reads may then return wrong results without an error.
    #[must_use]
    pub fn is_inconsistent(&self) -> bool {
        self.context.is_inconsistent()
    }

    /// Whether the read of a table has failed, and [no check](Self::verify_unreadable) has read it since.
    #[must_use]
    pub fn has_unreadable(&self) -> bool {
        self.layout.tables().any(|table| table.is_unreadable())
    }

    /// Checks all bytes of those tables.
    pub fn verify_unreadable(&self) -> Result<()> {
        self.layout.tables().filter(|table| table.is_unreadable()).try_for_each(|table| table.verify())
    }

    /// Takes the first table from a range of numbers, checks all of its bytes, and returns how many those are.
    pub fn verify_next(&self, numbers: &mut Range<u64>) -> Result<Option<u64>> {
        let tables = self.layout.tables().filter(|table| numbers.contains(&table.number));
        let Some(table) = tables.min_by_key(|table| table.number) else { return Ok(None) };
        numbers.start = table.number + 1;
        table.verify().map(|()| Some(table.length.into()))
    }
}

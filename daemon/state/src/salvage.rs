//! Reads what is left of a damaged state, for an offline recovery.

use bytes::Bytes;
use kvd_storage_engine::{self as tables, Direction, Interval, Snapshot};
use quorumkv_protocol::WriteId;

use crate::error::{ReadError, RestoreError};
use crate::format::{DATA, DataRow, META, StoredValue};
use crate::snapshot::StoredRow;
use crate::{Record, Staging, State};

/// The database of a state to which nothing was applied since it was opened.
#[derive(Debug)]
pub struct Remains(Snapshot);

/// The keys of [`Remains`].
#[derive(Debug)]
pub struct RemainingKeys<'a>(tables::Salvage<'a>);

/// What can be read of a key.
#[derive(Debug)]
pub enum Remnant {
    /// All of it.
    Whole(Record),
    /// The write that gave it its value, but not the value.
    NoValue(WriteId),
    /// Only an earlier row, which may have been replaced or deleted.
    Doubtful,
}

impl Remains {
    /// Takes the database as it is now.
    #[must_use]
    pub fn of(state: &State) -> Self {
        Self(state.store().database().snapshot())
    }

    /// Finds the lost blocks among the rows of the keys.
    #[must_use]
    pub fn keys(&self) -> RemainingKeys<'_> {
        RemainingKeys(tables::Salvage::new(&self.0, DATA))
    }

    /// Copies the members, settings, leases, users and results of requests, which a state reads when it is opened.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn copy_meta(&self, staging: &mut Staging) -> Result<(), RestoreError> {
        let (mut scan, mut rows) =
            (self.0.scan(META, (Bytes::new(), None), Direction::Ascending), Vec::new());
        while let Some((key, value)) = scan.next_row()? {
            let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            rows.push(StoredRow::decode(META, key, value, staging.identity())?);
        }
        staging.store_rows(rows)
    }
}

impl RemainingKeys<'_> {
    /// The intervals in which keys are lost, each from its first bound to before its second. They may overlap.
    pub fn holes(&self) -> impl Iterator<Item = &(Bytes, Bytes)> {
        self.0.holes()
    }

    /// Whether this key may be among the lost ones.
    #[must_use]
    pub fn may_be_lost(&self, key: &[u8]) -> bool {
        self.0.may_be_lost(key)
    }

    /// The keys of an interval, in order. An error means that a block has become unreadable meanwhile.
    pub fn read(&self, interval: &Interval) -> impl Iterator<Item = Result<(Bytes, Remnant), ReadError>> {
        self.0.rows(interval).map(|row| {
            let (key, row) = row?;
            let Some(Ok(DataRow { id, meta, value })) = row.map(|row| DataRow::decode(&row)) else {
                return Ok((key, Remnant::Doubtful));
            };
            let value = match value {
                StoredValue::Inline(value) => Ok(value),
                StoredValue::Logged { address, .. } => self.0.value(address),
            };
            let whole = |value| Remnant::Whole(Record::new(id, value).with_meta(meta));
            Ok((key, value.map_or(Remnant::NoValue(id), whole)))
        })
    }
}

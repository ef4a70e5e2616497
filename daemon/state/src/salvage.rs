//! Reads what is left of a damaged state, for an offline recovery.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use kvd_storage_engine::{self as tables, Database, Direction, Interval, OsFileSystem, Snapshot};
use quorumkv_protocol::{EntryId, WriteId};

use crate::error::{OpenStateError, ReadError, RestoreError};
use crate::format::{self, DATA, DataRow, META, Malformed, OLDEST_NATIVE_VERSION, PAST, StoredValue};
use crate::snapshot::StoredRow;
use crate::state_dir::StateDir;
use crate::{Options, Record, Staging, State};

/// The keys of the results of requests, in `meta`.
const RESULTS: (&[u8], &[u8]) = (b"r", b"s");

/// The database of a state to which nothing was applied since it was opened.
#[derive(Clone, Debug)]
pub struct Remains {
    snapshot: Snapshot,
    applied: EntryId,
    /// Whether its mark says that it may differ, or cannot be read.
    may_differ: bool,
}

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
        let may_differ = state.is_marked_differing().unwrap_or(true);
        Self { snapshot: state.store().database().snapshot(), applied: state.applied(), may_differ }
    }

    /// Opens the database of a state that cannot be opened itself. Nothing else may use it meanwhile.
    ///
    /// # Errors
    /// Even the list of its tables is lost.
    pub fn open(dir: &Path) -> Result<Self, OpenStateError> {
        let state_dir = StateDir::open(Arc::new(OsFileSystem), dir)?;
        let Some((OLDEST_NATIVE_VERSION.., number)) = state_dir.current()? else {
            return Err(Malformed("the database").into());
        };
        let directory = state_dir.database(number);
        let snapshot =
            Database::open(directory.files(), directory.path(), Options::default().of_tables())?.snapshot();
        let may_differ = state_dir.is_marked_differing(number).unwrap_or(true);
        Ok(Self { applied: format::split_note(snapshot.note())?.0, snapshot, may_differ })
    }

    /// Whether even the readable rows may be wrong: the state was marked as differing, or is damaged behind valid
    /// checksums. This reads all tables, including those after a damaged one.
    #[must_use]
    pub fn may_be_wrong(&self) -> bool {
        let is_known = || self.may_differ || self.snapshot.is_inconsistent();
        let mut left = self.snapshot.table_numbers();
        while !is_known() && !matches!(self.snapshot.verify_next(&mut left), Ok(None)) {}
        is_known()
    }

    /// Whether a row has a [lost value](crate::LostValue), which no checksum shows.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn has_lost_values(&self) -> Result<bool, ReadError> {
        for keyspace in [DATA, PAST] {
            let mut rows = self.snapshot.scan(keyspace, (Bytes::new(), None), Direction::Ascending);
            while let Some((_, stored)) = rows.next_row()? {
                let value = DataRow::decode(stored).map(|row| row.value);
                if matches!(value, Ok(StoredValue::Logged { address, .. }) if address.is_lost()) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The last applied entry.
    #[must_use]
    pub const fn applied(&self) -> EntryId {
        self.applied
    }

    /// Stores the newest readable members, settings, leases and users, but no results of requests. Returns whether none
    /// of them can be missing or outdated.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn salvage_meta(&self, staging: &mut Staging) -> Result<bool, RestoreError> {
        let (meta, all) = (tables::Salvage::new(&self.snapshot, META), (Bytes::new(), None));
        let is_whole = meta.holes().all(|(from, to)| **from >= *RESULTS.0 && **to <= *RESULTS.1);
        // A state without any row would count as new.
        let horizon = Bytes::from_static(&[0; 8]);
        let mut rows =
            vec![StoredRow::decode(META, Bytes::from_static(format::HORIZON), horizon, self.applied)?];
        for row in meta.rows(&all) {
            let (key, value, _) = row?;
            // Without the version, the state takes its index, which is never lower.
            let is_dropped = key.starts_with(RESULTS.0)
                || [format::HORIZON, format::DELETIONS].contains(&&key[..])
                || (!is_whole && key == format::COUNTER);
            if !is_dropped {
                rows.push(StoredRow::decode(META, key, value, self.applied)?);
            }
        }
        staging.store_rows(rows).map(|()| is_whole)
    }

    /// Finds the lost blocks among the rows of the keys.
    #[must_use]
    pub fn keys(&self) -> RemainingKeys<'_> {
        RemainingKeys(tables::Salvage::new(&self.snapshot, DATA))
    }

    /// Copies the members, settings, leases, users and results of requests, which a state reads when it is opened.
    ///
    /// # Errors
    /// See [`RestoreError`].
    pub fn copy_meta(&self, staging: &mut Staging) -> Result<(), RestoreError> {
        let (mut scan, mut rows) =
            (self.snapshot.scan(META, (Bytes::new(), None), Direction::Ascending), Vec::new());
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
            let (key, row, is_newest) = row?;
            let Some(Ok(DataRow { id, meta, value })) = is_newest.then(|| DataRow::decode(&row)) else {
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

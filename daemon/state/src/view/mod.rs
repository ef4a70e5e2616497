//! Reads the state as it was after one entry.
//!
//! A view is a snapshot of the database, with the batches of the write buffer on top that the snapshot lacks.
//!
//! | Module | Job |
//! |---|---|
//! | `stored` | the keys of the database at a version |
//! | `overlay` | merges them with those of the batches |
//! | `page` | pages and counts |
//! | `history` | the changes after a version, and those of one key |
//! | `versions` | all versions of all keys, apart from their values |
//! | `leases` | leases and their keys |
//! | `access` | users and roles |

mod access;
mod history;
mod leases;
mod overlay;
mod page;
mod stored;
mod versions;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use kvd_machine::{KeyView, Visitor};
use kvd_storage_engine::{Access, Direction, Interval, Keyspace, Scan, Snapshot, successor};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::{EntryId, Rejection, Version};

pub use history::HistoryError;
pub use page::Page;
pub use versions::KeyVersion;

use crate::Record;
use crate::batch::{Change, detached};
use crate::error::ReadError;
use crate::format::{self, DataRow, META, StoredValue};
use crate::position::Position;
use crate::recent::BatchHandle;
use crate::store::{Store, is_key};
use overlay::{Layer, overlay};

/// A value below this size shares its block with several others.
const SMALL_VALUE_BYTES: u32 = 1 << 10;

/// Keys with their rows; `None` for a key that is deleted.
type Keys<'a> = Layer<'a, Bytes, Option<DataRow>>;

/// The state after one entry. It does not change, even if another state is installed. Clones are cheap.
#[derive(Clone)]
pub struct View {
    sources: Arc<Sources>,
    /// The version at which keys are read.
    version: Version,
}

/// What the views of one moment read from. The fields must be dropped in this order.
struct Sources {
    snapshot: Snapshot,
    /// The version of the snapshot.
    stored: Version,
    /// The batches that it lacks, oldest first. The last one may get entries after `position`.
    batches: Vec<BatchHandle>,
    position: Position,
    settings: ClusterSettings,
    /// The first version from which on all changes are there, if history is on.
    complete_from: Option<Version>,
    store: Arc<Store>,
}

/// Whether a read returns values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Values {
    /// Records have their values.
    Read,
    /// Records have empty values, and the value log is not read.
    Omit,
}

impl From<Projection> for Values {
    fn from(projection: Projection) -> Self {
        if projection == Projection::Values { Self::Read } else { Self::Omit }
    }
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("version", &self.version).field("store", self.store()).finish()
    }
}

impl View {
    /// A view of the database alone.
    pub(crate) fn open(store: Arc<Store>) -> Result<Self, ReadError> {
        let snapshot = store.database().snapshot();
        let (applied, _) = format::split_note(snapshot.note())?;
        let settings = snapshot.get(META, format::SETTINGS, Access::CACHED, format::decode_settings)?;
        let settings = settings.transpose()?.unwrap_or_default();
        let position = Position::stored::<ReadError>(&snapshot, applied, &settings)?;
        let stored = position.version;
        let (batches, complete_from) = (Vec::new(), settings.history.map(|_| settings.compacted));
        Ok(Self::of(Sources { snapshot, stored, batches, position, settings, complete_from, store }))
    }

    /// Like [`open`](Self::open), with the settings and the position from memory, for when their rows cannot be read.
    pub(crate) fn open_without_reads(store: Arc<Store>) -> Self {
        let (no_move, recent) = (store.moving(), store.read_recent());
        let (position, settings) = (recent.oldest().before, recent.oldest().settings_before);
        let (snapshot, stored) = (store.database().snapshot(), position.version);
        drop((recent, no_move));
        let (batches, complete_from) = (Vec::new(), settings.history.map(|_| settings.compacted));
        Self::of(Sources { snapshot, stored, batches, position, settings, complete_from, store })
    }

    /// A view of the database and of the write buffer.
    pub(crate) fn with_recent(store: Arc<Store>) -> Self {
        // No move begins or ends under this lock, so the snapshot lacks at most the batches that are there.
        let recent = store.read_recent();
        let snapshot = store.database().snapshot();
        let (stored, _) =
            format::split_note(snapshot.note()).expect("the note was checked when it was loaded");
        let (batches, stored, position) =
            (recent.share(stored), recent.version_at(stored), recent.position());
        let (settings, complete_from) = (recent.settings(), recent.complete_from());
        drop(recent);
        Self::of(Sources { snapshot, stored, batches, position, settings, complete_from, store })
    }

    fn of(sources: Sources) -> Self {
        Self { version: sources.position.version, sources: Arc::new(sources) }
    }

    /// Whether a part of this view is only in memory. It can then be neither copied nor compared.
    #[must_use]
    pub fn has_recent(&self) -> bool {
        !self.sources.batches.is_empty()
    }

    /// The last entry in this view.
    #[must_use]
    pub fn applied(&self) -> EntryId {
        self.sources.position.applied
    }

    /// The version after that entry.
    #[must_use]
    pub fn newest(&self) -> Version {
        self.sources.position.version
    }

    /// The version at which keys are read: the [newest](Self::newest), unless the view is from [`at`](Self::at) or
    /// [`before`](Self::before).
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// The settings after the last entry.
    #[must_use]
    pub fn settings(&self) -> ClusterSettings {
        self.sources.settings
    }

    /// The number of the view's database.
    #[must_use]
    pub fn database(&self) -> u64 {
        self.store().directory().number()
    }

    /// The keys at a version.
    ///
    /// # Errors
    /// [`Rejection::FutureVersion`]; before the newest version also [`Rejection::HistoryOff`] and
    /// [`Rejection::Compacted`].
    pub fn at(&self, version: Version) -> Result<Self, Rejection> {
        if version != self.newest() {
            self.check_version(version, self.history_start())?;
        }
        Ok(Self { sources: Arc::clone(&self.sources), version })
    }

    /// The keys just before a version, which may be the next one. This also works for some seconds after that was
    /// compacted, so the result may differ between nodes.
    ///
    /// # Errors
    /// [`Rejection::FutureVersion`], [`Rejection::HistoryOff`] or [`Rejection::Compacted`].
    pub fn before(&self, version: Version) -> Result<Self, Rejection> {
        if version != self.newest().next() {
            self.check_version(version, self.sources.complete_from)?;
        }
        Ok(Self { sources: Arc::clone(&self.sources), version: version.previous() })
    }

    /// The compaction mark, if history is on.
    pub(crate) fn history_start(&self) -> Option<Version> {
        self.settings().history.map(|_| self.settings().compacted)
    }

    fn check_version(&self, version: Version, first: Option<Version>) -> Result<(), Rejection> {
        let newest = self.newest();
        if version > newest {
            return Err(Rejection::FutureVersion { newest });
        }
        if version < first.ok_or(Rejection::HistoryOff)? {
            return Err(Rejection::Compacted { oldest: self.settings().compacted });
        }
        Ok(())
    }

    /// The record of `key`.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Record>, ReadError> {
        let record = self.row(key, self.version)?.map(|row| self.record(row, Values::Read));
        record.transpose().map_err(|error| error.of_key(key))
    }

    fn row(&self, key: &[u8], at: Version) -> Result<Option<DataRow>, ReadError> {
        match self.buffered(key, at) {
            Some(change) => Ok(change.record.map(DataRow::from)),
            None if is_key(key) => self.sources.stored_row(key, at).map_err(|error| error.of_key(key)),
            None => Ok(None),
        }
    }

    /// The last change of a key up to a version, if that is in the write buffer.
    fn buffered(&self, key: &[u8], at: Version) -> Option<Change> {
        let change = |handle| self.store().with_batch(handle, |batch| batch.change_at(key, at).cloned());
        self.sources.batches.iter().rev().find_map(change)
    }

    /// The keys of a span with their rows.
    fn rows(&self, span: &Span, order: Order) -> impl Iterator<Item = Result<(Bytes, DataRow), ReadError>> {
        let interval = match span {
            Span::Key(key) => (key.clone(), Some(successor(key))),
            Span::Range { from, to } => (from.clone(), to.clone()),
        };
        let stored = self.sources.stored_keys(interval.clone(), order, self.version);
        let batches = self.sources.batches.iter().filter(|_| !span.is_empty());
        let buffered = batches.map(|handle| self.buffered_keys(handle, interval.clone(), order));
        let keys = buffered.fold(stored, |lower, upper| overlay(order, lower, upper));
        keys.filter_map(|found| found.map(|(key, row)| Some((key, row??))).transpose())
    }

    /// The keys of a batch in an interval that is not empty. The batch is locked only for each step.
    fn buffered_keys<'a>(&'a self, handle: &'a BatchHandle, (from, to): Interval, order: Order) -> Keys<'a> {
        self.store().sort_keys(handle);
        let (mut begin, mut end) = (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded));
        Box::new(std::iter::from_fn(move || {
            let bounds = (begin.as_ref().map(|key| &**key), end.as_ref().map(|key| &**key));
            let (key, change) = self.store().with_batch(handle, |batch| {
                let key = batch.next_key(bounds, order)?;
                Some((key.clone(), batch.change_at(key, self.version).cloned()))
            })?;
            *(if order == Order::Ascending { &mut begin } else { &mut end }) = Bound::Excluded(key.clone());
            Some(Ok((key, change.map(|change| change.record.map(DataRow::from)))))
        }))
    }

    fn key_value(&self, key: Bytes, row: DataRow, values: Values) -> Result<KeyValue, ReadError> {
        let value = self.value(row.value, values).map_err(|error| error.of_key(&key))?;
        Ok(row.meta.item(key, value, row.id.version))
    }

    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.sources.snapshot
    }

    /// The stored rows of a keyspace in an interval, in ascending order.
    fn stored_rows(&self, keyspace: Keyspace, interval: Interval) -> Scan<'_> {
        self.snapshot().scan(keyspace, interval, Direction::Ascending)
    }

    /// The record that a row stands for.
    fn record(&self, row: DataRow, values: Values) -> Result<Record, ReadError> {
        Ok(Record::new(row.id, self.value(row.value, values)?).with_meta(row.meta))
    }

    /// The value of a row; nothing if it is omitted.
    fn value(&self, value: StoredValue, values: Values) -> Result<Bytes, ReadError> {
        match (value, values) {
            (_, Values::Omit) => Ok(Bytes::new()),
            (StoredValue::Logged { address, .. }, Values::Read) if self.store().fits_cache() => {
                Ok(self.snapshot().value(address, Access::CACHED)?)
            }
            (value, Values::Read) => self.value_once(value),
        }
    }

    /// A value that is unlikely to be read again from the cache. Its block is cached only for its neighbours.
    pub(crate) fn value_once(&self, value: StoredValue) -> Result<Bytes, ReadError> {
        match value {
            StoredValue::Inline(value) => Ok(detached(&value)),
            StoredValue::Logged { address, .. } => {
                let fills_cache = address.length < SMALL_VALUE_BYTES;
                Ok(self.snapshot().value(address, Access { fills_cache, waits: true })?)
            }
        }
    }

    pub(crate) fn store(&self) -> &Store {
        &self.sources.store
    }
}

impl KeyView for View {
    type Error = ReadError;

    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), ReadError> {
        if let Span::Key(key) = span {
            let _ = self.item(key, projection)?.map(visit);
            return Ok(());
        }
        for row in self.rows(span, order) {
            let (key, row) = row?;
            if visit(self.key_value(key, row, projection.into())?).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn item(&self, key: &Bytes, projection: Projection) -> Result<Option<KeyValue>, ReadError> {
        let row = self.row(key, self.version)?;
        row.map(|row| self.key_value(key.clone(), row, projection.into())).transpose()
    }
}

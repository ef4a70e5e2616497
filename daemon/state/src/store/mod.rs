//! One database, and the parts of it that are in memory.

mod commit;
mod read;
mod rows;

use std::borrow::Borrow;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use bytes::Bytes;
use kvd_storage_engine::{self as tables, Database, Direction, Usage};
use parking_lot::{Mutex, MutexGuard};
use quorumkv_protocol::access::{AccessTable, Row as AccessRow};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Entry};
use quorumkv_protocol::{EntryId, RequestId, Version};
use quorumkv_replica::requests::{RequestStatus, Requests};

pub(crate) use rows::RowWriter;

use crate::batch::Batch;
use crate::deletions::Deletions;
use crate::error::{ApplyError, OpenStateError};
use crate::format::{self, META, Malformed, MetaRow};
use crate::leases::LeaseTable;
use crate::ledger::Ledger;
use crate::position::Position;
use crate::recent::{Fill, Recent};
use crate::reclaim::Pacer;
use crate::row_cache::RowCache;
use crate::state_dir::Directory;
use crate::{FailedRead, MAX_KEY_LENGTH, Options};

/// The maximum number of deleted keys to gather. Every scan walks through them until they are in the database.
const MAX_DELETED_KEYS: usize = 4096;

/// The entries in memory may take this many times their memory in the log, because most of their values were
/// replaced. They have to be replayed after the process was killed.
pub(crate) const REPLAY_FACTOR: usize = 12;

/// A database in its directory. The fields must be dropped in this order.
///
/// Its `RwLock`s are those of the standard library: poisoning hides a half-applied entry from readers.
pub(crate) struct Store {
    recent: RwLock<Recent>,
    /// Readers use and fill it under the read lock of `recent`, for keys that are not in there.
    rows: RowCache,
    fits_cache: AtomicBool,
    options: Options,
    /// Held while applied entries are moved into the database.
    moving: Mutex<()>,
    configuration: Mutex<Configuration>,
    /// May be ahead of `applied` by the entries that are being applied.
    requests: RwLock<Requests>,
    /// Changes while the write lock of `requests` is held.
    leases: RwLock<LeaseTable>,
    /// Changes while the write locks of `requests` and `recent` are held.
    deletions: Mutex<Option<Deletions>>,
    /// The users and roles that were found when the database was opened or restored, until the state takes them.
    loaded_access: Mutex<Vec<AccessRow>>,
    /// The size of the history in the database that has not expired.
    ledger: Mutex<Ledger>,
    /// When a range last read the write buffer.
    last_range: Mutex<Option<Instant>>,
    /// The size of the batches that were moved since maintenance last ran.
    moved_bytes: AtomicU64,
    pacer: Mutex<Pacer>,
    /// Whether the last batch that changed keys deleted some. It is assumed until there is such a batch.
    has_deleted: AtomicBool,
    /// See [`State::tolerate_damage`](crate::State::tolerate_damage).
    pub(crate) tolerates_damage: AtomicBool,
    /// See [`State::last_failed_read`](crate::State::last_failed_read).
    pub(crate) failed_read: Mutex<Option<FailedRead>>,
    database: Database,
    directory: Directory,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("directory", &self.directory).field("applied", &self.applied()).finish()
    }
}

impl Store {
    /// Creates an empty database, for a [loader](crate::load::Loader).
    pub(crate) fn create(directory: Directory, options: Options) -> tables::Result<Self> {
        directory
            .create()
            .map_err(|source| tables::Error::Io { path: directory.path().to_owned(), source })?;
        let database = Database::create(directory.files(), directory.path(), options.of_tables());
        Ok(Self::new(database, directory, options))
    }

    /// Opens a database at its last checkpoint.
    pub(crate) fn open(directory: Directory, options: Options) -> Result<Self, OpenStateError> {
        let database = Database::open(directory.files(), directory.path(), options.of_tables())?;
        let (snapshot, store) = (database.snapshot(), Self::new(database, directory, options));
        let mut rows = snapshot.scan(META, (Bytes::new(), None), Direction::Ascending);
        while let Some((key, value)) = rows.next_row()? {
            store.restore_meta(MetaRow::decode(key, value)?)?;
        }
        let (applied, ledger) = format::split_note(snapshot.note())?;
        *store.ledger.lock() = Ledger::decode(ledger)?;
        store.continue_after(applied)?;
        store.measure();
        Ok(store)
    }

    fn new(database: Database, directory: Directory, options: Options) -> Self {
        Self {
            recent: RwLock::new(Recent::after(Position::START, ClusterSettings::default())),
            rows: RowCache::new(options.cache_bytes - options.block_cache_bytes()),
            fits_cache: AtomicBool::new(true),
            options,
            moving: Mutex::new(()),
            configuration: Mutex::new(Configuration::UNKNOWN),
            requests: RwLock::new(Requests::with_capacity(options.max_results)),
            leases: RwLock::default(),
            deletions: Mutex::default(),
            loaded_access: Mutex::default(),
            ledger: Mutex::default(),
            last_range: Mutex::default(),
            moved_bytes: AtomicU64::new(0),
            pacer: Mutex::new(Pacer::new()),
            has_deleted: AtomicBool::new(true),
            tolerates_damage: AtomicBool::new(false),
            failed_read: Mutex::default(),
            database,
            directory,
        }
    }

    pub(crate) fn applied(&self) -> EntryId {
        self.position().applied
    }

    pub(crate) fn position(&self) -> Position {
        self.read_recent().position()
    }

    pub(crate) fn horizon(&self) -> Version {
        self.requests.read().expect(REQUESTS_INTACT).horizon()
    }

    pub(crate) fn configuration(&self) -> Configuration {
        self.configuration.lock().clone()
    }

    /// Sets the configuration of a state without one, in which nothing is applied. The unknown configuration
    /// of a new node does not count as one.
    pub(crate) fn begin_with(&self, first: &Configuration) -> Result<(), ApplyError> {
        let is_new = self.applied() == EntryId::ZERO && self.configuration() == Configuration::UNKNOWN;
        if is_new && *first != Configuration::UNKNOWN {
            let mut edit = self.database.edit();
            edit.put(META, format::CONFIGURATION, &format::configuration_value(first));
            self.database.commit(edit)?;
            self.set_configuration(first.clone());
        }
        Ok(())
    }

    pub(crate) fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.requests.read().expect(REQUESTS_INTACT).lookup(request, since)
    }

    pub(crate) fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(crate) fn settings(&self) -> ClusterSettings {
        self.read_recent().settings()
    }

    pub(crate) fn leases(&self) -> RwLockReadGuard<'_, LeaseTable> {
        self.leases.read().expect(RECENT_INTACT)
    }

    pub(crate) fn deletions(&self) -> MutexGuard<'_, Option<Deletions>> {
        self.deletions.lock()
    }

    /// The users and roles of a database that is about to become the state.
    pub(crate) fn take_access(&self) -> AccessTable {
        std::mem::take(&mut *self.loaded_access.lock()).into_iter().collect()
    }

    /// The approximate size of the history in bytes.
    pub(crate) fn history_bytes(&self) -> u64 {
        let recent = self.read_recent();
        let ClusterSettings { history: Some(_), compacted, .. } = recent.settings() else { return 0 };
        let buffered: u64 = recent.batches().map(|batch| batch.history_size.bytes_from(compacted)).sum();
        self.ledger.lock().bytes_from(compacted) + buffered
    }

    /// The lowest compaction mark with which the history in the database takes at most about so many bytes.
    pub(crate) fn history_start_within(&self, bytes: u64) -> Version {
        let compacted = self.settings().compacted;
        self.ledger.lock().start_within(compacted, bytes)
    }

    /// No entries are moved while this guard is held.
    pub(crate) fn moving(&self) -> MutexGuard<'_, ()> {
        self.moving.lock()
    }

    pub(crate) const fn database(&self) -> &Database {
        &self.database
    }

    pub(crate) const fn options(&self) -> &Options {
        &self.options
    }

    pub(crate) const fn pacer(&self) -> &Mutex<Pacer> {
        &self.pacer
    }

    pub(crate) fn ledger(&self) -> Ledger {
        self.ledger.lock().clone()
    }

    pub(crate) fn usage(&self) -> Usage {
        self.database.snapshot().usage()
    }

    /// The size of the batches that were moved since the last call.
    pub(crate) fn take_moved_bytes(&self) -> u64 {
        self.moved_bytes.swap(0, Ordering::Relaxed)
    }

    /// Whether the last change of keys deleted some.
    pub(crate) fn has_deleted(&self) -> bool {
        self.has_deleted.load(Ordering::Relaxed)
    }

    /// The last entry that the database certainly has.
    pub(crate) fn stored(&self) -> EntryId {
        self.read_recent().oldest().before.applied
    }

    /// The approximate bytes of applied entries that the database lacks; `None` if it has all of them.
    pub(crate) fn buffered_bytes(&self) -> Option<usize> {
        self.read_recent().buffered_bytes()
    }

    /// Applies entries in memory.
    pub(crate) fn gather<E: Borrow<Entry>>(&self, entries: &[E]) -> Fill {
        let (mut requests, mut recent) = (self.write_requests(), self.write_recent());
        for entry in entries {
            let entry = entry.borrow();
            Deletions::apply(&mut self.deletions(), entry, recent.settings());
            recent.add(entry, &mut requests);
            for control in entry.controls() {
                match *control {
                    Control::Settings(_) | Control::Access(_) => {}
                    Control::PutLease(lease) => self.write_leases().put(lease),
                    Control::RemoveLease(id) => self.write_leases().remove(id),
                }
            }
        }
        let newest = entries.iter().rev().find_map(|entry| entry.borrow().configuration());
        if let Some(configuration) = newest {
            self.set_configuration(configuration.clone());
        }
        self.fill(&recent)
    }

    /// One batch may fill while another one is moved.
    fn fill(&self, recent: &Recent) -> Fill {
        let exceeds = |batches: usize, sum: &dyn Fn(fn(&Batch) -> usize) -> usize| {
            sum(|batch| batch.bytes) > batches * self.options.recent_bytes
                || sum(|batch| batch.taken) > batches * REPLAY_FACTOR * self.options.recent_bytes
                || sum(|batch| batch.deleted) > batches * MAX_DELETED_KEYS
        };
        if exceeds(2, &|size| recent.batches().map(size).sum()) {
            Fill::Full
        } else if exceeds(1, &|size| size(recent.open())) {
            Fill::High
        } else {
            Fill::Low
        }
    }

    /// Loads a stored row into memory.
    pub(crate) fn restore_meta(&self, row: MetaRow) -> Result<(), Malformed> {
        match row {
            MetaRow::Access(row) => self.loaded_access.lock().push(*row),
            MetaRow::Configuration(configuration) => self.set_configuration(configuration),
            MetaRow::Deletions(deletions) => *self.deletions() = Some(deletions),
            MetaRow::Horizon(horizon) => self.write_requests().restore_horizon(horizon),
            // It is read with the last applied entry.
            MetaRow::Version(_) => {}
            MetaRow::Lease(lease) => self.write_leases().put(lease),
            MetaRow::Settings(settings) => *self.write_recent() = Recent::after(Position::START, settings),
            MetaRow::Result(row) => {
                self.write_requests().restore_row(row).map_err(|_| Malformed("the table of requests"))?;
            }
        }
        Ok(())
    }

    fn set_configuration(&self, configuration: Configuration) {
        *self.configuration.lock() = configuration;
    }

    pub(crate) fn read_recent(&self) -> RwLockReadGuard<'_, Recent> {
        self.recent.read().expect(RECENT_INTACT)
    }

    pub(crate) fn write_recent(&self) -> RwLockWriteGuard<'_, Recent> {
        self.recent.write().expect(RECENT_INTACT)
    }

    fn write_leases(&self) -> RwLockWriteGuard<'_, LeaseTable> {
        self.leases.write().expect(RECENT_INTACT)
    }

    fn write_requests(&self) -> RwLockWriteGuard<'_, Requests> {
        self.requests.write().expect(REQUESTS_INTACT)
    }
}

const RECENT_INTACT: &str = "no thread panicked while it applied entries";

const REQUESTS_INTACT: &str = "no thread panicked while it changed the results of requests";

/// Whether the state can have this key.
pub(crate) const fn is_key(key: &[u8]) -> bool {
    !key.is_empty() && key.len() <= MAX_KEY_LENGTH
}

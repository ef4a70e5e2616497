//! One database, and the parts of it that are in memory.

mod commit;
mod read;
mod rows;

use std::borrow::Borrow;
use std::fmt;
use std::io;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Instant;

use fjall::compaction::Leveled;
use fjall::config::FilterPolicy;
use fjall::{
    AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable,
};
use quorumkv_protocol::access::{AccessTable, Row as AccessRow};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Entry};
use quorumkv_protocol::{EntryId, RequestId, Version};
use quorumkv_replica::requests::{RequestStatus, Requests};
use quorumkv_server::open_files::file_limit;

pub(crate) use read::Checkpoint;
pub(crate) use rows::Tracking;

use crate::batch::Batch;
use crate::error::{ApplyError, OpenStateError};
use crate::fjall_journal;
use crate::foreign_files::HiddenFiles;
use crate::format::{self, Malformed, MetaRow};
use crate::leases::LeaseTable;
use crate::ledger::Ledger;
use crate::recent::{Fill, Recent};
use crate::row_cache::RowCache;
use crate::state_dir::Directory;
use crate::tombstone_search::Search;
use crate::value_gc::ValueGc;
use crate::values::Values;
use crate::worker::{MAX_MEMTABLE_BYTES, Mode, Worker};
use crate::{MAX_KEY_LENGTH, Options, max_open_tables};

/// The size of the tables on disk. Merging tables of fjall's default size, 64 MiB, takes seconds, in which no
/// memtable is flushed.
pub(crate) const TABLE_BYTES: u64 = 16 << 20;

/// When old journals reach this size, fjall flushes the memtable that they are kept for. So a keyspace that
/// is seldom written does not keep them forever. This is the smallest size that fjall permits. Together with
/// the current journal, it limits them to some 200 MiB of disk and a second of replay at the start.
const JOURNALS_BYTES: u64 = 64 << 20;

/// The maximum number of deleted keys to gather. A scan walks through them until they are in the database and
/// their range is known. That takes some milliseconds.
const MAX_DELETED_KEYS: usize = 4096;

/// The entries in memory may take this many times their memory in the log, because most of their values were
/// replaced. They have to be replayed after the process was killed.
pub(crate) const REPLAY_FACTOR: usize = 12;

/// A database in its directory. The fields must be dropped in this order.
pub(crate) struct Store {
    recent: RwLock<Recent>,
    /// Readers use and fill it under the read lock of `recent`, for keys that are not in there.
    rows: RowCache,
    fits_cache: AtomicBool,
    /// The bytes of applied entries at which they are moved into the database.
    recent_bytes: usize,
    /// Held while applied entries are moved into the database.
    moving: Mutex<()>,
    configuration: RwLock<Configuration>,
    /// May be ahead of `applied` by the entries that are being applied.
    requests: RwLock<Requests>,
    /// Changes while the write lock of `requests` is held.
    leases: RwLock<LeaseTable>,
    /// The users and roles that were found when the database was opened or restored, until the state takes them.
    loaded_access: Mutex<Vec<AccessRow>>,
    /// The size of the history in the database.
    ledger: Mutex<Ledger>,
    /// When a range last read the write buffer.
    last_range: Mutex<Option<Instant>>,
    /// The write lock is held while a batch is committed, and the read lock while a snapshot is taken.
    /// fjall's background work makes new sequence numbers visible at any moment, so a snapshot could
    /// otherwise show a part of the batch.
    commit: RwLock<()>,
    /// While a batch is committed, the database as it was before. Views use it instead of waiting.
    before_commit: Mutex<Option<Checkpoint>>,
    /// The last entry in the database.
    committed: Mutex<EntryId>,
    /// Ranges without keys. They change together with the database.
    tombstone_ranges: Search,
    /// Large values, which are in neither `data` nor `past`.
    values: Values,
    value_gc: ValueGc,
    worker: Worker,
    /// Whether the last batch that changed keys deleted some. It is assumed until there is such a batch.
    has_deleted: AtomicBool,
    /// The minimum size of a large value.
    large_value_bytes: usize,
    data: Keyspace,
    places: Keyspace,
    meta: Keyspace,
    past: Keyspace,
    changes: Keyspace,
    attached: Keyspace,
    database: Database,
    directory: Directory,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("directory", &self.directory).field("applied", &self.applied()).finish()
    }
}

impl Store {
    /// Creates an empty database. It is not a valid state until it is [sealed](Self::seal).
    pub(crate) fn create(directory: Directory, options: Options) -> fjall::Result<Self> {
        Self::load(directory, options, Mode::Background)
    }

    /// Opens or creates fjall's database, and reads nothing from it.
    fn load(directory: Directory, options: Options, mode: Mode) -> fjall::Result<Self> {
        // Journals are not compressed, because they live for seconds, and the CPU is scarcer than the disk.
        let database = Database::builder(directory.path())
            // Of its quarter, fjall's bookkeeping and the allocator's rounding take a quarter.
            .cache_size(options.cache_bytes / 16 * 3)
            .worker_threads_unchecked(mode.threads())
            .max_journaling_size(JOURNALS_BYTES)
            .journal_compression(CompressionType::None)
            .max_cached_files(Some(max_open_tables(file_limit())))
            .open()?;
        // A keyspace keeps the settings with which it was created.
        let compaction = Arc::new(Leveled::default().with_table_target_size(TABLE_BYTES));
        let keyspace = |name| {
            let mut options = KeyspaceCreateOptions::default().compaction_strategy(compaction.clone());
            // These are read by ranges, for which a Bloom filter is useless.
            if matches!(name, "past" | "changes") {
                options = options.filter_policy(FilterPolicy::disabled());
            }
            database.keyspace(name, || options.max_memtable_size(2 * MAX_MEMTABLE_BYTES))
        };
        Ok(Self {
            recent: RwLock::new(Recent::after(EntryId::ZERO, ClusterSettings::default())),
            rows: RowCache::new(options.cache_bytes / 4 * 3),
            fits_cache: AtomicBool::new(true),
            recent_bytes: options.recent_bytes,
            moving: Mutex::new(()),
            configuration: RwLock::new(Configuration::UNKNOWN),
            requests: RwLock::new(Requests::with_capacity(options.max_results)),
            leases: RwLock::default(),
            loaded_access: Mutex::default(),
            ledger: Mutex::default(),
            last_range: Mutex::default(),
            commit: RwLock::new(()),
            before_commit: Mutex::default(),
            committed: Mutex::new(EntryId::ZERO),
            tombstone_ranges: Search::default(),
            values: Values::new(directory.path()),
            value_gc: ValueGc::default(),
            worker: Worker::new(mode, options),
            has_deleted: AtomicBool::new(true),
            large_value_bytes: options.large_value_bytes,
            data: keyspace("data")?,
            places: keyspace("places")?,
            meta: keyspace("meta")?,
            past: keyspace("past")?,
            changes: keyspace("changes")?,
            attached: keyspace("attached")?,
            database,
            directory,
        })
    }

    /// Opens a database that was sealed.
    pub(crate) fn open(directory: Directory, options: Options, mode: Mode) -> Result<Self, OpenStateError> {
        let last_complete =
            fjall_journal::repair(directory.path()).map_err(|source| match source.kind() {
                io::ErrorKind::WouldBlock => OpenStateError::Locked,
                _ => OpenStateError::Io { path: directory.path().to_owned(), source },
            })?;
        let _strays = HiddenFiles::hide(directory.path())?;
        let store = Self::load(directory, options, mode)?;
        // fjall syncs the journal before it flushes a memtable, so tables are never ahead of the journal
        // after a crash.
        let tables = store.keyspaces().map(|keyspace| keyspace.tree.get_highest_persisted_seqno());
        if last_complete.is_some() && tables.into_iter().max().flatten() > last_complete {
            return Err(Malformed("the synced part of the journal").into());
        }
        if last_complete.is_some() {
            let path = store.directory.path();
            fjall_journal::cut_is_checked(path)
                .map_err(|source| OpenStateError::Io { path: path.to_owned(), source })?;
        }
        let applied =
            store.meta.get(format::APPLIED)?.ok_or(Malformed("a database without an applied entry"))?;
        let after_applied = (Bound::Excluded(format::APPLIED), Bound::Unbounded);
        for row in store.database.snapshot().range::<&[u8], _>(&store.meta, after_applied) {
            let (key, value) = row.into_inner()?;
            store.restore_meta(MetaRow::decode(&key, &value)?)?;
        }
        store.continue_after(format::decode_id(&applied)?);
        if let Some(ledger) = store.meta.get(format::LEDGER)? {
            *lock(&store.ledger) = Ledger::decode(&ledger)?;
        }
        store.values.open(&store.files_in_use()?).map_err(fjall::Error::Io)?;
        store.values_changed();
        store.measure();
        Ok(store)
    }

    /// Closes the database, and opens it again. Entries that it lacks stay in memory. Its journals are
    /// discarded if it `is_flushed`.
    pub(crate) fn reopen(
        self,
        options: Options,
        mode: Mode,
        is_flushed: bool,
    ) -> Result<Self, OpenStateError> {
        let Self {
            recent,
            configuration,
            requests,
            leases,
            has_deleted,
            data,
            places,
            meta,
            past,
            changes,
            attached,
            database,
            directory,
            ..
        } = self;
        // The order matters: the last one waits until the database is closed.
        drop((data, places, meta, past, changes, attached));
        drop(database);
        if is_flushed {
            let path = directory.path();
            fjall_journal::discard(path)
                .map_err(|source| OpenStateError::Io { path: path.to_owned(), source })?;
        }
        let store = Self::open(directory, options, mode)?;
        lock(&store.loaded_access).clear();
        let recent = recent.into_inner().expect(RECENT_INTACT).after_failure(store.applied());
        let recent =
            recent.ok_or(Malformed("a database that ends at another entry than when it was closed"))?;
        Ok(Self { recent: RwLock::new(recent), configuration, requests, leases, has_deleted, ..store })
    }

    pub(crate) fn applied(&self) -> EntryId {
        self.read_recent().applied()
    }

    pub(crate) fn configuration(&self) -> Configuration {
        self.configuration.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the configuration of a state without one, in which nothing is applied. The unknown configuration
    /// of a new node does not count as one.
    pub(crate) fn begin_with(&self, first: &Configuration) -> Result<(), ApplyError> {
        let is_new = self.applied() == EntryId::ZERO && self.configuration() == Configuration::UNKNOWN;
        if is_new && *first != Configuration::UNKNOWN {
            let mut batch = self.new_batch(1);
            batch.insert(&self.meta, format::CONFIGURATION, format::configuration_value(first));
            self.write(batch, || ())?;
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

    /// The users and roles of a database that is about to become the state.
    pub(crate) fn take_access(&self) -> AccessTable {
        std::mem::take(&mut *lock(&self.loaded_access)).into_iter().collect()
    }

    /// The approximate size of the history in bytes.
    pub(crate) fn history_bytes(&self) -> u64 {
        let recent = self.read_recent();
        let ClusterSettings { history: Some(_), compacted, .. } = recent.settings() else { return 0 };
        let buffered: u64 = recent.batches().map(|batch| batch.history_size.bytes_from(compacted)).sum();
        lock(&self.ledger).bytes_from(compacted) + buffered
    }

    /// The lowest compaction mark with which the history in the database takes at most about so many bytes.
    pub(crate) fn history_start_within(&self, bytes: u64) -> Version {
        let compacted = self.settings().compacted;
        lock(&self.ledger).start_within(compacted, bytes)
    }

    /// Neither entries nor large values are moved while this guard is held.
    pub(crate) fn moving(&self) -> MutexGuard<'_, ()> {
        lock(&self.moving)
    }

    /// No batch is committed while this guard is held.
    pub(crate) fn no_commit(&self) -> RwLockReadGuard<'_, ()> {
        self.commit.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) const fn tombstone_ranges(&self) -> &Search {
        &self.tombstone_ranges
    }

    pub(crate) const fn database(&self) -> &Database {
        &self.database
    }

    /// The keyspace of the users' keys.
    pub(crate) fn data(&self) -> &Keyspace {
        &self.data
    }

    /// The keyspace that maps value pointers to keys.
    pub(crate) const fn places(&self) -> &Keyspace {
        &self.places
    }

    /// The keyspace of replaced and deleted rows.
    pub(crate) const fn past(&self) -> &Keyspace {
        &self.past
    }

    /// The keyspace that lists the changed keys by version.
    pub(crate) const fn changes(&self) -> &Keyspace {
        &self.changes
    }

    /// The keyspace that lists the keys of each lease.
    pub(crate) const fn attached(&self) -> &Keyspace {
        &self.attached
    }

    /// The keyspace of everything else.
    pub(crate) fn meta(&self) -> &Keyspace {
        &self.meta
    }

    pub(crate) const fn keyspaces(&self) -> [&Keyspace; 6] {
        [&self.data, &self.places, &self.meta, &self.past, &self.changes, &self.attached]
    }

    /// The keyspaces that are compacted to reclaim space. `meta` is small, and serves to pause the worker.
    pub(crate) const fn reclaimed_keyspaces(&self) -> [&Keyspace; 5] {
        [&self.data, &self.past, &self.changes, &self.places, &self.attached]
    }

    pub(crate) const fn values(&self) -> &Values {
        &self.values
    }

    pub(crate) const fn value_gc(&self) -> &ValueGc {
        &self.value_gc
    }

    pub(crate) const fn worker(&self) -> &Worker {
        &self.worker
    }

    /// Whether the last change of keys deleted some.
    pub(crate) fn has_deleted(&self) -> bool {
        self.has_deleted.load(Ordering::Relaxed)
    }

    /// The last entry that the database certainly has.
    pub(crate) fn stored(&self) -> EntryId {
        self.read_recent().oldest().before
    }

    /// The approximate bytes of applied entries that the database lacks; `None` if it has all of them.
    pub(crate) fn buffered_bytes(&self) -> Option<usize> {
        self.read_recent().buffered_bytes()
    }

    /// Makes everything in the database durable.
    pub(crate) fn sync(&self) -> fjall::Result<()> {
        self.check()?;
        self.database.persist(PersistMode::SyncAll)
    }

    /// Applies entries in memory.
    pub(crate) fn gather<E: Borrow<Entry>>(&self, entries: &[E]) -> Fill {
        let (mut requests, mut recent) = (self.write_requests(), self.write_recent());
        for entry in entries {
            let entry = entry.borrow();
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
            sum(|batch| batch.bytes) > batches * self.recent_bytes
                || sum(|batch| batch.taken) > batches * REPLAY_FACTOR * self.recent_bytes
                || sum(|batch| batch.deleted) > batches * MAX_DELETED_KEYS
        };
        if exceeds(2, &|size| recent.batches().map(size).sum()) {
            Fill::Full
        // Digests and snapshots have entries moved as well, and free no space.
        } else if exceeds(1, &|size| size(recent.open())) || self.values.written() > self.recent_bytes as u64
        {
            Fill::High
        } else {
            Fill::Low
        }
    }

    /// Loads a stored row into memory.
    fn restore_meta(&self, row: MetaRow) -> Result<(), Malformed> {
        match row {
            MetaRow::Access(row) => lock(&self.loaded_access).push(*row),
            MetaRow::Configuration(configuration) => self.set_configuration(configuration),
            MetaRow::Horizon(horizon) => self.write_requests().restore_horizon(horizon),
            MetaRow::Lease(lease) => self.write_leases().put(lease),
            MetaRow::Settings(settings) => *self.write_recent() = Recent::after(EntryId::ZERO, settings),
            MetaRow::Result(row) => {
                self.write_requests().restore_row(row).map_err(|_| Malformed("the table of requests"))?;
            }
        }
        Ok(())
    }

    fn set_configuration(&self, configuration: Configuration) {
        *self.configuration.write().unwrap_or_else(PoisonError::into_inner) = configuration;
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

/// Locks a value that is only ever replaced as a whole, so that poisoning can be ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether fjall can store this key.
pub(crate) const fn is_key(key: &[u8]) -> bool {
    !key.is_empty() && key.len() <= MAX_KEY_LENGTH
}

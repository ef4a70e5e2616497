//! The applied state of a replica: every committed entry up to some index, and nothing else
//! (docs/design/storage.md).
//!
//! The state is in a [database](kvd_storage_engine), so that the data may exceed memory. Only the latest entries are gathered in
//! memory (`recent`), a few megabytes. They go into the database in one atomic batch: the keys, the results
//! of requests, the configuration, and the id of the last applied entry. Only a checkpoint makes them
//! durable. After a crash, the database has the state after *some* earlier entry, and the log replays the
//! rest. [`State::persist`] says up to where the log is no longer needed for that.
//!
//! ```text
//! <dir>/CURRENT      which database is the state; replaced atomically
//! <dir>/state-<n>/   a database with a value log and these keyspaces:
//!     data           user's key → its metadata, and the address of its value
//!     past           user's key, version that replaced it → the same, while history is on
//!     changes        version, index of the effect → user's key, while history is on
//!     attached       lease, user's key
//!     meta           configuration, settings, version, leases, users, results of requests
//! <dir>/reserve*     space and inodes that are released on a full disk
//! <dir>/state-<n>.damaged   exists if damage was found in the database; not empty if it differs from other replicas
//! ```
//!
//! A snapshot from another node is stored in a new database. A change of `CURRENT` makes it the state, so it
//! is applied completely or not at all.

mod access;
mod background;
mod batch;
pub mod conversion;
mod deletions;
mod disk_space;
mod error;
mod flush;
mod format;
mod leases;
mod ledger;
mod load;
mod lookup;
mod maintenance;
mod options;
mod position;
mod recent;
mod reclaim;
mod reserve;
mod restore;
mod row_cache;
mod salvage;
mod scrub;
mod skip;
mod snapshot;
mod state_dir;
mod store;
mod view;

#[cfg(test)]
mod tests;

use std::borrow::Borrow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kvd_storage_engine::{FileSystem, OsFileSystem};
use parking_lot::{Mutex, RwLock};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{EntryId, LeaseId, LogIndex, RequestId, Version};
use quorumkv_replica::requests::RequestStatus;

pub use quorumkv_replica::Record;

pub use background::ReserveThread;
pub use disk_space::{DiskStatus, Shortage};
pub use error::{
    ApplyError, Cause, ChunkError, InstallError, OpenStateError, PersistError, ReadError, RestoreError,
};
pub use lookup::{CachedBytes, Pin};
pub use maintenance::{FailedRead, Faults};
pub use options::{FILE_BYTES, Options, max_open_tables};
pub use position::Position;
pub use recent::Fill;
pub use restore::{Progress, Staging};
pub use row_cache::Need;
pub use salvage::{RemainingKeys, Remains, Remnant};
pub use scrub::{Scrub, Scrubbed};
pub use snapshot::{LostValue, SnapshotSource};
pub use view::{HistoryError, KeyVersion, Page, Values, View};

use access::AppliedAccess;
use disk_space::DiskSpace;
use load::Loader;
use state_dir::StateDir;
use store::Store;

/// The longest key in bytes, because a snapshot has the length in 16 bits. The shortest key has one byte.
pub const MAX_KEY_LENGTH: usize = u16::MAX as usize;

/// The maximum number of sealed batches in the write buffer. Every read searches all of them.
const MAX_SEALED_BATCHES: usize = 3;

/// The target of this crate's log lines, which the filters `kvd` and `kvd::state` of `--log` select.
const LOG_TARGET: &str = "kvd::state";

/// Linux's tmpfs for shared memory. It gets no reserve.
const MEMORY: &str = "/dev/shm";

/// The applied state. Clones are handles to the same state.
///
/// Its calls block on locks and on the disk. Any thread may read. One thread at a time applies entries, and
/// is slowed down when the storage cannot keep up.
#[derive(Clone, Debug)]
pub struct State {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state_dir: StateDir,
    options: Options,
    /// Held while entries are applied or a snapshot is installed.
    writer: Mutex<()>,
    /// Replaced as a whole when a snapshot is installed. Readers continue with the one that they began with.
    store: RwLock<Arc<Store>>,
    space: DiskSpace,
    /// See [`State::needs_log_space`].
    needs_log_space: AtomicBool,
    /// Whether the last move of entries into the database found no space.
    is_move_blocked: AtomicBool,
    /// Whether the settings may differ from the default. Until then, reading them takes no lock.
    has_settings: AtomicBool,
    access: AppliedAccess,
    /// The number of the next database.
    next_number: AtomicU64,
    /// See [`State::take_blocking_reads`].
    blocking_reads: AtomicU64,
}

impl State {
    /// Opens the state in `dir`, which is created if necessary, and removes the rest of an interrupted
    /// restore.
    ///
    /// # Errors
    /// See [`OpenStateError`]. Damage is never repaired here. To repair it, remove the directory, and have
    /// the node restored.
    pub fn open(dir: &Path, options: Options) -> Result<Self, OpenStateError> {
        Self::open_on(Arc::new(OsFileSystem), dir, options)
    }

    fn open_on(files: Arc<dyn FileSystem>, dir: &Path, options: Options) -> Result<Self, OpenStateError> {
        let state_dir = StateDir::open(files, dir)?;
        let space = disk_space_of(dir, options);
        let make_room = || {
            space.probe_for_quota();
            space.suffices();
        };
        let number = match state_dir.current()? {
            Some((format::VERSION, number)) => number,
            // From now on, the node offers a protocol version that the earlier release lacks, and must not go back.
            Some((format::OLDEST_NATIVE_VERSION.., number)) => {
                state_dir.set_current(number).map(|()| number)?
            }
            Some((found, _)) => return Err(OpenStateError::NeedsConversion { found }),
            None => {
                make_room();
                create_first(&state_dir, options)?
            }
        };
        let store = Store::open(state_dir.database(number), options)?;
        state_dir.remove_all_but(Some(number))?;
        // The log is opened next, which writes to it.
        make_room();
        let has_settings = AtomicBool::new(store.settings() != ClusterSettings::default());
        Ok(Self {
            shared: Arc::new(Shared {
                state_dir,
                options,
                writer: Mutex::new(()),
                access: AppliedAccess::new(store.take_access()),
                store: RwLock::new(Arc::new(store)),
                space,
                needs_log_space: AtomicBool::new(false),
                is_move_blocked: AtomicBool::new(false),
                has_settings,
                next_number: AtomicU64::new(number + 1),
                blocking_reads: AtomicU64::new(0),
            }),
        })
    }

    /// Resets the state in `dir`, so that the next open starts empty. The log must have all entries from the
    /// first one on.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn forget(dir: &Path) -> Result<(), OpenStateError> {
        StateDir::open(Arc::new(OsFileSystem), dir)?.forget_current()
    }

    /// The last applied entry. Later reads see it and all entries before it, and possibly later ones.
    #[must_use]
    pub fn applied(&self) -> EntryId {
        self.store().applied()
    }

    /// The version after the last applied entry.
    #[must_use]
    pub fn version(&self) -> Version {
        self.position().version
    }

    /// The last applied entry and the version after it, at one moment.
    #[must_use]
    pub fn position(&self) -> Position {
        self.store().position()
    }

    /// Applies consecutive entries. When this returns, readers see them. They are durable after the next
    /// [`persist`](Self::persist).
    ///
    /// # Errors
    /// The storage failed. It is unknown which of the entries are visible, so the process must exit.
    ///
    /// # Panics
    /// If the entries do not follow [`applied`](Self::applied) without a gap, or if a key's length is not
    /// within 1..=[`MAX_KEY_LENGTH`]. Entries are validated before they reach the log.
    pub fn apply<E: Borrow<Entry>>(&self, entries: &[E]) -> Result<(), ApplyError> {
        if self.gather(entries) >= Fill::High && self.shared.move_upto(self.applied().index)? {
            self.shared.clean()?;
        }
        Ok(())
    }

    /// Like [`apply`](Self::apply), but only in memory. The caller has to
    /// [move the entries to the database](Self::move_to_database) as the result demands; another thread may do so.
    ///
    /// # Panics
    /// As for [`apply`](Self::apply).
    pub fn gather<E: Borrow<Entry>>(&self, entries: &[E]) -> Fill {
        let _writer = self.shared.writer.lock();
        self.shared.gather(entries)
    }

    /// Keeps the entries that are applied by now apart from later ones, so that [`view_at`](Self::view_at) can show
    /// this index while more are applied. Returns `false` if the database is too far behind for that.
    #[must_use]
    pub fn seal(&self) -> bool {
        let store = self.store();
        // On a full disk, deletes must be able to cancel the puts that are still in memory.
        let is_possible =
            !self.shared.space.is_full() && store.read_recent().sealed_count() < MAX_SEALED_BATCHES;
        if is_possible {
            store.seal_batch();
        }
        is_possible
    }

    /// Moves the applied entries from memory into the database, if there is space for them, and frees some of
    /// the space that replaced values take. Returns whether [`clean`](Self::clean) has more to do.
    ///
    /// # Errors
    /// As for [`apply`](Self::apply).
    pub fn move_to_database(&self) -> Result<bool, ApplyError> {
        self.move_upto(self.applied().index)
    }

    /// Like [`move_to_database`](Self::move_to_database), for the entries up to an index. Later ones go with them,
    /// unless a [seal](Self::seal) is in between.
    ///
    /// # Errors
    /// As for [`apply`](Self::apply).
    pub fn move_upto(&self, upto: LogIndex) -> Result<bool, ApplyError> {
        self.shared.move_upto(upto)?;
        self.shared.clean()
    }

    /// Does some of the merging and cleaning that is due, and a checkpoint if that pays.
    /// Returns whether there is more to do.
    ///
    /// # Errors
    /// As for [`apply`](Self::apply).
    pub fn clean(&self) -> Result<bool, ApplyError> {
        self.shared.clean()
    }

    /// The settings after the last applied entry.
    #[must_use]
    pub fn settings(&self) -> ClusterSettings {
        match self.shared.has_settings.load(Ordering::Acquire) {
            true => self.store().settings(),
            false => ClusterSettings::default(),
        }
    }

    /// The lease, if it exists.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.store().leases().get(id)
    }

    /// All leases, in the order of their ids.
    #[must_use]
    pub fn leases(&self) -> Vec<Lease> {
        self.store().leases().iter().collect()
    }

    /// The number of leases.
    #[must_use]
    pub fn lease_count(&self) -> usize {
        self.store().leases().count()
    }

    /// The approximate size of the history, in bytes before compression.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        self.store().history_bytes()
    }

    /// The lowest compaction mark, from the present one on, with which the history would take at most about so
    /// many bytes. The entries that are only in memory do not count.
    #[must_use]
    pub fn history_start_within(&self, bytes: u64) -> Version {
        self.store().history_start_within(bytes)
    }

    /// The configuration after the last applied entry; [`Configuration::UNKNOWN`] if this state was never
    /// given one.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        self.store().configuration()
    }

    /// Gives a new state the first configuration of its cluster. Does nothing if the state has one.
    ///
    /// # Errors
    /// The storage failed, and the process must exit.
    pub fn begin_with(&self, first: &Configuration) -> Result<(), ApplyError> {
        let _writer = self.shared.writer.lock();
        self.store().begin_with(first)
    }

    /// The result of a request. When its client first sent it, the client knew `since` to be committed.
    #[must_use]
    pub fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.store().lookup(request, since)
    }

    /// The [horizon](quorumkv_replica::requests::Requests::horizon) of the results of requests.
    #[must_use]
    pub fn horizon(&self) -> Version {
        self.store().horizon()
    }

    /// The state after the last applied entry. It does not change as long as it is held. It keeps replaced
    /// values on the disk and in memory, so hold it briefly. This call neither writes nor waits for the disk.
    #[must_use]
    pub fn reader(&self) -> View {
        View::with_recent(self.store())
    }

    /// Like [`reader`](Self::reader), for snapshots and digests: the entries in memory are first moved into the
    /// database, if there is space for them.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn view(&self) -> Result<View, ReadError> {
        match self.shared.move_upto(self.applied().index) {
            Ok(true) => View::open(self.store()),
            Ok(false) => Ok(self.reader()),
            Err(error) => Err(ReadError::Move(error)),
        }
    }

    /// Like [`view`](Self::view), at the applied index or a [sealed](Self::seal) one. `None` if there is no space
    /// for its entries, or if the database is beyond it.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn view_at(&self, index: LogIndex) -> Result<Option<View>, ReadError> {
        if !self.shared.move_upto(index).map_err(ReadError::Move)? {
            return Ok(None);
        }
        let view = View::open(self.store()).unwrap_or_else(|_| View::open_without_reads(self.store()));
        Ok(Some(view).filter(|view| view.applied().index == index))
    }

    /// Makes the applied entries durable. Returns the last entry that is certainly durable: the last one that
    /// was [applied](Self::applied) when the call began.
    ///
    /// # Errors
    /// There is no space, or the sync failed. After a failed sync, the process must exit, because another try
    /// can lose data silently.
    pub fn persist(&self) -> Result<EntryId, PersistError> {
        let applied = self.applied();
        self.persist_upto(applied.index).map(|()| applied)
    }

    /// Like [`persist`](Self::persist), for the entries up to an applied index.
    ///
    /// # Errors
    /// As for [`persist`](Self::persist).
    pub fn persist_upto(&self, upto: LogIndex) -> Result<(), PersistError> {
        if self.shared.move_upto(upto)? {
            self.persist_stored().map(drop)
        } else {
            Err(PersistError::NoSpace)
        }
    }

    /// Like [`persist`](Self::persist), for a disk without space for the entries that are only in memory. Makes
    /// the earlier ones durable and returns the last of them, so that the log can free their space.
    ///
    /// # Errors
    /// As for [`persist`](Self::persist).
    pub fn persist_stored(&self) -> Result<EntryId, PersistError> {
        self.shared.checkpoint(&self.store())?.ok_or(PersistError::NoSpace)
    }

    /// The number of the current database. Each installed snapshot has a new one.
    #[must_use]
    pub fn database(&self) -> u64 {
        self.store().directory().number()
    }

    /// Moves the applied entries as if there had been space a moment ago, so that a test can fail a write.
    #[doc(hidden)]
    pub fn move_ignoring_space(&self) -> Result<(), ApplyError> {
        self.store().move_upto(self.applied().index)
    }

    /// Runs `test` while no move can begin, as if the disk were slow.
    #[doc(hidden)]
    pub fn without_moves(&self, test: impl FnOnce()) {
        let store = self.store();
        let _no_move = store.moving();
        test();
    }

    fn store(&self) -> Arc<Store> {
        self.shared.store()
    }
}

impl Shared {
    fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store.read())
    }

    /// Applies entries in memory. The caller holds the writer's lock.
    fn gather<E: Borrow<Entry>>(&self, entries: &[E]) -> Fill {
        if entries.iter().any(|entry| !entry.borrow().controls().is_empty()) {
            self.has_settings.store(true, Ordering::Release);
            self.access.apply(entries);
        }
        self.store().gather(entries)
    }

    /// This database is about to become the state.
    fn adopt_settings_and_users(&self, store: &Store) {
        self.has_settings.fetch_or(store.settings() != ClusterSettings::default(), Ordering::Release);
        self.access.replace(store.take_access());
    }

    /// The number of a new database, unique since the state was opened.
    fn next_database(&self) -> u64 {
        self.next_number.fetch_add(1, Ordering::Relaxed)
    }
}

/// Creates an empty state like a restored one, so that a crash at any point leaves either a state or nothing.
fn create_first(state_dir: &StateDir, options: Options) -> Result<u64, OpenStateError> {
    const FIRST: u64 = 1;
    state_dir.remove_all_but(None)?;
    Loader::new(Store::create(state_dir.database(FIRST), options)?, EntryId::ZERO).seal()?;
    state_dir.set_current(FIRST)?;
    Ok(FIRST)
}

fn disk_space_of(dir: &Path, options: Options) -> DiskSpace {
    let is_persistent = !dir.starts_with(MEMORY);
    DiskSpace::new(dir, if is_persistent { options.reserve_bytes } else { 0 })
}

//! Controls fjall's worker thread, which flushes memtables and compacts tables.
//!
//! The worker knows nothing of free space: a compaction that does not fit fails the database, and is begun
//! again when the database is reopened. So on a tight disk, the database runs without the worker, and the
//! [`Reclaimer`](super::Reclaimer) does its work in steps that fit. Otherwise the worker is only paused for
//! those steps.
//!
//! This relies on how fjall 3.1 works inside, which is why its version is pinned.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::sync::MutexGuard;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Keyspace, PersistMode, SeqNo};

use crate::compaction::{MANIFEST_BYTES, pending_bytes};
use crate::disk_space::DiskSpace;
use crate::error::OpenStateError;
use crate::store::Store;
use crate::{Options, format};

/// The sizes at which a memtable is sealed, and then flushed to a table. Up to four sealed memtables are kept as
/// well, if entries come faster than the disk accepts them. A small keyspace has a small memtable, because a large
/// one would fill with old versions of the same keys. A large keyspace is compacted less often with a large one,
/// which still has to fit into the reserve on a full disk.
const MIN_MEMTABLE_BYTES: u64 = 2 << 20;
pub(crate) const MAX_MEMTABLE_BYTES: u64 = 16 << 20;

/// A memtable takes up to this fraction of its keyspace's tables, and of the size of the cache.
const TABLES_PER_MEMTABLE: u64 = 16;
pub(crate) const CACHE_PER_MEMTABLE: u64 = 32;

/// The size for the keyspaces without values, whose rows take a tenth of a usual write.
const META_MEMTABLE_BYTES: u64 = 1 << 20;

/// With this many sealed memtables, fjall delays commits.
const MAX_SEALED_MEMTABLES: usize = 4;

/// fjall updates its watermark whenever this many snapshots have been closed.
const SNAPSHOTS_PER_UPDATE: usize = 10_000;

/// How long the worker has to reach its pause. Nothing is committed meanwhile.
const PAUSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The interval at which a condition of the worker is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Who flushes and compacts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mode {
    /// fjall's worker.
    Background,
    /// Only the reclaimer. Puts are refused meanwhile.
    Manual,
}

impl Mode {
    /// The mode in which a database is safe to open, before it is known what its worker would do.
    pub(crate) fn for_opening(space: &DiskSpace) -> Self {
        if space.is_ample() { Self::Background } else { Self::Manual }
    }

    /// The number of worker threads. fjall keeps one of several workers free for flushing memtables, and that
    /// worker spins while the others merge tables. That costs a third more CPU time in total.
    /// [`Store::pause_worker`] also needs a single worker.
    pub(crate) const fn threads(self) -> usize {
        match self {
            Self::Background => 1,
            Self::Manual => 0,
        }
    }
}

/// The state of the background work of one database.
#[derive(Debug)]
pub(crate) struct Worker {
    mode: Mode,
    /// Whether a flush or compaction of ours has failed. It counts like a failure of fjall's worker.
    has_failed: AtomicBool,
    commits: AtomicU64,
    max_memtable_bytes: u64,
}

impl Worker {
    pub(crate) fn new(mode: Mode, options: Options) -> Self {
        let affordable = if mode == Mode::Background { options.cache_bytes / CACHE_PER_MEMTABLE } else { 0 };
        let max_memtable_bytes = affordable.clamp(MIN_MEMTABLE_BYTES, MAX_MEMTABLE_BYTES);
        Self { mode, has_failed: AtomicBool::new(false), commits: AtomicU64::new(0), max_memtable_bytes }
    }

    pub(crate) const fn mode(&self) -> Mode {
        self.mode
    }

    /// From now on, the database accepts no writes and no syncs.
    pub(crate) fn fail(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }
}

impl Store {
    /// Fails if the database has failed earlier, perhaps in the background.
    pub(crate) fn check(&self) -> fjall::Result<()> {
        if self.worker().has_failed.load(Ordering::Relaxed) {
            return Err(fjall::Error::Poisoned);
        }
        self.database().persist(PersistMode::Buffer)
    }

    /// Counts a commit that may have left garbage.
    pub(crate) fn count_commit(&self) {
        self.worker().commits.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of commits that may have left garbage. Unlike fjall's sequence number, it does not count
    /// flushes and compactions.
    pub(crate) fn commits(&self) -> u64 {
        self.worker().commits.load(Ordering::Relaxed)
    }

    /// Waits until a commit would not be delayed. fjall itself would wait forever if its worker has failed.
    pub(crate) fn wait_for_flushes(&self) -> fjall::Result<()> {
        loop {
            self.check()?;
            if self.most_sealed_memtables() < MAX_SEALED_MEMTABLES {
                return Ok(());
            }
            if self.worker().mode == Mode::Manual {
                return Err(io::Error::from(io::ErrorKind::StorageFull).into());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// The highest number of memtables that a keyspace has waiting for a flush.
    pub(crate) fn most_sealed_memtables(&self) -> usize {
        self.keyspaces().into_iter().map(Keyspace::sealed_memtable_count).max().unwrap_or(0)
    }

    /// The keyspaces whose memtables have reached their size.
    pub(crate) fn full_keyspaces(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces()
            .into_iter()
            .filter(|keyspace| keyspace.tree.active_memtable().size() > self.memtable_bytes(keyspace))
    }

    fn memtable_bytes(&self, keyspace: &Keyspace) -> u64 {
        if !matches!(&**keyspace.name(), "data" | "past") {
            return META_MEMTABLE_BYTES;
        }
        let share = keyspace.disk_space() / TABLES_PER_MEMTABLE;
        share.clamp(MIN_MEMTABLE_BYTES, self.worker().max_memtable_bytes)
    }

    /// Hands full memtables to the worker. fjall would leave this to the worker itself. While that merges
    /// tables, memory and journals would grow without bound. Here, sealed memtables delay the next commit.
    pub(crate) fn seal_full_memtables(&self) -> fjall::Result<()> {
        for keyspace in self.full_keyspaces().filter(|_| self.worker().mode == Mode::Background) {
            // fjall syncs its journal and then flushes all sealed memtables, including those that were sealed
            // since the sync. If a table reached the disk before its part of the journal, a power loss would
            // leave a state that has later entries without earlier ones.
            self.database().persist(PersistMode::SyncData)?;
            keyspace.rotate_memtable()?;
        }
        Ok(())
    }

    /// A commit that was in progress when a flush failed may wait for that flush forever. So the memtables
    /// are flushed here when there is space again, and the next commit reports the failure.
    pub(crate) fn unblock(&self, space: &DiskSpace) {
        for keyspace in self.keyspaces() {
            if keyspace.sealed_memtable_count() >= MAX_SEALED_MEMTABLES
                && space.was_short()
                && self.check().is_err()
                && let Some(_claim) = space.claim(flush_bytes(keyspace) + MANIFEST_BYTES)
                && let Err(error) = keyspace.tree.flush(&keyspace.tree.get_flush_lock(), 0)
            {
                tracing::debug!(target: crate::LOG_TARGET, "cannot write a table of the state: {error}");
            }
        }
    }

    /// Flushes the memtables of a keyspace in this thread. Returns `false` if there is no space for that.
    pub(crate) fn flush(&self, keyspace: &Keyspace, space: &DiskSpace) -> fjall::Result<bool> {
        let _no_commit = self.moving();
        if keyspace.tree.active_memtable().is_empty() && keyspace.sealed_memtable_count() == 0 {
            return Ok(true);
        }
        let watermark = self.drop_old_versions()?;
        let Some(_claim) = space.claim(flush_bytes(keyspace) + MANIFEST_BYTES) else { return Ok(false) };
        // No table may be on the disk before its part of the journal.
        self.sync()?;
        keyspace.tree.rotate_memtable();
        keyspace
            .tree
            .flush(&keyspace.tree.get_flush_lock(), watermark)
            .inspect_err(|_| self.worker().fail())?;
        Ok(true)
    }

    /// Flushes all memtables. Returns `false` if there is no space for some of them.
    pub(crate) fn flush_all(&self, space: &DiskSpace) -> fjall::Result<bool> {
        self.keyspaces().into_iter().try_fold(true, |all, keyspace| Ok(self.flush(keyspace, space)? && all))
    }

    /// Keeps the worker from doing anything while the result is held. `None` if the worker is busy.
    ///
    /// The worker is given a memtable of `meta` to flush, and the result is the lock that it needs for that.
    pub(crate) fn pause_worker(&self) -> fjall::Result<Option<MutexGuard<'_, ()>>> {
        let (database, meta) = (self.database(), self.meta());
        if self.worker().mode == Mode::Manual {
            return Ok(Some(meta.tree.get_flush_lock()));
        }
        if database.outstanding_flushes() > 0 || database.active_compactions() > 0 {
            return Ok(None);
        }
        let _no_commit = self.moving();
        // An empty memtable cannot be sealed, so a row is written again as it is.
        let Some(applied) = meta.get(format::APPLIED)? else { return Ok(None) };
        let mut batch = database.batch();
        batch.insert(meta, format::APPLIED, applied);
        self.write(batch, || ())?;
        self.sync()?;
        let (lock, started) = (meta.tree.get_flush_lock(), Instant::now());
        if !meta.rotate_memtable()? {
            return Ok(None);
        }
        while database.outstanding_flushes() > 0 {
            if started.elapsed() > PAUSE_TIMEOUT {
                return Ok(None);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(Some(lock))
    }

    /// Removes the tables that compactions have replaced and no snapshot reads. fjall does that only when it
    /// seals a memtable, so never on an idle node. Returns the new [watermark](Self::watermark).
    pub(crate) fn drop_old_versions(&self) -> fjall::Result<SeqNo> {
        let supervisor = &self.database().supervisor;
        // The watermark stays below the last sequence number, which the last compaction may have.
        let last = supervisor.seqno.next();
        supervisor.snapshot_tracker.publish(last);
        for _ in (0..SNAPSHOTS_PER_UPDATE).take_while(|_| self.watermark() < last) {
            drop(self.database().snapshot());
        }
        for keyspace in self.keyspaces() {
            keyspace.tree.get_version_history_lock().maintenance(keyspace.path(), self.watermark())?;
        }
        Ok(self.watermark())
    }

    /// A lower bound on the sequence numbers of all snapshots.
    pub(crate) fn watermark(&self) -> SeqNo {
        self.database().supervisor.snapshot_tracker.get_seqno_safe_to_gc()
    }

    /// Whether the flushes and compactions with which the worker would begin fit on the disk.
    pub(crate) fn can_run_worker(&self, space: &DiskSpace) -> bool {
        let pending = |keyspace: &Keyspace| {
            let sealed = if keyspace.sealed_memtable_count() > 0 { flush_bytes(keyspace) } else { 0 };
            sealed + pending_bytes(keyspace)
        };
        let bytes: u64 = self.keyspaces().into_iter().map(pending).sum();
        space.has(bytes + MANIFEST_BYTES)
    }

    /// Reopens a database without a worker with one, if that has space for its work.
    pub(crate) fn with_worker_if_possible(
        self,
        options: Options,
        space: &DiskSpace,
    ) -> Result<Self, OpenStateError> {
        if self.worker().mode == Mode::Manual && self.can_run_worker(space) {
            return self.reopen(options, Mode::Background, false);
        }
        Ok(self)
    }

    /// Whether there are tables outside the current version, as a failed flush or compaction leaves them.
    /// Reopening the database removes them.
    pub(crate) fn has_leftover_tables(&self) -> bool {
        self.keyspaces().into_iter().any(|keyspace| {
            let version = keyspace.tree.current_version();
            let known: HashSet<_> = version.iter_tables().map(|table| table.path.to_path_buf()).collect();
            let files = fs::read_dir(keyspace.path().join(lsm_tree::file::TABLES_FOLDER));
            // Other programs may put files here, too.
            let is_table = |file: &fs::DirEntry| file.file_name().to_string_lossy().parse::<u64>().is_ok();
            let has_bytes = |file: &fs::DirEntry| file.metadata().is_ok_and(|file| file.len() > 0);
            files
                .into_iter()
                .flatten()
                .flatten()
                .any(|file| is_table(&file) && !known.contains(&file.path()) && has_bytes(&file))
        })
    }
}

/// The approximate size of the tables that a flush of the keyspace writes.
fn flush_bytes(keyspace: &Keyspace) -> u64 {
    /// What a table needs for a row besides key and value, with its share of index and filter.
    const ROW_OVERHEAD: usize = 16;
    if keyspace.sealed_memtable_count() > 0 {
        return keyspace.tree.version_memtable_size_sum();
    }
    // Only the newest version of a key is written, which comes first.
    let (mut bytes, mut last) = (0, None);
    for row in keyspace.tree.active_memtable().iter() {
        if last.as_ref() != Some(&row.key.user_key) {
            bytes += row.key.user_key.len() + row.value.len() + ROW_OVERHEAD;
            last = Some(row.key.user_key);
        }
    }
    bytes as u64
}

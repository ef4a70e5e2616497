//! Decides when to free the space of deleted and replaced rows (docs/kvd/disks.md).
//!
//! Some time after the database has changed, its [garbage](super::garbage) is estimated. If that is a large
//! enough share of the tables that would have to be rewritten, they are [compacted](super::compaction). So the
//! bytes written for each freed byte are bounded. Large values are [freed elsewhere](super::value_gc).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Keyspace, SeqNo};
use lsm_tree::KeyRange;

use crate::compaction::{Compactor, Levels, MANIFEST_BYTES, Step, compact_next};
use crate::error::ApplyError;
use crate::garbage::Estimate;
use crate::store::Store;
use crate::worker::Mode;
use crate::{Shared, State, fjall_journal};

/// How much garbage is tolerated.
#[derive(Clone, Copy, Debug)]
struct Allowance {
    percent: u64,
    bytes: u64,
}

/// Under load, fjall's own compactions drop most garbage, and ours would delay clients.
const WHILE_BUSY: Allowance = Allowance { percent: 50, bytes: 128 << 20 };
const WHILE_IDLE: Allowance = Allowance { percent: 10, bytes: 2 << 20 };
const WHILE_FULL: Allowance = Allowance { percent: 1, bytes: 1 << 20 };

/// How long the database must be unchanged before a pass, and the same on a full disk after deletes.
const QUIET: Duration = Duration::from_secs(4);
const QUIET_WHILE_FULL: Duration = Duration::from_secs(1);

/// With this many reads between two checks, about 4,000 a second, the node is as busy as with writes.
const BUSY_LOOKUPS: u64 = 1000;

/// The maximum time from a change of the database to the next pass.
const MAX_DELAY: Duration = Duration::from_secs(15);

/// No further step of a compaction is begun after fjall's worker has been paused for this long.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The pause before work that had to wait is retried.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Level 0 is compacted here at this many runs. Without a worker, nothing is flushed beyond twice as many.
/// fjall delays commits at 20.
const MAX_LEVEL_0_RUNS: usize = 8;

/// The minimum size of the journals that justifies a reopen, and the minimum shrinkage of the state that
/// counts.
const SIGNIFICANT_BYTES: u64 = 4 << 20;

/// Beside a state below this size, the log and the journals take most of the space.
const SMALL_STATE_BYTES: u64 = 64 << 20;

/// Frees the space of deleted and replaced rows. One thread calls [`run`](Self::run) repeatedly.
#[derive(Debug)]
pub struct Reclaimer {
    shared: Arc<Shared>,
    /// The database that the other fields describe.
    store: Weak<Store>,
    /// Its commit count and memtable at the last check, and when other threads last changed them.
    seen: (u64, u64),
    changed_at: Instant,
    /// When writes last filled a memtable, or there were many reads.
    loaded_at: Option<Instant>,
    /// Since when a pass is needed.
    pending_since: Option<Instant>,
    retry_at: Option<Instant>,
    /// The compactions in progress in the [keyspaces](Store::reclaimed_keyspaces).
    sweeps: [Option<Sweep>; 5],
    /// The largest size of the state since the disk became full; `None` while it is not full.
    peak_bytes: Option<u64>,
}

/// A compaction of a keyspace into its last level, over several passes.
#[derive(Clone, Copy, Debug)]
struct Sweep {
    has_started: bool,
    /// The next step waits until no snapshot is older, because such a snapshot keeps replaced tables.
    barrier: SeqNo,
}

/// The result of a pass. A later variant takes precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Pass {
    /// Nothing is left to do.
    Done,
    /// The disk has no space for what is left.
    NoSpace,
    /// What is left waits for readers, or for fjall's worker.
    Blocked,
    /// The next pass can continue at once.
    Continues,
}

impl Reclaimer {
    /// Begins with a pass, because an earlier process may have left garbage.
    #[must_use]
    pub fn new(state: &State) -> Self {
        Self {
            shared: Arc::clone(&state.shared),
            store: Weak::new(),
            seen: (0, 0),
            changed_at: Instant::now(),
            loaded_at: None,
            pending_since: None,
            retry_at: None,
            sweeps: Default::default(),
            peak_bytes: None,
        }
    }

    /// Does the work that is due, for about a second at most, or until `stop` is set. A flush or compaction
    /// that fails makes the database fail, and the next move of entries reports that.
    ///
    /// # Errors
    /// The database could not be reopened, and the process must exit.
    pub fn run(&mut self, stop: &AtomicBool) -> Result<(), ApplyError> {
        // A pass waits for commits, and a commit that fjall has stopped waits for this thread.
        if self.catch_up(stop) >= 3 * MAX_LEVEL_0_RUNS || !self.is_due() {
            return Ok(());
        }
        let is_quiet =
            self.changed_at.elapsed() >= if self.peak_bytes.is_some() { QUIET_WHILE_FULL } else { QUIET };
        let (pass, now) = (self.pass(stop)?, Instant::now());
        // A pass under load leaves more garbage, so another one follows.
        self.pending_since = (pass != Pass::Done || !is_quiet).then_some(now);
        self.retry_at = match pass {
            Pass::Done => None,
            Pass::Blocked if !is_quiet && !self.is_sweeping() => None,
            Pass::Blocked => Some(now + RETRY_PAUSE),
            Pass::NoSpace => Some(now + QUIET),
            Pass::Continues => Some(now),
        };
        Ok(())
    }

    /// Compacts while level 0 is crowded. fjall's worker runs one compaction after each flush, but a flush needs
    /// one for each level. And at 30 runs, fjall stops commits, and with them the flushes that would resume it.
    /// Returns the most runs that a keyspace is left with.
    fn catch_up(&self, stop: &AtomicBool) -> usize {
        let (store, space) = (self.shared.store(), &self.shared.space);
        let mut is_behind = store.worker().mode() == Mode::Background;
        while std::mem::take(&mut is_behind) && !stop.load(Ordering::Relaxed) {
            for keyspace in store.keyspaces() {
                if keyspace.tree.l0_run_count() < MAX_LEVEL_0_RUNS || store.check().is_err() {
                    continue;
                }
                match compact_next(&store, keyspace, space) {
                    Ok(step) => is_behind |= step == Step::Progress,
                    Err(error) => self.failed(&store, &error),
                }
            }
        }
        let runs = store.keyspaces().into_iter().map(|keyspace| keyspace.tree.l0_run_count()).max();
        // Without a worker, the passes compact level 0.
        runs.filter(|_| store.worker().mode() == Mode::Background).unwrap_or(0)
    }

    fn failed(&self, store: &Store, error: &fjall::Error) {
        if !self.shared.space.explains(error) {
            tracing::error!(target: crate::LOG_TARGET, "cannot compact the state: {error}");
        }
        store.worker().fail();
    }

    fn is_sweeping(&self) -> bool {
        self.sweeps.iter().any(Option::is_some)
    }

    /// Records what has changed, and returns whether a pass is due.
    fn is_due(&mut self) -> bool {
        let (store, now) = (self.shared.store(), Instant::now());
        self.follow(&store);
        let seen = position(&store);
        if seen != self.seen {
            self.loaded_at = if seen.1 == self.seen.1 { self.loaded_at } else { Some(now) };
            (self.seen, self.changed_at) = (seen, now);
            self.pending_since.get_or_insert(now);
        }
        let is_full = self.shared.space.is_full();
        if self.shared.lookups.swap(0, Ordering::Relaxed) >= BUSY_LOOKUPS && !is_full {
            (self.changed_at, self.loaded_at) = (now, Some(now));
        }
        if is_full != self.peak_bytes.is_some() {
            self.pending_since = Some(now);
        }
        self.peak_bytes = is_full.then(|| state_bytes(&store).max(self.peak_bytes.unwrap_or(0)));
        self.shared.needs_log_space.fetch_and(is_full, Ordering::Relaxed);
        if let Some(retry_at) = self.retry_at {
            return now >= retry_at;
        }
        // A disk that puts have just filled has little garbage, and freeing it immediately would make the
        // node flap between accepting and refusing puts.
        let quiet = match is_full {
            true => store.has_deleted().then_some(QUIET_WHILE_FULL),
            false => Some(QUIET),
        };
        // Without a worker, nobody else flushes.
        let max_delay = if store.worker().mode() == Mode::Manual { RETRY_PAUSE } else { MAX_DELAY };
        self.pending_since.is_some_and(|since| {
            since.elapsed() >= max_delay || quiet.is_some_and(|quiet| self.changed_at.elapsed() >= quiet)
        })
    }

    /// Starts over if the database was reopened or replaced.
    fn follow(&mut self, store: &Arc<Store>) {
        let store_now = Arc::downgrade(store);
        if !self.store.ptr_eq(&store_now) {
            (self.store, self.seen, self.sweeps) = (store_now, position(store), Default::default());
            (self.changed_at, self.pending_since) = (Instant::now(), Some(Instant::now()));
        }
    }

    /// Frees space now, whether that is due or not.
    pub(crate) fn pass(&mut self, stop: &AtomicBool) -> Result<Pass, ApplyError> {
        let store = self.shared.store();
        self.follow(&store);
        if store.check().is_err() {
            return Ok(Pass::Blocked);
        }
        let pass = self.compact(&store, stop).unwrap_or_else(|error| {
            self.failed(&store, &error);
            Pass::Continues
        });
        // Our own flush is no sign of load.
        self.seen.1 = position(&store).1;
        if pass == Pass::Continues || self.is_sweeping() {
            return Ok(pass);
        }
        let reopens = self.plan_logs(&store, pass);
        // Closing waits for the worker, and all readers wait for the database.
        let is_compacting = store.database().active_compactions() > 0;
        drop(store);
        if reopens && (is_compacting || !self.shared.reopen_flushed()?) {
            return Ok(Pass::Blocked);
        }
        self.shared.is_reopen_pending.store(false, Ordering::Relaxed);
        Ok(pass)
    }

    /// Decides whether the log and the journals should release their space, because deleted values are in
    /// them too. Returns whether to reopen the database, which empties the journals and may restart the
    /// worker.
    fn plan_logs(&self, store: &Store, pass: Pass) -> bool {
        let bytes = state_bytes(store);
        let has_shrunk = |peak| bytes < SMALL_STATE_BYTES || bytes + SIGNIFICANT_BYTES < peak;
        let is_needed = self
            .peak_bytes
            .is_some_and(|peak| pass == Pass::NoSpace || (store.has_deleted() && has_shrunk(peak)));
        self.shared.needs_log_space.store(is_needed, Ordering::Relaxed);
        let journals = fjall_journal::disk_bytes(store.directory().path()).unwrap_or(0);
        // An optional reopen must not delay clients or cancel a backup.
        let is_mostly_journal = store.has_deleted()
            && journals > 4 * bytes.max(SIGNIFICANT_BYTES)
            && self.changed_at.elapsed() >= QUIET
            && store.database().supervisor.snapshot_tracker.open_snapshots() == 0;
        (journals >= SIGNIFICANT_BYTES && (is_needed || is_mostly_journal))
            || (store.worker().mode() == Mode::Manual && store.can_run_worker(&self.shared.space))
    }

    fn compact(&mut self, store: &Store, stop: &AtomicBool) -> fjall::Result<Pass> {
        let shared = Arc::clone(&self.shared);
        let is_manual = store.worker().mode() == Mode::Manual;
        if is_manual {
            let sealed =
                store.keyspaces().into_iter().filter(|keyspace| keyspace.sealed_memtable_count() > 0);
            for keyspace in store.full_keyspaces().chain(sealed) {
                flush_unless_crowded(store, keyspace, &shared)?;
            }
        }
        let newest = store.database().seqno();
        let is_read = store.drop_old_versions()? < newest && has_old_versions(store);
        // The work of fjall's worker leaves old versions too.
        let is_compacting =
            store.database().active_compactions() > 0 || (!is_manual && store.most_sealed_memtables() > 0);
        let mut pass = if is_read || is_compacting { Pass::Blocked } else { Pass::Done };
        let has_backlog = is_manual && !store.can_run_worker(&shared.space);
        for (number, keyspace) in store.reclaimed_keyspaces().into_iter().enumerate() {
            let sweep = self.sweeps[number].take();
            let is_crowded = is_manual && keyspace.tree.l0_run_count() >= MAX_LEVEL_0_RUNS;
            if has_backlog || is_crowded || self.has_garbage(keyspace, sweep.is_some()) {
                let mut sweep = sweep.unwrap_or(Sweep { has_started: false, barrier: newest });
                let swept = sweep.advance(store, keyspace, &shared, stop)?;
                self.sweeps[number] = (swept > Pass::NoSpace).then_some(sweep);
                pass = pass.max(swept);
            }
        }
        // Space that other programs free does not change the database, so it has to be polled.
        Ok(if has_backlog && !store.can_run_worker(&shared.space) { pass.max(Pass::NoSpace) } else { pass })
    }

    /// Whether compacting the keyspace pays. A compaction that `has_started` continues for half as much.
    fn has_garbage(&self, keyspace: &Keyspace, has_started: bool) -> bool {
        let Allowance { percent, bytes } = match self.loaded_at {
            _ if self.shared.space.is_full() => WHILE_FULL,
            Some(at) if at.elapsed() < QUIET => WHILE_BUSY,
            _ => WHILE_IDLE,
        };
        let factor = if has_started { 2 } else { 1 };
        if keyspace.disk_space() * factor < bytes {
            return false;
        }
        let memtable = keyspace.tree.active_memtable();
        let ends = memtable.iter().next().zip(memtable.iter().next_back());
        let unflushed = ends.map(|(first, last)| KeyRange::new((first.key.user_key, last.key.user_key)));
        match Estimate::of_tables(keyspace, &Levels::of(keyspace).affected(unflushed)) {
            Ok(estimate) => estimate.garbage() * factor >= bytes.max(estimate.total / 100 * percent),
            // The scrub reports damage.
            Err(error) => {
                tracing::debug!(target: crate::LOG_TARGET, "cannot estimate the garbage in the state: {error}");
                false
            }
        }
    }
}

impl Sweep {
    /// Does some steps, with fjall's worker paused.
    fn advance(
        &mut self,
        store: &Store,
        keyspace: &Keyspace,
        shared: &Shared,
        stop: &AtomicBool,
    ) -> fjall::Result<Pass> {
        if store.watermark() < self.barrier {
            return Ok(Pass::Blocked);
        }
        // fjall removes an old journal when the tables have a row as new as its last one, and compaction may
        // drop that row. So such journals go first.
        if store.database().journal_count() > 1 && store.worker().mode() == Mode::Background {
            store.flush_all(&shared.space)?;
        }
        let is_flushed = self.has_started || flush_unless_crowded(store, keyspace, shared)?;
        let Some(_claim) = shared.space.claim(MANIFEST_BYTES) else { return Ok(Pass::NoSpace) };
        let Some(_paused) = store.pause_worker()? else { return Ok(Pass::Blocked) };
        let (compactor, started) = (Compactor::new(store, keyspace, &shared.space), Instant::now());
        let pass = loop {
            store.check()?;
            let step = compactor.step(!std::mem::replace(&mut self.has_started, true))?;
            self.barrier = store.database().seqno().saturating_sub(1);
            match step {
                Step::Done if is_flushed => break Pass::Done,
                Step::Done | Step::NoSpace => break Pass::NoSpace,
                Step::Progress => {}
            }
            let is_reopen_pending = store.most_sealed_memtables() > 1 || started.elapsed() > MAX_PAUSE;
            if is_reopen_pending || stop.load(Ordering::Relaxed) || has_old_versions(store) {
                break Pass::Continues;
            }
        };
        compactor.pack()?;
        Ok(pass)
    }
}

/// Flushes a keyspace if there is space, and level 0 can take another run. Returns whether it did.
fn flush_unless_crowded(store: &Store, keyspace: &Keyspace, shared: &Shared) -> fjall::Result<bool> {
    Ok(keyspace.tree.l0_run_count() < 2 * MAX_LEVEL_0_RUNS && store.flush(keyspace, &shared.space)?)
}

/// Whether replaced tables or memtables are kept for readers.
fn has_old_versions(store: &Store) -> bool {
    store.reclaimed_keyspaces().into_iter().any(|keyspace| keyspace.tree.version_free_list_len() > 0)
}

/// The number of commits, and the id of the memtable for keys.
fn position(store: &Store) -> (u64, u64) {
    (store.commits(), store.data().tree.active_memtable().id())
}

/// The size of the tables and value files.
fn state_bytes(store: &Store) -> u64 {
    store.keyspaces().into_iter().map(Keyspace::disk_space).sum::<u64>() + store.values().files().bytes()
}

//! Paces the work that frees space: expiry of compacted history, merges, cleaning and checkpoints
//! (docs/design/store.md#maintenance).

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvd_storage_engine::{Allowance, Backlog, Step};
use quorumkv_protocol::Version;

use crate::error::ApplyError;
use crate::store::Store;
use crate::{Options, Shared};

/// How long compacted history stays, unless the disk is full. The gets of a transaction are replayed from it.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// How long a node counts as busy after its write buffer has held a sixty-fourth of its size.
const QUIET: Duration = Duration::from_secs(4);

/// The bytes that maintenance may process for each byte that was moved. That keeps up with writes, in short pauses.
const WORK_FACTOR: u64 = 4;

/// Each further run in a keyspace adds as much work again. That is backpressure on writes.
const MAX_RUNS: usize = 32;

/// What optional checkpoints may write: so many bytes a second, and a share of the tables that they keep or free.
const CHECKPOINT_BYTES_PER_SECOND: u64 = 32 << 10;
const TABLE_BYTES_PER_CHECKPOINT_BYTE: u64 = 512;

/// A checkpoint is not put off for longer, however large the manifest is.
const MAX_CHECKPOINT_DELAY: Duration = Duration::from_secs(30);

/// The least shrinkage of the state that counts.
const SIGNIFICANT_BYTES: u64 = 4 << 20;

/// Beside a state below this size, the log takes most of the space.
const SMALL_STATE_BYTES: u64 = 64 << 20;

/// How eagerly space is freed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pace {
    Busy,
    Idle,
    Full,
}

impl Pace {
    pub(crate) const fn allowance(self, options: &Options) -> Allowance {
        match self {
            Self::Busy => Allowance { percent: 50, bytes: 12 * options.file_bytes },
            Self::Idle => Allowance { percent: 10, bytes: options.file_bytes / 2 },
            Self::Full => Allowance { percent: 1, bytes: options.file_bytes / 8 },
        }
    }
}

/// The times on which the pace of one database depends.
#[derive(Debug)]
pub(crate) struct Pacer {
    busy_at: Option<Instant>,
    checkpointed_at: Instant,
    /// A compaction mark in its grace period, and when it was seen.
    waiting: Option<(Version, Instant)>,
    /// The largest size of the state since the disk became full; `None` while it is not full.
    peak_bytes: Option<u64>,
}

impl Pacer {
    pub(crate) fn new() -> Self {
        Self { busy_at: None, checkpointed_at: Instant::now(), waiting: None, peak_bytes: None }
    }

    fn pace(&mut self, store: &Store, moved_bytes: u64, is_full: bool) -> Pace {
        if moved_bytes + store.buffered_bytes().unwrap_or(0) as u64
            >= store.options().recent_bytes as u64 / 64
        {
            self.busy_at = Some(Instant::now());
        }
        self.peak_bytes = is_full.then(|| store.usage().stored_bytes.max(self.peak_bytes.unwrap_or(0)));
        match self.busy_at {
            _ if is_full => Pace::Full,
            Some(at) if at.elapsed() < QUIET => Pace::Busy,
            _ => Pace::Idle,
        }
    }

    /// A compaction mark whose grace period is over.
    fn due_mark(&mut self, store: &Store, pace: Pace) -> Option<Version> {
        let (mark, is_urgent) = (store.stored_mark(), pace == Pace::Full);
        if mark.get() > store.database().snapshot().mark() && (self.waiting.is_none() || is_urgent) {
            self.waiting = Some((mark, Instant::now()));
        }
        self.waiting.take_if(|(_, seen)| is_urgent || seen.elapsed() >= GRACE_PERIOD).map(|(mark, _)| mark)
    }

    /// Whether the log should release its space too, because deleted values are in there as well.
    fn has_shrunk(&self, store: &Store) -> bool {
        self.peak_bytes.is_some_and(|peak| {
            let bytes = store.usage().stored_bytes;
            store.has_deleted() && (bytes < SMALL_STATE_BYTES || bytes + SIGNIFICANT_BYTES < peak)
        })
    }
}

/// Whether a checkpoint pays, so long after the last one. It frees replaced tables, and shortens the replay after a
/// crash.
pub(crate) fn is_checkpoint_due(backlog: Backlog, elapsed: Duration, options: &Options) -> bool {
    let milliseconds = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    let earned = (backlog.written_bytes + backlog.retired_bytes) / TABLE_BYTES_PER_CHECKPOINT_BYTE
        + milliseconds.saturating_mul(CHECKPOINT_BYTES_PER_SECOND) / 1000;
    // Its syncs cost something even if the manifest is tiny.
    let cost = backlog.manifest_bytes + options.file_bytes / TABLE_BYTES_PER_CHECKPOINT_BYTE;
    backlog.is_dirty && (earned >= cost || elapsed >= MAX_CHECKPOINT_DELAY)
}

impl Shared {
    /// Does maintenance in proportion to what was moved since the last call. Returns whether more is due.
    pub(crate) fn clean(&self) -> Result<bool, ApplyError> {
        let store = self.store();
        let mut pacer = store.pacer().lock();
        let moved_bytes = store.take_moved_bytes();
        let pace = pacer.pace(&store, moved_bytes, self.space.is_full());
        if let Some(mark) = pacer.due_mark(&store, pace) {
            store.expire_before(mark)?;
        }
        let excess_runs = store.usage().runs.saturating_sub(MAX_RUNS) as u64;
        let mut budget = (1 + excess_runs) * (WORK_FACTOR * moved_bytes).max(self.options.file_bytes);
        let last = loop {
            let step = self.maintain(&store, pace)?;
            let backlog = store.database().backlog();
            let is_urgent = backlog.retired_bytes > 0 && (pace == Pace::Full || step == Step::NoSpace);
            if is_urgent || is_checkpoint_due(backlog, pacer.checkpointed_at.elapsed(), &self.options) {
                self.checkpoint(&store)?;
                pacer.checkpointed_at = Instant::now();
            }
            let Step::Worked(bytes) = step else { break step };
            // Even a step that copies nothing takes time.
            budget = budget.saturating_sub(bytes.max(self.options.file_bytes / 64));
            if budget == 0 {
                return Ok(true);
            }
        };
        store.measure();
        self.needs_log_space.store(last == Step::NoSpace || pacer.has_shrunk(&store), Ordering::Relaxed);
        Ok(false)
    }

    /// Does one step of merging or cleaning, if the disk has space for it.
    pub(crate) fn maintain(&self, store: &Store, pace: Pace) -> Result<Step, ApplyError> {
        // While a backup keeps the replaced tables, further steps would only use up the reserve.
        let is_futile = pace == Pace::Full && store.database().pinned_bytes() > self.options.file_bytes;
        let (margin, mut claim) = (store.checkpoint_space(), None);
        let step = store.database().maintain(pace.allowance(&self.options), &mut |bytes| {
            let is_worthwhile = !is_futile || bytes < self.options.file_bytes / 8;
            claim = is_worthwhile.then(|| self.space.claim(bytes + margin)).flatten();
            claim.is_some()
        });
        Ok(self.unless_full(step)?.unwrap_or(Step::NoSpace))
    }
}

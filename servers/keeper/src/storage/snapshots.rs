//! Takes snapshots in the background, and removes old ones.

use std::fs;
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorumkv_protocol::EntryId;

use super::snapshot::{self, SnapshotError, SnapshotMeta};
use quorumkv_links::log::OnFailure;

use super::Options;
use crate::core::state::State;

/// The number of snapshots to retain. The log reaches back to the oldest of them.
const RETAINED_SNAPSHOTS: usize = 2;

/// The approximate size of a znode in a snapshot, besides its path and data.
const ZNODE_BYTES: u64 = 64;

/// The delay after a failed snapshot before another is taken to reclaim space.
const RETRY_PAUSE: Duration = if cfg!(test) { Duration::from_millis(10) } else { Duration::from_secs(10) };

/// The snapshots on disk, and the one in progress.
pub(super) struct Snapshots {
    directory: PathBuf,
    /// Oldest first.
    retained: Vec<SnapshotMeta>,
    /// The bytes of transactions since the last snapshot was started, even if it failed.
    logged_bytes: u64,
    /// The bytes that were logged between the newest snapshot and that moment, and those before the newest
    /// snapshot that are still in the log, as far as they are known.
    since_newest: u64,
    before_newest: u64,
    /// When the last snapshot failed, if it did.
    failed_at: Option<Instant>,
    /// The version of the last snapshot that was started, even if it failed.
    tried: u64,
    running: Option<RunningSnapshot>,
    on_failure: OnFailure,
    failed: bool,
}

struct RunningSnapshot {
    version: u64,
    thread: JoinHandle<Result<SnapshotMeta, SnapshotError>>,
}

impl Snapshots {
    /// Continues with the snapshots on disk, oldest first.
    pub(super) fn new(
        directory: PathBuf,
        retained: Vec<SnapshotMeta>,
        logged_bytes: u64,
        on_failure: OnFailure,
    ) -> Self {
        Self {
            directory,
            retained,
            logged_bytes,
            since_newest: 0,
            before_newest: 0,
            failed_at: None,
            tried: 0,
            running: None,
            on_failure,
            failed: false,
        }
    }

    pub(super) fn retained(&self) -> &[SnapshotMeta] {
        &self.retained
    }

    /// Records that this many bytes of transactions were logged.
    pub(super) const fn logged(&mut self, bytes: u64) {
        self.logged_bytes += bytes;
    }

    /// Starts a snapshot if one is due and none is in progress. `shortage` is the free space of a disk that
    /// is nearly full.
    pub(super) fn maybe_begin(&mut self, state: &State, options: &Options, shortage: Option<u64>) {
        if self.running.is_some() || self.failed {
            return;
        }
        if self.is_due(state, options)
            || shortage.is_some_and(|free| self.reclaims_space(state, options, free))
        {
            self.begin(state.clone(), options);
        }
    }

    /// Whether a snapshot fits on the disk, and would reclaim enough of the log and of older snapshots. Two
    /// new ones are needed before these can be removed.
    fn reclaims_space(&self, state: &State, options: &Options, free: u64) -> bool {
        let log = self.before_newest + self.since_newest + self.logged_bytes;
        let now = log + self.retained.iter().map(|meta| meta.bytes).sum::<u64>();
        let one = state.tree.data_bytes() + ZNODE_BYTES * state.tree.len() as u64;
        let is_worth_trying = self.failed_at.is_none_or(|at| at.elapsed() >= RETRY_PAUSE);
        state.applied.index.get() > self.newest().version.max(self.tried)
            && is_worth_trying
            && one + options.min_free_bytes / 2 <= free
            && now > 4 * (one + options.segment_bytes)
    }

    fn newest(&self) -> SnapshotMeta {
        self.retained.last().copied().unwrap_or(SnapshotMeta { version: 0, applied: EntryId::ZERO, bytes: 0 })
    }

    /// Whether a snapshot is due. A large tree is not written again after a few transactions, whatever the
    /// settings say, because the disk would then be busy with snapshots most of the time.
    fn is_due(&self, state: &State, options: &Options) -> bool {
        let newest = self.newest();
        let txns = state.applied.index.get().saturating_sub(newest.version.max(self.tried));
        let enough = txns >= options.snapshot_txns || self.logged_bytes >= options.snapshot_bytes;
        txns > 0 && enough && self.logged_bytes >= newest.bytes / 2
    }

    fn begin(&mut self, state: State, options: &Options) {
        let (version, directory) = (state.applied.index.get(), self.directory.clone());
        // Half of the reserved space is for the log alone.
        let (faults, min_free) = (options.faults.clone(), options.min_free_bytes / 2);
        let work = move || {
            let begun = Instant::now();
            let meta = snapshot::write(&directory, &state, &faults, min_free)?;
            tracing::info!(
                version, znodes = state.tree.len(), bytes = meta.bytes, took = ?begun.elapsed(),
                "wrote a snapshot"
            );
            Ok(meta)
        };
        match std::thread::Builder::new().name("snapshot".to_owned()).spawn(work) {
            Ok(thread) => {
                self.since_newest += std::mem::take(&mut self.logged_bytes);
                self.tried = version;
                self.running = Some(RunningSnapshot { version, thread });
            }
            Err(error) => self.fail(&format!("cannot start the thread that writes snapshots: {error}")),
        }
    }

    /// If a snapshot is complete, removes old ones, and returns the version up to which the log can be
    /// trimmed.
    pub(super) fn collect(&mut self) -> Option<u64> {
        let running = self.running.take_if(|running| running.thread.is_finished())?;
        self.finish(running)
    }

    fn finish(&mut self, running: RunningSnapshot) -> Option<u64> {
        match running.thread.join() {
            Ok(Ok(meta)) if meta.version < self.newest().version => {
                // A peer's snapshot was installed meanwhile, and the log no longer connects to this one.
                let _ = fs::remove_file(snapshot::path(&self.directory, meta.version));
                return None;
            }
            Ok(Ok(meta)) => {
                self.retained.push(meta);
                self.failed_at = None;
            }
            // The log still holds all data. The next attempt follows when as much has been logged again.
            Ok(Err(error)) => {
                tracing::error!("{error}; the log keeps growing until a snapshot can be written");
                self.failed_at = Some(Instant::now());
                return None;
            }
            Err(_) => {
                self.fail(&format!(
                    "the thread that writes the snapshot of version {:#x} has panicked",
                    running.version
                ));
                return None;
            }
        }
        while self.retained.len() > RETAINED_SNAPSHOTS {
            let path = snapshot::path(&self.directory, self.retained[0].version);
            if let Err(error) = fs::remove_file(&path) {
                // The file is harmless. Its removal is retried after the next snapshot.
                tracing::warn!("cannot remove the old snapshot {}: {error}", path.display());
                break;
            }
            self.retained.remove(0);
        }
        let since_newest = std::mem::take(&mut self.since_newest);
        // While there is only one snapshot, the log has to reach further back.
        if self.retained.len() < RETAINED_SNAPSHOTS {
            self.before_newest += since_newest;
            return None;
        }
        self.before_newest = since_newest;
        Some(self.retained[self.retained.len() - RETAINED_SNAPSHOTS].version)
    }

    /// Registers a peer's snapshot, which is now the newest in the directory.
    pub(super) fn adopt(&mut self, meta: SnapshotMeta) {
        self.retained.retain(|known| known.version < meta.version);
        self.retained.push(meta);
        (self.logged_bytes, self.since_newest) = (0, 0);
    }

    /// Waits for the snapshot in progress. Blocks.
    pub(super) fn wait(&mut self) -> Option<u64> {
        let running = self.running.take()?;
        self.finish(running)
    }

    fn fail(&mut self, reason: &str) {
        self.failed = true;
        (self.on_failure)(reason);
    }
}

impl Drop for Snapshots {
    /// The directory must stay locked while a snapshot is being written.
    fn drop(&mut self) {
        self.wait();
    }
}

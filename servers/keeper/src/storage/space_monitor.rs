//! Monitors the free disk space, on a thread of its own, because the query can block for long.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use quorumkv_server::threads::spawn_essential;

use super::disk::Faults;

/// The maximum interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the disk until it is dropped.
#[derive(Debug)]
pub(super) struct SpaceMonitor {
    /// The free bytes at the last check.
    free: Arc<AtomicU64>,
    min_free: u64,
    /// Triggers a check.
    check: Option<SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
    /// The bytes written since the last triggered check, and the threshold for the next.
    written: u64,
    check_threshold: u64,
}

impl SpaceMonitor {
    /// Checks once, and then in the background. The disk is nearly full below `min_free` bytes.
    pub(super) fn watch(directory: PathBuf, faults: Faults, min_free: u64) -> io::Result<Self> {
        let free = Arc::new(AtomicU64::new(u64::MAX));
        let watched = SpaceChecker { directory, faults, min_free, free: Arc::clone(&free) };
        watched.check();
        let (check, checks) = sync_channel(1);
        let thread = spawn_essential("keeperd", "room", move || watched.run(&checks))?;
        Ok(Self {
            free,
            min_free,
            check: Some(check),
            thread: Some(thread),
            written: 0,
            check_threshold: min_free / 16,
        })
    }

    /// The free bytes, if the disk is nearly full.
    pub(super) fn shortage(&self) -> Option<u64> {
        let free = self.free.load(Ordering::Relaxed);
        (free < self.min_free).then_some(free)
    }

    /// Records that this many bytes will be written.
    pub(super) fn take(&mut self, bytes: u64) {
        self.written += bytes;
        if self.written >= self.check_threshold
            && let Some(check) = &self.check
        {
            self.written = 0;
            // If the queue is full, a check will follow anyway.
            let _ = check.try_send(());
        }
    }
}

impl Drop for SpaceMonitor {
    fn drop(&mut self) {
        self.check = None;
        // A panic would have ended the process.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

struct SpaceChecker {
    directory: PathBuf,
    faults: Faults,
    min_free: u64,
    free: Arc<AtomicU64>,
}

impl SpaceChecker {
    fn run(&self, checks: &Receiver<()>) {
        while !matches!(checks.recv_timeout(CHECK_INTERVAL), Err(RecvTimeoutError::Disconnected)) {
            self.check();
        }
    }

    fn check(&self) {
        match self.faults.free(&self.directory) {
            Ok(free) => {
                let before = self.free.swap(free, Ordering::Relaxed);
                if (before < self.min_free) != (free < self.min_free) {
                    log_change(free < self.min_free, free);
                }
            }
            Err(error) => tracing::warn!("cannot read the free space of the disk: {error}"),
        }
    }
}

fn log_change(is_short: bool, free: u64) {
    if is_short {
        tracing::warn!(
            free,
            "the disk is nearly full: requests that add data are refused unless a quorum of other servers has free space"
        );
    } else {
        tracing::info!(free, "the disk has free space again");
    }
}

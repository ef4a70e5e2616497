//! The background threads that maintain the state: one finds tombstone ranges, one removes compacted history,
//! one reclaims the space of deleted rows, and one maintains the reserve. So neither clients nor the applier wait
//! for that work.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use quorumkv_server::threads::spawn_essential;

use crate::{Pruner, Reclaimer, State};

/// The pause between two rounds. Most rounds find nothing to do, and cost next to nothing.
const PAUSE: Duration = Duration::from_millis(50);

/// The same for work that waits for seconds anyway. Waking up is most of an idle node's processor time.
const LONG_PAUSE: Duration = Duration::from_millis(250);

/// Stops its threads on drop. The order matters: a search for tombstone ranges may wait for a commit, and a
/// commit for disk space.
#[derive(Debug)]
pub struct BackgroundThreads {
    _tombstone_search: PeriodicThread,
    _prune: PeriodicThread,
    _reclaim: PeriodicThread,
    /// A commit may wait until this thread has freed space, and everything else may wait for the commit. So
    /// this thread does nothing else, and takes no lock that is held during a commit.
    _disk_space: PeriodicThread,
}

impl BackgroundThreads {
    /// Starts the threads. `die` gets the reason if the state cannot be written any more.
    ///
    /// # Errors
    /// A thread cannot be spawned.
    pub fn start(state: State, die: fn(&str) -> !) -> io::Result<Self> {
        let space_thread = state.clone();
        let space = PeriodicThread::start("room", PAUSE, move |_| space_thread.maintain_disk_space())?;
        let mut reclaimer = Reclaimer::new(&state);
        let reclaim = PeriodicThread::start("reclaim", LONG_PAUSE, move |stop| {
            if let Err(error) = reclaimer.run(stop) {
                die(&error.to_string());
            }
        })?;
        let mut pruner = Pruner::new(&state);
        let prune = PeriodicThread::start("prune", LONG_PAUSE, move |stop| {
            // The scrub reports damage, and the next move of entries a failed write.
            if let Err(error) = pruner.run(stop) {
                tracing::debug!(target: crate::LOG_TARGET, "cannot remove compacted history: {error}");
            }
        })?;
        let gaps = PeriodicThread::start("gaps", PAUSE, move |stop| {
            // The next request for the unreadable data will report the error.
            if let Err(error) = state.find_tombstone_ranges(stop) {
                tracing::debug!(target: crate::LOG_TARGET, "cannot search the state for tombstone ranges: {error}");
            }
        })?;
        Ok(Self { _tombstone_search: gaps, _prune: prune, _reclaim: reclaim, _disk_space: space })
    }
}

/// A thread that runs one task periodically, until this is dropped.
#[derive(Debug)]
struct PeriodicThread {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl PeriodicThread {
    /// `task` gets a flag that requests an early stop.
    fn start(
        name: &'static str,
        pause: Duration,
        mut task: impl FnMut(&AtomicBool) + Send + 'static,
    ) -> io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = spawn_essential("kvd", name, move || {
            while !stopped.load(Ordering::Relaxed) {
                task(&stopped);
                std::thread::park_timeout(pause);
            }
        })?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for PeriodicThread {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let Some(thread) = self.thread.take() else { return };
        thread.thread().unpark();
        // A panic would have ended the process.
        drop(thread.join());
    }
}

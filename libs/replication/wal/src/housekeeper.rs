//! The helper thread. It keeps a spare segment ready and retires trimmed segments, so that no commit waits
//! for either.
//!
//! A trimmed segment is recycled as a spare unchanged. A spare is zero-filled only when there is no trimmed
//! segment, because that doubles the bytes written.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::disk::{Disk, IoError, SPACE_RETRY, SpaceWait};
use crate::segment::{PartialSpare, Segment, Spare, prepare_spare, reuse, spare_path, used_path};

/// The delay between chunks of a spare that is not urgent, so that syncs of the log find the disk idle.
const WRITE_PAUSE: Duration = Duration::from_millis(5);

/// The maximum number of spares to keep: about as many as are trimmed at a time.
const MAX_SPARES: usize = 4;

/// The tasks of the thread and their results. Bounded by [`MAX_SPARES`] and by the number of segments in the
/// log.
#[derive(Debug, Default)]
struct Tasks {
    spare_wanted: bool,
    /// Whether the log waits for the spare.
    spare_awaited: bool,
    spares: Vec<Spare>,
    /// Whether the disk is so full that only one spare is kept.
    saves_space: bool,
    /// Whether a spare that does not fit is deferred until the log waits for it.
    defers_spare: bool,
    /// Why the spare could not be created.
    spare_failed: Option<IoError>,
    /// Whether the disk had no space for a spare, and still has none.
    lacks_space: bool,
    /// Trimmed segments, oldest first. They are retired in that order, each durably, so that a crash never
    /// leaves a gap.
    trimmed: VecDeque<Arc<Segment>>,
    /// Whether a removal failed. The rest then waits until the next trim.
    removal_failed: bool,
    stop: bool,
}

#[derive(Debug)]
struct Worker {
    disk: Disk,
    directory: PathBuf,
    segment_bytes: u64,
    wait: Arc<SpaceWait>,
    /// The write position in the log's last segment.
    filled: AtomicU64,
    tasks: Mutex<Tasks>,
    changed: Condvar,
}

/// The handle of the helper thread, which is joined when this is dropped. Without a thread, the work is done
/// on demand.
#[derive(Debug)]
pub(crate) struct Housekeeper {
    state: Arc<Worker>,
    thread: Option<JoinHandle<()>>,
}

enum Task {
    Retire(Arc<Segment>),
    Discard(Spare),
    Prepare,
    Stop,
}

impl Housekeeper {
    /// Starts the thread. It first creates a spare.
    pub(crate) fn start(
        disk: Disk,
        directory: PathBuf,
        segment_bytes: u64,
        waits_for_space: bool,
    ) -> io::Result<Housekeeper> {
        let tasks = Mutex::new(Tasks { spare_wanted: true, ..Tasks::default() });
        let state = Arc::new(Worker::new(disk, directory, segment_bytes, tasks));
        state.wait.is_allowed.store(waits_for_space, Ordering::Relaxed);
        let worker = Arc::clone(&state);
        let thread = thread::Builder::new().name("wal-housekeeper".into()).spawn(move || worker.run())?;
        Ok(Housekeeper { state, thread: Some(thread) })
    }

    /// A housekeeper without a thread, for a stepped log.
    pub(crate) fn without_thread(disk: Disk, directory: PathBuf, segment_bytes: u64) -> Housekeeper {
        Housekeeper {
            state: Arc::new(Worker::new(disk, directory, segment_bytes, Mutex::default())),
            thread: None,
        }
    }

    /// Takes a spare, and waits for it if necessary. If creating one has failed, that is retried once,
    /// because the cause (a full disk) may have passed. That loses nothing, unlike a second sync of records.
    pub(crate) fn take_spare(&self) -> Result<Spare, IoError> {
        match self.next_spare() {
            Err(error) => {
                tracing::warn!(%error, source = %error.source, "no spare segment; retrying");
                self.next_spare()
            }
            spare => spare,
        }
    }

    fn next_spare(&self) -> Result<Spare, IoError> {
        let mut tasks = self.state.tasks.lock();
        loop {
            if let Some(spare) = tasks.spares.pop() {
                // The next spare gets the name of this one, so it is not begun before this one is renamed.
                (tasks.spare_wanted, tasks.spare_awaited) = (false, false);
                tasks.lacks_space = false;
                tasks.spare_failed = None;
                return Ok(spare);
            }
            if self.thread.is_none() {
                let Worker { disk, directory, segment_bytes, .. } = &*self.state;
                let spare = prepare_spare(disk, directory, *segment_bytes, |_| true)?;
                return Ok(spare.expect("nothing cancels it"));
            }
            if let Some(error) = tasks.spare_failed.take() {
                tasks.spare_awaited = false;
                return Err(error);
            }
            if tasks.stop {
                let stopped = io::Error::other("the housekeeper has stopped");
                return Err(IoError::at("prepare", &spare_path(&self.state.directory))(stopped));
            }
            (tasks.spare_wanted, tasks.spare_awaited) = (true, true);
            self.state.changed.notify_all();
            self.state.changed.wait(&mut tasks);
        }
    }

    /// Schedules the creation of the next spare in the background, if there is none. Must be called only
    /// after the last spare got its name as a segment, because the next spare uses its old name.
    pub(crate) fn prepare_next(&self) {
        self.state.tasks.lock().spare_wanted = true;
        self.state.changed.notify_all();
    }

    /// The state that a waiting [`Disk`] shares with this housekeeper.
    pub(crate) fn space_wait(&self) -> Arc<SpaceWait> {
        Arc::clone(&self.state.wait)
    }

    /// Whether to keep a single spare, and remove the others.
    pub(crate) fn save_space(&self, saves_space: bool) {
        self.state.tasks.lock().saves_space = saves_space;
        self.state.changed.notify_all();
    }

    /// Whether to leave the last free space to others, until the log waits for a spare.
    pub(crate) fn defer_spare(&self, defers: bool) {
        let mut tasks = self.state.tasks.lock();
        tasks.defers_spare = defers;
        tasks.spare_wanted |= !defers && tasks.lacks_space;
        self.state.changed.notify_all();
    }

    /// Whether the log waits for space.
    pub(crate) fn is_blocked(&self) -> bool {
        let tasks = self.state.tasks.lock();
        (tasks.lacks_space && tasks.spare_awaited) || self.state.wait.is_waiting.load(Ordering::Relaxed)
    }

    /// Whether the disk has no space for the next segment, or for a write.
    pub(crate) fn lacks_space(&self) -> bool {
        let tasks = self.state.tasks.lock();
        (tasks.lacks_space && tasks.spares.is_empty()) || self.state.wait.is_waiting.load(Ordering::Relaxed)
    }

    /// From now on, the log fails instead of waiting for disk space.
    pub(crate) fn wait_no_longer(&self) {
        self.state.wait.is_allowed.store(false, Ordering::Relaxed);
    }

    /// Records the write position in the last segment.
    pub(crate) fn set_filled(&self, filled: u64) {
        self.state.filled.store(filled, Ordering::Relaxed);
    }

    /// Retires trimmed segments in the background, oldest first.
    pub(crate) fn retire(&self, segments: Vec<Arc<Segment>>) {
        let mut tasks = self.state.tasks.lock();
        tasks.trimmed.extend(segments);
        tasks.removal_failed = false;
        self.state.changed.notify_all();
        drop(tasks);
        if self.thread.is_none() {
            self.state.retire_all();
        }
    }
}

impl Drop for Housekeeper {
    fn drop(&mut self) {
        self.state.stop();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the log housekeeper panicked");
        }
    }
}

impl Worker {
    fn new(disk: Disk, directory: PathBuf, segment_bytes: u64, tasks: Mutex<Tasks>) -> Worker {
        Worker {
            disk,
            directory,
            segment_bytes,
            wait: Arc::default(),
            filled: AtomicU64::new(0),
            tasks,
            changed: Condvar::new(),
        }
    }

    fn stop(&self) {
        self.tasks.lock().stop = true;
        self.changed.notify_all();
    }

    fn run(&self) {
        let _stop_even_on_panic = StopGuard(self);
        let mut begun = None;
        loop {
            match self.next_task() {
                Task::Stop => return,
                Task::Prepare => self.prepare(&mut begun),
                Task::Retire(segment) => self.retire(segment),
                Task::Discard(spare) => spare.discard(&self.disk),
            }
        }
    }

    /// The next task: trimmed segments come first, because they become spares or make space for one. Before
    /// the thread stops, it retires them, but makes no more spares.
    fn next_task(&self) -> Task {
        let mut tasks = self.tasks.lock();
        loop {
            if let Some(oldest) = tasks.next_trimmed() {
                return Task::Retire(oldest);
            }
            if tasks.stop {
                return Task::Stop;
            }
            // Where a write into a segment needs space, a spare reserves nothing.
            let is_in_the_way = tasks.defers_spare && self.wait.is_waiting.load(Ordering::Relaxed);
            if (tasks.saves_space && tasks.spares.len() > 1) || (is_in_the_way && !tasks.spares.is_empty()) {
                tasks.lacks_space |= is_in_the_way;
                return Task::Discard(tasks.spares.remove(0));
            }
            if tasks.spare_wanted && tasks.spares.is_empty() && tasks.spare_failed.is_none() {
                return Task::Prepare;
            }
            self.changed.wait(&mut tasks);
        }
    }

    fn prepare(&self, begun: &mut Option<PartialSpare>) {
        let spare = self.resume(begun);
        let mut tasks = self.tasks.lock();
        match spare {
            // The spare is continued later, unless a trimmed segment comes first.
            Err(error) if error.is_full() && self.wait.is_allowed.load(Ordering::Relaxed) => {
                if !std::mem::replace(&mut tasks.lacks_space, true) {
                    tracing::warn!(%error, source = %error.source, "no disk space for the next log segment");
                }
                if tasks.defers_spare && !tasks.spare_awaited {
                    tasks.spare_wanted = false;
                    drop(tasks);
                    if let Some(spare) = begun.take() {
                        spare.discard(&self.disk);
                    }
                    return;
                }
                self.changed.wait_for(&mut tasks, SPACE_RETRY);
                return;
            }
            Ok(Some(spare)) => {
                tasks.spares.push(spare);
                tasks.lacks_space = false;
            }
            Err(error) => tasks.spare_failed = Some(error),
            Ok(None) => {}
        }
        tasks.spare_wanted = false;
        self.changed.notify_all();
    }

    /// Creates a spare, or resumes one. If the disk fills up, `begun` keeps the progress.
    fn resume(&self, begun: &mut Option<PartialSpare>) -> Result<Option<Spare>, IoError> {
        let Worker { disk, directory, segment_bytes, .. } = self;
        let mut spare = match begun.take() {
            Some(spare) => spare,
            None => PartialSpare::new(disk, directory)?,
        };
        match spare.resume(disk, *segment_bytes, |written| self.should_continue(written)) {
            Ok(is_whole) => Ok(is_whole.then(|| spare.finish())),
            Err(error) => {
                *begun = Some(spare).filter(|_| error.is_full());
                Err(error)
            }
        }
    }

    /// Pauses for a moment if there is time, to yield the disk to the log. The spare must be ready when the
    /// last segment is half full. Returns whether to continue.
    fn should_continue(&self, written: u64) -> bool {
        let mut tasks = self.tasks.lock();
        let is_urgent = tasks.spare_awaited || !tasks.trimmed.is_empty();
        if tasks.stop || is_urgent || written < self.filled.load(Ordering::Relaxed).saturating_mul(2) {
            return !tasks.stop;
        }
        self.changed.wait_for(&mut tasks, WRITE_PAUSE);
        !tasks.stop
    }

    /// Retires the trimmed segments, until that fails for one.
    fn retire_all(&self) {
        loop {
            // The lock is not held during the work.
            let Some(oldest) = self.tasks.lock().next_trimmed() else { return };
            self.retire(oldest);
        }
    }

    /// Turns a segment into a spare, or removes it.
    fn retire(&self, segment: Arc<Segment>) {
        let sequence = segment.sequence;
        // Readers of the segment must still find its records.
        let segment = match Arc::try_unwrap(segment) {
            Ok(segment) if self.wants(&segment) => match reuse(&self.disk, &self.directory, &segment) {
                Ok(spare) => {
                    self.tasks.lock().spares.push(spare);
                    self.changed.notify_all();
                    tracing::debug!(segment = sequence, "recycled a trimmed segment as a spare");
                    return;
                }
                Err(error) => {
                    tracing::warn!(%error, source = %error.source, "cannot recycle a trimmed segment");
                    // The failed attempt may have renamed the file to a spare.
                    if let Err(error) = self.disk.remove(&used_path(&self.directory, sequence)) {
                        tracing::warn!(%error, source = %error.source, "cannot delete an unused segment");
                    }
                    Arc::new(segment)
                }
            },
            Ok(segment) => Arc::new(segment),
            Err(segment) => segment,
        };
        let removed =
            self.disk.remove(&segment.path).and_then(|()| self.disk.sync_directory(&self.directory));
        match removed {
            Ok(()) => tracing::debug!(segment = sequence, "removed a trimmed segment"),
            Err(error) => {
                let mut tasks = self.tasks.lock();
                tasks.trimmed.push_front(segment);
                tasks.removal_failed = true;
                tracing::warn!(%error, source = %error.source, "cannot delete a trimmed segment; retrying at the next trim");
            }
        }
    }

    /// Whether a segment would make a useful spare.
    fn wants(&self, segment: &Segment) -> bool {
        let is_good = segment.size == self.segment_bytes && !segment.is_damaged.load(Ordering::Relaxed);
        let tasks = self.tasks.lock();
        is_good && tasks.spares.len() < MAX_SPARES && !tasks.stop
    }
}

impl Tasks {
    /// The next segment to retire.
    fn next_trimmed(&mut self) -> Option<Arc<Segment>> {
        if self.removal_failed { None } else { self.trimmed.pop_front() }
    }
}

struct StopGuard<'a>(&'a Worker);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.stop();
    }
}

#[cfg(test)]
mod tests;

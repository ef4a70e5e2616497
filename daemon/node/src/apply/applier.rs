//! Applies committed entries to the write buffer. The owner does that itself if there are few. A thread takes the
//! others, and all work that has to be ordered with them; what writes the database is passed to the [`Flusher`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use kvd_state::{Fill, Progress, ReserveThread, RestoreError, Staging, State};
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::peer::SnapshotChunk;
use quorumkv_protocol::{EntryId, ErrorCode, LogIndex};
use quorumkv_replica::{DigestTask, footprint};
use quorumkv_server::threads::spawn_essential;
use tokio::sync::mpsc::UnboundedSender;

use super::flusher::{Flusher, Task};
use super::rebuild::catch_up;
use crate::fatal::die;
use crate::shared::replies::failure_of;
use crate::shared::{Done, OpenCalls, Rebuilt};

/// The maximum number of entries in one batch of the state.
const BATCH_ENTRIES: usize = 1024;

/// Up to this many bytes of entries are applied by the owner itself if the thread is idle. That takes a
/// fraction of a millisecond, which is less than the handover to the thread and back.
const DIRECT_APPLY_BYTES: usize = 512 << 10;

/// The pause after a snapshot had no space on the disk. The next attempt begins with its first chunk again.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// How often deferred entries are tried again.
const DEFERRED_RETRY: Duration = Duration::from_millis(50);

/// A job for the thread. Jobs are done in order.
#[derive(Debug)]
pub(crate) enum Job {
    /// Send a view of the state when it reaches the task's index.
    Digest(DigestTask),
    /// Apply these entries, which follow the earlier ones.
    Apply(Vec<Arc<Entry>>),
    /// Store a chunk of a snapshot beside the state.
    WriteChunk(SnapshotChunk),
    /// Replace the state with the snapshot.
    Install(EntryId),
    /// Remove the chunks of a snapshot that is no longer wanted.
    DiscardChunks,
    /// Replace the state with an undamaged copy of it.
    Replace(Box<Rebuilt>),
    /// Wait for the flusher, because the write buffer is full.
    AwaitFlush,
    /// Make the state durable.
    Persist,
}

/// Follows the state. It is called in the order of the log, by the owner or by the applier's thread, and must not
/// block.
pub(crate) trait ApplyObserver: std::fmt::Debug + Send + Sync {
    /// The state has these entries, which follow those of the last call.
    fn applied(&self, entries: &[Arc<Entry>]);

    /// A snapshot has replaced the state.
    fn installed(&self, snapshot: EntryId);
}

impl ApplyObserver for OpenCalls {
    fn applied(&self, entries: &[Arc<Entry>]) {
        self.complete(entries);
    }

    /// The snapshot may cover entries that calls wait for. Their retries get the results from the leader.
    fn installed(&self, _: EntryId) {
        self.fail_all(&failure_of(ErrorCode::OutcomeUnknown, "a snapshot has replaced this node's state"));
    }
}

/// Applies entries in order, either directly or in its thread. The queue needs no bound: the replica accepts
/// no more entries than its backlog permits, and one chunk of a snapshot at a time.
#[derive(Debug)]
pub(crate) struct Applier {
    state: State,
    observers: Vec<Arc<dyn ApplyObserver>>,
    jobs: Sender<Job>,
    /// The number of unfinished jobs of the thread. As long as there are any, no entries are applied
    /// directly.
    unfinished: Arc<AtomicUsize>,
    flusher: Flusher,
    /// The applier's thread and the flusher's, in the order in which they end.
    threads: [JoinHandle<()>; 2],
    _reserve: ReserveThread,
}

impl Applier {
    /// Starts the threads. They send their results to `done`.
    pub(crate) fn start(
        state: State,
        done: UnboundedSender<Done>,
        observers: Vec<Arc<dyn ApplyObserver>>,
    ) -> std::io::Result<Self> {
        let (jobs, queue) = channel();
        let unfinished = Arc::new(AtomicUsize::new(0));
        let (flusher, flusher_thread) = Flusher::start(state.clone(), done.clone())?;
        let worker = Worker {
            state: state.clone(),
            observers: observers.clone(),
            done,
            unfinished: Arc::clone(&unfinished),
            taken: 0,
            flusher: flusher.clone(),
            staging: None,
            digest: None,
            deferred: Vec::new(),
        };
        let thread = spawn_essential("kvd", "applier", move || worker.run(&queue))?;
        let reserve = ReserveThread::start(state.clone())?;
        let threads = [thread, flusher_thread];
        Ok(Self { state, observers, jobs, unfinished, flusher, threads, _reserve: reserve })
    }

    /// Queues a job.
    pub(crate) fn submit(&self, job: Job) {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
        if self.jobs.send(job).is_err() {
            die("the thread that applies entries has stopped");
        }
    }

    /// Applies entries, which follow the earlier ones. Returns the last one's index if that is done.
    /// Otherwise, a later [`Done`] reports it.
    pub(crate) fn apply(&self, entries: Vec<Arc<Entry>>) -> Option<LogIndex> {
        let last = entries.last()?.id.index;
        let bytes: usize = entries.iter().map(|entry| footprint(entry)).sum();
        if bytes > DIRECT_APPLY_BYTES
            || self.unfinished.load(Ordering::Acquire) > 0
            || self.flusher.is_halted()
        {
            self.submit(Job::Apply(entries));
            return None;
        }
        let fill = self.state.gather(&entries);
        self.observers.iter().for_each(|observer| observer.applied(&entries));
        if fill >= Fill::High {
            self.flusher.request_move(last);
        }
        if fill == Fill::Full {
            self.submit(Job::AwaitFlush);
        }
        Some(last)
    }

    /// Finishes all queued jobs, makes the state durable, and ends the threads. Blocks.
    pub(crate) fn close(self) {
        self.submit(Job::Persist);
        drop((self.jobs, self.flusher));
        // A panic would have ended the process.
        self.threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

struct Worker {
    state: State,
    observers: Vec<Arc<dyn ApplyObserver>>,
    done: UnboundedSender<Done>,
    unfinished: Arc<AtomicUsize>,
    /// Jobs that were taken from the queue since `unfinished` was last updated.
    taken: usize,
    flusher: Flusher,
    staging: Option<Staging>,
    digest: Option<DigestTask>,
    /// The entries that wait while the flusher is halted. They count towards the replica's backlog, which bounds them.
    deferred: Vec<Arc<Entry>>,
}

impl Worker {
    fn run(mut self, queue: &Receiver<Job>) {
        let mut next = self.wait(queue);
        while let Some(job) = next.take() {
            match job {
                Job::Digest(task) => {
                    self.digest = Some(task);
                    self.start_digest();
                }
                Job::Apply(entries) => next = self.apply(entries, queue),
                Job::WriteChunk(chunk) => self.write_chunk(&chunk),
                Job::Install(snapshot) => self.install(snapshot),
                Job::DiscardChunks => self.staging = None,
                Job::Replace(copy) => self.replace(*copy),
                Job::AwaitFlush => self.flusher.wait(),
                Job::Persist => self.flusher.submit(Task::Persist(self.state.applied())),
            }
            if next.is_none() {
                next = self.wait(queue);
            }
        }
    }

    /// Waits for a job; `None` if there will be no more.
    fn wait(&mut self, queue: &Receiver<Job>) -> Option<Job> {
        if !self.deferred.is_empty() {
            return match queue.recv_timeout(DEFERRED_RETRY) {
                Ok(job) => {
                    self.taken += 1;
                    Some(job)
                }
                Err(RecvTimeoutError::Timeout) => Some(Job::Apply(Vec::new())),
                Err(RecvTimeoutError::Disconnected) => None,
            };
        }
        // A digest needs the state after a later entry.
        if self.digest.is_none() {
            self.unfinished.fetch_sub(std::mem::take(&mut self.taken), Ordering::Release);
        }
        let job = queue.recv().ok()?;
        self.taken += 1;
        Some(job)
    }

    /// Applies entries together with those queued behind them. Returns the next job, if one was taken from
    /// the queue.
    fn apply(&mut self, mut entries: Vec<Arc<Entry>>, queue: &Receiver<Job>) -> Option<Job> {
        if self.flusher.is_halted() {
            self.deferred.append(&mut entries);
            return None;
        }
        if !self.deferred.is_empty() {
            self.deferred.append(&mut entries);
            entries = std::mem::take(&mut self.deferred);
        }
        let mut next = None;
        while entries.len() < BATCH_ENTRIES {
            let Ok(job) = queue.try_recv() else { break };
            self.taken += 1;
            match job {
                Job::Apply(more) => entries.extend(more),
                job => {
                    next = Some(job);
                    break;
                }
            }
        }
        let position =
            |task: &DigestTask| entries.iter().position(|entry| entry.id.index == task.compare.index);
        let upto = self.digest.as_ref().and_then(position).map_or(0, |at| at + 1);
        let (before, after) = entries.split_at(upto);
        self.apply_all(before);
        self.start_digest();
        self.apply_all(after);
        next
    }

    /// Applies entries a few at a time, because readers of the state, among them the owner, wait while
    /// entries are applied.
    fn apply_all(&mut self, mut entries: &[Arc<Entry>]) {
        while !entries.is_empty() {
            if self.flusher.is_halted() || !self.deferred.is_empty() {
                return self.deferred.extend_from_slice(entries);
            }
            let (some, others) = entries.split_at(few(entries));
            let (fill, last) = (self.state.gather(some), some[some.len() - 1].id.index);
            self.observers.iter().for_each(|observer| observer.applied(some));
            self.report(Done::Applied(last));
            if fill >= Fill::High {
                self.flusher.request_move(last);
            }
            if fill == Fill::Full {
                self.flusher.wait();
            }
            entries = others;
        }
    }

    /// Has a view of the state taken for the wanted digest, if the state is at the right index.
    fn start_digest(&mut self) {
        let applied = self.state.applied().index;
        let Some(task) = self.digest.take_if(|task| task.compare.index <= applied) else { return };
        if task.compare.index == applied {
            let is_sealed = self.state.seal();
            self.flusher.submit(Task::Digest(task));
            if !is_sealed {
                self.flusher.wait();
            }
        }
    }

    fn write_chunk(&mut self, chunk: &SnapshotChunk) {
        let snapshot = chunk.position.snapshot;
        match self.stage(chunk) {
            Ok(()) => self.report(Done::ChunkWritten { snapshot, next: chunk.next.clone() }),
            Err(error) => {
                tracing::warn!(%snapshot, "cannot receive a snapshot; restarting the transfer: {error}");
                self.staging = None;
                if matches!(error, RestoreError::NoSpace) {
                    std::thread::sleep(NO_SPACE_PAUSE);
                }
                self.report(Done::ChunkRejected { snapshot });
            }
        }
    }

    fn stage(&mut self, chunk: &SnapshotChunk) -> Result<(), RestoreError> {
        let snapshot = chunk.position.snapshot;
        if chunk.position.cursor.is_empty() || self.staging.is_none() {
            self.staging = None;
            self.staging = Some(Staging::begin(&self.state, snapshot)?);
        }
        let Some(staging) = &mut self.staging else { return Ok(()) };
        match staging.write(chunk)? {
            Progress::Ignored | Progress::Continues | Progress::Complete => Ok(()),
        }
    }

    fn install(&mut self, snapshot: EntryId) {
        let Some(staging) = self.staging.take() else {
            die("cannot install a snapshot that was never received")
        };
        self.flusher.submit(Task::Install(Box::new(staging)));
        self.flusher.wait();
        self.deferred.retain(|entry| entry.id.index > snapshot.index);
        self.observers.iter().for_each(|observer| observer.installed(snapshot));
        self.report(Done::Installed { snapshot });
    }

    /// No entry is applied meanwhile, so the copy is the same state, and the observers need not know.
    fn replace(&self, mut copy: Rebuilt) {
        let caught_up = catch_up(&mut copy, &self.state);
        if caught_up.is_ok() {
            self.flusher.submit(Task::Install(Box::new(copy.staging)));
            self.flusher.wait();
        }
        self.report(Done::StateReplaced(caught_up));
    }

    fn report(&self, done: Done) {
        // The owner stops only when the process is about to exit.
        let _ = self.done.send(done);
    }
}

/// How many of the entries to apply at once: few bytes, but at least one entry.
fn few(entries: &[Arc<Entry>]) -> usize {
    let mut bytes = 0;
    let is_few = |entry: &&Arc<Entry>| {
        bytes += footprint(entry);
        bytes <= DIRECT_APPLY_BYTES
    };
    entries.iter().take_while(is_few).count().max(1)
}

#[cfg(test)]
#[path = "applier_tests.rs"]
mod tests;

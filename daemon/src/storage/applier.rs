//! Applies committed entries. Its thread does all work that has to wait for the disk: it moves applied
//! entries into the database, stores snapshots, and makes the state durable.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::peer::SnapshotChunk;
use quorumkv_protocol::{EntryId, Version};
use quorumkv_replica::{DigestTask, footprint};
use tokio::sync::mpsc::UnboundedSender;

use super::background::BackgroundThreads;
use crate::fatal::die;
use crate::shared::Done;
use crate::state::{ApplyError, Cause, PersistError, Progress, RestoreError, Staging, State};

/// The maximum number of entries in one batch of the state.
const BATCH_ENTRIES: usize = 1024;

/// Up to this many bytes of entries are applied by the owner itself if the thread is idle. That takes a
/// fraction of a millisecond, which is less than the handover to the thread and back.
const DIRECT_APPLY_BYTES: usize = 512 << 10;

/// If nothing was applied for this long, the entries in memory are moved to the database. So the directory of
/// an idle node has everything that the node knows to be committed.
const IDLE_BEFORE_MOVE: Duration = Duration::from_millis(500);

/// While entries trickle in, they are moved to the database this often, so that deletes free space.
const MAX_TIME_BEFORE_MOVE: Duration = Duration::from_secs(10);

/// The pause between two steps that free the space of replaced values, while there are no jobs.
const VALUE_GC_PAUSE: Duration = Duration::from_millis(20);

/// The pause after a snapshot had no space on the disk. The next attempt begins with its first chunk again.
const NO_SPACE_PAUSE: Duration = Duration::from_secs(1);

/// A job for the thread. Jobs are done in order.
#[derive(Debug)]
pub(crate) enum Job {
    /// Send a view of the state when it reaches the task's version.
    Digest(DigestTask),
    /// Apply these entries, which follow the earlier ones.
    Apply(Vec<Arc<Entry>>),
    /// Store a chunk of a snapshot beside the state.
    WriteChunk(SnapshotChunk),
    /// Replace the state with the snapshot.
    Install(EntryId),
    /// Move the applied entries into the database.
    MoveToDatabase,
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

/// Applies entries in order, either directly or in its thread. The queue needs no bound: the replica accepts
/// no more entries than its backlog permits, and one chunk of a snapshot at a time.
#[derive(Debug)]
pub(crate) struct Applier {
    state: State,
    observer: Option<Arc<dyn ApplyObserver>>,
    jobs: Sender<Job>,
    /// The number of unfinished jobs of the thread. As long as there are any, no entries are applied
    /// directly.
    unfinished: Arc<AtomicUsize>,
    thread: JoinHandle<()>,
    _background: BackgroundThreads,
}

impl Applier {
    /// Starts the thread. It sends its results to `done`.
    pub(crate) fn start(
        state: State,
        done: UnboundedSender<Done>,
        observer: Option<Arc<dyn ApplyObserver>>,
    ) -> std::io::Result<Self> {
        let (jobs, queue) = channel();
        let unfinished = Arc::new(AtomicUsize::new(0));
        let worker = Worker {
            state: state.clone(),
            observer: observer.clone(),
            done,
            unfinished: Arc::clone(&unfinished),
            taken: 0,
            seen: EntryId::ZERO,
            moved_at: Instant::now(),
            is_collecting: false,
            staging: None,
            digest: None,
            is_broken: false,
        };
        let thread =
            std::thread::Builder::new().name("applier".to_owned()).spawn(move || worker.run(&queue))?;
        let background = BackgroundThreads::start(state.clone())?;
        Ok(Self { state, observer, jobs, unfinished, thread, _background: background })
    }

    /// Queues a job.
    pub(crate) fn submit(&self, job: Job) {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
        if self.jobs.send(job).is_err() {
            die("the thread that applies entries has stopped");
        }
    }

    /// Applies entries, which follow the earlier ones. Returns the last one's version if that is done.
    /// Otherwise, a later [`Done`] reports it.
    pub(crate) fn apply(&self, entries: Vec<Arc<Entry>>) -> Option<Version> {
        let last = entries.last()?.id.version;
        let bytes: usize = entries.iter().map(|entry| footprint(entry)).sum();
        if bytes > DIRECT_APPLY_BYTES || self.unfinished.load(Ordering::Acquire) > 0 {
            self.submit(Job::Apply(entries));
            return None;
        }
        let is_much = self.state.gather(&entries);
        self.observer.iter().for_each(|observer| observer.applied(&entries));
        if is_much {
            self.submit(Job::MoveToDatabase);
        }
        Some(last)
    }

    /// Finishes all queued jobs, makes the state durable, and ends the thread. Blocks.
    pub(crate) fn close(self) {
        self.submit(Job::Persist);
        drop(self.jobs);
        if self.thread.join().is_err() {
            die("the thread that applies entries has failed");
        }
    }
}

struct Worker {
    state: State,
    observer: Option<Arc<dyn ApplyObserver>>,
    done: UnboundedSender<Done>,
    unfinished: Arc<AtomicUsize>,
    /// Jobs that were taken from the queue since `unfinished` was last updated.
    taken: usize,
    /// The last applied entry when the thread was last idle.
    seen: EntryId,
    moved_at: Instant,
    /// Whether there is more space of replaced values to free.
    is_collecting: bool,
    staging: Option<Staging>,
    digest: Option<DigestTask>,
    /// Whether no more entries can be applied, because the state is damaged. Another state has to replace it.
    is_broken: bool,
}

impl Worker {
    fn run(mut self, queue: &Receiver<Job>) {
        let mut next = self.wait(queue);
        while let Some(job) = next.take() {
            match job {
                Job::Digest(task) => {
                    self.digest = Some(task);
                    self.hand_out_view();
                }
                Job::Apply(entries) => next = self.apply(entries, queue),
                Job::WriteChunk(chunk) => self.write_chunk(&chunk),
                Job::Install(snapshot) => self.install(snapshot),
                Job::MoveToDatabase => drop(self.move_to_database()),
                Job::Persist => self.persist(),
            }
            if next.is_none() {
                next = self.wait(queue);
            }
        }
    }

    /// Waits for a job; `None` if there will be no more.
    fn wait(&mut self, queue: &Receiver<Job>) -> Option<Job> {
        // A digest needs the state after a later entry, and a broken state accepts no entries.
        if self.digest.is_none() && !self.is_broken {
            self.unfinished.fetch_sub(std::mem::take(&mut self.taken), Ordering::Release);
        }
        loop {
            match queue.recv_timeout(if self.is_collecting { VALUE_GC_PAUSE } else { IDLE_BEFORE_MOVE }) {
                Ok(job) => {
                    // Under load, each move frees space in proportion to what it writes.
                    self.is_collecting &= !matches!(job, Job::Apply(_) | Job::MoveToDatabase);
                    self.taken += 1;
                    return Some(job);
                }
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {
                    let applied = self.state.applied();
                    let is_idle = std::mem::replace(&mut self.seen, applied) == applied;
                    if (is_idle && !self.is_collecting) || self.moved_at.elapsed() > MAX_TIME_BEFORE_MOVE {
                        self.is_collecting = self.move_to_database();
                    } else if self.is_collecting {
                        self.is_collecting = self.maintain(State::clean);
                    }
                }
            }
        }
    }

    /// Returns whether there is more space of replaced values to free.
    fn move_to_database(&mut self) -> bool {
        self.moved_at = Instant::now();
        self.maintain(State::move_to_database)
    }

    /// Runs `work` unless the state is broken. Returns `false` if it did not run, or failed.
    fn maintain(&mut self, work: fn(&State) -> Result<bool, ApplyError>) -> bool {
        !self.is_broken
            && work(&self.state).unwrap_or_else(|error| {
                self.failed(&error.to_string(), error.cause());
                false
            })
    }

    /// Applies entries together with those queued behind them. Returns the next job, if one was taken from
    /// the queue.
    fn apply(&mut self, mut entries: Vec<Arc<Entry>>, queue: &Receiver<Job>) -> Option<Job> {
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
            |task: &DigestTask| entries.iter().position(|entry| entry.id.version == task.compare.version);
        let upto = self.digest.as_ref().and_then(position).map_or(0, |at| at + 1);
        let (before, after) = entries.split_at(upto);
        self.apply_all(before);
        self.hand_out_view();
        self.apply_all(after);
        next
    }

    /// Applies entries a few at a time, because readers of the state, among them the owner, wait while
    /// entries are applied.
    fn apply_all(&mut self, mut entries: &[Arc<Entry>]) {
        while !self.is_broken && !entries.is_empty() {
            let (some, others) = entries.split_at(few(entries));
            let notify = || self.observer.iter().for_each(|observer| observer.applied(some));
            match self.state.apply_and_notify(some, notify) {
                Ok(()) => self.report(Done::Applied(some[some.len() - 1].id.version)),
                Err(error) => self.failed(&error.to_string(), error.cause()),
            }
            entries = others;
        }
    }

    fn persist(&mut self) {
        let mut persisted = None;
        if !self.is_broken {
            let result = match self.state.persist() {
                Err(PersistError::NoSpace) => self.state.persist_stored(),
                result => result,
            };
            match result {
                Ok(upto) => persisted = Some(upto),
                Err(PersistError::NoSpace) => {}
                Err(error) => self.failed(&error.to_string(), error.cause()),
            }
        }
        self.report(Done::StatePersisted(persisted));
    }

    /// No more entries can be applied to this state. If the reason is damage, the leader's state can replace
    /// it.
    fn failed(&mut self, error: &str, cause: Cause) {
        self.is_broken = true;
        // The worker may have been idle. Until the state is replaced, nothing may be applied directly either.
        self.taken += 1;
        self.unfinished.fetch_add(1, Ordering::Relaxed);
        let what = match cause {
            Cause::Damage => Some(error.to_owned()),
            Cause::Earlier => self.state.find_damage().ok().flatten(),
            Cause::NoSpace | Cause::Disk => None,
        };
        match what {
            Some(what) => self.report(Done::StateBroken { database: self.state.database(), what }),
            None => die(error),
        }
    }

    /// Hands out a view of the state for the wanted digest, if the state is at the right version.
    fn hand_out_view(&mut self) {
        let applied = self.state.applied().version;
        let Some(task) = self.digest.take_if(|task| task.compare.version <= applied) else { return };
        if task.compare.version == applied && !self.is_broken {
            match self.state.view() {
                // The state is not compared while a part of it is only in memory.
                Ok(view) if view.has_recent() => {}
                Ok(view) => self.report(Done::StateAt { task, view }),
                Err(error) => self.failed(&error.to_string(), error.cause()),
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
        if let Err(error) = staging.install() {
            die(&format!("the snapshot of {snapshot} cannot be installed: {error}"));
        }
        self.is_broken = false;
        self.observer.iter().for_each(|observer| observer.installed(snapshot));
        self.report(Done::Installed { snapshot });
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

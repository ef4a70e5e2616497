//! The thread that moves the write buffer into the database, maintains that, and makes it durable. Entries continue
//! to be applied meanwhile, so neither reads nor events wait for the disk.
//!
//! Each task names the entry up to which it moves. So it never takes the database past the entry of a digest that
//! is queued behind it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kvd_state::{Cause, PersistError, Staging, State};
use quorumkv_protocol::{EntryId, LogIndex};
use quorumkv_replica::DigestTask;
use quorumkv_server::threads::spawn_essential;
use tokio::sync::mpsc::UnboundedSender;

use crate::fatal::{DIRECTORY_GONE_ADVICE, die};
use crate::shared::Done;

/// If nothing was applied for this long, the entries in memory are moved to the database. So the directory of
/// an idle node has everything that the node knows to be committed.
const IDLE_BEFORE_MOVE: Duration = Duration::from_millis(500);

/// While entries trickle in, they are moved to the database this often, so that deletes free space.
const MAX_TIME_BEFORE_MOVE: Duration = Duration::from_secs(10);

/// The same with history. Every change then reaches the database anyway, so waiting would only take memory.
const MAX_TIME_WITH_HISTORY: Duration = Duration::from_secs(1);

/// The pause between two steps of maintenance, while there are no tasks.
const CLEANING_PAUSE: Duration = Duration::from_millis(20);

/// A task for the thread. Tasks are done in order.
#[derive(Debug)]
pub(super) enum Task {
    /// Move the entries up to this index into the database.
    Move(LogIndex),
    /// Make the state durable up to this entry.
    Persist(EntryId),
    /// Send a view of the state at the task's index, at which the write buffer is [sealed](State::seal).
    Digest(DigestTask),
    /// Replace the state with a snapshot.
    Install(Box<Staging>),
    /// Drop this sender.
    Barrier(Sender<()>),
}

/// A handle to the thread, which ends with the last handle. The queue needs no bound: there is one task of each
/// kind at a time, and a few digests.
#[derive(Clone, Debug)]
pub(super) struct Flusher {
    tasks: Sender<Task>,
    flags: Arc<Flags>,
}

#[derive(Debug, Default)]
struct Flags {
    /// Whether a [`Task::Move`] is queued or running.
    is_moving: AtomicBool,
    is_broken: AtomicBool,
    /// Whether the last move has failed at a read.
    is_blocked: AtomicBool,
}

impl Flusher {
    /// Starts the thread. It sends its results to `done`.
    pub(super) fn start(
        state: State,
        done: UnboundedSender<Done>,
    ) -> std::io::Result<(Self, JoinHandle<()>)> {
        let ((tasks, queue), flags) = (channel(), Arc::<Flags>::default());
        let worker =
            Worker { state, done, flags: Arc::clone(&flags), moved_at: Instant::now(), is_cleaning: false };
        let thread = spawn_essential("kvd", "flusher", move || worker.run(&queue))?;
        Ok((Self { tasks, flags }, thread))
    }

    pub(super) fn submit(&self, task: Task) {
        if self.tasks.send(task).is_err() {
            die("the thread that writes the state has stopped");
        }
    }

    /// Has the entries up to this index moved, unless a move is under way.
    pub(super) fn request_move(&self, upto: LogIndex) {
        if !self.flags.is_moving.swap(true, Ordering::Relaxed) {
            self.submit(Task::Move(upto));
        }
    }

    /// Waits until the tasks that are queued now are done.
    pub(super) fn wait(&self) {
        let (barrier, reached) = channel();
        self.submit(Task::Barrier(barrier));
        let _ = reached.recv();
    }

    /// Whether no more entries may be applied for now, because those in memory cannot be moved.
    pub(super) fn is_halted(&self) -> bool {
        self.flags.is_broken.load(Ordering::Acquire) || self.flags.is_blocked.load(Ordering::Acquire)
    }
}

/// What has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// A move. It is the last resort if it has [tolerated damage](State::tolerate_damage).
    Move {
        is_last_resort: bool,
    },
    Maintenance,
}

struct Worker {
    state: State,
    done: UnboundedSender<Done>,
    flags: Arc<Flags>,
    moved_at: Instant,
    /// Whether more maintenance is due.
    is_cleaning: bool,
}

impl Worker {
    fn run(mut self, queue: &Receiver<Task>) {
        loop {
            let before = self.state.applied();
            match queue.recv_timeout(if self.is_cleaning { CLEANING_PAUSE } else { IDLE_BEFORE_MOVE }) {
                Ok(task) => self.execute(task),
                Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {
                    let is_idle = self.state.applied() == before;
                    let has_history = self.state.settings().history.is_some();
                    let max_time =
                        if has_history && !is_idle { MAX_TIME_WITH_HISTORY } else { MAX_TIME_BEFORE_MOVE };
                    if (is_idle && !self.is_cleaning) || self.moved_at.elapsed() > max_time {
                        self.is_cleaning = self.move_upto(before.index);
                    } else {
                        self.is_cleaning = self.clean();
                    }
                }
            }
        }
    }

    fn execute(&mut self, task: Task) {
        match task {
            Task::Move(upto) => {
                self.is_cleaning = self.move_upto(upto);
                self.flags.is_moving.store(false, Ordering::Relaxed);
            }
            Task::Persist(upto) => {
                self.persist(upto);
                // With a short log, this may be the only kind of task for a long time.
                self.is_cleaning = self.clean();
            }
            Task::Digest(task) => self.hand_out_view(task),
            Task::Install(staging) => {
                let snapshot = staging.identity();
                if let Err(error) = staging.install() {
                    die(&format!("the snapshot of {snapshot} cannot be installed: {error}"));
                }
                self.flags.is_blocked.store(false, Ordering::Release);
                self.flags.is_broken.store(false, Ordering::Release);
            }
            Task::Barrier(barrier) => drop(barrier),
        }
    }

    fn is_broken(&self) -> bool {
        self.flags.is_broken.load(Ordering::Relaxed)
    }

    /// Returns whether more maintenance is due.
    fn move_upto(&mut self, upto: LogIndex) -> bool {
        self.moved_at = Instant::now();
        if self.is_broken() {
            return false;
        }
        let work = self.move_work();
        if let Err(error) = self.state.flush_upto(upto) {
            self.failed(work, &error.to_string(), error.cause());
            return false;
        }
        self.flags.is_blocked.store(false, Ordering::Release);
        self.clean()
    }

    fn move_work(&self) -> Work {
        Work::Move { is_last_resort: self.state.tolerates_damage() }
    }

    /// Returns whether more maintenance is due; `false` if it did not run, or failed.
    fn clean(&self) -> bool {
        !self.is_broken()
            && self.state.clean().unwrap_or_else(|error| {
                self.failed(Work::Maintenance, &error.to_string(), error.cause());
                false
            })
    }

    fn persist(&self, upto: EntryId) {
        let (mut persisted, work) = (None, self.move_work());
        if !self.is_broken() {
            let result = match self.state.persist_upto(upto.index) {
                Ok(()) => Ok(upto),
                Err(PersistError::NoSpace) => self.state.persist_stored(),
                Err(error) => Err(error),
            };
            match result {
                // The replica may not know yet that later entries are applied.
                Ok(stored) => persisted = Some(if stored.index < upto.index { stored } else { upto }),
                Err(PersistError::NoSpace) => {}
                Err(error) => self.failed(work, &error.to_string(), error.cause()),
            }
        }
        self.report(Done::StatePersisted(persisted));
    }

    fn hand_out_view(&self, task: DigestTask) {
        if self.is_broken() {
            return;
        }
        let work = self.move_work();
        match self.state.view_at(task.compare.index) {
            Ok(Some(view)) => self.report(Done::StateAt { task, view }),
            // This node takes no part in the round.
            Ok(None) => {}
            Err(error) => self.failed(work, &error.to_string(), error.cause()),
        }
    }

    /// Work that has failed at a read changes nothing, and is retried: maintenance goes around damage, and a move waits
    /// until the disk works or the damage is tolerated. If neither can help, another state has to replace this one.
    fn failed(&self, work: Work, error: &str, cause: Cause) {
        if self.state.disk_bytes().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
            die(&format!("the data directory is gone ({error}); {DIRECTORY_GONE_ADVICE}"));
        }
        let (database, what) = (self.state.database(), error.to_owned());
        let is_hopeless = work == Work::Move { is_last_resort: true } || self.state.faults().is_inconsistent;
        match cause {
            Cause::Damage if is_hopeless => {
                self.flags.is_broken.store(true, Ordering::Release);
                return self.report(Done::StateBroken { database, what });
            }
            Cause::Damage => self.report(Done::StateDamaged { database, what }),
            // The owner finds that among the state's faults.
            Cause::Unreadable => {}
            Cause::NoSpace | Cause::Disk => die(error),
        }
        if work != Work::Maintenance {
            self.flags.is_blocked.store(true, Ordering::Release);
        }
    }

    fn report(&self, done: Done) {
        // The owner stops only when the process is about to exit.
        let _ = self.done.send(done);
    }
}

//! A model of a database: transactions, a non-transactional sequence, and crashes that lose commits.

use std::collections::{BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use fastrand::Rng;
use quorumkv_sequel::core::request::{Request, Work};
use quorumkv_sequel::core::{ANYWHERE, Done, Failure, Moment, Outcome, Progress, Reply, Step};
use quorumkv_sequel::sql::Statement;
use quorumkv_sequel::wire::command_complete;

use super::changes;
use super::content::{Changes, CommitMetadata, Content, Ran};

/// How far a sequence may jump ahead in a crash, as PostgreSQL's do.
const JUMP: i64 = 32;

/// The text of every error that is a database's own.
pub(super) const FAULT: &str = "something is wrong here";

/// A fault that hits some steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mishap {
    /// This step fails, on this database only.
    Error(usize, &'static str),
    /// The database crashes before this step.
    Crash(usize),
    /// The connection breaks before this step. The database may still execute the rest.
    Cut(usize),
    /// The connection breaks after the last step, and the response is lost.
    Unheard,
}

pub(super) struct Database {
    pub(super) content: Content,
    /// The content on disk, and the commits after it.
    synced: Content,
    unsynced: VecDeque<Changes>,
    /// The current value of the sequence, committed or not.
    sequence: i64,
    transaction: Option<Transaction>,
    /// A transaction whose client has disconnected, and which may still commit.
    orphan: Option<Transaction>,
    /// The transaction whose session is writing in its turn.
    session: Option<u64>,
    /// Counts its crashes.
    pub(super) epoch: u64,
    /// Whether it runs.
    pub(super) is_up: bool,
    /// Commits that were lost in crashes.
    pub(super) lost: u64,
    /// The requests among the next steps that change no row, although they usually do.
    pub(super) deviations: BTreeSet<u64>,
}

#[derive(Default)]
struct Transaction {
    changes: Changes,
    durable: bool,
    /// Whether a step has failed, so that the transaction accepts only a rollback.
    failed: bool,
    /// How much was added when the last request began.
    savepoint: usize,
    /// Whether a request can be rolled back alone.
    savepoints: bool,
    /// Whether it has locked out the sessions of turns.
    has_evicted: bool,
    /// Whether it executes the writes of this server's turn.
    executes: bool,
}

impl Database {
    pub(super) fn new(first: u64) -> Self {
        let content = Content::new(first);
        Self {
            synced: content.clone(),
            content,
            unsynced: VecDeque::new(),
            sequence: 0,
            transaction: None,
            orphan: None,
            session: None,
            epoch: 0,
            is_up: true,
            lost: 0,
            deviations: BTreeSet::new(),
        }
    }

    /// The position that is sure to survive a crash.
    pub(super) const fn durable(&self) -> u64 {
        self.synced.progress.position
    }

    /// Whether the session of this transaction may write: it is not evicted, and the database is still before its turn.
    pub(super) fn fence(&mut self, id: u64, time: i64, is_first: bool) -> bool {
        let is_locked =
            |transaction: &Transaction| transaction.has_evicted || transaction.changes.noted.is_some();
        let is_free = !self.transaction.iter().chain(&self.orphan).any(is_locked);
        if is_first && is_free && self.is_up && self.content.progress.time == time {
            self.session = Some(id);
        }
        self.session == Some(id)
    }

    /// Whether the sequence has its committed value.
    pub(super) const fn is_restored(&self) -> bool {
        self.sequence == self.content.sequence
    }

    /// That session draws a number.
    pub(super) const fn draw(&mut self) -> i64 {
        self.sequence += 1;
        self.sequence
    }

    /// That session commits.
    pub(super) fn commit_session(&mut self, mut changes: Changes, progress: Progress) -> Changes {
        (self.session, changes.noted) = (None, Some(CommitMetadata { progress, sequence: self.sequence }));
        self.commit(Transaction { changes, ..Transaction::default() })
    }

    /// That session rolls back.
    pub(super) const fn end_session(&mut self) {
        self.session = None;
    }

    /// Drops the connection and rolls back its transaction. With `commit_in_flight`, a commit is in flight and may
    /// still complete.
    pub(super) fn disconnect(&mut self, commit_in_flight: bool) {
        let left = self.transaction.take().filter(|left| left.changes.noted.is_some() && !left.failed);
        if commit_in_flight && left.is_some() {
            self.orphan = left;
        }
    }

    /// Commits or aborts the orphaned transaction.
    pub(super) fn end_orphan(&mut self, commits: bool) -> Option<Changes> {
        let orphan = self.orphan.take().filter(|_| commits)?;
        Some(self.commit(orphan))
    }

    pub(super) fn crash(&mut self, rng: &mut Rng) {
        self.transaction = None;
        self.orphan = None;
        (self.is_up, self.session, self.epoch) = (false, None, self.epoch + 1);
        let survivors = rng.usize(0..=self.unsynced.len());
        self.lost += u64::try_from(self.unsynced.len() - survivors).expect("there are few");
        for changes in self.unsynced.drain(..).take(survivors) {
            self.synced.apply(&changes);
        }
        self.content = self.synced.clone();
        self.sequence = rng.i64(self.synced.sequence..=self.sequence.max(self.synced.sequence) + JUMP);
    }

    fn commit(&mut self, transaction: Transaction) -> Changes {
        let Transaction { changes, durable, .. } = transaction;
        self.content.apply(&changes);
        self.unsynced.push_back(changes.clone());
        if durable {
            self.sync();
        }
        changes
    }

    pub(super) fn sync(&mut self) {
        self.unsynced.drain(..).for_each(|changes| self.synced.apply(&changes));
    }

    /// Executes steps up to the first that fails. `committed` receives the changes of each commit.
    pub(super) fn run(
        &mut self,
        steps: Vec<Step>,
        mishap: Option<Mishap>,
        rng: &mut Rng,
        mut committed: impl FnMut(&Content, &Changes),
    ) -> Outcome {
        let mut results = Vec::new();
        let commits = steps.contains(&Step::Commit);
        for (index, step) in steps.into_iter().enumerate() {
            let failure = match mishap {
                Some(Mishap::Crash(at)) if at == index => {
                    self.crash(rng);
                    Some(Failure::Lost("the database has crashed".to_owned()))
                }
                Some(Mishap::Cut(at)) if at == index => {
                    self.disconnect(commits && rng.bool());
                    Some(Failure::Lost("the connection is cut".to_owned()))
                }
                Some(Mishap::Error(at, code)) if at == index && step != Step::Rollback => {
                    match &mut self.transaction {
                        Some(transaction) if step != Step::Commit => {
                            (transaction.failed, transaction.savepoint) =
                                (true, transaction.changes.added.len());
                        }
                        transaction => *transaction = None,
                    }
                    Some(error(code))
                }
                _ => self.step(step, rng, &mut results, &mut committed).err(),
            };
            if failure.is_some() {
                return Outcome { steps: index, results, failure };
            }
        }
        if mishap == Some(Mishap::Unheard) {
            self.disconnect(commits && rng.bool());
            let failure = Some(Failure::Lost("there is no answer".to_owned()));
            return Outcome { steps: 0, results: Vec::new(), failure };
        }
        Outcome { steps: 0, results, failure: None }
    }

    fn step(
        &mut self,
        step: Step,
        rng: &mut Rng,
        results: &mut Vec<Done>,
        committed: &mut impl FnMut(&Content, &Changes),
    ) -> Result<(), Failure> {
        if let Step::Begin { durable, restore, evicts, executes, savepoints } = step {
            assert!(self.transaction.is_none(), "a transaction begins within another");
            let has_evicted = evicts.is_some();
            self.transaction =
                Some(Transaction { durable, savepoints, has_evicted, executes, ..Transaction::default() });
            if let Some(previous) = evicts {
                self.session = None;
                self.lock_position(previous, rng, committed)?;
            }
            if restore {
                self.sequence = self.content.sequence;
            }
            return Ok(());
        }
        if step == Step::Rollback {
            self.transaction = None;
            return Ok(());
        }
        let transaction = self.transaction.as_mut().expect("there is a transaction");
        assert_eq!(transaction.failed, step == Step::Undo, "only what has failed is undone: {step:?}");
        match step {
            Step::Recall { name, .. } => {
                results.push(Done::Recalled(self.content.names.get(&name).cloned()));
            }
            Step::KeepDraws => {}
            Step::Collect { named, for_older_servers } => {
                let collected =
                    changes::collect(&transaction.changes, &named, self.sequence, for_older_servers);
                results.push(Done::Collected(Box::new(collected)));
            }
            Step::Execute { request, moment, .. } if request_id(&request).is_none() => {
                let reply = changes::apply(&request, moment, &mut transaction.changes, &mut self.sequence);
                results.push(Done::Executed(reply));
            }
            Step::Execute { request, moment, wanted } => {
                let ran = self.execute(&request.statements()[0], moment, rng);
                let text = if ran.failed { "duplicate key".to_owned() } else { ran.value.to_string() };
                let mut frames = if wanted || ran.failed { vec![Bytes::from(text)] } else { Vec::new() };
                if !ran.failed {
                    // With the value, an outcome also shows the effect of earlier writes that have deviated.
                    let mut out = BytesMut::new();
                    command_complete(&mut out, &tag(ran.id, !self.deviations.contains(&ran.id), ran.value));
                    frames.push(out.freeze());
                }
                let reply = Reply { failed: ran.failed, frames };
                if ran.failed {
                    // Some requests fail with an error that could also be a local fault.
                    let code = if ran.id.is_multiple_of(8) { "42501" } else { "23505" };
                    let (code, message) = (code.to_owned(), "duplicate key".to_owned());
                    return Err(Failure::Error { code, message, reply });
                }
                results.push(Done::Executed(reply));
            }
            Step::Undo => {
                assert!(transaction.savepoints, "there is nothing to go back to");
                transaction.changes.added.truncate(transaction.savepoint);
                transaction.failed = false;
            }
            Step::Finish { previous, progress, named } => {
                let sequence = self.sequence;
                transaction.changes.named.extend(named);
                transaction.changes.noted = Some(CommitMetadata { progress, sequence });
                self.lock_position(previous, rng, committed)?;
            }
            Step::Commit => {
                let transaction = self.transaction.take().expect("there is one");
                let changes = self.commit(transaction);
                committed(&self.content, &changes);
            }
            Step::Begin { .. } | Step::Rollback => unreachable!("they were done before"),
        }
        Ok(())
    }

    /// Waits for an orphan, which has locked the position, and then checks that.
    fn lock_position(
        &mut self,
        previous: u64,
        rng: &mut Rng,
        committed: &mut impl FnMut(&Content, &Changes),
    ) -> Result<(), Failure> {
        if let Some(changes) = self.end_orphan(rng.bool()) {
            committed(&self.content, &changes);
        }
        if previous != ANYWHERE && previous != self.content.progress.position {
            self.transaction = None;
            return Err(Failure::Misplaced);
        }
        Ok(())
    }

    /// Executes `insert ID`, `add ID COUNTER AMOUNT` or `fail ID`.
    fn execute(&mut self, statement: &Statement, mut moment: Moment, rng: &mut Rng) -> Ran {
        let transaction = self.transaction.as_mut().expect("there is a transaction");
        transaction.savepoint = transaction.changes.added.len();
        let mut words = statement.sql.split(' ');
        let verb = words.next().expect("there is a verb");
        let mut next = || words.next().and_then(|word| word.parse::<i64>().ok());
        let id = next().and_then(|id| u64::try_from(id).ok()).expect("there is an id");
        let mut value = if verb == "add" {
            let counter =
                next().and_then(|counter| usize::try_from(counter).ok()).expect("there is a counter");
            let amount = next().expect("there is an amount");
            transaction.changes.added.push((counter, if self.deviations.contains(&id) { 0 } else { amount }));
            let added = transaction.changes.added.iter().filter(|(added, _)| *added == counter);
            self.content.counters[counter] + added.map(|(_, amount)| amount).sum::<i64>()
        } else {
            self.sequence += 1;
            self.sequence
        };
        if transaction.executes {
            // No other execution would have this result.
            (value, moment.seed) = (value + (rng.i64(1..1_000) << 32), 0);
        }
        let failed = verb == "fail";
        if failed {
            // Its earlier changes are rolled back, except for the sequence.
            transaction.changes.added.push((0, 1));
            transaction.failed = true;
        }
        let ran = Ran { id, moment, value, failed };
        transaction.changes.ran.push(ran);
        ran
    }
}

fn error(code: &str) -> Failure {
    let message = FAULT.to_owned();
    let reply = Reply { failed: true, frames: vec![Bytes::from(message.clone())] };
    Failure::Error { code: code.to_owned(), message, reply }
}

/// The command tag of a write.
fn tag(id: u64, has_row: bool, value: i64) -> String {
    format!("ROWS {id} {} {value}", u8::from(has_row))
}

/// The number of a write that a client has sent in one message.
pub(super) fn request_id(request: &Request) -> Option<u64> {
    let (Work::Statements(statements) | Work::Write { statements, .. }) = &request.work else { return None };
    Some(statements[0].sql.split(' ').nth(1).and_then(|id| id.parse().ok()).expect("there is an id"))
}

//! Applies every request to the database exactly once, in log order.
//!
//! A transaction contains whole batches. It asserts the database's previous position, which detects a
//! database that lost commits in a crash or that another server writes to. So nothing is executed twice or
//! skipped.
//!
//! `failures` handles failed steps, `overdue` long-running writes, `turns` the turns of all servers, `holding` and
//! `executing` those of this one, and `verification` decides when a write of 0.3.0 may commit.

mod executing;
mod failures;
mod holding;
mod overdue;
mod turns;
mod verification;

use std::collections::{BTreeMap, VecDeque};

use quorumkv_mutants::mutant;

use super::outcomes::Records;
use super::reader::Entry;
use super::sequencer::Sequencer;
use super::transaction::Transaction;
use super::writes::Writes;
use super::{Answer, Failure, Hold, Moment, Outcome, Output, Progress, Reply};
use crate::core::request::{Batch, MAX_REQUESTS};
use turns::Turns;

/// The capacity of the apply queue. Further entries wait in the reader, which applies backpressure.
const MAX_QUEUED_ENTRIES: usize = 256;

/// How long a commit may remain unsynced, in microseconds.
const SYNC_AFTER: i64 = 1_000_000;

/// The initial backoff after a fault, in microseconds. It doubles up to the maximum.
const PAUSE: i64 = 100_000;
const MAX_PAUSE: i64 = 5_000_000;

/// The number of consecutive failures after which the server reports itself as stuck.
const FAILURES_UNTIL_STUCK: u32 = 4;

/// The number of consecutive failures after which the connection is reopened, since it may be the cause.
const REOPEN_AFTER: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct Applier {
    state: State,
    /// The position that the database has committed, as far as this server knows.
    stored: u64,
    /// This server's progress. It may be ahead of `stored` by entries that needed no database work.
    progress: Progress,
    /// The last batch of each sender that is not stored yet, because it needed no database work.
    unstored: BTreeMap<u64, u64>,
    queue: VecDeque<Entry>,
    /// The position up to which the database is durable, and the time of that sync.
    durable: u64,
    synced_at: i64,
    /// Whether sequences may have advanced without a commit.
    restore: bool,
    /// The logical time of the last grant, or of the opening, before which another process may have granted a turn.
    /// Until the time advances, the session of that turn passes its fence.
    granted_fence: i64,
    /// The number of further transactions that have savepoints.
    savepoint_transactions: u32,
    /// The transaction whose commit is in doubt.
    in_doubt: Option<Transaction>,
    failures: u32,
    /// The end of the failed transaction. Up to there, batches are executed one at a time, so that those
    /// before the failing one commit.
    isolate_until: u64,
    trouble: Option<String>,
    /// Up to this position, batches are also executed one at a time, because they are slow.
    slow_until: u64,
    /// The time of the last interrupt.
    interrupted_at: i64,
    hold: Option<Hold>,
    /// Whether a queued batch may have been removed from the log.
    is_stale: bool,
    pub(super) records: Records,
    pub(super) turns: Turns,
    pub(super) writes: Writes,
    /// Whether a server of 0.3.0 has to apply the changes of this one.
    pub(super) has_older_servers: bool,
    /// The position of a batch whose local outcome differs from the recorded one.
    diverged: Option<u64>,
}

#[derive(Debug)]
enum State {
    /// The database has to be opened at this time.
    Closed(i64),
    Opening,
    Idle,
    Running(Box<Transaction>),
    /// A request has failed, and a ballot determines whether it fails on the other servers too.
    Consulting {
        transaction: Box<Transaction>,
        reason: String,
        code: String,
        reply: Reply,
    },
    /// A transaction is ready to commit, and has been waiting for its records or its decision since this time.
    Verifying {
        transaction: Box<Transaction>,
        since: i64,
    },
    /// A transaction is being rolled back; the next begins at this time.
    Undoing(i64),
    BackingOff(i64),
}

impl Default for State {
    fn default() -> Self {
        Self::Closed(i64::MIN)
    }
}

impl Applier {
    pub(super) const fn position(&self) -> u64 {
        self.progress.position
    }

    pub(super) const fn durable(&self) -> u64 {
        self.durable
    }

    pub(super) const fn diverged(&self) -> Option<u64> {
        self.diverged
    }

    pub(super) const fn is_open(&self) -> bool {
        !matches!(self.state, State::Closed(_) | State::Opening)
    }

    /// Whether the database has failed repeatedly.
    pub(super) const fn is_stuck(&self) -> bool {
        self.failures >= FAILURES_UNTIL_STUCK
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.is_open() && self.queue.len() < MAX_QUEUED_ENTRIES
    }

    pub(super) fn trouble(&self, now: i64) -> Option<String> {
        let reason = self.overdue(now).or(self.trouble.as_deref())?;
        Some(format!("stuck at position {}: {reason}", self.progress.position))
    }

    pub(super) fn push(&mut self, entry: Entry, sequencer: &mut Sequencer, outputs: &mut Vec<Output>) {
        // This cannot wait until the entry is passed, which may happen in a commit whose response is lost.
        if entry.batch.is_none() {
            sequencer.removed(entry.position, outputs);
        }
        self.prefetch(&entry, sequencer, outputs);
        self.queue.push_back(entry);
    }

    pub(super) fn opened(
        &mut self,
        now: i64,
        progress: Progress,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        // A delayed commit may still land. The next transaction then fails its position check, and the
        // database is reopened.
        if let Some(in_doubt) = self.in_doubt.take_if(|in_doubt| in_doubt.end.position <= progress.position)
            && in_doubt.end.position == progress.position
        {
            let in_doubt = mutant!(LostResultsAnswered => {
                let mut emptied = in_doubt;
                drop(emptied.replies());
                emptied
            }, else in_doubt);
            Self::answer(in_doubt, sequencer, outputs);
        }
        // The response to the commit that passed it may have been lost.
        self.diverged = self.diverged.filter(|position| progress.position <= *position);
        self.stored = progress.position;
        self.granted_fence = progress.time;
        self.progress = progress;
        self.unstored.clear();
        self.queue.clear();
        self.records.invalidate();
        self.is_stale = false;
        self.restore = true;
        self.durable = 0;
        self.synced_at = now - SYNC_AFTER;
        self.state = State::Idle;
    }

    pub(super) fn unopened(&mut self, now: i64, reason: String) {
        self.trouble = Some(reason);
        self.state = State::Closed(self.next_retry(now));
    }

    /// Counts a failure, and returns the time of the next retry.
    fn next_retry(&mut self, now: i64) -> i64 {
        let pause = (PAUSE << self.failures.min(10)).min(MAX_PAUSE);
        self.failures += 1;
        now + pause
    }

    /// Handles timers: opens the database, ends a backoff or interrupts a transaction.
    pub(super) fn wake(&mut self, now: i64, outputs: &mut Vec<Output>) {
        self.interrupt(now, outputs);
        self.interrupt_writes(now, outputs);
        if self.is_stale && self.is_idle() {
            self.state = State::Closed(now);
        }
        match self.state {
            State::Closed(at) if now >= at => {
                self.state = State::Opening;
                outputs.push(Output::Open);
            }
            State::BackingOff(until) if now >= until => self.state = State::Idle,
            _ => {}
        }
    }

    /// Whether a batch is new rather than a duplicate. A create whose response was lost is retried, so a
    /// batch may be in the log twice. Batches are never reordered, since each is created only after its
    /// predecessor is in the log.
    fn is_next(last: Option<&u64>, batch: &Batch) -> bool {
        let last = last.copied().unwrap_or(0);
        mutant!(RepeatedBatchRuns => batch.number >= last, else batch.number > last)
    }

    /// Skips entries that need no database work. Returns whether there were any.
    pub(super) fn skip_no_ops(&mut self, sequencer: &mut Sequencer, outputs: &mut Vec<Output>) -> bool {
        if !matches!(self.state, State::Idle) {
            return false;
        }
        let mut any = false;
        while let Some(entry) = self.queue.front() {
            if let Some(batch) = &entry.batch {
                let is_next = Self::is_next(self.progress.senders.get(&batch.sender), batch);
                if is_next && !batch.requests.iter().all(|request| request.is_barrier()) {
                    break;
                }
                if is_next {
                    self.progress.senders.insert(batch.sender, batch.number);
                    self.unstored.insert(batch.sender, batch.number);
                    for ticket in sequencer.executed(batch).into_iter().flatten() {
                        outputs.push(Output::Answer(ticket, Answer::Reply(Reply::default())));
                    }
                }
            }
            self.progress.position = entry.position + 1;
            self.queue.pop_front();
            any = true;
        }
        any
    }

    /// Whether a commit has to be synced now.
    fn must_sync(&self, now: i64) -> bool {
        // A stuck server needs a commit to recover, but forms no new batches, and the log may be empty.
        let is_stuck = mutant!(StuckOnEmptyLog => false, else self.is_stuck());
        now - self.synced_at >= SYNC_AFTER && (self.durable < self.progress.position || is_stuck)
    }

    /// Begins a transaction if there is work.
    pub(super) fn begin(&mut self, now: i64, sequencer: &Sequencer, outputs: &mut Vec<Output>) {
        let durable = now - self.synced_at >= SYNC_AFTER;
        let has_requests = !self.queue.is_empty() && !self.is_blocked_by_turn();
        if !matches!(self.state, State::Idle)
            || !(has_requests || self.must_sync(now) || self.must_restore())
            || self.holds(self.progress.position)
            || self.turns.held.as_ref().is_some_and(|held| held.has_session)
            // Without ZooKeeper, a write could not commit.
            || (has_requests && !sequencer.is_connected())
        {
            return;
        }
        let mut transaction = self.next_transaction(durable, sequencer);
        transaction.since = now;
        self.send_steps(Box::new(transaction), outputs);
    }

    /// Dequeues the entries for one transaction.
    fn next_transaction(&mut self, durable: bool, sequencer: &Sequencer) -> Transaction {
        let Progress { position, time, .. } = self.progress;
        let mut transaction = Transaction::new(
            Progress { position, time, senders: self.unstored.clone() },
            durable,
            self.savepoint_transactions > 0,
        );
        // A session whose turn was withdrawn or forgotten can still draw numbers, which this commit must not store.
        self.restore |= mutant!(AbortedSessionSurvives => false, else time == self.granted_fence);
        let most = if self.stored < self.isolate_until.max(self.slow_until) { 1 } else { MAX_REQUESTS };
        while let Some(entry) = self.queue.front().filter(|entry| !self.holds(entry.position)).cloned() {
            let batch = entry.batch.as_ref().filter(|batch| {
                let last = transaction.end.senders.get(&batch.sender);
                Self::is_next(last.or_else(|| self.progress.senders.get(&batch.sender)), batch)
            });
            let mut alone = false;
            if let Some(batch) = batch {
                alone = self.needs_own_transaction(batch, entry.position);
                let requests = transaction.requests();
                if requests > 0 && (requests + batch.requests.len() > most || alone) {
                    break;
                }
                if batch.turn().is_none() {
                    Self::add(batch, entry.position, &mut transaction, sequencer);
                } else if !self.add_turn(batch, entry.position, &mut transaction) {
                    break;
                }
            }
            let is_executed = batch.is_some();
            transaction.end.position = entry.position + 1;
            self.queue.pop_front();
            transaction.entries.push((entry, is_executed));
            if alone {
                break;
            }
        }
        transaction
    }

    /// Adds the requests of a batch. Only requests with database work advance the logical time, because it
    /// depends on the server whether the others are part of a transaction.
    fn add(batch: &Batch, position: u64, transaction: &mut Transaction, sequencer: &Sequencer) {
        let wanted = sequencer.is_local(batch);
        for (index, request) in (0_u64..).zip(&batch.requests) {
            if request.is_barrier() {
                mutant!(BarriersTakeTime => transaction.end.time += 1);
                continue;
            }
            let time = batch.time.max(transaction.end.time + 1);
            transaction.end.time = time;
            let seed = batch.seed.wrapping_add(index.wrapping_mul(0xd134_2543_de82_ef95));
            transaction.add(request, Moment { position, time, seed }, wanted);
        }
        transaction.end.senders.insert(batch.sender, batch.number);
    }

    fn send_steps(&mut self, mut transaction: Box<Transaction>, outputs: &mut Vec<Output>) {
        outputs.push(Output::Run(transaction.steps(self.stored, self.restore)));
        self.state = State::Running(transaction);
    }

    /// Handles the completion of some or all of the submitted steps.
    pub(super) fn ran(
        &mut self,
        now: i64,
        outcome: Outcome,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        match (std::mem::replace(&mut self.state, State::Idle), outcome.failure) {
            (State::Running(mut transaction), failure) => {
                outcome.results.into_iter().for_each(|done| transaction.take(done));
                match failure {
                    None if transaction.is_finishing() => {
                        self.committed(now, *transaction, sequencer, outputs);
                    }
                    None if transaction.is_prepared() => {
                        self.state = State::Verifying { transaction, since: now }
                    }
                    None => self.send_steps(transaction, outputs),
                    Some(failure) if transaction.own_turn.is_some() && !transaction.is_finishing() => {
                        self.write_failed(now, transaction, outcome.steps, failure, sequencer, outputs);
                    }
                    Some(failure) => self.failed(now, transaction, outcome.steps, failure, outputs),
                }
            }
            (State::Undoing(until), None) if self.failures >= REOPEN_AFTER => {
                self.state = State::Closed(until);
            }
            (State::Undoing(until), None) => self.state = State::BackingOff(until),
            (State::Undoing(until), Some(_)) => self.state = State::Closed(until),
            // The connection broke while idle.
            (
                State::Idle | State::BackingOff(_) | State::Consulting { .. } | State::Verifying { .. },
                Some(Failure::Lost(reason)),
            ) => {
                self.lost(now, reason);
            }
            (state, _) => self.state = state,
        }
    }

    fn committed(
        &mut self,
        now: i64,
        transaction: Transaction,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        let Progress { position, time, senders } = &transaction.end;
        self.stored = *position;
        (self.progress.position, self.progress.time) = (*position, *time);
        self.progress.senders.extend(senders);
        self.unstored.clear();
        self.restore = false;
        // After a long outage, a sync precedes every retry, and must not use up the savepoints that it needs.
        if transaction.requests() > 0 {
            self.savepoint_transactions = self.savepoint_transactions.saturating_sub(1);
        }
        self.in_doubt = None;
        self.records.advance(self.stored, outputs);
        self.diverged = self.diverged.filter(|position| self.stored <= *position);
        if self.stored >= self.isolate_until {
            (self.failures, self.trouble) = (0, None);
        }
        if mutant!(MemoryCountsAsDisk => true, else transaction.durable) {
            self.durable = self.stored;
            self.synced_at = now;
        }
        Self::answer(transaction, sequencer, outputs);
    }

    /// Sends the results to the waiting clients.
    fn answer(mut transaction: Transaction, sequencer: &mut Sequencer, outputs: &mut Vec<Output>) {
        let is_aborted_turn = transaction.is_aborted_turn;
        let mut replies = transaction.replies();
        for (entry, is_executed) in transaction.entries {
            let Some(batch) = entry.batch else { continue };
            if !is_executed {
                continue;
            }
            let mut tickets = sequencer.executed(&batch).into_iter();
            for request in &batch.requests {
                let reply = if request.is_barrier() { None } else { replies.next() };
                if let Some(ticket) = tickets.next().flatten() {
                    let answer = if is_aborted_turn {
                        Answer::NotOrdered("this server has reached the turn too late".to_owned())
                    } else {
                        Answer::Reply(reply.unwrap_or_default())
                    };
                    outputs.push(Output::Answer(ticket, answer));
                }
            }
        }
    }
}

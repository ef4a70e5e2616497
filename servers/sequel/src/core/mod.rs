//! The sans-IO core of a server: it appends requests to the log, reads the log in order, and applies each
//! request to the database exactly once.
//!
//! [`Core::handle`] takes an input and the current time, and returns outputs. `sequencer` appends requests as
//! znodes; `reader` delivers the znodes of all servers in order; `applier` groups them into transactions
//! (`transaction`). A write reserves a position (`turn`), by itself or with others (`writes`). Its server executes
//! it there, and the others apply its `changes`. The writes that 0.3.0 has ordered are executed by every server,
//! and committed if their outcomes match the recorded ones (`outcomes`, `ballot`).
//!
//! **A position** is the 64-bit index of a znode in the log, from 0. ZooKeeper's sequence number is its lower
//! half, which wraps.

mod applier;
pub mod ballot;
pub mod changes;
pub mod errors;
mod events;
pub mod locks;
pub mod numbering;
pub mod outcomes;
pub mod ownership;
mod reader;
mod replay;
pub mod request;
mod sequencer;
mod steps;
#[cfg(test)]
mod tests;
mod transaction;
pub mod trim;
pub mod turn;
pub mod verdict;
mod writes;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use serde::{Deserialize, Serialize};

pub use events::{Input, Output};
pub use steps::{DEDUPLICATION_WINDOW, Done, Failure, Moment, Named, Outcome, Step};
pub use transaction::ANYWHERE;

use applier::Applier;
use reader::Reader;
use replay::Replay;
use request::{Request, Work};
use sequencer::{AppendResult, Sequencer};
use turn::OpenTurn;

/// Identifies a client's request until it is answered.
pub type Ticket = u64;

/// The ticket of the barrier by which a server learns that it has caught up.
const OWN: Ticket = 0;

/// An operator's request that no server execute a batch, so that it can be removed from the log.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hold {
    /// The position of the batch.
    pub position: u64,
    /// Unique among all holds.
    pub id: u64,
}

/// A database's progress in the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    /// The next position to apply.
    pub position: u64,
    /// The highest request timestamp so far, in microseconds.
    pub time: i64,
    /// The last batch of each sender.
    pub senders: BTreeMap<u64, u64>,
}

/// The answer to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// The request was executed, with this result.
    Reply(Reply),
    /// The request was executed, and its result is lost.
    ResultLost,
    /// The request may or may not be executed.
    Unknown(String),
    /// The request will not be executed.
    NotOrdered(String),
}

/// The result of a request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reply {
    /// Whether the request failed, and so changed nothing.
    pub failed: bool,
    /// The response to each statement, in PostgreSQL's protocol.
    pub frames: Vec<Bytes>,
}

impl Reply {
    /// The result of a write that was not executed, because definitions have changed since it was classified.
    pub const OUTDATED: Self = Self { failed: true, frames: Vec::new() };
}

/// The maximum time between two calls, in microseconds. A larger step means that the wall clock was set.
const MAX_CLOCK_STEP: i64 = 1_000_000;

/// The state machine of one server.
#[derive(Debug)]
pub struct Core {
    /// The wall clock at the last call.
    wall: i64,
    /// A monotonic clock in microseconds, for backoffs and timeouts.
    clock: i64,
    sequencer: Sequencer,
    reader: Reader,
    applier: Applier,
    /// Whether clients are served.
    serving: bool,
    replay: Replay,
}

impl Core {
    /// Creates a core. `sender` must never have been used before.
    #[must_use]
    pub fn new(sender: u64) -> Self {
        Self {
            wall: 0,
            clock: 0,
            sequencer: Sequencer::new(sender),
            reader: Reader::default(),
            applier: Applier::default(),
            serving: false,
            replay: Replay::default(),
        }
    }

    /// The id of this process in its batches.
    #[must_use]
    pub const fn sender(&self) -> u64 {
        self.sequencer.sender()
    }

    /// The next position to apply.
    #[must_use]
    pub const fn position(&self) -> u64 {
        self.applier.position()
    }

    /// The position up to which the database is durable.
    #[must_use]
    pub const fn durable(&self) -> u64 {
        self.applier.durable()
    }

    /// Whether clients are served.
    #[must_use]
    pub const fn is_serving(&self) -> bool {
        self.serving
    }

    /// Why this server makes no progress, as a status message.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.reader.trouble().or_else(|| self.applier.trouble(self.clock))
    }

    /// The position of a batch whose local outcome differs from the recorded one.
    #[must_use]
    pub const fn diverged(&self) -> Option<u64> {
        self.applier.diverged()
    }

    /// The hold at which this server has stopped. It has not executed the batch, and rereads it before it
    /// does.
    #[must_use]
    pub fn held(&self) -> Option<Hold> {
        self.applier.held()
    }

    /// The turn that this server holds or waits for.
    #[must_use]
    pub fn open_turn(&self) -> Option<OpenTurn> {
        self.applier.open_turn(self.clock, &self.sequencer)
    }

    /// Whether a server of 0.3.0 is registered.
    #[must_use]
    pub const fn has_older_servers(&self) -> bool {
        self.applier.has_older_servers
    }

    /// Whether a request waits for the turn that this server holds.
    #[must_use]
    pub fn is_turn_contended(&self) -> bool {
        self.applier.is_turn_contended()
    }

    /// Handles an input, and returns the outputs. `wall` is the wall clock in microseconds.
    pub fn handle(&mut self, wall: i64, input: Input) -> Vec<Output> {
        self.clock += wall.saturating_sub(self.wall).clamp(0, MAX_CLOCK_STEP);
        self.wall = wall;
        let now = mutant!(PausesFollowWallClock => wall, else self.clock);
        let mut outputs = Vec::new();
        match input {
            Input::Order(ticket, request) => self.order(now, ticket, request, &mut outputs),
            Input::LogConnected => {
                self.sequencer.connected();
                self.reader.connected();
            }
            Input::LogLost => {
                self.sequencer.lost();
                self.reader.lost();
                self.replay.restart();
                self.applier.records.disconnected();
                self.applier.turns.disconnected();
            }
            Input::Appended { batch, number } => self.appended(batch, number, &mut outputs),
            Input::AppendRefused { batch, reason } => {
                let reason = format!("ZooKeeper rejected it: {reason}");
                let (tickets, in_doubt) = self.sequencer.refused(batch);
                let answer = if in_doubt { Answer::Unknown(reason) } else { Answer::NotOrdered(reason) };
                outputs.extend(tickets.into_iter().map(|ticket| Output::Answer(ticket, answer.clone())));
            }
            Input::Found { number, data } => {
                if let Err(reason) = self.reader.found(number, &data) {
                    outputs.push(Output::Stop(reason));
                }
            }
            Input::Explained { number, foreign } => {
                self.reader.explained(number, foreign);
                // There may be a long run of foreign znodes.
                outputs.extend(self.reader.suspected_gap(now).map(Output::Explain));
            }
            Input::Recorded(position, record) => self.applier.records.found(position, record),
            Input::Proposed(records) => self.applier.records.proposed(records),
            Input::ProposalRefused(reason) => self.applier.proposal_refused(now, &reason, &mut outputs),
            Input::Fill { ticket, changes, is_open } => self.applier.fill(ticket, *changes, is_open),
            Input::Committed(ticket) => {
                self.applier.session_committed(now, ticket, &mut self.sequencer, &mut outputs);
            }
            Input::Stalled(position) => self.applier.stalled(position, &mut self.sequencer, &mut outputs),
            Input::OlderServers(exist) => self.applier.has_older_servers = exist,
            Input::Withdraw(ticket) => self.applier.withdraw(ticket, &mut self.sequencer, &mut outputs),
            Input::Decided(position, decision) => self.applier.decided(position, decision),
            Input::DecisionRefused(position) => self.applier.decision_refused(now, position),
            Input::Inquired(position, holder) => self.applier.inquired(now, position, holder),
            Input::Outvoted(outvoted) => self.applier.records.outvoted = outvoted,
            Input::Opened(progress) => self.opened(now, progress, &mut outputs),
            Input::Unopened(reason) => self.applier.unopened(now, reason),
            Input::Ran(outcome) => self.applier.ran(now, outcome, &mut self.sequencer, &mut outputs),
            Input::Consulted(shared) => self.applier.consulted(now, shared, &mut outputs),
            Input::Hold(hold) => {
                if let Some(released) = self.applier.hold(hold) {
                    self.reader.forget(released);
                }
            }
            Input::Tick => self.tick(now, &mut outputs),
        }
        self.advance(now, &mut outputs);
        outputs
    }

    fn tick(&mut self, now: i64, outputs: &mut Vec<Output>) {
        if self.sequencer.is_connected()
            && let Some(turn) = self.open_turn()
        {
            self.sequencer.excuse(now);
            self.applier.writes.excuse(now);
            // A replay also stops at each past turn, but only to read its decision.
            if turn.seconds > 0 {
                self.replay.excuse(now);
            }
        }
        self.sequencer.expire(now, outputs);
        let obstacle = match (self.sequencer.is_connected(), self.applier.is_stuck()) {
            (false, _) => Some("there is no connection to ZooKeeper"),
            (true, is_stuck) => is_stuck.then_some("this server is not making progress"),
        };
        self.applier.writes.expire(now, obstacle, outputs);
        outputs.extend(self.reader.suspected_gap(now).map(Output::Explain));
    }

    fn order(&mut self, now: i64, ticket: Ticket, request: Request, outputs: &mut Vec<Output>) {
        let queued = match request.work {
            Work::Write { .. } | Work::Notify(_) => self.applier.writes.add(now, ticket, request),
            _ => self.sequencer.order(now, ticket, request),
        };
        if let Err(reason) = queued {
            outputs.push(Output::Answer(ticket, Answer::NotOrdered(reason.to_owned())));
        }
    }

    /// Handles the append of one of this server's batches.
    fn appended(&mut self, batch: u64, number: i32, outputs: &mut Vec<Output>) {
        let position = self.reader.position(number);
        match self.sequencer.appended(batch, position) {
            AppendResult::Known(known) => {
                // Its position was unknown when it was withdrawn. Until it is aborted, it counts as waiting.
                if self.sequencer.is_withdrawn_turn(batch) {
                    self.applier.turns.abort(position);
                }
                self.reader.own(position, known);
            }
            AppendResult::Unknown => {}
            AppendResult::OlderLog => outputs.push(Output::Stop(format!(
                "the log continues at position {position}, but this database is already at {}: ZooKeeper \
                 was restored from an older state, or its data was deleted; \
                 docs/sequeld/recovery.md#a-lost-log describes the recovery",
                self.applier.position()
            ))),
        }
    }

    /// Handles the opening or reopening of the database.
    fn opened(&mut self, now: i64, progress: Progress, outputs: &mut Vec<Output>) {
        let position = progress.position;
        let last = progress.senders.get(&self.sequencer.sender()).copied().unwrap_or(0);
        self.applier.opened(now, progress, &mut self.sequencer, outputs);
        self.reader.reset(position);
        // Batches that were executed but not answered were in flight when the connection broke.
        let lost = self.sequencer.reopened(last);
        outputs.extend(lost.into_iter().map(|ticket| Output::Answer(ticket, Answer::ResultLost)));
        mutant!(ServesBeforeReplay => {
            self.serving = true;
            outputs.push(Output::Serve(true));
        });
    }

    /// Starts all work that is ready.
    fn advance(&mut self, now: i64, outputs: &mut Vec<Output>) {
        self.applier.wake(now, outputs);
        loop {
            while self.applier.has_capacity()
                && let Some(entry) = self.reader.take()
            {
                self.applier.push(entry, &mut self.sequencer, outputs);
            }
            if !self.applier.skip_no_ops(&mut self.sequencer, outputs) {
                break;
            }
        }
        self.applier.tend_turns(now, &mut self.sequencer, outputs);
        self.applier.begin(now, &self.sequencer, outputs);
        self.catch_up(now, outputs);
        let is_for_batch =
            |output: &mut Output| matches!(output, Output::Answer(ticket, _) if writes::is_batch(*ticket));
        for output in outputs.extract_if(.., is_for_batch).collect::<Vec<_>>() {
            if let Output::Answer(ticket, answer) = output {
                self.applier.batch_answered(ticket, &answer, outputs);
            }
        }
        self.applier.writes.order_turn(now, &mut self.sequencer);
        if self.applier.is_open() {
            outputs.extend(self.reader.next_reads(now).into_iter().map(Output::Read));
            let (position, begins) = (self.applier.position(), !self.applier.is_stuck());
            self.sequencer.defers_turns = self.applier.lags();
            self.sequencer.send(now, self.wall, position, begins, outputs);
        }
    }

    /// Starts serving clients once the [`Replay`] has ended.
    fn catch_up(&mut self, now: i64, outputs: &mut Vec<Output>) {
        let mut has_caught_up = false;
        outputs.retain(|output| {
            let Output::Answer(OWN, answer) = output else { return true };
            has_caught_up |= self.replay.end_barrier(now, matches!(answer, Answer::Reply(_)));
            false
        });
        // The database may be down or have lost commits, so reads would not be monotonic.
        let is_open = self.applier.is_open();
        let is_there = mutant!(ServesWhatHasGoneBack => self.serving || is_open, else is_open);
        let can_serve = is_there && !self.applier.is_stuck() && self.reader.trouble().is_none();
        let serving = can_serve && (self.serving || has_caught_up);
        if serving != self.serving {
            self.serving = serving;
            outputs.push(Output::Serve(serving));
        }
        if !can_serve {
            self.replay.restart();
        } else if !serving && self.sequencer.is_connected() && self.replay.begin_barrier(now) {
            self.order(now, OWN, Request::barrier(), outputs);
        }
    }
}

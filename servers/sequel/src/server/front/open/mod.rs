//! Transactions that run in the client's own session: those that it holds open between messages, and writes that
//! depend on their session (`core::turn`).
//!
//! Such a transaction is executed one statement at a time:
//!
//! - A read runs within a read-only savepoint, its *guard*. If the database reports a write, it is repeated as one.
//! - The first write waits for the turn. From then on, the database notes what the session changes (`writes`, `copy`,
//!   `definitions`).
//! - At the commit, those changes go to the log first (`ending`).

mod class;
mod copy;
mod definitions;
mod ending;
mod exchange;
mod journal;
mod locks;
mod own_settings;
mod reads;
mod sqlite;
mod unit;
mod watch;
mod writes;

use std::collections::VecDeque;

use bytes::BufMut;

use exchange::{Exchange, Role, Value};
use journal::Journal;
use unit::Unit;
use writes::{HeldTurn, PendingWrite};

use super::answers::is_fatal;
use super::group::{End, Group};
use super::session::{Session, State};
use super::settings::Own;
use super::statements::{Bound, Prepared};
use super::turns::Command;
use crate::core::changes::too_large;
use crate::core::request::MAX_BATCH;
use crate::sql::{Dialect, Kind, Reach, Reaches};
use crate::wire::{Frame, Message, empty, error_field};

pub(super) use class::{Class, is_repeatable};
pub(super) use ending::aborted;
pub(super) use sqlite::SqliteState;

/// The transaction block of a session.
#[derive(Debug, Default)]
pub(super) struct Open {
    block: Block,
    /// The statements that have set its modes, for `AND CHAIN`.
    opening: Vec<String>,
    is_repeatable: bool,
    /// Whether the database enforces for good that it is read-only, so that reads need no guard.
    is_sealed: bool,
    /// Whether it may hold locks from before its turn.
    has_read: bool,
    /// Whether the client has got an error that the database has not seen.
    must_fail: bool,
    /// Whether it may have changed settings, which its end may revert.
    has_changed_settings: bool,
    /// The settings of sequeld from before it, once it may have changed them.
    own_settings: Option<Own>,
    /// What its statements may have done, and what it has defined.
    reach: Reach,
    definitions: Reaches,
    /// Statements of sequeld's own that precede the next exchange.
    pending: Vec<&'static str>,
    turn: Option<HeldTurn>,
    journal: Journal,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Block {
    #[default]
    None,
    /// It ends with the client's `Query`, or at its `Sync`.
    Implicit,
    Explicit,
}

/// A group that is executed unit by unit.
#[derive(Debug)]
pub(super) struct Steps {
    /// The first is in progress.
    units: VecDeque<Unit>,
    end: End,
    is_simple: bool,
    has_failed: bool,
    /// The end of the last result of an implicit transaction.
    tag: Option<Frame>,
    /// What the first unit waits for.
    stage: Option<Stage>,
    exchange: Exchange,
}

#[derive(Debug)]
enum Stage {
    Turn,
    Catalog,
    /// The log's answer to the changes. After the local commit, it has the error of that.
    Replication(Option<Frame>),
    // The others wait for the database.
    /// Statements of sequeld's own, after which the unit starts again.
    Preparation,
    /// A check for a deadlock, while the session waits for its turn.
    Probe,
    /// The unit itself, unless it writes or ends the transaction. Some reads can still become writes.
    Forwarding {
        may_write: bool,
    },
    Write(Box<PendingWrite>),
    /// The end of a transaction that has nothing to replicate.
    Closing {
        commits: bool,
    },
    /// The changes of a transaction.
    Collection,
    /// The local commit of changes that are in the log.
    Commit,
}

impl Steps {
    pub(super) const fn is_committed(&self) -> bool {
        matches!(self.stage, Some(Stage::Commit))
    }

    fn statements(&self) -> impl Iterator<Item = &Prepared> {
        self.units.iter().flat_map(|unit| &unit.execution).map(|execution| &*execution.bound.statement)
    }

    /// Whether the transaction ends without another message of the client.
    fn is_self_contained(&self, mut block: Block) -> bool {
        for statement in self.statements() {
            match statement.class() {
                _ if statement.copies_in => return false,
                Class::Begin => block = Block::Explicit,
                Class::Commit | Class::Rollback => return true,
                _ => {}
            }
        }
        block == Block::Implicit && self.end == End::Ready
    }
}

impl Open {
    pub(super) fn is_open(&self) -> bool {
        self.block != Block::None
    }

    pub(super) const fn has_turn(&self) -> bool {
        self.turn.is_some()
    }
}

impl Session {
    /// Whether a group outside of a transaction block has to be executed unit by unit. The others are one request or
    /// one read, which is faster and holds up nobody.
    pub(super) fn needs_steps(&self, group: &Group) -> bool {
        if self.dialect == Dialect::Sqlite && self.sqlite.needs_steps(group) {
            return true;
        }
        if !group.is_orderable() || group.read_only(self.settings.read_only) {
            let works = |bound: &Bound| matches!(bound.statement.kind, Kind::Read | Kind::Write);
            let is_undone = group.rolls_back() && group.executed.first().is_some_and(works);
            return group.begins()
                || group.copies_in()
                || group.cannot_fall_back()
                || is_undone && !self.has_flushed_write;
        }
        group.not_one_transaction().is_some() && (group.begins() || !self.has_flushed_write)
            || group.size() > MAX_BATCH
    }

    /// Begins to execute a group unit by unit.
    pub(super) fn step(&mut self, group: Group) {
        let (end, is_simple) = (group.end, group.simple);
        if is_simple && group.executed.is_empty() {
            empty(&mut self.to_client, b'I');
        }
        let units = Unit::split(group);
        let exchange = Exchange::default();
        self.drive(Box::new(Steps {
            units,
            end,
            is_simple,
            has_failed: false,
            tag: None,
            stage: None,
            exchange,
        }));
    }

    /// Continues until something has to be waited for.
    fn drive(&mut self, mut steps: Box<Steps>) {
        while steps.stage.is_none() && !self.has_ended() {
            if !steps.units.is_empty() {
                self.start(&mut steps);
            } else if self.open.block == Block::Implicit && (steps.end == End::Ready || steps.has_failed) {
                let sql = if steps.has_failed { "ROLLBACK" } else { "COMMIT" };
                self.push_own(&mut steps, sql);
            } else {
                steps.tag.iter().for_each(|tag| self.to_client.put_slice(tag.bytes()));
                self.discarding = steps.has_failed && steps.end == End::Flush;
                if steps.end == End::Ready {
                    self.put_ready();
                }
                return;
            }
        }
        self.state = State::Stepping(steps);
    }

    /// Makes a statement of sequeld's own the next unit.
    fn push_own(&mut self, steps: &mut Steps, sql: &str) {
        self.statements
            .simple(sql)
            .into_iter()
            .for_each(|bound| steps.units.push_front(Unit::of(bound, true)));
    }

    /// Takes the next step of the first unit.
    fn start(&mut self, steps: &mut Steps) {
        self.begin_attempt(steps);
        if let Some(refusal) = steps.units[0].refusal.take() {
            return self.refuse(steps, &refusal);
        }
        let Some(execution) = steps.units[0].execution.clone() else { return self.forward_messages(steps) };
        let statement = &execution.bound.statement;
        if statement
            .control
            .as_ref()
            .is_some_and(|control| self.start_control(steps, control, execution.is_own))
        {
            return;
        }
        match (statement.class(), &statement.kind) {
            (Class::Commit, _) => self.close(steps, self.transaction != b'E'),
            (Class::Rollback, _) => self.close(steps, false),
            (Class::RollbackTo(name), _) if self.open.is_open() => self.use_savepoint(steps, name),
            _ if self.transaction == b'E' => {
                let message =
                    "current transaction is aborted, commands ignored until end of transaction block";
                self.refuse(steps, &Message::error("25P02", message));
            }
            (Class::Begin, _) => self.set_modes(steps, &execution),
            (_, Kind::Refused(message)) => self.refuse(steps, message),
            _ if !self.open.is_open() => self.begin_implicitly(steps),
            (Class::Mode, _) => self.set_modes(steps, &execution),
            (Class::Release(name) | Class::RollbackTo(name), _) => self.use_savepoint(steps, name),
            (Class::Savepoint(_) | Class::Session, _) => self.forward(steps, false, false),
            (Class::Read | Class::Lock | Class::Write, _) => {
                self.access(steps, &execution);
            }
        }
    }

    /// Begins an exchange, with what has to precede any other message.
    fn exchange(&mut self) -> Exchange {
        let mut exchange = Exchange::default();
        if std::mem::take(&mut self.unsynced) {
            exchange.sync_first();
        }
        if std::mem::take(&mut self.open.must_fail) {
            exchange.fail_first();
            self.open.pending.clear();
        }
        self.open.pending.drain(..).for_each(|sql| exchange.own(sql));
        exchange
    }

    /// Sends an exchange, and waits for its responses.
    fn send(&mut self, steps: &mut Steps, mut exchange: Exchange, stage: Stage) {
        // PostgreSQL ignores a `Sync` during a COPY, but not if that fails first.
        let copies = matches!(&stage, Stage::Write(write) if write.input.is_some());
        empty(&mut exchange.out, if copies { b'H' } else { b'S' });
        self.to_database.unsplit(std::mem::take(&mut exchange.out));
        (steps.exchange, steps.stage) = (exchange, Some(stage));
    }

    /// Handles a message from the database.
    pub(super) fn on_stepped(&mut self, mut steps: Box<Steps>, message: &Frame) {
        match message.tag() {
            _ if is_fatal(message) => self.to_client.put_slice(message.bytes()),
            b'Z' if steps.exchange.ignored > 0 => steps.exchange.ignored -= 1,
            b'Z' => {
                self.transaction = message.body().first().copied().unwrap_or(b'I');
                let exchange = std::mem::take(&mut steps.exchange);
                if let Some(stage) = steps.stage.take() {
                    self.on_exchanged(&mut steps, stage, exchange);
                }
                return self.drive(steps);
            }
            _ if steps.exchange.ignored > 0 => {}
            _ => {
                self.track_copy(&mut steps, message);
                steps.exchange.take(message, &mut self.to_client);
            }
        }
        self.state = State::Stepping(steps);
    }

    fn on_exchanged(&mut self, steps: &mut Steps, stage: Stage, mut exchange: Exchange) {
        if self.transaction == b'I'
            && self.open.has_turn()
            && !matches!(stage, Stage::Closing { .. } | Stage::Commit)
        {
            tracing::error!("a local transaction has ended within its turn; run `sequeld compare`");
            let error = Message::error(
                "XX000",
                "terminating connection because its transaction has ended unexpectedly",
            );
            Message { severity: "FATAL", ..error }.put(&mut self.to_client);
            return self.end();
        }
        steps.units[0].messages.drain(..exchange.answered);
        let has_notified = exchange.watch.as_ref().is_some_and(|watch| watch.has_notified());
        match (exchange.error.clone(), stage) {
            (Some((error, purpose)), stage) => self.on_failed(steps, stage, exchange, &error, purpose),
            (None, Stage::Forwarding { may_write: true }) if has_notified => {
                self.on_hidden_write(steps, &exchange);
            }
            (None, _) if has_notified => self.refuse(steps, &watch::local_notification()),
            (None, stage) => {
                exchange.watch.iter_mut().for_each(|watch| watch.release(&mut self.to_client));
                self.open.pending.extend(exchange.has_guard.then_some("RELEASE sequel_guard"));
                self.on_succeeded(steps, stage, exchange);
            }
        }
    }

    fn on_succeeded(&mut self, steps: &mut Steps, stage: Stage, exchange: Exchange) {
        match stage {
            Stage::Probe => steps.stage = Some(Stage::Turn),
            Stage::Forwarding { .. } => self.on_forwarded(steps),
            Stage::Write(write) => self.on_written(steps, *write, exchange),
            Stage::Closing { commits } => self.complete_block(steps, commits),
            Stage::Collection => self.on_collected(steps, exchange),
            Stage::Commit => steps.stage = Some(Stage::Replication(None)),
            Stage::Preparation | Stage::Turn | Stage::Catalog | Stage::Replication(_) => {}
        }
    }

    fn on_failed(
        &mut self,
        steps: &mut Steps,
        stage: Stage,
        mut exchange: Exchange,
        error: &Frame,
        purpose: Option<Value>,
    ) {
        let code = error_field(error.body(), b'C').unwrap_or_default();
        if let Some(lock) = self.locks.yields_for.take().filter(|_| code == "P0004") {
            return self.yield_turn(steps, &exchange, lock);
        }
        // The retry of a transaction whose snapshot was too old must not lose the same race.
        self.takes_turn_early |= purpose == Some(Value::Fence) && code == "40001";
        match stage {
            Stage::Forwarding { may_write: true } if code == "25006" => {
                self.on_hidden_write(steps, &exchange);
            }
            Stage::Commit => steps.stage = Some(Stage::Replication(Some(error.clone()))),
            Stage::Write(write) if write.is_too_large => self.fail_steps(steps, &too_large().bytes()),
            Stage::Closing { .. } | Stage::Collection => self.fail_commit(steps, error.bytes()),
            _ => {
                exchange.watch.iter_mut().for_each(|watch| watch.release(&mut self.to_client));
                self.fail_steps(steps, error.bytes());
            }
        }
    }

    /// Fails the first unit with an error of sequeld's own.
    fn refuse(&mut self, steps: &mut Steps, error: &Message) {
        self.fail_block();
        self.fail_steps(steps, &error.bytes());
    }

    /// Fails the open transaction, if any, as an error of the database would.
    pub(super) fn fail_block(&mut self) {
        if self.open.is_open() && self.transaction == b'T' {
            (self.transaction, self.open.must_fail) = (b'E', true);
        }
    }

    /// Gives the client an error, and drops the remaining units.
    fn fail_steps(&mut self, steps: &mut Steps, error: &[u8]) {
        if !std::mem::replace(&mut steps.has_failed, true) {
            self.to_client.put_slice(error);
        }
        steps.tag = None;
        for Unit { messages, execution, edits, .. } in steps.units.drain(..).rev() {
            edits.iter().for_each(|edit| self.statements.undo(edit));
            for (message, role) in messages.iter().rev() {
                match role {
                    Role::Edit(edit) => self.statements.undo(edit),
                    _ if message.tag() == b'B' => self.statements.unbind(message),
                    _ => {}
                }
            }
            self.statements.not_executed(execution.map(|execution| execution.bound).as_slice());
        }
        self.on_error();
        if self.transaction == b'I' {
            self.leave_block(steps, false);
        } else if let Some(turn) = &mut self.open.turn {
            turn.is_writing = false;
        } else {
            self.turn_command = Some(Command::Withdraw);
        }
    }
}

//! The statements of a transaction that has the turn. Its session executes them as the client has sent them.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::definitions::PendingDefinition;
use super::exchange::{Exchange, Role, Value};
use super::unit::Execution;
use super::{Block, Stage, Steps};
use crate::core::Answer;
use crate::core::turn::Grant;
use crate::server::front::answers::interactive_write;
use crate::server::front::session::{Session, State};
use crate::server::front::turns::Command;
use crate::sql::{Counters, Dialect};
use crate::storage::MAX_NAMED;
use crate::storage::postgres::Definition;
use crate::wire::Message;

/// The turn of a session.
#[derive(Debug)]
pub(super) struct HeldTurn {
    pub(super) grant: Grant,
    /// Whether the session is fenced, and so may write.
    pub(super) is_writing: bool,
    /// Whether it has ever been.
    pub(super) has_written: bool,
    /// What SQLite's counters can refer to.
    counters: Counters,
    /// The statements that have changed definitions, also if they were rolled back.
    pub(super) definitions: Vec<Definition>,
    /// The channels that it may have notified.
    pub(super) channels: BTreeSet<String>,
    /// The results of its first statements, for the retry of a named request.
    pub(super) results: Vec<Bytes>,
}

impl HeldTurn {
    /// Handles a rollback to a savepoint, which may have released the fence.
    pub(super) fn on_rollback(&mut self) {
        (self.counters, self.is_writing) = (Counters::default(), false);
    }
}

/// A write in flight.
#[derive(Debug, Default)]
pub(super) struct PendingWrite {
    pub(super) definition: Option<PendingDefinition>,
    /// The size of its data so far, if it is a `COPY … FROM STDIN`.
    pub(super) input: Option<usize>,
    /// Whether the database waits for more of that, and whether it has got the `Sync` that follows.
    pub(super) is_copying: bool,
    pub(super) is_synced: bool,
    pub(super) is_too_large: bool,
}

impl Session {
    pub(super) fn request_turn(&mut self, steps: &mut Steps) {
        self.is_turn_unlimited = steps.is_self_contained(self.open.block);
        if self.settings.turn_limits.is_none() && !self.is_turn_unlimited {
            return self.refuse(steps, &interactive_write());
        }
        (self.takes_turn_early, self.locks.has_new_turn) = (false, true);
        self.turn_command = Some(Command::Take);
        steps.stage = Some(Stage::Turn);
    }

    /// Whether the session waits for its turn, and for nothing else.
    pub(in crate::server::front) fn awaits_turn(&self) -> bool {
        matches!(&self.state, State::Stepping(steps) if matches!(steps.stage, Some(Stage::Turn)))
    }

    /// Whether a write waits for [`Self::on_catalog`].
    pub(in crate::server::front) fn write_awaits_catalog(&self) -> bool {
        matches!(&self.state, State::Stepping(steps) if matches!(steps.stage, Some(Stage::Catalog)))
    }

    /// Ends the wait of the first unit, and continues.
    pub(super) fn resume_steps(&mut self, handle: impl FnOnce(&mut Self, &mut Steps, Option<Stage>)) {
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Stepping(mut steps) => {
                let stage = steps.stage.take();
                handle(self, &mut steps, stage);
                self.drive(steps);
            }
            other => self.state = other,
        }
    }

    /// Continues a write that has waited for the catalog.
    pub(in crate::server::front) fn on_write_catalog(&mut self) {
        self.resume_steps(|_, _, _| {});
    }

    pub(in crate::server::front) fn on_grant(&mut self, grant: Grant) {
        self.open.turn = Some(HeldTurn {
            grant,
            is_writing: false,
            has_written: false,
            counters: Counters::default(),
            definitions: Vec::new(),
            channels: BTreeSet::new(),
            results: Vec::new(),
        });
        // Nobody else changes definitions during the turn, and this session's locks could block a later reload.
        self.resume_steps(|session, steps, _| {
            let needs_catalog = steps.statements().any(|own| own.accesses_tables() && !own.is_definition);
            let is_needed = session.catalog.is_some() && (needs_catalog || !session.is_turn_unlimited);
            steps.stage = is_needed.then_some(Stage::Catalog);
        });
    }

    /// Fails the statement that has waited for a turn.
    pub(in crate::server::front) fn on_no_turn(&mut self, answer: Answer) {
        let error: Bytes = match answer {
            Answer::Reply(reply) => reply.frames.concat().into(),
            Answer::NotOrdered(reason) | Answer::Unknown(reason) => {
                Message::error("57P03", format!("the transaction has not got its turn to write: {reason}"))
                    .bytes()
            }
            Answer::ResultLost => Message::error("57P03", "the database has restarted").bytes(),
        };
        self.resume_steps(|session, steps, _| {
            session.fail_block();
            session.fail_steps(steps, &error);
        });
    }

    /// Asks the database whether an earlier write waits for this session, which waits for its turn.
    pub(in crate::server::front) fn check_deadlock(&mut self) {
        if (self.open.has_read || self.locks.holds_any) && self.dialect == Dialect::Postgres {
            self.resume_steps(|session, steps, _| {
                let mut exchange = session.exchange();
                exchange.own("SELECT sequel.check_deadlock()");
                session.send(steps, exchange, Stage::Probe);
            });
        }
    }

    /// Executes the first unit in the turn.
    pub(super) fn write(&mut self, steps: &mut Steps, execution: &Execution) {
        let Some(turn) = &mut self.open.turn else { return self.request_turn(steps) };
        let statement = &execution.bound.statement;
        if self.dialect == Dialect::Sqlite
            && let Err(error) = turn.counters.check(&statement.tokens())
        {
            return self.refuse(steps, &error);
        }
        let is_recorded = self.settings.request.is_some()
            && turn.results.iter().map(Bytes::len).sum::<usize>() <= MAX_NAMED;
        // The attempt as a read has used up the client's portal.
        let is_again = execution.writes && execution.message.is_some();
        let again = is_again.then(|| execution.bound.statement(&self.catalog.clone().unwrap_or_default()));
        let again = match again.transpose() {
            Ok(again) => again,
            Err(error) => return self.refuse(steps, &error),
        };
        let (reach, mut exchange) = (self.reach(&execution.bound), self.exchange());
        self.prepare_to_yield(&mut exchange, statement.copies_in);
        self.resume(&mut exchange);
        (exchange.known_notices, exchange.holds_tag) = (execution.notices, true);
        exchange.result = is_recorded.then(BytesMut::new);
        self.watch(&mut exchange, &reach, false);
        let definition = self.before_definition(&mut exchange, execution, &reach);
        let write =
            PendingWrite { definition, input: statement.copies_in.then_some(0), ..PendingWrite::default() };
        match &again {
            Some(statement) => exchange.rebind(&steps.units[0], statement),
            None => exchange.bind_unit(&steps.units[0]),
        }
        // The other servers execute all of a definition. SQLite has not written until the last row is fetched.
        if write.definition.is_some() || self.dialect == Dialect::Sqlite {
            exchange.execute_to_end(&steps.units[0]);
        } else {
            exchange.execute_unit(&steps.units[0]);
        }
        if write.input.is_none() {
            write.end(&mut exchange);
            self.check_locks(&mut exchange);
        }
        self.send(steps, exchange, Stage::Write(Box::new(write)));
    }

    /// Fences the session, unless it is.
    pub(super) fn resume(&mut self, exchange: &mut Exchange) {
        let Some(turn) = self.open.turn.as_mut().filter(|turn| !turn.is_writing) else { return };
        (turn.is_writing, turn.has_written) = (true, true);
        let (fence, name) = (turn.grant.fence.to_string(), self.settings.request.as_deref());
        if self.dialect == Dialect::Sqlite {
            let name = name.map(|name| format!(" '{}'", name.replace('\'', "''"))).unwrap_or_default();
            let sql = format!("SEQUEL RESUME '{fence}' '{}'{name}", turn.grant.for_older_servers);
            exchange.query(&sql, &[], Role::Value(Value::Fence));
        } else {
            exchange.query("SELECT sequel.fence($1, $2)", &[Some(&fence), name], Role::Value(Value::Fence));
        }
    }

    /// Makes a session of SQLite read-only again, before a statement that is no write.
    pub(super) fn pause(&mut self, exchange: &mut Exchange) {
        let turn = self.open.turn.as_mut().filter(|_| self.dialect == Dialect::Sqlite);
        if turn.is_some_and(|turn| std::mem::take(&mut turn.is_writing)) {
            exchange.own("SEQUEL PAUSE");
        }
    }

    pub(super) fn on_written(&mut self, steps: &mut Steps, write: PendingWrite, mut exchange: Exchange) {
        let Some(Execution { bound, .. }) = steps.units[0].execution.clone() else { return };
        let is_redefined = match write.definition.map(|own| self.after_definition(&own, &bound, &exchange)) {
            Some(Err(error)) => return self.refuse(steps, &error),
            other => other == Some(Ok(true)),
        };
        steps.units.pop_front();
        let is_silent = exchange.watch.is_some() && self.reach(&bound).is_silent_write();
        if let Some(turn) = &mut self.open.turn {
            // Every server executes a definition, and so sends its notifications.
            let watch = exchange.watch.take().filter(|_| !is_redefined);
            // Code that hides the debug messages hides its channels too.
            if watch.as_ref().is_some_and(|watch| watch.is_muted || is_silent) {
                turn.channels.extend(self.catalog.iter().flat_map(|catalog| catalog.channels.clone()));
            }
            turn.channels.extend(watch.into_iter().flat_map(|watch| watch.channels));
            turn.results.extend(exchange.result.map(BytesMut::freeze));
        }
        if self.open.block == Block::Implicit && steps.units.is_empty() {
            steps.tag = exchange.tag;
        } else if let Some(tag) = exchange.tag {
            self.to_client.extend_from_slice(tag.bytes());
        }
        self.catalog
            .iter()
            .for_each(|catalog| catalog.define(&bound.statement.sql, &mut self.open.definitions));
        if bound.statement.may_set {
            self.track(&bound);
        }
    }
}

impl PendingWrite {
    /// Adds what follows the statement.
    pub(super) fn end(&self, exchange: &mut Exchange) {
        self.definition.iter().for_each(|definition| definition.end(exchange));
        exchange.unwatch();
    }
}

//! The end of an open transaction. One that has written commits only after its changes are in the log.

use bytes::{BufMut, Bytes};

use super::exchange::{Exchange, Role, Value};
use super::{Stage, Steps};
use crate::core::changes::Changes;
use crate::core::ownership::marked;
use crate::core::{Answer, Named, Reply};
use crate::server::front::answers::refusal;
use crate::server::front::locks::WriteOutcome;
use crate::server::front::session::{Session, State};
use crate::server::front::turns::{Command, Filling};
use crate::sql::{Dialect, Reach};
use crate::storage::postgres::{self, COLLECT, Collector, FINISH, finish_values};
use crate::storage::sqlite;
use crate::wire::{Frame, Message, command_complete, error_field};

impl Session {
    /// Ends the local transaction, or collects its changes.
    pub(super) fn close(&mut self, steps: &mut Steps, commits: bool) {
        let mut exchange = self.exchange();
        exchange.messages(&steps.units[0].messages);
        if commits && self.open.turn.as_ref().is_some_and(|turn| turn.has_written) {
            return self.collect(steps, exchange);
        }
        // The commit runs the queries of cursors WITH HOLD. The end of a savepoint would revert the mode.
        if commits && self.transaction == b'T' && self.dialect == Dialect::Postgres {
            self.open.journal.releases().for_each(|sql| exchange.own(&sql));
            exchange.own("SET TRANSACTION READ ONLY");
        }
        exchange.own(if commits { "COMMIT" } else { "ROLLBACK" });
        self.send(steps, exchange, Stage::Closing { commits });
    }

    /// Runs everything that can fail or write, and asks for the changes.
    fn collect(&mut self, steps: &mut Steps, mut exchange: Exchange) {
        // The name may have been set since the last fence.
        self.open.turn.iter_mut().for_each(|turn| turn.is_writing &= self.settings.request.is_none());
        self.resume(&mut exchange);
        if self.dialect == Dialect::Sqlite {
            exchange.query("SEQUEL COLLECT", &[], Role::Value(Value::Changes));
            return self.send(steps, exchange, Stage::Collection);
        }
        // Deferred triggers may do whatever the statements before them could.
        let reach = Reach { seeds: false, ..self.open.reach.clone() };
        self.watch(&mut exchange, &reach, false);
        exchange.own("SELECT sequel.begin_commit()");
        exchange.unwatch();
        let named = self.named();
        let Some(turn) = &self.open.turn else { return };
        exchange.collector = Some(Collector::new(turn.grant.for_older_servers, turn.definitions.clone()));
        exchange.binary_query(COLLECT, &[], Value::Changes);
        if let Some(named) = &named {
            exchange.statement(&postgres::keep(named));
        }
        let values = finish_values(turn.grant.previous, &turn.grant.progress);
        exchange.query(FINISH, &values.each_ref().map(|value| Some(value.as_str())), Role::Own);
        self.send(steps, exchange, Stage::Collection);
    }

    /// The result that a retry of this transaction gets, if it has a name.
    fn named(&self) -> Option<Named> {
        let (name, turn) = (self.settings.request.clone()?, self.open.turn.as_ref()?);
        let executed_before = Message::error("42710", "a write with this sequel.request was executed before");
        let reply = if self.is_turn_unlimited && !turn.results.is_empty() {
            Reply { failed: false, frames: turn.results.clone() }
        } else {
            Reply { failed: true, frames: vec![executed_before.bytes()] }
        };
        let reply = marked(&reply, self.settings.login.as_deref());
        Some(Named { name, position: turn.grant.progress.position - 1, reply })
    }

    fn changes_of(&mut self, exchange: &mut Exchange) -> Result<Changes, Message> {
        self.check_name()?;
        let named = self.named();
        let Some(collector) = exchange.collector.take() else {
            return sqlite::changes(exchange.value(Value::Changes).unwrap_or_default(), named.as_ref());
        };
        self.has_temporaries = collector.has_temporaries;
        collector.finish(named.as_slice(), &[])
    }

    /// Hands the changes to the log.
    pub(super) fn on_collected(&mut self, steps: &mut Steps, mut exchange: Exchange) {
        let changes = match self.changes_of(&mut exchange) {
            Ok(changes) => changes,
            Err(error) => return self.fail_commit(steps, &error.bytes()),
        };
        let Some(turn) = &mut self.open.turn else { return };
        turn.channels.extend(exchange.watch.into_iter().flat_map(|watch| watch.channels));
        let (channels, is_redefined) =
            (Vec::from_iter(turn.channels.iter().cloned()), !turn.definitions.is_empty());
        self.turn_command = Some(Command::Fill(Box::new(Filling { changes, channels, is_redefined })));
        steps.stage = Some(Stage::Replication(None));
    }

    /// Commits locally, since the changes are the decision of the turn.
    pub(in crate::server::front) fn on_decided(&mut self) {
        (self.locks.last_write, self.has_committed) = (Some(WriteOutcome::Committed), true);
        self.resume_steps(|session, steps, _| {
            let mut exchange = session.exchange();
            exchange.own("COMMIT");
            session.send(steps, exchange, Stage::Commit);
        });
    }

    /// Whether that commit has succeeded, once it has ended.
    pub(in crate::server::front) fn local_commit(&self) -> Option<bool> {
        let State::Stepping(steps) = &self.state else { return Some(false) };
        if let Some(Stage::Replication(error)) = &steps.stage { Some(error.is_none()) } else { None }
    }

    /// Answers a commit that the database has passed.
    pub(in crate::server::front) fn on_committed(&mut self) {
        self.resume_steps(|session, steps, stage| match stage {
            // A foreign table may have refused its part, so the client must not see a success.
            Some(Stage::Replication(Some(error))) => {
                steps.units.clear();
                session.leave_block(steps, true);
                session.terminate_after(&error);
            }
            _ => session.complete_block(steps, true),
        });
    }

    /// Ends a session that would otherwise continue without what its transaction has done to it.
    fn terminate_after(&mut self, error: &Frame) {
        let reason = error_field(error.body(), b'M').unwrap_or_default();
        let text = format!(
            "terminating connection because its transaction is committed, but not in this session or in foreign tables: {reason}"
        );
        Message { severity: "FATAL", ..Message::error("08006", text) }.put(&mut self.to_client);
        self.end();
    }

    /// Handles the log's answer to changes that are not known to be committed.
    pub(in crate::server::front) fn on_not_committed(&mut self, answer: Answer) {
        self.locks.last_write = WriteOutcome::of(&answer);
        self.has_committed |= self.locks.last_write.is_some();
        let error: Bytes = match answer {
            Answer::Reply(reply) => reply.frames.concat().into(),
            Answer::NotOrdered(reason) => aborted(&reason).bytes(),
            unknown => refusal(unknown).bytes(),
        };
        self.resume_steps(|session, steps, _| {
            // The log may lack the numbers that the session has cached.
            session
                .open
                .pending
                .extend((session.dialect == Dialect::Postgres).then_some("DISCARD SEQUENCES"));
            session.fail_commit(steps, &error);
        });
    }

    /// Gives the client the error of its commit, and rolls back.
    pub(super) fn fail_commit(&mut self, steps: &mut Steps, error: &[u8]) {
        self.fail_steps(steps, error);
        if self.open.is_open() {
            self.push_own(steps, "ROLLBACK");
        }
    }

    /// Answers the `COMMIT` or `ROLLBACK`.
    pub(super) fn complete_block(&mut self, steps: &mut Steps, is_committed: bool) {
        let execution = steps.units.pop_front().and_then(|unit| unit.execution);
        if let Some(tag) = steps.tag.take() {
            self.to_client.put_slice(tag.bytes());
        }
        let opening = std::mem::take(&mut self.open.opening);
        self.leave_block(steps, is_committed);
        if let Some(execution) = execution.filter(|execution| !execution.is_own) {
            command_complete(&mut self.to_client, if is_committed { "COMMIT" } else { "ROLLBACK" });
            if execution.bound.statement.chains() {
                opening.iter().rev().for_each(|sql| self.push_own(steps, sql));
            }
        }
    }

    /// Forgets a transaction that has ended.
    pub(super) fn leave_block(&mut self, steps: &Steps, is_committed: bool) {
        if !is_committed {
            self.open.journal.own_settings.clear();
        }
        self.replay_own_settings(false);
        let open = std::mem::take(&mut self.open);
        self.settings.non_default.take_if(|_| open.has_changed_settings);
        self.settings.request.take_if(|_| open.has_turn());
        self.has_drawn |= open.has_turn() && self.dialect == Dialect::Postgres;
        self.sqlite.expects_rollback &= !(open.has_turn() && is_committed);
        (self.read_only, self.statements.read_only) = (None, self.settings.read_only);
        self.turn_command = Some(Command::Withdraw);
        // The later units have bound their portals already.
        if steps.units.is_empty() {
            self.statements.end_portals();
        }
    }
}

/// The error for a transaction whose turn was aborted.
pub(in crate::server::front) fn aborted(reason: &str) -> Message {
    Message::error("40001", format!("the transaction is rolled back: {reason}"))
        .hint("Retry the transaction.")
}

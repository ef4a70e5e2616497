//! The statements of an open transaction that do not write.

use super::class::{declares_held_cursor, exports_snapshot};
use super::exchange::Exchange;
use super::unit::Execution;
use super::watch::local_notification;
use super::{Block, Class, Stage, Steps, is_repeatable};
use crate::server::front::answers::rows_before_write;
use crate::server::front::group::End;
use crate::server::front::session::Session;
use crate::server::front::statements::Bound;
use crate::sql::{Dialect, Kind, Statement};
use crate::wire::Message;

impl Session {
    pub(super) fn is_read_only(&self) -> bool {
        self.read_only.unwrap_or(self.settings.read_only)
    }

    /// Gives a new transaction the access mode that the client wants. The local default is read-only.
    fn set_access_mode(&mut self, exchange: &mut Exchange) {
        let read_only = *self.read_only.get_or_insert(self.settings.read_only);
        exchange.own(if read_only { "SET TRANSACTION READ ONLY" } else { "SET TRANSACTION READ WRITE" });
    }

    pub(super) fn begin_implicitly(&mut self, steps: &mut Steps) {
        let mut exchange = self.exchange();
        exchange.own("BEGIN");
        self.set_access_mode(&mut exchange);
        (self.open.block, self.open.is_repeatable) = (Block::Implicit, self.settings.is_repeatable);
        self.send(steps, exchange, Stage::Preparation);
    }

    /// Executes a `BEGIN` or a `SET TRANSACTION` as the client has written it.
    pub(super) fn set_modes(&mut self, steps: &mut Steps, execution: &Execution) {
        let statement = &execution.bound.statement;
        let (before, mut exchange) = (self.open.block, self.exchange());
        self.pause(&mut exchange);
        self.track(&execution.bound);
        let mut sql = statement.original.as_ref().unwrap_or(&statement.sql).clone();
        self.open.opening.push(sql.clone());
        let default =
            if before == Block::None { self.settings.is_repeatable } else { self.open.is_repeatable };
        self.open.is_repeatable = is_repeatable(&statement.tokens()).unwrap_or(default);
        let becomes_read_only = statement.access_mode.is_some_and(|mode| mode.read_only);
        if becomes_read_only && self.open.has_turn() {
            // The commit needs a writable transaction, so the guards enforce this mode.
            "SET sequel.ignored = ''".clone_into(&mut sql);
        }
        if *statement.class() == Class::Begin {
            self.open.block = Block::Explicit;
            exchange.mutes_notices = before == Block::Implicit;
        }
        exchange.substitute(&steps.units[0], &Statement { sql, ..Statement::default() });
        if before == Block::None || becomes_read_only && !self.open.has_turn() {
            self.set_access_mode(&mut exchange);
        }
        self.open.is_sealed = false;
        self.send(steps, exchange, Stage::Forwarding { may_write: false });
    }

    pub(super) fn use_savepoint(&mut self, steps: &mut Steps, name: &str) {
        // The database also has the guard of a failed read, which the journal does not.
        if self.open.journal.find(name).is_none() {
            return self
                .refuse(steps, &Message::error("3B001", format!("savepoint \"{name}\" does not exist")));
        }
        self.forward(steps, false, false);
    }

    /// Forwards a unit that executes nothing.
    pub(super) fn forward_messages(&mut self, steps: &mut Steps) {
        let has = |tag| steps.units[0].messages.iter().any(|(message, _)| message.tag() == tag);
        let (binds, parses) = (has(b'B'), has(b'P'));
        // The portal has to last until the client's `Sync`.
        if binds && steps.end == End::Flush && !self.open.is_open() {
            return self.begin_implicitly(steps);
        }
        if parses && self.wants_turn_early() {
            return self.request_turn(steps);
        }
        self.open.has_read |= self.open.is_open();
        // The planner calls functions.
        self.forward(steps, binds && self.transaction == b'T' && !self.is_fenced(), false);
    }

    /// Whether PostgreSQL notes what the session writes, so that it needs no guard.
    fn is_fenced(&self) -> bool {
        self.dialect == Dialect::Postgres
            && !self.is_read_only()
            && self.open.turn.as_ref().is_some_and(|turn| turn.is_writing)
    }

    fn wants_turn_early(&self) -> bool {
        self.takes_turn_early && self.transaction == b'T' && !self.open.has_turn() && !self.is_read_only()
    }

    /// Executes a statement that accesses tables.
    pub(super) fn access(&mut self, steps: &mut Steps, execution: &Execution) {
        let statement = &execution.bound.statement;
        let class = statement.class();
        let is_sqlite_noop = self.dialect == Dialect::Sqlite && statement.tokens().is(0, "set");
        if self.is_read_only() && statement.bypasses_read_only {
            return self.refuse(steps, &Message::error("25006", "cannot write in a read-only transaction"));
        }
        // A read-only transaction may lock tables too.
        if self.locks.expected.locks_tables && !self.open.has_turn() {
            return self.request_turn(steps);
        }
        let reach = self.reach(&execution.bound);
        // The commit runs the query of a cursor WITH HOLD.
        if reach.notifies && declares_held_cursor(&statement.tokens()) {
            return self.refuse(steps, &local_notification());
        }
        let is_postgres = self.dialect == Dialect::Postgres;
        let is_in_turn = is_postgres && self.open.has_turn();
        if self.is_read_only() || execution.is_resumed && !is_in_turn || is_sqlite_noop {
            return self.forward(steps, true, false);
        }
        // The result of a named write is kept, which a second attempt would spoil.
        let is_named = self.settings.request.is_some() && reach.writes;
        let is_write = *class == Class::Write || execution.writes || reach.is_silent_write() || is_named;
        // The end of a guard would undo that mode, which has to stop the writes that follow.
        let protects =
            reach.sets("transaction_read_only") && steps.statements().any(|own| own.kind == Kind::Write);
        let tokens = statement.executed_tokens();
        if is_in_turn && !exports_snapshot(&tokens)
            || is_write
            || protects
            || *class == Class::Lock && is_postgres
        {
            self.write(steps, execution);
        } else if *class != Class::Read && !self.open.has_turn() || self.wants_turn_early() {
            self.request_turn(steps);
        } else {
            self.open.has_read = true;
            // A cursor cannot be fetched from again.
            let may_write = !tokens.is_one_of(0, &["copy", "declare", "fetch", "move"]);
            self.forward(steps, !exports_snapshot(&tokens), may_write);
        }
    }

    /// Sends the first unit to the database as it is, within a guard if it could write.
    pub(super) fn forward(&mut self, steps: &mut Steps, needs_guard: bool, may_write: bool) {
        let is_guarded = needs_guard && !self.open.is_sealed;
        let mut exchange = self.exchange();
        self.pause(&mut exchange);
        if is_guarded {
            exchange.own("SAVEPOINT sequel_guard");
        }
        let bound = steps.units[0].execution.as_ref().map(|execution| &execution.bound);
        let is_query = |bound: &&Bound| {
            bound.statement.accesses_tables()
                && !matches!(
                    bound.statement.class(),
                    Class::Savepoint(_) | Class::Release(_) | Class::RollbackTo(_)
                )
        };
        if let Some(bound) = bound.filter(is_query) {
            self.watch(&mut exchange, &self.reach(bound), true);
        }
        self.locks.has_new_turn = false;
        // The sessions of SQLite are read-only unless they are told to write.
        if is_guarded && self.dialect == Dialect::Postgres {
            exchange.own("SET LOCAL transaction_read_only = on");
        }
        exchange.bind_unit(&steps.units[0]);
        exchange.execute_unit(&steps.units[0]);
        self.check_locks(&mut exchange);
        exchange.unwatch();
        exchange.has_guard = is_guarded && exchange.watch.is_some();
        if is_guarded && !exchange.has_guard {
            exchange.own("RELEASE sequel_guard");
        }
        self.send(steps, exchange, Stage::Forwarding { may_write: may_write && is_guarded });
    }

    /// Handles a unit that has succeeded.
    pub(super) fn on_forwarded(&mut self, steps: &mut Steps) {
        let Some(Execution { bound, .. }) = steps.units.pop_front().and_then(|unit| unit.execution) else {
            return;
        };
        let journal = &mut self.open.journal;
        match bound.statement.class() {
            Class::Savepoint(name) => journal.save(name.clone(), self.read_only),
            Class::Release(name) => {
                self.read_only = journal.find(name).and_then(|depth| journal.release(depth));
            }
            Class::RollbackTo(name) => {
                self.read_only = journal.find(name).and_then(|depth| journal.roll_back_to(depth));
                self.open.turn.iter_mut().for_each(super::HeldTurn::on_rollback);
                self.settings.non_default.take_if(|_| self.open.has_changed_settings);
                self.replay_own_settings(true);
            }
            Class::Begin | Class::Mode => {
                let is_for_good = !journal.has_savepoints() && !self.open.has_turn();
                self.open.is_sealed = is_for_good && self.is_read_only();
            }
            Class::Session => self.track(&bound),
            _ if bound.statement.may_set => self.track(&bound),
            _ => {}
        }
    }

    /// Tracks the changes of a statement to the session.
    pub(super) fn track(&mut self, bound: &Bound) {
        // These change no setting that a write carries, and come with every transaction.
        let known = matches!(bound.statement.class(), Class::Begin | Class::Mode)
            .then(|| self.settings.non_default.take());
        self.track_own_settings(bound);
        match known {
            Some(known) => self.settings.non_default = known,
            None => self.open.has_changed_settings = true,
        }
    }

    /// Repeats as a write the statement that its guard has stopped, or that has sent a notification.
    pub(super) fn on_hidden_write(&mut self, steps: &mut Steps, failed: &Exchange) {
        if failed.has_rows || failed.watch.as_ref().is_some_and(|watch| watch.is_released()) {
            return self.refuse(steps, &rows_before_write());
        }
        if let Some(execution) = &mut steps.units[0].execution {
            (execution.writes, execution.notices) = (true, failed.notices);
            execution.bound.describe &= !failed.has_columns;
        }
        let mut exchange = self.exchange();
        exchange.own("ROLLBACK TO sequel_guard");
        exchange.own("RELEASE sequel_guard");
        self.undo_locks(&mut exchange);
        self.send(steps, exchange, Stage::Preparation);
    }
}

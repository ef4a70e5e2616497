//! What locks add to the statements of an open transaction (`front::locks`, `front::waits`).

use super::exchange::{Exchange, Role};
use super::{Block, Class, Stage, Steps};
use crate::core::locks::Lock;
use crate::core::turn::TurnPurpose;
use crate::server::front::group::{End, Group};
use crate::server::front::session::{Session, State};
use crate::server::front::turns::Command;
use crate::sql::tag_without_rows;
use crate::wire::{Message, command_complete};

impl Session {
    /// Whether the client has rows of the running statement, which therefore cannot be repeated.
    pub(in crate::server::front) fn has_sent_rows(&self) -> bool {
        matches!(&self.state, State::Stepping(steps) if steps.exchange.has_rows)
    }

    /// What the session requests its turn for.
    pub(in crate::server::front) fn turn_purpose(&self) -> TurnPurpose {
        match (self.is_self_contained(), self.locks.expected.locks_rows) {
            (true, _) => TurnPurpose::OneMessage,
            (false, true) => TurnPurpose::RowLocks,
            (false, false) => TurnPurpose::Other,
        }
    }

    /// Whether the transaction ends without another message of the client.
    fn is_self_contained(&self) -> bool {
        let State::Stepping(steps) = &self.state else { return false };
        let mut statements =
            steps.units.iter().flat_map(|unit| &unit.execution).map(|own| &own.bound.statement);
        self.open.block == Block::Implicit
            && steps.end == End::Ready
            && !statements.any(|statement| statement.copies_in || *statement.class() == Class::Begin)
    }

    /// Begins an attempt at the first unit.
    pub(super) fn begin_attempt(&mut self, steps: &Steps) {
        let bound = steps.units[0].execution.as_ref().map(|execution| &execution.bound);
        let reach = bound.filter(|bound| bound.statement.accesses_tables()).map(|bound| self.reach(bound));
        self.locks.predict(&reach.unwrap_or_default(), bound.map(std::slice::from_ref).unwrap_or_default());
        (self.locks.can_yield, self.locks.yields_for) = (false, None);
        self.locks.calls.clear();
    }

    /// Precedes a write. If it is the first of its turn, it can give the turn back to wait for a lock.
    pub(super) fn prepare_to_yield(&mut self, exchange: &mut Exchange, copies: bool) {
        let locks = &mut self.locks;
        locks.can_yield = std::mem::take(&mut locks.has_new_turn) && locks.expected.is_advisory && !copies;
        if locks.can_yield {
            exchange.own("SAVEPOINT sequel_yield");
        }
    }

    /// Follows a read or a write.
    pub(super) fn check_locks(&self, exchange: &mut Exchange) {
        if self.locks.needs_check() {
            exchange.own(&format!("SELECT sequel.check_locks({})", self.open.has_turn()));
        }
        if self.locks.can_yield {
            exchange.own("RELEASE sequel_yield");
        }
    }

    /// Follows the rollback of an attempt.
    pub(super) fn undo_locks(&self, exchange: &mut Exchange) {
        self.locks.calls.undo().for_each(|sql| exchange.query(&sql, &[], Role::Quiet));
    }

    /// Records what the lock functions of a write have returned.
    pub(super) fn journal_locks(&mut self) {
        if let Some(results) = self.locks.calls.record() {
            self.open.journal.push(results, None, None);
        }
    }

    /// Fails the commit whose script the agent has kept from the log.
    pub(in crate::server::front) fn refuse_fill(&mut self, error: &Message) {
        self.resume_steps(|session, steps, _| session.fail_commit(steps, error.bytes()));
    }

    /// Gives the turn back, waits for a lock, and starts the write again. Its failure has released the fence.
    pub(super) fn yield_turn(&mut self, steps: &mut Steps, failed: &Exchange, lock: Lock) {
        (self.open.turn, self.turn_command) = (None, Some(Command::Withdraw));
        if let Some(execution) = &mut steps.units[0].execution {
            execution.bound.describe &= !failed.has_columns;
            execution.notices = failed.notices;
        }
        let mut exchange = self.exchange();
        exchange.own("ROLLBACK TO sequel_yield");
        exchange.own("RELEASE sequel_yield");
        self.undo_locks(&mut exchange);
        exchange.own(&format!("SELECT sequel.ask('reserve {lock}')"));
        self.send(steps, exchange, Stage::Preparation);
    }

    /// The command tag of the statement that waits for its turn, if it has no rows when all of them are locked.
    pub(in crate::server::front) fn skipping_tag(&self) -> Option<&'static str> {
        let State::Stepping(steps) = &self.state else { return None };
        let statement = &steps.units.front()?.execution.as_ref()?.bound.statement;
        self.locks.expected.skips.then(|| tag_without_rows(&statement.executed_tokens()))?
    }

    /// Answers that statement without executing it. The database still checks and describes it.
    pub(in crate::server::front) fn skip_all_rows(&mut self, tag: &'static str) {
        self.turn_command = Some(Command::Withdraw);
        self.resume_steps(|session, steps, _| {
            let mut exchange = session.exchange();
            exchange.own("SAVEPOINT sequel_skip");
            exchange.bind_unit(&steps.units[0]);
            exchange.own("ROLLBACK TO sequel_skip");
            exchange.own("RELEASE sequel_skip");
            session.send(steps, exchange, Stage::Skipping(tag));
        });
    }

    pub(super) fn on_skipped(&mut self, steps: &mut Steps, tag: &str) {
        let text = "SKIP LOCKED has skipped all rows, because another transaction has the turn to write";
        Message { severity: "NOTICE", ..Message::error("00000", text) }.put(&mut self.to_client);
        command_complete(&mut self.to_client, tag);
        steps.units.pop_front();
    }

    /// Whether a group is one statement that can skip all rows. It needs no barrier, since it reads rows only within its turn.
    pub(in crate::server::front) fn skips_or_takes_turn(&self, group: &Group) -> bool {
        let [bound] = &group.executed[..] else { return false };
        self.locks.expected.skips
            && group.end == End::Ready
            && !group.read_only(self.settings.read_only)
            && matches!(bound.statement.class(), Class::Lock | Class::Write)
            && tag_without_rows(&bound.statement.executed_tokens()).is_some()
    }
}

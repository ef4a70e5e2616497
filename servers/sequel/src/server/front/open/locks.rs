//! What locks add to the statements of an open transaction (`front::locks`, `front::waits`).

use super::exchange::{Exchange, Role};
use super::{Stage, Steps};
use crate::core::locks::Lock;
use crate::server::front::session::{Session, State};
use crate::server::front::turns::Command;

impl Session {
    /// Whether the client has rows of the running statement, which therefore cannot be repeated.
    pub(in crate::server::front) fn has_sent_rows(&self) -> bool {
        matches!(&self.state, State::Stepping(steps) if steps.exchange.has_rows)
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
}

//! Long-running and non-terminating writes.
//!
//! What is in the log has no timeout, since that would fire only on the slower servers. The server reports the
//! position instead, and an operator may remove the batch from the log. Removal has two phases, or one server could
//! finish the batch while the others skip it: all servers first stop before it (a [`Hold`]), and then it is replaced.

use quorumkv_mutants::mutant;

use super::{Applier, State};
use crate::core::transaction::Transaction;
use crate::core::{Hold, Output};

/// A transaction is overdue after this time, in microseconds.
const OVERDUE_MICROS: i64 = 10_000_000;

/// An interrupt between two statements has no effect, so it is repeated after this time.
const INTERRUPT_AGAIN: i64 = 1_000_000;

/// The number of batches that are executed one at a time after an overdue transaction, so that slow writes
/// are not interrupted again and again.
const SLOW_FOR: u64 = 10_000;

impl Applier {
    /// A status message, if the next batch is overdue.
    pub(super) fn overdue(&self, now: i64) -> Option<&'static str> {
        let State::Running(transaction) = &self.state else { return None };
        (now - transaction.since >= OVERDUE_MICROS && !transaction.has_several_batches())
            .then_some("a write has been running for more than 10 s, and all others wait for it")
    }

    /// Interrupts a transaction that contains a held batch, or that is overdue and has several batches, any
    /// of which could be the cause.
    pub(super) fn interrupt(&mut self, now: i64, outputs: &mut Vec<Output>) {
        let State::Running(transaction) = &self.state else { return };
        let is_held = self.is_held(transaction);
        let is_slow = now - transaction.since >= OVERDUE_MICROS && transaction.has_several_batches();
        if is_slow {
            self.slow_until = transaction.end.position + SLOW_FOR;
        }
        if (is_held || is_slow) && now - self.interrupted_at >= INTERRUPT_AGAIN {
            self.interrupted_at = now;
            outputs.push(Output::Interrupt);
        }
    }

    /// Updates the hold. Returns the position of a released hold, if its batch has to be reread.
    pub(in crate::core) fn hold(&mut self, hold: Option<Hold>) -> Option<u64> {
        let ended = std::mem::replace(&mut self.hold, hold).filter(|before| Some(*before) != hold)?;
        let is_lacking = ended.position >= self.progress.position;
        self.is_stale |= mutant!(HeldBatchNotReadAgain => false, else is_lacking);
        if ended.position == self.progress.position {
            // The batch was removed, or will fail again.
            (self.failures, self.trouble, self.diverged) = (0, None, None);
        }
        is_lacking.then_some(ended.position)
    }

    /// Whether a transaction contains the held batch.
    pub(super) fn is_held(&self, transaction: &Transaction) -> bool {
        self.hold
            .is_some_and(|hold| (self.progress.position..transaction.end.position).contains(&hold.position))
    }

    pub(super) fn holds(&self, position: u64) -> bool {
        self.hold.is_some_and(|hold| hold.position == position)
    }

    /// The hold at which this server has stopped, with the batch queued.
    pub(in crate::core) fn held(&self) -> Option<Hold> {
        let has_stopped = self.is_idle() && self.turns.held.is_none() && !self.queue.is_empty();
        self.hold.filter(|_| self.holds(self.progress.position) && has_stopped)
    }

    /// Whether the database is open, and has no transaction.
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle | State::BackingOff(_))
    }
}

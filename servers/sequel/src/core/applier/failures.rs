//! Classifies a failed step: its error is either the result of a request, or a local fault.
//!
//! An error that every database returns is the result of a write of 0.3.0. Any other, and any error in the changes
//! of a turn, is a fault of this server: the transaction is rolled back and retried.

use quorumkv_mutants::mutant;

use super::{Applier, State};
use crate::core::errors::{is_result, may_depend_on_earlier_request, needs_ballot, needs_majority};
use crate::core::transaction::Transaction;
use crate::core::{Failure, Output, Reply, Step};

/// The number of transactions that use savepoints after a request has failed, since failures come in bursts.
/// The others use none, and are re-executed if a request fails.
const TRANSACTIONS_WITH_SAVEPOINTS: u32 = 200;

impl Applier {
    /// Handles a failure of the step that follows the completed ones.
    pub(super) fn failed(
        &mut self,
        now: i64,
        transaction: Box<Transaction>,
        steps: usize,
        failure: Failure,
        outputs: &mut Vec<Output>,
    ) {
        match failure {
            Failure::Error { code, message, .. }
                if transaction.was_executing(steps) && transaction.was_applying() =>
            {
                if is_result(&code) {
                    let reason = format!(
                        "the changes of a write do not fit this database: {message} ({code}); repair it or \
                         replace it with a copy (docs/sequeld/divergence.md#rows)"
                    );
                    return self.diverge(now, *transaction, reason, outputs);
                }
                self.fail_as_fault(now, *transaction, format!("{message} ({code})"), outputs);
            }
            Failure::Error { code, .. }
                if may_depend_on_earlier_request(&code) && transaction.has_several_batches() =>
            {
                self.isolate_until = transaction.end.position;
                self.undo(now, *transaction, outputs);
            }
            Failure::Error { code, message, reply } => {
                let reason = format!("{message} ({code})");
                let is_result = transaction.was_executing(steps)
                    && mutant!(ServerErrorIsResult => true, else is_result(&code));
                match transaction.ballot_subject(needs_majority(&code)).filter(|_| is_result) {
                    Some(subject) if mutant!(NobodyIsConsulted => false, else needs_ballot(&code)) => {
                        if transaction.has_batch_before(subject.position) {
                            // The other servers may need the records of those batches before they can vote.
                            self.isolate_until = self.isolate_until.max(transaction.end.position);
                            return self.undo(now, *transaction, outputs);
                        }
                        outputs.push(Output::Consult(subject));
                        self.state = State::Consulting { transaction, reason, code, reply };
                    }
                    Some(_) => self.fail_as_result(now, transaction, &code, reply, outputs),
                    None => self.fail_as_fault(now, *transaction, reason, outputs),
                }
            }
            Failure::Repeat => {
                self.isolate_until = self.isolate_until.max(transaction.end.position);
                self.undo(now, *transaction, outputs);
            }
            Failure::Misplaced => self.state = State::Closed(now),
            Failure::Lost(reason) => {
                self.isolate_after_fault(&transaction);
                if transaction.is_finishing() {
                    self.in_doubt = Some(*transaction);
                }
                self.lost(now, reason);
            }
        }
    }

    /// Handles the result of a ballot: the other servers have the same error, or it is undecided.
    pub(in crate::core) fn consulted(
        &mut self,
        now: i64,
        shared: Result<(), String>,
        outputs: &mut Vec<Output>,
    ) {
        match (std::mem::replace(&mut self.state, State::Idle), shared) {
            (State::Consulting { transaction, code, reply, .. }, Ok(())) => {
                self.fail_as_result(now, transaction, &code, reply, outputs);
            }
            (State::Consulting { transaction, reason, .. }, Err(others)) => {
                let (position, write) = transaction.pending().unwrap_or_default();
                // A recorded failure would have won the ballot.
                if self.records.has(position) {
                    self.diverged = Some(position);
                }
                self.fail_as_fault(
                    now,
                    *transaction,
                    format!("{reason}; {others}; the write is {write}"),
                    outputs,
                );
            }
            (state, _) => self.state = state,
        }
    }

    fn fail_as_result(
        &mut self,
        now: i64,
        mut transaction: Box<Transaction>,
        code: &str,
        reply: Reply,
        outputs: &mut Vec<Output>,
    ) {
        self.savepoint_transactions = TRANSACTIONS_WITH_SAVEPOINTS;
        if transaction.savepoints {
            transaction.fail(code, reply);
            self.send_steps(transaction, outputs);
        } else {
            self.undo(now, *transaction, outputs);
        }
    }

    pub(super) fn fail_as_fault(
        &mut self,
        now: i64,
        transaction: Transaction,
        reason: String,
        outputs: &mut Vec<Output>,
    ) {
        self.trouble = Some(reason);
        self.isolate_after_fault(&transaction);
        // A request may have left the transaction read-only, which releasing its savepoint reverts.
        self.savepoint_transactions = self.savepoint_transactions.max(1);
        let later = self.next_retry(now);
        self.undo(later, transaction, outputs);
    }

    /// A failed sync leaves the earlier bound, or the next one would count as the recovery from a failed write.
    const fn isolate_after_fault(&mut self, transaction: &Transaction) {
        if transaction.requests() > 0 {
            self.isolate_until = transaction.end.position;
        }
    }

    /// Rolls a transaction back, and retries it at the time `until`.
    pub(super) fn undo(&mut self, until: i64, transaction: Transaction, outputs: &mut Vec<Output>) {
        self.restore = mutant!(TroubleMovesSequences => self.restore, else true);
        for (entry, _) in transaction.entries.into_iter().rev() {
            self.queue.push_front(entry);
        }
        self.state = State::Undoing(until);
        outputs.push(Output::Run(vec![Step::Rollback]));
    }

    /// Handles the loss of the database connection. The first reconnect is immediate.
    pub(super) fn lost(&mut self, now: i64, reason: String) {
        tracing::warn!(reason, "the connection to the database is lost");
        self.trouble = Some(reason);
        let is_first = self.failures == 0;
        let later = self.next_retry(now);
        self.state = State::Closed(if is_first { now } else { later });
    }
}

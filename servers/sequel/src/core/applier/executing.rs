//! A turn in which the applier executes the waiting writes (`writes`), or ends the turn of a session that has left.
//!
//! No other server executes them, so any error of a write is its result.

use quorumkv_mutants::mutant;

use super::holding::Phase;
use super::{Applier, State};
use crate::core::sequencer::Sequencer;
use crate::core::transaction::{OwnTurn, Transaction};
use crate::core::writes::{Write, is_batch};
use crate::core::{Answer, Failure, Moment, Output, Ticket};

/// How long a proposed transaction keeps its locks without ZooKeeper, in microseconds.
const DECISION_TIMEOUT: i64 = 5_000_000;

/// An interrupt between two statements has no effect, so it is repeated after this time.
const INTERRUPT_AGAIN: i64 = 50_000;

impl Applier {
    /// Whether the applier has to write in the held turn.
    pub(super) fn must_execute(&self) -> bool {
        self.turns.held.as_ref().is_some_and(|held| held.phase == Phase::Writing && !held.has_session)
    }

    /// Makes an empty transaction that of the held turn.
    pub(super) fn take_writes(&mut self, moment: Moment, transaction: &mut Transaction) {
        let Some(held) = &mut self.turns.held else { return };
        // A client may have kept a number that its session has drawn. If this attempt fails, they are restored.
        let keeps_draws = mutant!(DrawnNumbersGivenAgain => false, else !is_batch(held.ticket));
        transaction.own_turn = Some(OwnTurn { keeps_draws, for_older_servers: self.has_older_servers });
        transaction.savepoints = true;
        if is_batch(held.ticket) {
            held.writes = self.writes.take();
            held.writes.iter().for_each(|write| transaction.add(&write.request, moment, true));
        }
    }

    /// Cancels a write, unless it is proposed. Returns whether the ticket is that of a write.
    pub(super) fn cancel(&mut self, ticket: Ticket, outputs: &mut Vec<Output>) -> bool {
        let mut taken = self.turns.held.iter_mut().flat_map(|held| &mut held.writes);
        taken.find(|write| write.ticket == ticket).map(|write| write.is_cancelled = true).is_some()
            || self.writes.cancel(ticket, outputs)
    }

    /// Whether the transaction of the held turn cannot commit any more.
    fn is_spoilt(&self) -> bool {
        self.turns.held.as_ref().is_none_or(|held| {
            held.phase == Phase::Writing
                && mutant!(CancelledWriteCommits => false, else held.writes.iter().any(|write| write.is_cancelled))
        })
    }

    /// Interrupts a transaction with a cancelled write, or one whose turn was aborted.
    pub(super) fn interrupt_writes(&mut self, now: i64, outputs: &mut Vec<Output>) {
        let State::Running(transaction) = &self.state else { return };
        let executes = transaction.own_turn.is_some() && !transaction.is_finishing();
        if executes && self.is_spoilt() && now - self.interrupted_at >= INTERRUPT_AGAIN {
            self.interrupted_at = now;
            outputs.push(Output::Interrupt);
        }
    }

    /// Rolls the transaction back. The turn continues, with one of its writes at a time.
    fn retry_singly(&mut self, now: i64, transaction: Transaction, outputs: &mut Vec<Output>) {
        if let Some(held) = &mut self.turns.held {
            held.writes.iter_mut().for_each(|write| write.is_isolated = true);
            self.writes.put_back(std::mem::take(&mut held.writes), outputs);
        }
        self.undo(now, transaction, outputs);
    }

    /// Handles a failed step before the commit.
    pub(super) fn write_failed(
        &mut self,
        now: i64,
        mut transaction: Box<Transaction>,
        steps: usize,
        failure: Failure,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        match failure {
            Failure::Error { .. } if self.is_spoilt() => self.retry_singly(now, *transaction, outputs),
            Failure::Repeat => self.retry_singly(now, *transaction, outputs),
            Failure::Error { code, reply, .. } if transaction.was_executing(steps) => {
                transaction.fail(&code, reply);
                self.send_steps(transaction, outputs);
            }
            // The changes are too large, or cannot be replicated.
            Failure::Error { reply, .. }
                if transaction.was_collecting(steps) && transaction.requests() > 0 =>
            {
                if let Some(held) = self.turns.held.as_mut().filter(|held| held.writes.len() == 1) {
                    outputs.push(Output::Answer(held.writes.remove(0).ticket, Answer::Reply(reply)));
                }
                self.retry_singly(now, *transaction, outputs);
            }
            failure => {
                // Another turn might fail in the same way, since a write can crash its database.
                let reason = match &failure {
                    Failure::Error { message, .. } | Failure::Lost(message) => Some(message),
                    Failure::Misplaced | Failure::Repeat => None,
                };
                if let Some((reason, held)) = reason.zip(self.turns.held.as_mut()) {
                    let refusal =
                        |write: Write| Output::Answer(write.ticket, Answer::NotOrdered(reason.clone()));
                    outputs.extend(held.writes.drain(..).map(refusal));
                }
                self.abandon(Answer::NotOrdered("its database has failed".to_owned()), sequencer, outputs);
                self.failed(now, transaction, usize::MAX, failure, outputs);
            }
        }
    }

    /// Proposes the changes of an executed transaction, and commits it once they are the decision.
    pub(super) fn await_decision(
        &mut self,
        now: i64,
        since: i64,
        mut transaction: Box<Transaction>,
        sequencer: &Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        if self.is_spoilt() {
            return self.retry_singly(now, *transaction, outputs);
        }
        if let (Some(changes), Some(held)) = (transaction.changes.take(), &mut self.turns.held) {
            held.replies = transaction.replies().collect();
            self.propose(changes);
        }
        if self.turns.held.as_ref().is_some_and(|held| matches!(held.phase, Phase::Decided(_))) {
            outputs.push(Output::Run(transaction.commit()));
            self.state = State::Running(transaction);
        } else if sequencer.is_connected() || now - since < DECISION_TIMEOUT {
            // Large changes take long to store, so only a lost connection ends the wait.
            self.state = State::Verifying { transaction, since };
        } else {
            self.undo(now, *transaction, outputs);
        }
    }

    /// Handles the answer to a turn that was ordered for waiting writes.
    pub(in crate::core) fn batch_answered(
        &mut self,
        ticket: Ticket,
        answer: &Answer,
        outputs: &mut Vec<Output>,
    ) {
        self.writes.spend(ticket);
        let held =
            self.turns.held.as_mut().filter(|held| held.ticket == ticket && held.phase != Phase::Writing);
        if let (Some(held), Answer::Unknown(_)) = (held, answer) {
            outputs.extend(held.writes.drain(..).map(|write| Output::Answer(write.ticket, answer.clone())));
        }
    }
}

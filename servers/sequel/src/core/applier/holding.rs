//! A turn of this server's client, from its grant to its decision.
//!
//! The server *rehearses* the script before it proposes to commit: it executes it up to the commit, and compares the
//! results with those that the client has seen. So a script that fails or is not deterministic costs only its own
//! transaction, and never reaches the other servers.

use std::sync::Arc;

use quorumkv_mutants::mutant;

use super::{Applier, State};
use crate::core::errors::is_result;
use crate::core::outcomes::{REPEATED, describe_statement};
use crate::core::request::{Batch, Request};
use crate::core::sequencer::Sequencer;
use crate::core::transaction::Transaction;
use crate::core::turn::{Decision, Digest, Grant, TurnScript};
use crate::core::{Answer, Failure, Output, Reply, Ticket};
use crate::wire::Message;

/// A rehearsal may take twice as long as the session has held the turn, and this much more, in microseconds.
const REHEARSAL_MARGIN: i64 = 15_000_000;

#[derive(Debug)]
pub(super) struct Held {
    pub(super) position: u64,
    ticket: Ticket,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The session has been writing since this time, and the applier leaves the database to it.
    Granted(i64),
    Filled {
        request: Arc<Request>,
        results: Vec<Option<Digest>>,
        /// The sequences to set back; `None` once a rehearsal has begun.
        sequences: Option<Vec<u32>>,
        deadline: i64,
    },
    /// The rehearsal has failed, and the client gets this answer.
    Failed(Answer),
    /// From now on, only ZooKeeper knows whether the transaction commits.
    Proposed,
}

/// What becomes of a rehearsed transaction.
pub(super) enum Rehearsal {
    Commits,
    Undecided,
    Aborts,
}

impl Held {
    pub(super) const fn is_granted(&self) -> bool {
        matches!(self.phase, Phase::Granted(_))
    }

    pub(super) const fn is_filled(&self) -> bool {
        matches!(self.phase, Phase::Filled { .. })
    }

    fn is_proposed(&self) -> bool {
        mutant!(ProposedTurnAbandoned => false, else matches!(self.phase, Phase::Proposed))
    }
}

fn failure(error: &Message) -> Answer {
    Answer::Reply(Reply { failed: true, frames: vec![error.bytes()] })
}

fn aborted(reason: &str) -> Answer {
    Answer::NotOrdered(reason.to_owned())
}

impl Applier {
    /// Grants the next turn, if the database has the committed state and no transaction.
    pub(super) fn grant(&mut self, now: i64, ticket: Ticket, batch: &Batch, outputs: &mut Vec<Output>) {
        let position = self.progress.position;
        let is_dirty = mutant!(GrantsBeforeRestore => false, else self.restore);
        if matches!(self.state, State::Idle) && !is_dirty && !self.holds(position) {
            self.turns.held = Some(Held { position, ticket, phase: Phase::Granted(now) });
            self.restore = true;
            outputs.push(Output::Grant(ticket, Grant { fence: self.progress.time, seed: batch.seed }));
        }
    }

    /// Handles the end of a session's transaction.
    pub(in crate::core) fn fill(&mut self, now: i64, ticket: Ticket, script: TurnScript) {
        if let Some(held) = self.turns.held.as_mut().filter(|held| held.ticket == ticket)
            && let Phase::Granted(since) = held.phase
        {
            let TurnScript { request, results, sequences } = script;
            let deadline = now + 2 * (now - since) + REHEARSAL_MARGIN;
            held.phase =
                Phase::Filled { request: Arc::new(request), results, sequences: Some(sequences), deadline };
        }
    }

    /// Handles a session that gives up its turn, granted or not.
    pub(in crate::core) fn withdraw(
        &mut self,
        ticket: Ticket,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        let answer = aborted("its session has given up the turn");
        match &self.turns.held {
            Some(held) if held.ticket == ticket && held.is_proposed() => {}
            Some(held) if held.ticket == ticket => self.abandon(answer, sequencer, outputs),
            // The other servers need not wait until this one reaches the turn.
            _ => sequencer.withdraw(ticket, answer, outputs).into_iter().for_each(|at| self.turns.abort(at)),
        }
    }

    /// Ends the held turn if it can no longer commit.
    pub(super) fn supervise(&mut self, now: i64, sequencer: &mut Sequencer, outputs: &mut Vec<Output>) {
        let Some(held) = &self.turns.held else { return };
        let answer = match &held.phase {
            _ if self.turns.decisions.get(&held.position) == Some(&Decision::Abort) => aborted(
                "its turn was ended because this server did not respond, or ZooKeeper refused its writes",
            ),
            _ if held.is_proposed() => return,
            _ if !self.is_open() => aborted("this server has lost the connection to its database"),
            Phase::Failed(answer) => answer.clone(),
            Phase::Filled { deadline, .. } if now >= *deadline => {
                outputs.push(Output::Interrupt);
                aborted("its writes took too long when they were executed again for the commit")
            }
            Phase::Granted(_) | Phase::Filled { .. } | Phase::Proposed => return,
        };
        self.abandon(answer, sequencer, outputs);
    }

    fn abandon(&mut self, answer: Answer, sequencer: &mut Sequencer, outputs: &mut Vec<Output>) {
        if let Some(Held { position, ticket, .. }) = self.turns.held.take() {
            sequencer.withdraw(ticket, answer, outputs);
            self.turns.abort(position);
        }
    }

    /// Makes this transaction the rehearsal of the held turn, if that is filled, and returns its request.
    pub(super) fn rehearse(&mut self, position: u64, transaction: &mut Transaction) -> Option<Arc<Request>> {
        let held = self.turns.held.as_mut().filter(|held| held.position == position)?;
        let Phase::Filled { request, sequences, .. } = &mut held.phase else { return None };
        transaction.is_rehearsal = true;
        // Restoring all sequences would take time in proportion to the schema.
        if let Some(sequences) = sequences.take() {
            self.restore = false;
            transaction.set_back = mutant!(TurnAdvancesSequences => Vec::new(), else sequences);
        }
        Some(Arc::clone(request))
    }

    /// Handles a failed step of a rehearsal. Returns whether that has ended the turn.
    pub(super) fn rehearsal_failed(&mut self, transaction: &Transaction, failure: &Failure) -> bool {
        let Failure::Error { code, message, reply } = failure else { return false };
        if !transaction.is_rehearsal || transaction.is_finishing() {
            return false;
        }
        if let Some(held) = self.turns.held.as_mut().filter(|held| held.is_filled()) {
            held.phase = Phase::Failed(match reply.frames.last() {
                Some(error) if is_result(code) => {
                    Answer::Reply(Reply { failed: true, frames: vec![error.clone()] })
                }
                _ => aborted(&format!("its writes failed when they were executed again: {message} ({code})")),
            });
        }
        true
    }

    /// Proposes to commit a rehearsed transaction if it has reproduced the results, and tells what has become of it.
    pub(super) fn judge(&mut self, transaction: &Transaction) -> Rehearsal {
        let position = self.progress.position;
        match self.turns.decisions.get(&position) {
            Some(Decision::Commit(_)) => return Rehearsal::Commits,
            Some(Decision::Abort) if mutant!(AbortIgnored => true, else false) => {
                let record = transaction.executed().iter().flat_map(|batch| batch.record()).collect();
                self.records.found(position, record);
                return Rehearsal::Commits;
            }
            Some(Decision::Abort) => return Rehearsal::Aborts,
            None => {}
        }
        let Some(held) = &mut self.turns.held else { return Rehearsal::Aborts };
        let Phase::Filled { request, results, .. } = &held.phase else { return Rehearsal::Undecided };
        let record: Vec<String> = transaction.executed().iter().flat_map(|batch| batch.record()).collect();
        let error = if record == [REPEATED] {
            Some(executed_before())
        } else {
            mutant!(ResultsNotReproduced => None, else difference(request, results, transaction.first_reply()))
        };
        if let Some(error) = error {
            held.phase = Phase::Failed(failure(&error));
            return Rehearsal::Aborts;
        }
        let decision = Decision::Commit(Arc::clone(request));
        held.phase = Phase::Proposed;
        mutant!(CommitsBeforeDecision => {
            self.records.found(position, record.clone());
            self.turns.propose(position, decision.clone(), Some(record.clone()));
            self.turns.decisions.insert(position, decision.clone());
        });
        self.turns.propose(position, decision, Some(record));
        Rehearsal::Undecided
    }
}

/// The error for a transaction whose `sequel.request` is known.
fn executed_before() -> Message {
    Message::error("42710", "a write with this sequel.request was executed before")
}

/// The error for the first statement whose result differs from the one that the client has seen.
fn difference(request: &Request, seen: &[Option<Digest>], reply: Option<&Reply>) -> Option<Message> {
    let results = reply.map_or(&[][..], |reply| &reply.frames);
    let differs = |(at, seen): (usize, &Option<Digest>)| {
        seen.is_some_and(|seen| !results.get(at).is_some_and(|result| seen.matches(result)))
    };
    let statement = request.statements().get(seen.iter().enumerate().position(differs)?)?;
    let message = format!(
        "the transaction is rolled back, because a write had another result when it was executed again: {}",
        describe_statement(&statement.sql)
    );
    Some(Message::error("40001", message).hint(
        "Writes have to be deterministic, and may return up to 64 MiB: see docs/sequeld/determinism.md.",
    ))
}

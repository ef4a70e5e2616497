//! A turn of this server, from its beginning to its commit.
//!
//! A client's session writes in it, or the applier does (`executing`). The writer keeps its transaction open while its
//! changes are proposed, and commits once they are the decision. If it cannot, the applier applies the decision as
//! any other server does.

use std::sync::Arc;

use quorumkv_mutants::mutant;

use super::{Applier, FAILURES_UNTIL_STUCK, State};
use crate::core::changes::Changes;
use crate::core::request::Batch;
use crate::core::sequencer::Sequencer;
use crate::core::transaction::Transaction;
use crate::core::turn::{Decision, Grant};
use crate::core::writes::{Write, is_batch};
use crate::core::{Answer, Output, Progress, Reply, Ticket};

/// How long a session may take for its commit, in microseconds. Then the applier evicts it.
const COMMIT_TIMEOUT: i64 = 5_000_000;

#[derive(Debug)]
pub(super) struct Held {
    pub(super) position: u64,
    pub(super) ticket: Ticket,
    pub(super) phase: Phase,
    /// Whether a session has the transaction, so that the applier leaves the database alone.
    pub(super) has_session: bool,
    /// The writes that the applier executes in it, and then their results.
    pub(super) writes: Vec<Write>,
    pub(super) replies: Vec<Reply>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    Writing,
    /// From now on, only ZooKeeper knows whether the transaction commits.
    Proposed,
    /// It has been the decision since this time.
    Decided(i64),
}

fn aborted(reason: &str) -> Answer {
    Answer::NotOrdered(reason.to_owned())
}

impl Applier {
    /// Begins the next turn, if the database has the committed state and no transaction.
    pub(super) fn grant(&mut self, now: i64, ticket: Ticket, batch: &Batch, outputs: &mut Vec<Output>) {
        let (position, has_session) = (self.progress.position, !is_batch(ticket));
        // Only the applier restores sequences, and syncs.
        let is_dirty = mutant!(GrantsBeforeRestore => false, else self.restore || self.must_sync(now));
        if !matches!(self.state, State::Idle) || self.holds(position) || has_session && is_dirty {
            return;
        }
        let (writes, replies) = (Vec::new(), Vec::new());
        self.turns.held =
            Some(Held { position, ticket, phase: Phase::Writing, has_session, writes, replies });
        self.writes.spend(ticket);
        if has_session {
            (self.restore, self.granted_fence) = (true, self.progress.time);
            let grant = Grant {
                fence: self.progress.time,
                previous: self.stored,
                progress: self.progress_after(batch),
                for_older_servers: self.has_older_servers,
            };
            outputs.push(Output::Grant(ticket, grant));
        }
    }

    /// The progress after the turn at this server's position.
    fn progress_after(&self, batch: &Batch) -> Progress {
        let Progress { position, time, .. } = self.progress;
        let mut senders = self.unstored.clone();
        senders.insert(batch.sender, batch.number);
        Progress { position: position + 1, time: batch.time.max(time + 1), senders }
    }

    /// Proposes the changes of a session. `is_open` says whether the session waits to commit them.
    pub(in crate::core) fn fill(&mut self, ticket: Ticket, changes: Changes, is_open: bool) {
        let writes =
            |held: &&mut Held| held.ticket == ticket && held.phase == Phase::Writing && held.has_session;
        if let Some(held) = self.turns.held.as_mut().filter(writes) {
            held.has_session = is_open;
            self.propose(changes);
        }
    }

    pub(super) fn propose(&mut self, Changes { request, record }: Changes) {
        let Some(held) = &mut self.turns.held else { return };
        held.phase = Phase::Proposed;
        let (position, decision) = (held.position, Decision::Commit(Arc::new(request)));
        self.turns.propose(position, decision.clone(), record);
        mutant!(CommitsBeforeDecision => drop(self.turns.decisions.insert(position, decision)));
    }

    /// Handles a client that gives up its write or its turn, at any step.
    pub(in crate::core) fn withdraw(
        &mut self,
        ticket: Ticket,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        let answer = aborted("its session has given up the turn");
        if let Some(held) = self.turns.held.as_mut().filter(|held| held.ticket == ticket) {
            // The applier ends the turn, with the numbers that the session has drawn or with its proposal.
            held.has_session = false;
            if mutant!(ProposedTurnAbandoned => true, else held.phase == Phase::Writing) {
                sequencer.withdraw(ticket, answer, outputs);
            }
        } else if !self.cancel(ticket, outputs) {
            // The other servers need not wait until this one reaches the turn.
            sequencer.withdraw(ticket, answer, outputs).into_iter().for_each(|at| self.turns.abort(at));
        }
    }

    /// Follows the decision of the held turn, and ends a turn that can no longer commit.
    pub(super) fn supervise(&mut self, now: i64, sequencer: &mut Sequencer, outputs: &mut Vec<Output>) {
        let is_open = self.is_open();
        let Some(held) = &mut self.turns.held else { return };
        let decision = self.turns.decisions.get(&held.position);
        let is_aborted = decision == Some(&Decision::Abort)
            && mutant!(AbortIgnored => held.phase == Phase::Writing, else true);
        match held.phase {
            _ if is_aborted => {
                let reason =
                    "its turn was ended because this server did not respond, or ZooKeeper refused its writes";
                self.abandon(aborted(reason), sequencer, outputs);
            }
            Phase::Writing if !is_open => {
                self.abandon(
                    aborted("this server has lost the connection to its database"),
                    sequencer,
                    outputs,
                );
            }
            Phase::Proposed if decision.is_some() => {
                held.phase = Phase::Decided(now);
                held.has_session &= is_open;
                outputs.extend(held.has_session.then_some(Output::Commit(held.ticket)));
            }
            Phase::Proposed => held.has_session &= is_open,
            Phase::Decided(since) => held.has_session &= is_open && now - since < COMMIT_TIMEOUT,
            Phase::Writing => {}
        }
    }

    /// Ends a turn in which the database hangs. The server takes no other until that has committed again.
    pub(in crate::core) fn stalled(
        &mut self,
        position: u64,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        if self
            .turns
            .held
            .as_ref()
            .is_some_and(|held| held.position == position && held.phase == Phase::Writing)
        {
            (self.failures, self.trouble) =
                (FAILURES_UNTIL_STUCK, Some("the database does not respond".to_owned()));
            self.abandon(aborted("its database does not respond"), sequencer, outputs);
        }
    }

    pub(super) fn abandon(&mut self, answer: Answer, sequencer: &mut Sequencer, outputs: &mut Vec<Output>) {
        if let Some(Held { position, ticket, writes, .. }) = self.turns.held.take() {
            sequencer.withdraw(ticket, answer, outputs);
            self.writes.put_back(writes, outputs);
            self.turns.abort(position);
        }
    }

    /// Passes a turn whose session has committed it.
    pub(in crate::core) fn session_committed(
        &mut self,
        now: i64,
        ticket: Ticket,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        let commits = |held: &Held| {
            held.ticket == ticket && held.has_session && matches!(held.phase, Phase::Decided(_))
        };
        if self.turns.held.as_ref().is_some_and(commits)
            && let Some(entry) = self.queue.pop_front()
            && let Some(batch) = &entry.batch
        {
            let mut transaction = Transaction::new(self.progress_after(batch), false, false);
            transaction.entries.push((entry, true));
            self.committed(now, transaction, sequencer, outputs);
        }
    }

    /// Answers the writes of a turn that the database has passed.
    pub(super) fn pass_held(&mut self, outputs: &mut Vec<Output>) {
        let Some(held) = self.turns.held.take_if(|held| held.position < self.progress.position) else {
            return;
        };
        if !matches!(held.phase, Phase::Decided(_)) {
            // Only a database that was replaced meanwhile passes an undecided turn.
            let unknown = Answer::Unknown("the database was replaced".to_owned());
            return outputs
                .extend(held.writes.iter().map(|write| Output::Answer(write.ticket, unknown.clone())));
        }
        let answers = held.writes.iter().zip(held.replies);
        outputs.extend(answers.map(|(write, reply)| Output::Answer(write.ticket, Answer::Reply(reply))));
    }
}

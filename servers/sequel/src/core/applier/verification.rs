//! Holds back the commit of a transaction until its outcomes match the records (`outcomes`).

use quorumkv_mutants::mutant;

use super::{Applier, FAILURES_UNTIL_STUCK, State};
use crate::core::Output;
use crate::core::outcomes::Check;
use crate::core::reader::Entry;
use crate::core::sequencer::Sequencer;
use crate::core::transaction::Transaction;

/// How long a transaction keeps its locks while it waits for records, in microseconds. Then it is rolled
/// back, since local reads may wait for them.
const RECORD_TIMEOUT: i64 = 5_000_000;

/// The backoff before such a transaction is retried.
const RETRY_AFTER: i64 = 500_000;

impl Applier {
    /// Reads the record of another server's batch while the batch waits or runs.
    pub(super) fn prefetch(&mut self, entry: &Entry, sequencer: &Sequencer, outputs: &mut Vec<Output>) {
        if let Some(batch) = &entry.batch
            && sequencer.is_connected()
            && !sequencer.is_local(batch)
            && Self::is_next(self.progress.senders.get(&batch.sender), batch)
            && batch.has_writes()
        {
            if batch.turn().is_some() {
                self.turns.fetch(entry.position, outputs);
            }
            if batch.turn().is_none() || self.has_older_servers {
                self.records.fetch(entry.position, outputs);
            }
        }
    }

    /// Commits or rolls back the transaction that waits for its records, if that can be decided.
    pub(in crate::core) fn verify(&mut self, now: i64, sequencer: &Sequencer, outputs: &mut Vec<Output>) {
        let (mut transaction, since) = match std::mem::replace(&mut self.state, State::Idle) {
            State::Verifying { transaction, since } => (transaction, since),
            state => return self.state = state,
        };
        if transaction.own_turn.is_some() {
            return self.await_decision(now, since, transaction, sequencer, outputs);
        }
        let check = if mutant!(ReplayIgnoresOutcomes => self.queue.len() > 8, else false) {
            Check::Matches
        } else if sequencer.is_connected() {
            let batches = self.queue.iter().filter_map(|entry| entry.batch.as_ref());
            let queued = batches.filter(|batch| batch.has_writes()).map(|batch| batch.sender);
            self.records.check(now, since, &transaction.executed(), sequencer.has_writes(), queued, outputs)
        } else {
            Check::Pending
        };
        match check {
            Check::Matches => {
                outputs.push(Output::Run(transaction.commit()));
                self.state = State::Running(transaction);
            }
            Check::Diverges(reason) => self.diverge(now, *transaction, reason, outputs),
            Check::Pending if self.is_held(&transaction) => {
                self.undo(now + RETRY_AFTER, *transaction, outputs);
            }
            Check::Pending if now - since >= RECORD_TIMEOUT => {
                let reason = "the outcomes of the batch were not recorded in ZooKeeper within 5 s".to_owned();
                if sequencer.is_connected() {
                    return self.fail_as_fault(now, *transaction, reason, outputs);
                }
                // This does not count as a failure, since reads are served without ZooKeeper.
                self.trouble = Some(reason);
                self.undo(now + RETRY_AFTER, *transaction, outputs);
            }
            Check::Pending => self.state = State::Verifying { transaction, since },
        }
    }

    /// ZooKeeper has refused the proposal, for example because of a quota or an ACL.
    pub(in crate::core) fn proposal_refused(&mut self, now: i64, reason: &str, outputs: &mut Vec<Output>) {
        self.records.proposed(Vec::new());
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Verifying { transaction, .. } => {
                let reason = format!("ZooKeeper refuses to record the outcomes of the batch: {reason}");
                self.fail_as_fault(now, *transaction, reason, outputs);
            }
            state => self.state = state,
        }
    }

    pub(super) fn diverge(
        &mut self,
        now: i64,
        transaction: Transaction,
        reason: String,
        outputs: &mut Vec<Output>,
    ) {
        if transaction.has_several_batches() {
            // The batches before the write are committed first, so that the server stops at its position.
            self.isolate_until = transaction.end.position;
            return self.undo(now, transaction, outputs);
        }
        self.failures = self.failures.max(FAILURES_UNTIL_STUCK - 1);
        self.diverged = transaction.first_position();
        self.fail_as_fault(now, transaction, reason, outputs);
    }
}

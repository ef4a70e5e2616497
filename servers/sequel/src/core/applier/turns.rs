//! Waits at a turn until it is decided, and aborts the turns of servers that cannot end them. `holding` has the
//! part of the holder's server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorumkv_mutants::mutant;

use super::Applier;
use super::holding::Held;
use crate::core::outcomes::Record;
use crate::core::reader::Entry;
use crate::core::request::{Batch, Request, Work};
use crate::core::sequencer::Sequencer;
use crate::core::transaction::Transaction;
use crate::core::turn::{BATCH, Decision, Holder, OpenTurn, SKIPS};
use crate::core::{Moment, Output};

/// After waiting this long at a turn, in microseconds, a server checks on its holder, and again at this interval.
const INQUIRE_EVERY: i64 = 500_000;

/// How long a running server may take to reach its turn after this one has.
const ARRIVAL_TIMEOUT: i64 = 5_000_000;

/// The same for a turn of writes in autocommit, which their server repeats unnoticed.
const BATCH_ARRIVAL_TIMEOUT: i64 = 2_000_000;

/// A server is too far behind to take a turn if others have executed this many batches that it has not.
const MAX_LAG: usize = 32;

/// This server's view of the turns at and after its position.
#[derive(Debug, Default)]
pub(in crate::core) struct Turns {
    pub(super) decisions: BTreeMap<u64, Decision>,
    /// The positions whose decisions are being read.
    reading: BTreeSet<u64>,
    /// This server's proposals for undecided turns.
    proposals: BTreeMap<u64, Proposal>,
    /// The undecided turn at this server's position.
    wait: Option<Wait>,
    pub(super) held: Option<Held>,
}

#[derive(Debug)]
struct Proposal {
    decision: Decision,
    record: Option<Record>,
    /// When it has to be sent; `None` while it is in flight.
    due: Option<i64>,
}

#[derive(Debug)]
struct Wait {
    position: u64,
    batch: Arc<Batch>,
    since: i64,
    inquired_at: i64,
}

impl Turns {
    /// Reads the decision of a turn, unless that is done already.
    pub(super) fn fetch(&mut self, position: u64, outputs: &mut Vec<Output>) {
        if !self.decisions.contains_key(&position) && self.reading.insert(position) {
            outputs.push(Output::ReadDecision(position));
        }
    }

    /// Proposes a decision, unless this server has proposed or seen one.
    pub(super) fn propose(&mut self, position: u64, decision: Decision, record: Option<Record>) {
        if !self.decisions.contains_key(&position) {
            self.proposals.entry(position).or_insert(Proposal { decision, record, due: Some(i64::MIN) });
        }
    }

    pub(in crate::core) fn abort(&mut self, position: u64) {
        self.propose(position, Decision::Abort, None);
    }

    /// Repeats the reads and proposals of a lost session.
    pub(in crate::core) fn disconnected(&mut self) {
        self.reading.clear();
        self.proposals.values_mut().for_each(|proposal| proposal.due = Some(i64::MIN));
    }

    /// Forgets the turns before this position.
    fn advance(&mut self, position: u64) {
        self.decisions.retain(|turn, _| *turn >= position);
        self.reading.retain(|turn| *turn >= position);
        self.proposals.retain(|turn, _| *turn >= position);
        self.wait.take_if(|wait| wait.position != position || self.decisions.contains_key(&position));
    }
}

impl Applier {
    /// The batch of the turn that is next to be applied, if it is undecided.
    pub(super) fn undecided_turn(&self) -> Option<&Arc<Batch>> {
        let Entry { position, batch } = self.queue.front()?;
        batch.as_ref().filter(|batch| {
            batch.turn().is_some()
                && *position == self.progress.position
                && Self::is_next(self.progress.senders.get(&batch.sender), batch)
                && !self.turns.decisions.contains_key(position)
        })
    }

    /// The turn for which all writes wait. One of this server counts only once it is granted.
    pub(in crate::core) fn open_turn(&self, now: i64, sequencer: &Sequencer) -> Option<OpenTurn> {
        let Wait { position, batch, since, .. } = self.turns.wait.as_ref()?;
        (self.turns.held.is_some() || !sequencer.is_local(batch)).then(|| OpenTurn {
            position: *position,
            sender: batch.sender,
            client: batch.turn().unwrap_or_default().to_owned(),
            seconds: ((now - since) / 1_000_000).unsigned_abs(),
        })
    }

    /// No client waits for an aborted turn or an audit. Anything may follow a full queue.
    pub(in crate::core) fn is_turn_contended(&self) -> bool {
        let waits = |Entry { position, batch }: &Entry| {
            let mut requests = batch.iter().flat_map(|batch| &batch.requests);
            !self.turns.decisions.contains_key(position)
                && requests.any(|request| match &request.work {
                    Work::Turn(client) => !client.ends_with(SKIPS),
                    work => *work != Work::Audit,
                })
        };
        self.turns.held.is_some() && (!self.has_capacity() || self.queue.iter().skip(1).any(waits))
    }

    /// Whether all other servers would have to wait for this one to catch up, if it took a turn.
    pub(in crate::core) fn lags(&self) -> bool {
        self.records.count().max(self.turns.decisions.len()) > MAX_LAG
    }

    /// Grants, watches or aborts the next turn, and sends the proposals that are due.
    pub(in crate::core) fn tend_turns(
        &mut self,
        now: i64,
        sequencer: &mut Sequencer,
        outputs: &mut Vec<Output>,
    ) {
        let position = self.progress.position;
        self.pass_held(outputs);
        self.turns.advance(position);
        self.supervise(now, sequencer, outputs);
        self.verify(now, sequencer, outputs);
        if let Some(batch) = self.undecided_turn().filter(|_| self.is_open()).cloned() {
            if sequencer.is_local(&batch) && self.turns.held.is_none() {
                match sequencer.ticket(&batch) {
                    Some(ticket) => self.grant(now, ticket, &batch, outputs),
                    None => self.turns.abort(position),
                }
            }
            self.turns.wait.get_or_insert(Wait { position, batch, since: now, inquired_at: now });
        }
        if !sequencer.is_connected() {
            return;
        }
        if let Some(wait) = self.turns.wait.as_mut().filter(|wait| now - wait.inquired_at >= INQUIRE_EVERY) {
            wait.inquired_at = now;
            if !sequencer.is_local(&wait.batch) {
                outputs.push(Output::Inquire { position, sender: wait.batch.sender });
            }
            // A short turn of this server needs no read: its own proposal returns the decision.
            self.turns.fetch(position, outputs);
        }
        for (&position, Proposal { decision, record, due }) in &mut self.turns.proposals {
            if due.take_if(|due| *due <= now).is_some() {
                let record = record.clone().filter(|_| *decision != Decision::Abort);
                outputs.push(Output::Decide { position, decision: decision.clone(), record });
            }
        }
    }

    /// Handles the state of the server that holds the turn at this position. An abort is always safe, so stale
    /// information costs only that transaction.
    pub(in crate::core) fn inquired(&mut self, now: i64, position: u64, holder: Holder) {
        let Some(wait) = self.turns.wait.as_ref().filter(|wait| wait.position == position) else { return };
        let has_failed = match holder {
            Holder::Gone => mutant!(DeadHolderAwaited => false, else true),
            Holder::Behind if wait.batch.turn() == Some(BATCH) => now - wait.since >= BATCH_ARRIVAL_TIMEOUT,
            Holder::Behind => now - wait.since >= ARRIVAL_TIMEOUT,
            Holder::Active => false,
        };
        // Each further turn of that server would cost another timeout.
        let sender = wait.batch.sender;
        for Entry { position, batch } in self.queue.iter().filter(|_| has_failed) {
            if batch.as_ref().is_some_and(|batch| batch.sender == sender && batch.turn().is_some()) {
                self.turns.abort(*position);
            }
        }
    }

    /// ZooKeeper has refused a proposal. An earlier attempt may have succeeded, which an abort will find.
    pub(in crate::core) fn decision_refused(&mut self, now: i64, position: u64) {
        let Some(proposal) = self.turns.proposals.get_mut(&position) else { return };
        if std::mem::replace(&mut proposal.decision, Decision::Abort) == Decision::Abort {
            self.trouble = Some("ZooKeeper refuses to store the decision of a turn".to_owned());
        }
        proposal.due = Some(now + INQUIRE_EVERY);
    }

    /// Handles the decision of a turn.
    pub(in crate::core) fn decided(&mut self, position: u64, decision: Decision) {
        self.turns.reading.remove(&position);
        // Only the holder's server proposes to commit, so its record was stored with the decision.
        if let Some(Proposal { record: Some(record), .. }) = self.turns.proposals.remove(&position)
            && decision != Decision::Abort
        {
            self.records.found(position, record);
        }
        self.turns.decisions.insert(position, decision);
    }

    /// Whether the next entry is a turn that has nothing to execute yet.
    pub(super) fn is_blocked_by_turn(&self) -> bool {
        self.undecided_turn().is_some() && !self.must_execute()
    }

    /// Whether a transaction without requests has to restore the sequences, so that a turn can be granted.
    pub(super) fn must_restore(&self) -> bool {
        self.restore && self.turns.held.is_none() && self.undecided_turn().is_some()
    }

    /// Whether a batch cannot share a transaction.
    pub(super) fn needs_own_transaction(&self, batch: &Batch, position: u64) -> bool {
        match self.turns.decisions.get(&position).filter(|_| batch.turn().is_some()) {
            Some(Decision::Commit(request)) => request.needs_own_transaction(),
            _ => batch.requests.iter().any(|request| request.needs_own_transaction()),
        }
    }

    /// Adds the request of a turn to an empty transaction. Returns false if there is none yet.
    pub(super) fn add_turn(&mut self, batch: &Batch, position: u64, transaction: &mut Transaction) -> bool {
        // An aborted turn advances the time too, which fences off its session.
        let moment = Moment { position, time: batch.time.max(transaction.end.time + 1), seed: batch.seed };
        match self.turns.decisions.get(&position) {
            Some(Decision::Commit(request)) => transaction.add(request, moment, false),
            Some(Decision::Abort) => {
                transaction.is_aborted_turn = true;
                transaction.add(&Arc::new(Request::barrier()), moment, false);
            }
            None if position == self.progress.position && self.must_execute() => {
                self.take_writes(moment, transaction);
            }
            None => return false,
        }
        transaction.end.time = moment.time;
        transaction.end.senders.insert(batch.sender, batch.number);
        true
    }
}

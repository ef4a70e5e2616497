//! Clients whose writes are in the log and not committed yet.

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::mutation::Outcome;
use quorumkv_protocol::{EntryId, ErrorCode, LogIndex, RequestId, Version};

use crate::effects::{Reply, Token};
use crate::log::Log;
use crate::machine::Machine;
use crate::outbox::Outbox;
use crate::requests::{Done, RequestStatus};
use crate::time::Timestamp;

/// How often deadlines are checked: a client's answer may come this much late.
const EXPIRY_SCAN: Duration = Duration::from_millis(25);

/// Waiting clients, in the order of their entries' indexes. They stay when the leader steps down, because a
/// later leader may yet commit what this one logged.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pub(crate) by_index: VecDeque<Waiter>,
    scanned: Timestamp,
}

#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) token: Token,
    entry: EntryId,
    request: RequestId,
    deadline: Timestamp,
}

impl Waiting {
    pub(crate) fn add(&mut self, token: Token, entry: EntryId, request: RequestId, deadline: Timestamp) {
        // Nearly always the last; not so for the retry of a request that is in progress.
        let at = self.after(entry.index);
        self.by_index.insert(at, Waiter { token, entry, request, deadline });
    }

    /// The place of the first waiter for an entry after `index`.
    fn after(&self, index: LogIndex) -> usize {
        match self.by_index.back() {
            Some(last) if last.entry.index > index => {
                self.by_index.partition_point(|waiter| waiter.entry.index <= index)
            }
            Some(_) | None => self.by_index.len(),
        }
    }

    /// Replies to the waiters whose outcome is decided by the commit up to `index`.
    pub(crate) fn committed<M: Machine>(
        &mut self,
        index: LogIndex,
        machine: &M,
        log: &Log<M::Payload>,
        out: &mut Outbox<M::Payload>,
    ) {
        while let Some(waiter) = self.by_index.pop_front_if(|waiter| waiter.entry.index <= index) {
            let entry = log.entry(waiter.entry.index).expect("entries that are not applied are in memory");
            let reply = if waiter.entry == entry.id { written(entry, machine, log) } else { SUPERSEDED };
            out.answer(waiter.token, reply);
        }
        // Entries that a lower epoch logged after the one that is committed now are in no later leader's log.
        let epoch = log.id_at(index).expect("a committed index is in the log").epoch;
        while let Some(waiter) = self.by_index.pop_back_if(|waiter| waiter.entry.epoch < epoch) {
            out.answer(waiter.token, SUPERSEDED);
        }
    }

    /// Replies to the waiters that an installed snapshot covers, from its deduplication table.
    pub(crate) fn jumped<M: Machine>(
        &mut self,
        snapshot: LogIndex,
        machine: &M,
        out: &mut Outbox<M::Payload>,
    ) {
        let covered = self.after(snapshot);
        for waiter in self.by_index.drain(..covered) {
            let reply = match machine.lookup(waiter.request, Version::ZERO) {
                RequestStatus::Done(Done { version, outcome }) => Reply::Written { outcome, version },
                RequestStatus::Fresh | RequestStatus::Expired => UNKNOWN,
            };
            out.answer(waiter.token, mutant!(SupersededBySnapshot => SUPERSEDED, else reply));
        }
    }

    /// Fails waiters past their deadline with an unknown outcome: their entries may still be committed.
    pub(crate) fn expire<P>(&mut self, now: Timestamp, out: &mut Outbox<P>) {
        if now.since(self.scanned) < EXPIRY_SCAN {
            return;
        }
        self.scanned = now;
        self.by_index.retain(|waiter| {
            let waits = waiter.deadline > now;
            if !waits {
                out.answer(waiter.token, UNKNOWN);
            }
            waits
        });
    }
}

pub(crate) const SUPERSEDED: Reply = Reply::failed(ErrorCode::Superseded);
const UNKNOWN: Reply = Reply::failed(ErrorCode::OutcomeUnknown);

/// The answer to the client whose request became this entry.
pub(crate) fn written<M: Machine>(entry: &Entry<M::Payload>, machine: &M, log: &Log<M::Payload>) -> Reply {
    let outcome = entry.completion().map_or(Outcome::Applied, |completion| completion.outcome);
    Reply::Written { outcome, version: machine.version_at(entry.id.index, log) }
}

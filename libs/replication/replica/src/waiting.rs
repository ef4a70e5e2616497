//! Clients whose writes are in the log and not committed yet.

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::mutation::Outcome;
use quorumkv_protocol::{EntryId, ErrorCode, RequestId, Version};

use crate::effects::{Reply, Token};
use crate::log::Log;
use crate::machine::Machine;
use crate::outbox::Outbox;
use crate::requests::{Done, RequestStatus};
use crate::time::Timestamp;

/// How often deadlines are checked: a client's answer may come this much late.
const EXPIRY_SCAN: Duration = Duration::from_millis(25);

/// Waiting clients, in the order of their entries' versions. They stay when the leader steps down, because a
/// later leader may yet commit what this one logged.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pub(crate) by_version: VecDeque<Waiter>,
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
        let at = self.after(entry.version);
        self.by_version.insert(at, Waiter { token, entry, request, deadline });
    }

    /// The index of the first waiter for an entry after `version`.
    fn after(&self, version: Version) -> usize {
        match self.by_version.back() {
            Some(last) if last.entry.version > version => {
                self.by_version.partition_point(|waiter| waiter.entry.version <= version)
            }
            Some(_) | None => self.by_version.len(),
        }
    }

    /// Replies to the waiters whose outcome is decided by the commit up to `version`.
    pub(crate) fn committed<P: Payload>(&mut self, version: Version, log: &Log<P>, out: &mut Outbox<P>) {
        while let Some(waiter) = self.by_version.pop_front_if(|waiter| waiter.entry.version <= version) {
            let entry = log.entry(waiter.entry.version).expect("entries that are not applied are in memory");
            let reply = if waiter.entry == entry.id { written(entry) } else { SUPERSEDED };
            out.answer(waiter.token, reply);
        }
        // Entries that a lower epoch logged after the one that is committed now are in no later leader's log.
        let epoch = log.id_at(version).expect("a committed version is in the log").epoch;
        while let Some(waiter) = self.by_version.pop_back_if(|waiter| waiter.entry.epoch < epoch) {
            out.answer(waiter.token, SUPERSEDED);
        }
    }

    /// Replies to the waiters that an installed snapshot covers, from its deduplication table.
    pub(crate) fn jumped<M: Machine>(
        &mut self,
        snapshot: Version,
        machine: &M,
        out: &mut Outbox<M::Payload>,
    ) {
        let covered = self.after(snapshot);
        for waiter in self.by_version.drain(..covered) {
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
        self.by_version.retain(|waiter| {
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
pub(crate) fn written<P: Payload>(entry: &Entry<P>) -> Reply {
    let outcome = entry.completion().map_or(Outcome::Applied, |completion| completion.outcome);
    Reply::Written { outcome, version: entry.id.version }
}

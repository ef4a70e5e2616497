//! ZooKeeper's records of outcomes, and databases on which a write has a different outcome.
//!
//! A deviating database gives some writes a different result, which shows in their outcomes. If its outcome
//! is recorded first, the others stop. In the end an operator repairs all of them, so that they reproduce the
//! records.

use std::collections::BTreeSet;

use quorumkv_sequel::core::outcomes::Record;
use quorumkv_sequel::core::{Input, Step};

use super::database::request_id;
use super::log::Session;
use super::servers::Scope;
use super::world::{Event, World};

impl World {
    /// A server gets the record of a position, or a watch for it.
    pub(super) fn read_record(&mut self, session: Session, position: u64) {
        match self.log.records.get(&position) {
            Some(record) => {
                let (input, delay) = (Input::Recorded(position, record.clone()), self.rng.u64(100..3_000));
                self.deliver(session, delay, input);
            }
            None => self.log.record_watches.entry(position).or_default().push(session),
        }
    }

    /// A proposal reaches ZooKeeper, maybe after the connection has broken.
    pub(super) fn propose(&mut self, session: Session, proposal: &[(u64, Record)]) {
        if !self.servers[session.server].has(Scope::Session(session)) && self.rng.bool() {
            return;
        }
        if !self.healed && self.rng.u32(0..400) == 0 {
            return self.deliver(session, 500, Input::ProposalRefused("for a test".to_owned()));
        }
        let is_open =
            |position: &u64| *position >= self.log.trimmed && !self.log.records.contains_key(position);
        if proposal.iter().all(|(position, _)| is_open(position)) {
            for (position, record) in proposal {
                // One server's missing privilege would stop all others.
                let mut ballots = self.ballots.range((*position, i64::MIN)..=(*position, i64::MAX));
                assert!(
                    !record.iter().any(|outcome| outcome == "ERROR 42501")
                        || ballots.any(|(_, ballot)| ballot.agreed),
                    "server {} records an error that may be its own, without a ballot",
                    session.server
                );
                self.store_record(*position, record.clone());
            }
        }
        let stored =
            |(position, _): &(u64, Record)| Some((*position, self.log.records.get(position)?.clone()));
        let (input, delay) =
            (Input::Proposed(proposal.iter().filter_map(stored).collect()), self.rng.u64(100..3_000));
        self.deliver(session, delay, input);
    }

    pub(super) fn store_record(&mut self, position: u64, record: Record) {
        self.note(|| format!("the outcomes of {position} are {record:?}"));
        self.log.records.insert(position, record);
        for waiting in self.log.record_watches.remove(&position).unwrap_or_default() {
            let delay = self.rng.u64(100..3_000);
            self.schedule(delay, Event::ReadRecord(waiting, position));
        }
    }

    /// The plans of a database change for a while.
    pub(super) fn deviate(&mut self, id: usize) {
        self.note(|| format!("the database of server {id} deviates"));
        self.servers[id].deviates_until = self.now + self.rng.u64(0..1_500_000);
    }

    /// The writes among these steps that get the deviating result. A healthy database follows the records, as
    /// a repaired one does.
    pub(super) fn deviations(&self, id: usize, steps: &[Step]) -> BTreeSet<u64> {
        let deviates = self.now < self.servers[id].deviates_until;
        let writes = steps.iter().filter_map(|step| match step {
            Step::Execute { request, moment, .. } if request.may_be_recorded() => {
                Some((request_id(request)?, moment.position))
            }
            _ => None,
        });
        let is_unusual = |&(request, position): &(u64, u64)| {
            let recorded = self.log.records.get(&position);
            (deviates && request.is_multiple_of(5))
                || recorded.is_some_and(|record| {
                    record.iter().any(|outcome| outcome.starts_with(&format!("ROWS {request} 0")))
                })
        };
        writes.filter(is_unusual).map(|(request, _)| request).collect()
    }
}

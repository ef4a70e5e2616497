//! Answers the requests that a leader does not log: retries, and those that it may not or cannot evaluate.

use quorumkv_mutants::mutant;
use quorumkv_protocol::{ErrorCode, RequestId, Version};

use crate::core::Core;
use crate::effects::{Damage, Reply, Token};
use crate::machine::{AuthorizationError, Machine};
use crate::requests::{Done, RequestStatus};
use crate::time::Timestamp;
use crate::waiting::written;

impl<M: Machine> Core<M> {
    /// Whether this node continues with a state that it cannot read completely.
    pub(crate) fn tolerates_damage(&self) -> bool {
        self.is_sole_voter() || self.integrity.is_tolerated()
    }

    /// Fails a request that needs a damaged part of the state. Unless that is tolerated, another voter is about to
    /// take over.
    pub(crate) fn cannot_evaluate(&mut self, token: Token) {
        self.integrity.found(Damage::Unreadable);
        if self.tolerates_damage() {
            self.refuse(token, ErrorCode::Corruption);
        } else {
            self.out.answer(token, Reply::NotLeader { leader: None });
        }
    }

    /// Deduplicates a request. Returns true if it is a retry, which gets the original result once that is
    /// committed, or if it has expired.
    pub(crate) fn handle_retry(
        &mut self,
        token: Token,
        request: RequestId,
        since: Version,
        deadline: Timestamp,
    ) -> bool {
        let unapplied = mutant!(UnderWayNotLookedUp => None, else self.machine.unapplied_index(request));
        if let Some(index) = unapplied {
            let entry = self.log.entry(index).expect("unapplied entries are in memory");
            if mutant!(RetryAnsweredEarly => true, else index <= self.committed) {
                self.out.answer(token, written(entry, &self.machine, &self.log));
            } else {
                self.waiting.add(token, entry.id, request, deadline);
            }
            return true;
        }
        match mutant!(ResultsNotLookedUp => RequestStatus::Fresh, else self.machine.lookup(request, since)) {
            RequestStatus::Done(Done { version, outcome }) => {
                self.out.answer(token, Reply::Written { outcome, version });
            }
            RequestStatus::Expired => self.refuse(token, ErrorCode::RequestExpired),
            RequestStatus::Fresh => return false,
        }
        true
    }

    /// Returns whether a request is permitted, and answers it otherwise.
    pub(crate) fn authorize(&mut self, token: Token, request: &M::Request) -> bool {
        match self.machine.authorize(request, &self.log) {
            Ok(()) => return true,
            Err(AuthorizationError::Denied(denial)) => self.out.answer(token, Reply::NotPermitted(denial)),
            Err(AuthorizationError::Unreadable) => self.cannot_evaluate(token),
        }
        false
    }
}

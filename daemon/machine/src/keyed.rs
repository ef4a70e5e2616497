//! The [`Machine`] that the replica of kvd runs.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{Actor, Denial, Requirement};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Entry, Mutation};
use quorumkv_protocol::peer::{KeyAnswer, KeyProbe};
use quorumkv_protocol::{ErrorCode, LeaseId, RequestId, Version};
use quorumkv_replica::requests::RequestStatus;
use quorumkv_replica::{
    AuthorizationError, LeaderTurn, LeaseRequest, Log, Machine, Proposal, Reply, Settings, Timestamp, Token,
    Unreadable,
};

use crate::authorize::Authorizer;
use crate::evaluate::{self, LeaseBounds};
use crate::leases::Lessor;
use crate::newest::NewestState;
use crate::overlay::Overlay;
use crate::retention::Compactor;
use crate::state::StateView;

/// Keys and their values: the state that the shell keeps, and what the log has changed since.
#[derive(Debug)]
pub struct Keyed<S> {
    state: S,
    overlay: Overlay,
    /// Set while this node leads an established epoch.
    lessor: Option<Lessor>,
    /// Lease requests since the last flush.
    lease_requests: VecDeque<LeaseRequest>,
    compactor: Compactor,
    authorizer: Authorizer,
}

impl<S: StateView> Keyed<S> {
    /// The replica's view of this state.
    pub fn new(state: S) -> Self {
        let (overlay, compactor) = (Overlay::new(Version::ZERO), Compactor::default());
        Self {
            state,
            overlay,
            lessor: None,
            lease_requests: VecDeque::new(),
            compactor,
            authorizer: Authorizer::default(),
        }
    }

    /// The leases whose keys this leader has to delete now, in the order in which it does that.
    pub fn due_leases(&self) -> impl Iterator<Item = LeaseId> {
        self.lessor.iter().flat_map(|lessor| lessor.due(self.overlay.applied()))
    }

    /// The settings after the last entry of the log.
    fn settings(&self) -> ClusterSettings {
        self.overlay.controls().settings().unwrap_or_else(|| self.state.settings())
    }

    /// Records the protocol version before any request needs it, so that none depends on a member that is down.
    fn next_upgrade(&self, turn: &LeaderTurn) -> Option<Mutation> {
        let settings = turn.can_upgrade.then(|| self.settings())?;
        let controls =
            vec![Control::Settings(ClusterSettings { protocol: turn.settings.protocol, ..settings })];
        Some(Mutation { controls, ..Mutation::default() })
    }

    fn next_compaction(&mut self, turn: &LeaderTurn) -> Option<Mutation> {
        let settings = self.settings();
        let (applied, retention) = (self.overlay.applied(), settings.history?);
        let compacted =
            self.compactor.next_mark(&self.state, applied, retention, settings.compacted, turn)?;
        let controls = vec![Control::Settings(ClusterSettings { compacted, ..settings })];
        Some(Mutation { controls, ..Mutation::default() })
    }
}

impl<S: StateView> Machine for Keyed<S> {
    type Payload = Mutation;
    type Request = Proposal;

    fn configuration(&self) -> Configuration {
        self.state.configuration()
    }

    fn authorize(&mut self, proposal: &Proposal, log: &Log) -> Result<(), AuthorizationError> {
        let state = NewestState { state: &self.state, overlay: &self.overlay, log, passed: Cell::new(0) };
        let (actor, command) = (&proposal.actor, &proposal.request.command);
        mutant!(NestedBranchUnchecked => self.authorizer.check(actor, &crate::wrong::WithoutNested(command), &state),
            else self.authorizer.check(actor, command, &state))
    }

    fn authorize_change(&mut self, actor: &Actor, log: &Log) -> Result<(), Denial> {
        let state = NewestState { state: &self.state, overlay: &self.overlay, log, passed: Cell::new(0) };
        let rights = self.authorizer.rights(actor, &state)?;
        rights.map_or(Ok(()), |rights| rights.check(&Requirement::Membership).map(drop))
    }

    fn evaluate(
        &mut self,
        request: Proposal,
        log: &Log,
        now: Timestamp,
        settings: &Settings,
    ) -> Result<Mutation, Unreadable> {
        let state = NewestState { state: &self.state, overlay: &self.overlay, log, passed: Cell::new(0) };
        let count = self.lessor.as_ref().map_or(0, Lessor::count);
        let leases = LeaseBounds { count, keys_per_entry: settings.lease_keys_per_entry };
        let mutation = evaluate::evaluate(request, &state, leases, self.compactor.is_pristine())?;
        if let Some(lessor) = &mut self.lessor {
            lessor.logged(&mutation, state.next_version(), now);
        }
        Ok(mutation)
    }

    fn protocol(&self) -> u16 {
        self.settings().protocol
    }

    fn tick(&mut self, now: Timestamp) {
        if let ClusterSettings { history: Some(retention), compacted, .. } = self.settings() {
            // After a restart, only the state knows which entry last changed a key. Age alone must not compact
            // beyond it, because etcd's clients take it for the present.
            let applied = self.overlay.applied();
            let changed = self.state.last_change().map_or(applied, |changed| changed.min(applied));
            self.compactor.sample(now, changed, retention, compacted);
        }
    }

    fn on_lease_request(&mut self, request: LeaseRequest) -> Result<(), LeaseRequest> {
        self.lease_requests.push_back(request);
        Ok(())
    }

    fn lead(&mut self, log: &Log, turn: &mut LeaderTurn) -> Result<Option<Mutation>, Unreadable> {
        let state = NewestState { state: &self.state, overlay: &self.overlay, log, passed: Cell::new(0) };
        let lessor = self.lessor.get_or_insert_with(|| Lessor::new(&state, turn));
        // Renewals come first: a lease that is due is still live until its expiry is logged.
        let mut mutation = None;
        while mutation.is_none()
            && let Some(request) = self.lease_requests.pop_front()
        {
            let listed = lessor.revealed_by(&request.query);
            match self.authorizer.check_query(&request.actor, &request.query, listed, &state) {
                Ok(()) => mutation = lessor.on_request(request, state.next_version(), turn),
                Err(AuthorizationError::Denied(denial)) => {
                    turn.replies.push((request.token, Reply::NotPermitted(denial)));
                }
                Err(AuthorizationError::Unreadable) => {
                    turn.replies.push((request.token, Reply::failed(ErrorCode::NotReady)));
                    return Err(Unreadable);
                }
            }
        }
        lessor.advance(turn, log.last());
        turn.unconfirmed = lessor.unconfirmed(turn);
        if mutation.is_none() && turn.has_capacity {
            mutation = lessor.next_entry(&state, turn)?;
        }
        if let Some(mutation) = &mutation {
            lessor.logged(mutation, state.next_version(), turn.now);
        }
        Ok(mutation.or_else(|| self.next_upgrade(turn)).or_else(|| self.next_compaction(turn)))
    }

    fn stepped_down(&mut self) -> Vec<Token> {
        let unanswered = self.lessor.take().into_iter().flat_map(Lessor::into_unanswered);
        unanswered.chain(self.lease_requests.drain(..).map(|request| request.token)).collect()
    }

    fn reset(&mut self, applied: Version) {
        self.overlay = Overlay::new(applied);
        self.authorizer.clear();
        self.compactor.changed(applied);
    }

    fn appended(&mut self, entry: &Entry) {
        self.overlay.add(entry);
        self.authorizer.appended(entry);
        if !entry.key_effects().is_empty() {
            self.compactor.changed(entry.id.version);
        }
    }

    fn dropped(&mut self, entry: &Entry) {
        self.overlay.remove(entry);
        mutant!(DroppedRightsKept => (), else self.authorizer.clear());
    }

    fn applied(&mut self, upto: Version) {
        self.overlay.mark_applied(upto);
    }

    fn unapplied_version(&self, request: RequestId) -> Option<Version> {
        self.overlay.request(request)
    }

    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.state.lookup(request, since)
    }

    fn key_answer(&self, key: &[u8], limit: Version, log: &Log) -> Result<KeyAnswer, Unreadable> {
        let Some((id, effect)) = self.overlay.touched(key, limit, log) else {
            return Ok(match self.state.get(key)? {
                Some(record) => {
                    let checksum = record.checksum();
                    KeyAnswer::Present { id: record.id, checksum, value: Some(record.value) }
                }
                None => KeyAnswer::Absent { deleted: None },
            });
        };
        Ok(match effect.value() {
            Some(value) => KeyAnswer::Present {
                id,
                checksum: crc32c::crc32c(value),
                // The value is accounted by its length, and the entry's is a slice of a larger buffer.
                value: Some(Bytes::copy_from_slice(value)),
            },
            None => KeyAnswer::Absent { deleted: Some(id) },
        })
    }

    fn probe_answer(&self, probe: &KeyProbe, limit: Version, log: &Log) -> Result<KeyAnswer, Unreadable> {
        if let Some(id) = probe.held
            && mutant!(SampleSkipsLog => true, else self.overlay.touched(&probe.key, limit, log).is_none())
            && let Some(checksum) = self.state.checksum(&probe.key, id)?
        {
            return Ok(KeyAnswer::Present { id, checksum, value: None });
        }
        self.key_answer(&probe.key, limit, log)
    }
}

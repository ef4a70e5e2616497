//! The [`Machine`] that the replica of kvd runs.

use std::collections::VecDeque;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{Actor, Denial, Requirement};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Entry, Mutation};
use quorumkv_protocol::peer::{KeyAnswer, KeyProbe, LastWrite};
use quorumkv_protocol::{ErrorCode, LeaseId, LogIndex, RequestId, Version};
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
        let (overlay, compactor) = (Overlay::new(LogIndex::ZERO), Compactor::default());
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

    /// Uses up a version if all remembered results have the present one, and some were evicted. No client could
    /// otherwise show that its request is new (docs/design/writes.md#retries).
    fn next_for_horizon(&self, log: &Log) -> Option<Mutation> {
        mutant!(HorizonNotReached => return None);
        let state = NewestState::new(&self.state, &self.overlay, log);
        let horizon = Some(self.state.horizon()).filter(|&horizon| horizon > state.version())?;
        Some(Mutation { version: Some(horizon), ..Mutation::default() })
    }

    fn next_compaction(&mut self, turn: &LeaderTurn) -> Option<Mutation> {
        let settings = self.settings();
        let (retention, applied) = (settings.history?, self.state.version());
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
        let state = NewestState::new(&self.state, &self.overlay, log);
        let (actor, command) = (&proposal.actor, &proposal.request.command);
        mutant!(NestedBranchUnchecked => self.authorizer.check(actor, &crate::wrong::WithoutNested(command), &state),
            else self.authorizer.check(actor, command, &state))
    }

    fn authorize_change(&mut self, actor: &Actor, log: &Log) -> Result<(), Denial> {
        let state = NewestState::new(&self.state, &self.overlay, log);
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
        let state = NewestState::new(&self.state, &self.overlay, log);
        let count = self.lessor.as_ref().map_or(0, Lessor::count);
        let leases = LeaseBounds { count, keys_per_entry: settings.lease_keys_per_entry };
        let mutation = evaluate::evaluate(request, &state, leases, self.compactor.is_pristine())?;
        if let Some(lessor) = &mut self.lessor {
            lessor.logged(&mutation, state.next_index(), now);
        }
        Ok(state.numbered(mutation))
    }

    fn protocol(&self) -> u16 {
        self.settings().protocol
    }

    fn tick(&mut self, now: Timestamp) {
        if let ClusterSettings { history: Some(retention), compacted, .. } = self.settings() {
            // Age alone must not compact beyond the last change, because etcd's clients take it for the present.
            self.compactor.sample(now, self.state.last_change(), retention, compacted);
        }
    }

    fn on_lease_request(&mut self, request: LeaseRequest) -> Result<(), LeaseRequest> {
        self.lease_requests.push_back(request);
        Ok(())
    }

    fn lead(&mut self, log: &Log, turn: &mut LeaderTurn) -> Result<Option<Mutation>, Unreadable> {
        let state = NewestState::new(&self.state, &self.overlay, log);
        let lessor = self.lessor.get_or_insert_with(|| Lessor::new(&state, turn));
        // Renewals come first: a lease that is due is still live until its expiry is logged.
        let mut mutation = None;
        while mutation.is_none()
            && let Some(request) = self.lease_requests.pop_front()
        {
            let listed = lessor.revealed_by(&request.query);
            match self.authorizer.check_query(&request.actor, &request.query, listed, &state) {
                Ok(()) => mutation = lessor.on_request(request, state.next_index(), turn),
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
            lessor.logged(mutation, state.next_index(), turn.now);
        }
        let mutation = mutation.or_else(|| self.next_upgrade(turn)).or_else(|| self.next_for_horizon(log));
        let mutation = mutation.or_else(|| self.next_compaction(turn));
        Ok(mutation.map(|mutation| NewestState::new(&self.state, &self.overlay, log).numbered(mutation)))
    }

    fn stepped_down(&mut self) -> Vec<Token> {
        let unanswered = self.lessor.take().into_iter().flat_map(Lessor::into_unanswered);
        unanswered.chain(self.lease_requests.drain(..).map(|request| request.token)).collect()
    }

    fn reset(&mut self, applied: LogIndex) {
        self.overlay = Overlay::new(applied);
        self.authorizer.clear();
        self.compactor.changed(self.state.version());
    }

    fn appended(&mut self, entry: &Entry) {
        self.overlay.add(entry);
        self.authorizer.appended(entry);
        if !entry.key_effects().is_empty() {
            self.compactor.changed(entry.write_id().version);
        }
    }

    fn dropped(&mut self, entry: &Entry) {
        self.overlay.remove(entry);
        mutant!(DroppedRightsKept => (), else self.authorizer.clear());
    }

    fn applied(&mut self, upto: LogIndex) {
        self.overlay.mark_applied(upto);
    }

    fn version_at(&self, index: LogIndex, log: &Log) -> Version {
        NewestState::new(&self.state, &self.overlay, log).version_at(index)
    }

    fn unapplied_index(&self, request: RequestId) -> Option<LogIndex> {
        self.overlay.request(request)
    }

    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.state.lookup(request, since)
    }

    fn key_answer(&self, key: &[u8], limit: LogIndex, log: &Log) -> Result<KeyAnswer, Unreadable> {
        let Some((write, effect)) = self.overlay.touched(key, limit, log) else {
            return Ok(match self.state.get(key)? {
                Some(record) => {
                    let (write, checksum) = (LastWrite::applied(record.id), record.checksum());
                    KeyAnswer::Present { write, checksum, value: Some(record.value) }
                }
                None => KeyAnswer::Absent { deleted: None },
            });
        };
        Ok(match effect.value() {
            Some(value) => KeyAnswer::Present {
                write,
                checksum: crc32c::crc32c(value),
                // The value is accounted by its length, and the entry's is a slice of a larger buffer.
                value: Some(Bytes::copy_from_slice(value)),
            },
            None => KeyAnswer::Absent { deleted: Some(write) },
        })
    }

    fn probe_answer(&self, probe: &KeyProbe, limit: LogIndex, log: &Log) -> Result<KeyAnswer, Unreadable> {
        if let Some(id) = probe.held
            && mutant!(SampleSkipsLog => true, else self.overlay.touched(&probe.key, limit, log).is_none())
            && let Some(checksum) = self.state.checksum(&probe.key, id)?
        {
            return Ok(KeyAnswer::Present { write: LastWrite::applied(id), checksum, value: None });
        }
        self.key_answer(&probe.key, limit, log)
    }
}

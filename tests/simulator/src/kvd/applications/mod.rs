//! The workload of applications: transactions, queries, history, leases, watches and users, in clusters of mixed releases.
//!
//! Runs with odd seeds have it. Its keys are apart from those of plain writes and reads, whose histories are
//! checked key by key. Runs with the bit [`WITH_USERS`] in their seed have it too, and only those have users.

mod faults;
mod generate;
mod settle;
mod stalls;
mod users;
mod watches;

use std::collections::BTreeMap;
use std::time::Duration;

use fastrand::Rng;
use kvd_machine::{EvaluationError, query, replay_gets, version_seen};
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::mutation::Outcome;
use quorumkv_protocol::range::ReadPoint;
use quorumkv_protocol::transaction::{Path, Transaction};
use quorumkv_protocol::{ErrorCode, LeaseId, NodeId, Rejection, RequestId, Version};
use quorumkv_replica::{Input, Proposal, Reply, Timestamp, Token};

use crate::kvd::invariants::history::Response;
use crate::kvd::invariants::lifetimes::Moment;
use crate::kvd::world::{Event, World};

pub(crate) use faults::{BEFORE_TRANSACTIONS, OLD_PROTOCOLS};
pub(crate) use stalls::Backlog;
use users::Users;
pub(crate) use watches::Hub;
use watches::Watcher;

/// The bit of a seed that gives its run users and rights.
pub const WITH_USERS: u64 = 1 << 32;

/// The bit of a seed whose cluster never counts its versions, as during an upgrade from release 0.3. The other bits
/// choose the same plan as without it.
pub const WITH_GAPS: u64 = 1 << 33;

/// The parameters of the workload. Intervals are means, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    keys: u64,
    /// The longest time to live of a lease, in milliseconds.
    ttl_ms: u64,
    /// The percentage of nodes that first start with an older release.
    old_nodes: u64,
    /// The capacity of each node's ring of recent events.
    pub(crate) ring_bytes: usize,
    pub(crate) stalls: Option<u64>,
    pub(crate) upgrades: u64,
    pub(crate) pauses: Option<u64>,
    pub(crate) full_disks: Option<u64>,
}

impl Workload {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self {
            keys: rng.u64(2..7),
            ttl_ms: *rng.choice(&[400, 1_500, 3_000]).expect("there are choices"),
            old_nodes: *rng.choice(&[0, 0, 30, 70]).expect("there are choices"),
            ring_bytes: *rng.choice(&[0, 2_000, 1 << 20]).expect("there are choices"),
            stalls: Some(rng.u64(1_500_000..5_000_000)).filter(|_| rng.u8(0..3) == 0),
            upgrades: rng.u64(100_000..800_000),
            pauses: Some(rng.u64(1_000_000..4_000_000)).filter(|_| rng.bool()),
            full_disks: Some(rng.u64(1_000_000..5_000_000)).filter(|_| rng.u8(0..4) == 0),
        }
    }
}

/// What the applications remember. All clients share it, so that they contend for leases.
#[derive(Default)]
pub(crate) struct Applications {
    /// The leases that are not known to have ended.
    leases: Vec<HeldLease>,
    granted: u64,
    watchers: BTreeMap<u8, Watcher>,
    /// When the last pause or full disk ends.
    disturbed_until: u64,
    users: Option<Users>,
}

impl Applications {
    pub(crate) fn new(seed: u64) -> Self {
        Self { users: (seed & WITH_USERS != 0).then(Users::default), ..Self::default() }
    }

    /// Whether a pause or a full disk has lasted beyond this time.
    pub(crate) const fn was_disturbed_after(&self, time: u64) -> bool {
        self.disturbed_until > time
    }
}

struct HeldLease {
    id: LeaseId,
    ttl_ms: u64,
    /// When it is renewed next, which may be too late.
    renewal: u64,
}

/// A request of an application.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Command(Proposal),
    Renew(Vec<LeaseId>, Actor),
    Query(Transaction, ReadPoint),
}

impl Operation {
    const fn actor(&self) -> Option<&Actor> {
        match self {
            Self::Command(Proposal { actor, .. }) | Self::Renew(_, actor) => Some(actor),
            Self::Query(..) => None,
        }
    }
}

/// The gets of a committed transaction, which any node can answer.
#[derive(Debug)]
pub(crate) struct Replay {
    node: NodeId,
    request: RequestId,
    transaction: Transaction,
    path: Path,
    deleted: u32,
    version: Version,
}

impl World {
    /// An operation reaches a running node.
    pub(crate) fn operation_arrives(
        &mut self,
        id: NodeId,
        token: Token,
        operation: Operation,
        deadline: Timestamp,
    ) {
        self.attempt_arrives(id, token, &operation);
        let node = &self.nodes[&id];
        if node.protocol == BEFORE_TRANSACTIONS {
            return self.client_answered(token, Reply::NotUpgraded { members: vec![id] });
        }
        let input = match operation {
            Operation::Command(Proposal { request, actor }) if token.0.is_multiple_of(3) => {
                Input::Write { token, request: users::forwarded(actor, request), deadline }
            }
            Operation::Command(request) => Input::Write { token, request, deadline },
            Operation::Renew(leases, actor) => {
                Input::Lease { token, query: LeaseQuery::Renew { leases }, actor, deadline }
            }
            Operation::Query(_, ReadPoint::Since(version)) => {
                let applied = node.process.as_ref().map(|process| process.store.borrow().version);
                let reply =
                    if applied >= Some(version) { Reply::Ready } else { Reply::failed(ErrorCode::NotReady) };
                return self.client_answered(token, reply);
            }
            Operation::Query(..) => mutant!(
                QuorumGetAsBarrier => Input::Read { token, key: "absent".into(), evidence: false, deadline },
                else Input::Barrier { token, deadline }
            ),
        };
        self.input(id, input);
    }

    /// Checks the reply to an attempt that was sent at `sent`. If it completes the operation, returns a version
    /// that the client now knows to be committed.
    pub(crate) fn operation_answered(
        &mut self,
        id: NodeId,
        token: Token,
        sent: Moment,
        operation: &Operation,
        reply: Reply,
    ) -> Option<Version> {
        self.check_permission(id, token, operation, &reply);
        match (operation, reply) {
            (Operation::Command(Proposal { request, .. }), Reply::Written { outcome, version }) => {
                self.acknowledged(token, request.request, outcome, version);
                self.command_executed(request, outcome, version);
                Some(version)
            }
            (Operation::Command(Proposal { request, .. }), reply) => {
                self.write_failed(request.request, &reply).then_some(Version::ZERO)
            }
            (Operation::Renew(..), Reply::NotPermitted(_)) => Some(Version::ZERO),
            (Operation::Renew(leases, _), Reply::Lease(answer)) => {
                let process = self.nodes[&id].process.as_ref().expect("it just answered");
                sent.check_leader(process.replica.status().promise);
                for &lease in leases {
                    let is_live = answer.leases.iter().any(|status| status.id == lease);
                    self.invariants.lifetimes.renewal_answered(lease, sent, is_live);
                    self.summary.renewals += u64::from(is_live);
                    self.applications.leases.retain(|held| is_live || held.id != lease);
                }
                Some(Version::ZERO)
            }
            (Operation::Query(transaction, point), Reply::Ready | Reply::Read { .. }) => {
                Some(self.execute_query(id, token, transaction, *point))
            }
            (_, Reply::NotLeader { .. } | Reply::NotUpgraded { .. } | Reply::Failed { .. }) => None,
            (_, reply) => panic!("{operation:?} was answered with {reply:?}"),
        }
    }

    fn command_executed(&mut self, request: &CommandRequest, outcome: Outcome, version: Version) {
        match (&request.command, outcome) {
            (_, Outcome::Rejected(Rejection::LeaseNotFound(lease))) => {
                self.applications.leases.retain(|held| held.id != lease);
            }
            (Command::Grant { lease, .. }, Outcome::Executed { .. }) => {
                self.invariants.lifetimes.grant_answered(*lease);
            }
            (Command::Transaction(transaction), Outcome::Executed { path, deleted }) => {
                self.summary.transactions += 1;
                let nodes = self.running();
                if let Some(node) = self.pick(&nodes).filter(|_| transaction.has_gets()) {
                    let replay = Replay {
                        node,
                        request: request.request,
                        transaction: transaction.clone(),
                        path,
                        deleted,
                        version,
                    };
                    let delay = self.rng.u64(0..100_000);
                    self.schedule(delay, Event::Replay(Box::new(replay)));
                }
            }
            _ => {}
        }
    }

    /// Executes the gets of a transaction, if the node has the version before it.
    pub(crate) fn replay(&mut self, Replay { node, request, transaction, path, deleted, version }: Replay) {
        let Some(process) = &self.nodes[&node].process else { return };
        let store = process.store.borrow();
        let seen = version_seen(&transaction, path, deleted, version);
        let before = store.at(mutant!(GetsReadAfterEntry => version, else seen));
        if let Some(Ok(reads)) = before.map(|before| replay_gets(&transaction, path, version, &before)) {
            self.invariants.serial.check_reads(request, &reads);
            self.summary.replays += 1;
        }
    }

    /// Executes a query on a state that is fresh enough. Returns the version of that state.
    fn execute_query(
        &mut self,
        id: NodeId,
        token: Token,
        transaction: &Transaction,
        point: ReadPoint,
    ) -> Version {
        let store = self.nodes[&id].process.as_ref().expect("it just answered").store.borrow();
        let (applied, has_history) = (store.version, store.settings.history.is_some());
        let at = if let ReadPoint::At(version) = point { version } else { applied };
        if !matches!(point, ReadPoint::Since(_)) {
            self.clients.history.ends(token, Response::Scanned { at: applied });
        }
        let result = match store.at(at).map(|view| query(transaction, &view, at, has_history)) {
            Some(Ok(result)) => Ok(result),
            Some(Err(EvaluationError::Rejected(reason))) => Err(reason),
            Some(Err(EvaluationError::Unreadable(_))) | None => return applied,
        };
        self.invariants.serial.check_query(transaction, at, has_history, &result);
        self.summary.queries += 1;
        self.summary.past_queries += u64::from(at < applied);
        applied
    }

    /// The present, on the clocks that bound the timers of leases and the age of history.
    pub(crate) fn moment(&self) -> Moment {
        let gained: u64 = self.nodes.values().map(|node| node.clock.gained(self.now)).sum();
        self.invariants.moment(Duration::from_micros(self.now + gained))
    }
}

//! Simulated clients: they write, delete, compare-and-set, read and scan, retry unanswered requests on
//! another node, and record the history.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::{Evidence, Write, WriteRequest};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::Outcome;
use quorumkv_protocol::{Certainty, ClientId, ErrorCode, NodeId, RequestId, Version};
use quorumkv_replica::{Input, Proposal, Reply, Token};

use crate::kvd::applications::Operation;
use crate::kvd::invariants::history::{History, Response};
use crate::kvd::invariants::lifetimes::Moment;
use crate::kvd::node::Process;
use crate::kvd::operations::Operations;
use crate::kvd::world::{Event, World};
use crate::model::render;
use crate::model::store::DAMAGED;

/// Maximum number of attempts per request.
const MAX_SENDS: u32 = 8;

/// All clients, with the history of their requests and responses.
pub(crate) struct Clients {
    clients: Vec<Client>,
    tokens: BTreeMap<Token, Sent>,
    issued: u64,
    /// Values are never repeated.
    values: u64,
    pub(crate) history: History,
    pub(crate) operations: Operations,
}

struct Client {
    /// Number of requests generated.
    asked: u64,
    sequence: u64,
    floor: u64,
    /// The highest version that it knows to be committed.
    since: Version,
    /// The version of its last read: the expected version of its next compare-and-set.
    seen: Version,
    /// The token of its outstanding request.
    current: Option<Token>,
    /// The outstanding request and its number of attempts.
    request: Option<(Request, u32)>,
}

/// One attempt of a request.
struct Sent {
    client: u64,
    node: NodeId,
    kind: Request,
    tries: u32,
    at: Moment,
    deadline: u64,
    arrived: bool,
    /// Its index in `operations`; scans have none.
    operation: Option<usize>,
}

#[derive(Clone)]
enum Request {
    Write(WriteRequest),
    Read(Bytes),
    Scan,
    Application(Operation),
}

impl Clients {
    pub(crate) fn new(count: u64) -> Self {
        let client = |_| Client {
            asked: 0,
            sequence: 0,
            floor: 1,
            since: Version::ZERO,
            seen: Version::ZERO,
            current: None,
            request: None,
        };
        Self {
            clients: (0..count.max(1)).map(client).collect(),
            tokens: BTreeMap::new(),
            issued: 0,
            values: 0,
            history: History::default(),
            operations: Operations::default(),
        }
    }

    /// Drops the requests pending in a crashed node.
    pub(crate) fn node_died(&mut self, node: NodeId) {
        self.tokens.retain(|_, sent| !(sent.arrived && sent.node == node));
    }

    /// Number of requests delivered to a node and not yet answered.
    pub(crate) fn unanswered(&self) -> usize {
        self.tokens.values().filter(|sent| sent.arrived).count()
    }

    pub(crate) fn next_value(&mut self) -> Bytes {
        self.values += 1;
        self.values.to_string().into()
    }

    /// The highest version that a client knows to be committed.
    pub(crate) fn known_version(&mut self, client: u64) -> Version {
        self.client(client).since
    }

    fn client(&mut self, client: u64) -> &mut Client {
        &mut self.clients[usize::try_from(client).expect("there are few clients")]
    }
}

impl World {
    /// The client issues a new request.
    pub(crate) fn client_step(&mut self, client: u64) {
        if self.clients_stopped
            || self.reduction.requests.is_some_and(|most| self.clients.client(client).asked >= most)
        {
            return;
        }
        self.clients.client(client).asked += 1;
        let key = Bytes::from(format!("k{}", self.rng.u64(0..self.plan.keys)));
        let kind = if self.plan.workload.is_some() && self.chance(4, 5) {
            Request::Application(self.compose_operation(client))
        } else if !self.chance(self.plan.reads, 100) {
            self.compose_write(client, key)
        } else if self.chance(1, 8) {
            Request::Scan
        } else {
            Request::Read(key)
        };
        self.send_request(client, kind, 1);
    }

    fn compose_write(&mut self, client: u64, key: Bytes) -> Request {
        let kind = self.rng.u8(0..6);
        let (request, floor, since) = self.next_request(client);
        let value = self.clients.next_value();
        let write = match kind {
            0 => Write::Delete { key },
            1 | 2 => Write::CompareAndSet { key, expected: self.clients.client(client).seen, value },
            _ => Write::Put { key, value },
        };
        self.clients.history.asks(request, Some(write.clone()));
        if self.plan.workload.is_some() {
            self.invariants.serial.asks(request, Command::Write(write.clone()), Actor::Node);
        }
        Request::Write(WriteRequest { request, floor, since, write })
    }

    /// The id of a client's next write or command, its floor, and a version that is committed before it.
    pub(crate) fn next_request(&mut self, client: u64) -> (RequestId, u64, Version) {
        let keeps_floor = self.rng.bool();
        let state = self.clients.client(client);
        state.sequence += 1;
        if !keeps_floor {
            state.floor = state.sequence;
        }
        (RequestId { client: ClientId::new(client), sequence: state.sequence }, state.floor, state.since)
    }

    fn send_request(&mut self, client: u64, kind: Request, tries: u32) {
        let nodes = self.all();
        let leader = self.nodes.iter().find(|(_, node)| {
            node.process.as_ref().is_some_and(|process| {
                process.replica.status().role == quorumkv_protocol::client::NodeRole::Leader
            })
        });
        let leader = leader.map(|(&id, _)| id);
        // Writes usually go to a node that considers itself leader; reads go to any node.
        let needs_leader = matches!(
            kind,
            Request::Write(_) | Request::Application(Operation::Command(_) | Operation::Renew(..))
        );
        let knows = needs_leader && self.chance(3, 4);
        let Some(node) = leader.filter(|_| knows).or_else(|| self.pick(&nodes)) else { return };
        let timeout = self.rng.u64(50_000..1_500_000);
        let transit = if self.chance(1, 30) { self.rng.u64(0..1_000_000) } else { self.rng.u64(100..3_000) };
        let token = self.issue(client, node, kind.clone(), tries, timeout);
        let state = self.clients.client(client);
        (state.current, state.request) = (Some(token), Some((kind, tries)));
        self.schedule(transit, Event::ClientArrives(token));
        self.schedule(timeout + 60_000, Event::ClientTimeout(token));
    }

    fn issue(&mut self, client: u64, node: NodeId, kind: Request, tries: u32, timeout: u64) -> Token {
        self.clients.issued += 1;
        let token = Token(self.clients.issued);
        match &kind {
            Request::Write(write) => self.clients.history.sends(write.request),
            Request::Application(Operation::Command(proposal)) => {
                self.clients.history.sends(proposal.request.request);
            }
            Request::Read(_) | Request::Scan | Request::Application(_) => {}
        }
        self.clients.history.begins(token);
        let deadline = self.now + timeout;
        let operations = &mut self.clients.operations;
        let operation = match &kind {
            Request::Write(write) => Some(operations.writes(self.now, write.request, &write.write)),
            Request::Read(key) => Some(operations.reads(self.now, client, key)),
            Request::Scan | Request::Application(_) => None,
        };
        let sent = Sent { client, node, kind, tries, at: self.moment(), deadline, arrived: false, operation };
        self.clients.tokens.insert(token, sent);
        token
    }

    /// Sends a write or a read that is not retried and must succeed.
    pub(crate) fn demand(&mut self, node: NodeId, write: bool) -> Token {
        let key = Bytes::from_static(b"k0");
        self.clients.client(0).since = self.invariants.committed_version();
        let kind = if write { self.compose_write(0, key) } else { Request::Read(key) };
        let token = self.issue(0, node, kind, 1, 2_000_000);
        self.schedule(0, Event::ClientArrives(token));
        token
    }

    pub(crate) fn client_arrives(&mut self, token: Token) {
        let Some(sent) = self.clients.tokens.get_mut(&token) else { return };
        if self.nodes[&sent.node].process.is_none() {
            // Connection refused. The client cannot distinguish this from a later loss.
            self.clients.tokens.remove(&token);
            return;
        }
        sent.arrived = true;
        let left = sent.deadline.saturating_sub(self.now).max(20_000);
        let (node, kind) = (sent.node, sent.kind.clone());
        let deadline = self.time_at(node) + Duration::from_micros(left);
        let input = match kind {
            // These clients test the log, and keep writing when the users require a login.
            Request::Write(request) => {
                Input::Write { token, request: Proposal { actor: Actor::Node, ..request.into() }, deadline }
            }
            Request::Read(key) => Input::Read { token, key, evidence: token.0.is_multiple_of(2), deadline },
            Request::Scan => Input::Barrier { token, deadline },
            Request::Application(operation) => {
                return self.operation_arrives(node, token, operation, deadline);
            }
        };
        self.input(node, input);
    }

    /// The request timed out: the client retries on another node or gives up.
    pub(crate) fn client_timeout(&mut self, token: Token) {
        let waiting =
            (0..self.plan.clients).find(|&client| self.clients.client(client).current == Some(token));
        if let Some(client) = waiting {
            let retry = self.clients.client(client).request.take();
            self.retry_or_continue(client, retry);
        }
    }

    fn retry_or_continue(&mut self, client: u64, retry: Option<(Request, u32)>) {
        self.clients.client(client).current = None;
        let again = self.chance(self.plan.retries, 100) && !self.clients_stopped;
        match retry {
            Some((kind, tries)) if again && tries < MAX_SENDS => self.send_request(client, kind, tries + 1),
            Some(_) | None => {
                let pause = self.rng.u64(0..self.plan.pause);
                self.schedule(pause, Event::ClientStep(client));
            }
        }
    }

    /// A node answered.
    pub(crate) fn client_answered(&mut self, token: Token, reply: Reply) {
        if self.change_answered(token, &reply) {
            return;
        }
        let sent = self.clients.tokens.remove(&token).expect("a request is answered once");
        // Responses to the final liveness checks are never lost.
        if !self.clients_stopped && self.chance(1, 20) {
            return self.note(|_| format!("the answer to t{} is lost: {}", token.0, render::reply(&reply)));
        }
        self.note(|_| {
            format!("client {} gets the result of t{}: {}", sent.client, token.0, render::reply(&reply))
        });
        let waits = self.clients.client(sent.client).current == Some(token);
        let answered = self.record_reply(token, &sent, reply);
        if waits {
            let retry = (!answered).then_some((sent.kind, sent.tries));
            self.retry_or_continue(sent.client, retry);
        }
    }

    /// Records the response. Returns whether it completes the request.
    fn record_reply(&mut self, token: Token, sent: &Sent, reply: Reply) -> bool {
        let known = match (&sent.kind, reply) {
            (Request::Write(write), Reply::Written { outcome, version }) => {
                self.summary.writes += 1;
                self.summary.retries += u64::from(sent.tries > 1);
                self.summary.mismatches += u64::from(matches!(outcome, Outcome::Mismatch { .. }));
                self.acknowledged(token, write.request, outcome, version);
                if let Some(at) = sent.operation {
                    self.clients.operations.written(
                        at,
                        self.now,
                        outcome.plain().expect("a plain write"),
                        version.get(),
                    );
                }
                version
            }
            (Request::Write(write), reply @ (Reply::NotLeader { .. } | Reply::Failed { .. })) => {
                return self.write_failed(write.request, &reply);
            }
            (Request::Application(operation), reply) => {
                let known = self.operation_answered(sent.node, token, sent.at, operation, reply);
                let Some(known) = known else { return false };
                known
            }
            // The deciding node's value is corrupt, and the corruption has not been detected yet.
            (Request::Read(_), Reply::Read { value: Some(value), .. })
                if value.value.starts_with(DAMAGED) =>
            {
                return false;
            }
            (Request::Read(key), Reply::Read { value, evidence }) => {
                if let Some(evidence) = &evidence {
                    let process = self.nodes[&sent.node].process.as_ref().expect("it just answered");
                    check_evidence(evidence, process);
                    self.invariants.read(evidence, value.as_ref());
                }
                self.summary.reads += 1;
                let version = value.as_ref().map_or(Version::ZERO, |value| value.version);
                let state = self.clients.client(sent.client);
                state.seen = version;
                if let Some(at) = sent.operation {
                    self.clients.operations.read(at, self.now, value.as_ref());
                }
                self.clients.history.ends(token, Response::Read { key: key.clone(), value });
                version
            }
            (Request::Scan, Reply::Ready) => {
                self.summary.scans += 1;
                let process = self.nodes[&sent.node].process.as_ref().expect("it just answered");
                let at = process.store.borrow().version;
                self.clients.history.ends(token, Response::Scanned { at });
                at
            }
            (Request::Read(_) | Request::Scan, Reply::Failed { .. }) => return false,
            (_, reply) => panic!("{token:?} has a response of another kind: {reply:?}"),
        };
        let client = self.clients.client(sent.client);
        client.since = client.since.max(known);
        true
    }

    /// Records that a write or a command is committed.
    pub(crate) fn acknowledged(
        &mut self,
        token: Token,
        request: RequestId,
        outcome: Outcome,
        version: Version,
    ) {
        self.invariants.check_committed(request);
        self.clients.history.ends(token, Response::Written { request, outcome, version });
    }

    /// Records the failure of an attempt of a write or a command. Returns whether retries are futile.
    pub(crate) fn write_failed(&mut self, request: RequestId, reply: &Reply) -> bool {
        let code = match reply {
            Reply::NotLeader { .. } | Reply::NotUpgraded { .. } | Reply::NotPermitted(_) => None,
            Reply::Failed { code, .. } => Some(*code),
            _ => panic!("{request} was answered with {reply:?}"),
        };
        self.summary.gated += u64::from(matches!(reply, Reply::NotUpgraded { .. }));
        self.summary.superseded += u64::from(code == Some(ErrorCode::Superseded));
        self.summary.expired += u64::from(code == Some(ErrorCode::RequestExpired));
        if code.is_none_or(|code| code.certainty() == Certainty::NotApplied) {
            self.clients.history.not_applied(request);
        }
        code == Some(ErrorCode::RequestExpired) || matches!(reply, Reply::NotPermitted(_))
    }
}

/// The witnesses of a read must be a quorum of voters of one currently active configuration.
fn check_evidence(evidence: &Evidence, process: &Process) {
    let fits = |configuration: &Configuration| {
        evidence.witnesses.iter().all(|witness| configuration.is_voter(witness.node))
            && evidence.quorum as usize == configuration.quorum()
            && evidence.witnesses.len() >= configuration.quorum()
    };
    let mut counted = process.counted.iter().chain([process.replica.configuration()]);
    assert!(
        counted.any(fits),
        "a read counts others than the voters of {:?}: {evidence:?}",
        process.replica.configuration()
    );
}

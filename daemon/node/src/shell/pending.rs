//! Clients that wait for the replica, and the meaning of its responses for them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvd_state::Cause;
use quorumkv_protocol::access::{Requirement, Right};
use quorumkv_protocol::client::{Failure, Got, Written};
use quorumkv_protocol::command::CommandResult;
use quorumkv_protocol::mutation::Outcome;
use quorumkv_protocol::{ErrorCode, NodeId, Rejection, Response, Version};
use quorumkv_replica::{Reply, Token};
use slotmap::{DefaultKey, Key, KeyData, SlotMap};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::serve::{CUT_OFF, Replay, mark_uncertain};
use crate::shared::replies::{failure, failure_of, not_upgraded};
use crate::shared::{Arrival, Node, ReplyTo, Scan, Session, not_permitted, users_unknown};

/// How long a get waits for this node to apply the value's entry, before its client is sent to another node.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The requests that the replica is working on.
#[derive(Debug)]
pub(super) struct Pending {
    node: Arc<Node>,
    /// The slots of answered requests are reused.
    requests: SlotMap<DefaultKey, Waiting>,
    /// Whether waiting reads were sent to other nodes since this node was cut off.
    redirected: bool,
}

/// A request that waits for the replica. Its kind decides what the replica's answer means.
#[derive(Debug)]
pub(super) enum Waiting {
    /// A plain write, or a membership change.
    Write { reply: ReplyTo, arrival: Arrival },
    /// A command. `replay` is set if it is a transaction with gets.
    Command { reply: ReplyTo, arrival: Arrival, replay: Option<Replay> },
    /// A renewal or a list of leases.
    Lease(ReplyTo),
    /// A read of one key. It has the key if the right to it can be revoked while the read waits.
    Read(ReplyTo, Option<Bytes>),
    /// A page to read when the replica says that the state is fresh enough.
    Scan(ReplyTo, Box<Scan>),
    /// A task that continues when the replica says so.
    Barrier(oneshot::Sender<Result<(), Failure>>),
}

impl Pending {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, requests: SlotMap::new(), redirected: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Adds a request. Returns its token for the replica.
    pub(super) fn add(&mut self, waiting: Waiting) -> Token {
        Token(self.requests.insert(waiting).data().as_ffi())
    }

    /// When this node has just been cut off, redirects the waiting readers to another node. The replica's
    /// later answers to them are dropped. New reads are refused before they come here, unless they have no
    /// time for another node.
    pub(super) fn redirect_reads_if_cut_off(&mut self) {
        let is_cut_off = self.node.availability.is_cut_off();
        if is_cut_off && !self.redirected {
            let is_read = |waiting: &Waiting| {
                matches!(waiting, Waiting::Read(..) | Waiting::Scan(..) | Waiting::Barrier(_))
            };
            let keys: Vec<_> =
                self.requests.iter().filter(|(_, waiting)| is_read(waiting)).map(|(key, _)| key).collect();
            for waiting in keys.into_iter().filter_map(|key| self.requests.remove(key)) {
                waiting.fail(failure_of(ErrorCode::NotReady, CUT_OFF));
            }
        }
        self.redirected = is_cut_off;
    }

    /// Passes on a response of the replica.
    pub(super) fn answer(&mut self, token: Token, answer: Reply) {
        let Some(waiting) = self.requests.remove(KeyData::from_ffi(token.0).into()) else { return };
        match (answer, waiting) {
            (Reply::Written { outcome, version }, Waiting::Write { reply, .. }) => {
                reply.send(written(outcome, version));
            }
            (Reply::Written { outcome, version }, Waiting::Command { reply, arrival, replay }) => {
                self.executed(outcome, version, arrival, replay, reply);
            }
            (Reply::Read { value, evidence }, waiting) => {
                self.read(waiting, Got { value, age_ms: None, evidence });
            }
            (Reply::Ready, Waiting::Scan(reply, scan)) => scan.start(&self.node, reply),
            (Reply::Ready, Waiting::Barrier(passed)) => drop(passed.send(Ok(()))),
            (Reply::Lease(answer), waiting) => waiting.respond(Response::Lease(answer)),
            (Reply::Refused(refusal), waiting) => waiting.respond(Response::Refused(refusal)),
            (Reply::Permitted, waiting) => waiting.respond(Response::Permitted),
            (Reply::NotPermitted(denial), waiting) => waiting.fail(not_permitted(denial)),
            (Reply::NotUpgraded { members }, waiting) => {
                let addresses: Vec<String> = members.into_iter().map(|node| self.name(node)).collect();
                waiting.respond(not_upgraded(&addresses));
            }
            (Reply::NotLeader { leader }, waiting) => waiting.fail(Failure {
                leader: leader.and_then(|leader| self.node.topology.address_of(leader)),
                ..failure_of(ErrorCode::NotLeader, "this node no longer leads; nothing was written")
            }),
            (Reply::Failed { code: ErrorCode::Corruption, differing: None, .. }, waiting) => {
                waiting.fail(self.unreadable());
            }
            (Reply::Failed { code, differing, evidence }, waiting) => {
                waiting.fail(Failure { evidence, ..failure_of(code, self.message(code, differing)) });
            }
            (answer @ (Reply::Written { .. } | Reply::Ready), waiting) => {
                unreachable!("the replica answered {waiting:?} with {answer:?}")
            }
        }
    }

    /// Answers a get. Its value may come from another node, and be later than a revocation that this one lacks.
    fn read(&self, waiting: Waiting, got: Got) {
        let version = got.value.as_ref().map_or(Version::ZERO, |value| value.version);
        if !matches!(waiting, Waiting::Read(_, Some(_))) || self.node.freshness.has_applied(version) {
            return waiting.answer_read(got);
        }
        let node = Arc::clone(&self.node);
        self.node.tasks.spawn(async move {
            match timeout(CATCH_UP_TIMEOUT, node.freshness.applied(version)).await {
                Ok(()) => waiting.answer_read(got),
                Err(_) => waiting.fail(users_unknown()),
            }
        });
    }

    /// Answers a committed command. The node that the client has contacted executes its gets.
    fn executed(
        &self,
        outcome: Outcome,
        version: Version,
        arrival: Arrival,
        replay: Option<Replay>,
        reply: ReplyTo,
    ) {
        let (path, deleted) = match outcome {
            Outcome::Executed { path, deleted } => (path, deleted),
            Outcome::Rejected(reason) => return reply.send(Response::from(reason)),
            Outcome::Applied | Outcome::NotFound | Outcome::Mismatch { .. } => {
                return reply.send(reused_id());
            }
        };
        let replay = replay.filter(|replay| replay.has_gets_on(path));
        let result = CommandResult {
            version,
            path,
            deleted,
            reads: Vec::new(),
            reads_lost: replay.is_some(),
            leader: None,
        };
        match replay {
            Some(replay) if arrival != Arrival::Forwarded => replay.start(&self.node, result, reply),
            Some(_) | None => reply.send(Response::Executed(result)),
        }
    }

    /// The failure of a request for which the replica could not read the state.
    fn unreadable(&self) -> Failure {
        let Some(failed) = self.node.state().last_failed_read() else {
            return failure_of(ErrorCode::Corruption, self.message(ErrorCode::Corruption, None));
        };
        let code =
            if failed.cause == Cause::Unreadable { ErrorCode::NotReady } else { ErrorCode::Corruption };
        failure_of(code, format!("the request needs data that cannot be read; last: {}", failed.what))
    }

    /// The address of a member, or else its identity.
    fn name(&self, node: NodeId) -> String {
        self.node.topology.address_of(node).unwrap_or_else(|| node.to_string())
    }

    /// Says in one line what happened and what to do.
    fn message(&self, code: ErrorCode, differing: Option<(NodeId, NodeId)>) -> String {
        match code {
            ErrorCode::Overloaded => "this node is overloaded; the request was not applied: try again".to_owned(),
            ErrorCode::NoQuorum => "no leader with a quorum was found in time; nothing was written".to_owned(),
            ErrorCode::OutcomeUnknown => {
                "no quorum has confirmed the write in time: it may still be applied (read the key, or retry with the same request id)"
                    .to_owned()
            }
            ErrorCode::Superseded => "the leader changed before the write was committed; it was not applied".to_owned(),
            ErrorCode::RequestExpired => {
                "the request is too old: this node no longer knows whether it was applied".to_owned()
            }
            ErrorCode::Conflict => {
                "the members did not converge in time: a write is stuck, or there is no leader".to_owned()
            }
            ErrorCode::NotReady => {
                "this node is too far behind to know the members of its cluster, or its state is damaged and about to be replaced: \
                 try another node"
                    .to_owned()
            }
            ErrorCode::NotMember => {
                "this node is not a member of the cluster: it was removed, or has not been added yet; try another node".to_owned()
            }
            ErrorCode::ReadTimedOut => "too few members answered in time: is a majority of the nodes up?".to_owned(),
            ErrorCode::DiskFull => {
                "the disk of a node is nearly full (kvctl status tells which), and no majority has space: free some \
                 space there, or delete keys (deletes and reads still work); nothing was written"
                    .to_owned()
            }
            ErrorCode::Corruption => {
                let name = |node| self.name(node);
                match differing {
                    Some((one, other)) if one == other => {
                        format!("{} has a value that differs from the written one: its disk or its memory is damaged", name(one))
                    }
                    Some((one, other)) => format!(
                        "{} and {} hold different data under one version: one of them has a damaged disk",
                        name(one),
                        name(other)
                    ),
                    None => "a replica holds damaged data".to_owned(),
                }
            }
            other => other.to_string(),
        }
    }
}

impl Waiting {
    pub(super) fn read(reply: ReplyTo, key: &Bytes) -> Self {
        let key = reply.session().is_some_and(Session::needs_recheck).then(|| key.clone());
        Self::Read(reply, key)
    }

    /// A contested read can take long, and then shows what was written after it arrived.
    fn answer_read(self, got: Got) {
        if let Self::Read(reply, Some(key)) = &self
            && let Some(session) = reply.session()
            && let Err(refusal) = session.permit(&Requirement::Key(Right::Read, key))
        {
            return self.fail(refusal);
        }
        self.respond(Response::Got(got));
    }

    fn fail(self, failure: Failure) {
        match self {
            Self::Barrier(passed) => drop(passed.send(Err(failure))),
            waiting => waiting.respond(Response::Failed(failure)),
        }
    }

    /// Sends a response that is not from the log.
    fn respond(self, mut response: Response) {
        match self {
            Self::Write { reply, arrival } | Self::Command { reply, arrival, .. } => {
                if arrival == Arrival::Retried {
                    mark_uncertain(&mut response);
                }
                reply.send(response);
            }
            Self::Lease(reply) | Self::Read(reply, _) | Self::Scan(reply, _) => reply.send(response),
            Self::Barrier(_) => unreachable!("a barrier passes or fails, but got {response:?}"),
        }
    }
}

/// The response to a committed plain write.
fn written(outcome: Outcome, version: Version) -> Response {
    match (outcome.plain(), outcome) {
        (Some(outcome), _) => Response::Written(Written { outcome, version, leader: None }),
        // Only a limit rejects a plain write, and its clients know no rejections.
        (None, Outcome::Rejected(reason @ Rejection::LimitExceeded(_))) => {
            failure(ErrorCode::TooLarge, reason.to_string())
        }
        (None, _) => reused_id(),
    }
}

/// The response to a request whose id has the result of another kind of request.
fn reused_id() -> Response {
    failure(ErrorCode::Malformed, "this request id was already used for another request")
}

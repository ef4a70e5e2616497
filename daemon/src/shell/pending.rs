//! Clients that wait for the replica, and the meaning of its responses for them.

use std::sync::Arc;

use quorumkv_protocol::client::{Failure, Got, Response, Written};
use quorumkv_protocol::{ErrorCode, NodeId};
use quorumkv_replica::{Reply, Token};
use slotmap::{DefaultKey, Key, KeyData, SlotMap};

use crate::serve::{CUT_OFF, mark_uncertain};
use crate::shared::{Node, ReplyTo, Scan};

/// The requests that the replica is working on.
#[derive(Debug)]
pub(super) struct Pending {
    node: Arc<Node>,
    /// The slots of answered requests are reused.
    requests: SlotMap<DefaultKey, Waiting>,
    /// Whether waiting reads were sent to other nodes since this node was cut off.
    redirected: bool,
}

/// A request that waits for the replica.
#[derive(Debug)]
struct Waiting {
    reply: ReplyTo,
    kind: Kind,
}

/// The kind of a request, by which the replica's answer is interpreted.
#[derive(Debug)]
enum Kind {
    /// A write, or a membership change. `retried` says whether another leader may have received it before.
    Write { retried: bool },
    /// A read of one key.
    Read,
    /// A page to read when the replica says that the state is fresh enough.
    Scan(Box<Scan>),
}

impl Pending {
    pub(super) fn new(node: Arc<Node>) -> Self {
        Self { node, requests: SlotMap::new(), redirected: false }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Adds a write. Returns its token for the replica.
    pub(super) fn add_write(&mut self, reply: ReplyTo, retried: bool) -> Token {
        self.add(reply, Kind::Write { retried })
    }

    /// Adds a read. Returns its token for the replica.
    pub(super) fn add_read(&mut self, reply: ReplyTo) -> Token {
        self.add(reply, Kind::Read)
    }

    /// Adds a scan. Returns its token for the replica.
    pub(super) fn add_scan(&mut self, reply: ReplyTo, scan: Scan) -> Token {
        self.add(reply, Kind::Scan(Box::new(scan)))
    }

    fn add(&mut self, reply: ReplyTo, kind: Kind) -> Token {
        Token(self.requests.insert(Waiting { reply, kind }).data().as_ffi())
    }

    /// When this node has just been cut off, redirects the waiting readers to another node. The replica's
    /// later answers to them are dropped. New reads are refused before they come here, unless they have no
    /// time for another node.
    pub(super) fn redirect_reads_if_cut_off(&mut self) {
        let is_cut_off = self.node.is_cut_off();
        if is_cut_off && !self.redirected {
            let reads = |waiting: &Waiting| matches!(waiting.kind, Kind::Read | Kind::Scan(_));
            let keys: Vec<_> =
                self.requests.iter().filter(|(_, waiting)| reads(waiting)).map(|(key, _)| key).collect();
            for Waiting { reply, .. } in keys.into_iter().filter_map(|key| self.requests.remove(key)) {
                reply.fail(ErrorCode::NotReady, CUT_OFF);
            }
        }
        self.redirected = is_cut_off;
    }

    /// Passes on a response of the replica.
    pub(super) fn answer(&mut self, token: Token, reply: Reply) {
        let key = KeyData::from_ffi(token.0).into();
        let Some(Waiting { reply: to, kind }) = self.requests.remove(key) else { return };
        match (reply, kind) {
            (Reply::Ready, Kind::Scan(scan)) => scan.start(&self.node, to),
            (reply, kind) => {
                let mut response = self.response(reply);
                if let Kind::Write { retried: true } = kind {
                    mark_uncertain(&mut response);
                }
                to.send(response);
            }
        }
    }

    fn response(&self, reply: Reply) -> Response {
        match reply {
            Reply::Written { outcome, version } => {
                let outcome = outcome.plain().expect("only plain writes are routed");
                Response::Written(Written { outcome, version, leader: None })
            }
            Reply::Read { value, evidence } => Response::Got(Got { value, age_ms: None, evidence }),
            Reply::Ready | Reply::Lease(_) | Reply::NotUpgraded { .. } => {
                unreachable!("only scans wait for a snapshot")
            }
            Reply::NotLeader { leader } => Response::Failed(Failure {
                code: ErrorCode::NotLeader,
                message: "this node no longer leads; nothing was written".to_owned(),
                leader: leader.and_then(|leader| self.node.address_of(leader)),
                evidence: None,
            }),
            Reply::Refused(refusal) => Response::Refused(refusal),
            Reply::Permitted => Response::Permitted,
            Reply::Failed { code, differing, evidence } => {
                let message = self.message(code, differing);
                Response::Failed(Failure { code, message, leader: None, evidence })
            }
        }
    }

    /// Says in one line what happened and what to do.
    fn message(&self, code: ErrorCode, differing: Option<(NodeId, NodeId)>) -> String {
        match code {
            ErrorCode::Overloaded => "this node is overloaded, and did nothing: try again".to_owned(),
            ErrorCode::NoQuorum => "no leader with a quorum was found in time; nothing was written".to_owned(),
            ErrorCode::OutcomeUnknown => {
                "no quorum has confirmed the write in time: it may still be applied (read the key, or retry with the same request id)"
                    .to_owned()
            }
            ErrorCode::Superseded => "a new leader came before the write was committed; it was not applied".to_owned(),
            ErrorCode::RequestExpired => {
                "the request is too old: this node no longer knows whether it was applied".to_owned()
            }
            ErrorCode::Conflict => {
                "the members did not come to agree in time: a write is stuck, or there is no leader".to_owned()
            }
            ErrorCode::NotReady => {
                "this node is too far behind to know the members of its cluster, or its state is damaged and about to be replaced: \
                 ask another"
                    .to_owned()
            }
            ErrorCode::NotMember => {
                "this node does not belong to the cluster: it was removed, or has not been added yet; ask another".to_owned()
            }
            ErrorCode::ReadTimedOut => "too few members answered in time: is a majority of the nodes up?".to_owned(),
            ErrorCode::DiskFull => {
                "the disk of a node is nearly full (kvctl status tells which): free some space there, or delete keys \
                 (deletes and reads go on); nothing was written"
                    .to_owned()
            }
            ErrorCode::Corruption => {
                let name = |node: NodeId| self.node.address_of(node).unwrap_or_else(|| node.to_string());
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

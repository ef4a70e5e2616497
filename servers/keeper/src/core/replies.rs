//! Replies to the requests of each connection in FIFO order.

use quorumkv_mutants::mutant;

use super::connection::{Decision, Item, LeaderOp, QueuedRequest};
use super::forwarding::Refusal;
use super::{ConnectionId, Keeper, reads};
use crate::core::tree::{Node, Tree};
use crate::core::txn::Outcome;
use crate::wire::path::CONFIG;
use crate::wire::{Create, CreateKind, ErrorCode, MultiOp, OpResult, Reply, Write, op};

/// The approximate reply bytes per flush. Further replies wait for the next one.
const MAX_REPLY_BYTES_PER_TURN: usize = 16 << 20;

/// The fixed cost of a reply, in addition to its bytes.
const REPLY_COST: usize = 64;

/// The form of the reply to a write.
#[derive(Debug)]
pub(super) enum ReplyShape {
    /// The path that was created.
    Path,
    /// The path and its stat.
    PathAndStat,
    /// A stat, if there is one; nothing otherwise.
    Plain,
    /// For a `multi`: the types of its results.
    Multi(Vec<i32>),
    /// The server list, and its stat.
    Configuration,
}

impl ReplyShape {
    pub(super) fn of(write: &Write) -> Self {
        match write {
            Write::Create(Create { with_stat: false, .. }) => Self::Path,
            Write::Create(Create { with_stat: true, .. }) => Self::PathAndStat,
            Write::Delete(_) | Write::SetData(_) | Write::SetAcl(_) => Self::Plain,
            Write::Multi(ops) => Self::Multi(ops.iter().map(result_type).collect()),
            Write::Reconfig(_) => Self::Configuration,
        }
    }

    /// The reply, once the write is applied.
    fn reply(&self, outcome: Outcome, tree: &Tree) -> Reply {
        match (self, outcome) {
            (Self::Configuration, Outcome::Stat(stat)) => {
                Reply::Data(tree.get(CONFIG).and_then(Node::data).cloned(), stat)
            }
            (Self::Path, Outcome::Created { path, .. }) => Reply::Path(path),
            (Self::PathAndStat, Outcome::Created { path, stat }) => Reply::PathAndStat(path, stat),
            (Self::Multi(types), Outcome::Multi(outcomes)) => {
                Reply::Multi(types.iter().zip(outcomes).map(|(&op, outcome)| result(op, outcome)).collect())
            }
            (_, Outcome::Stat(stat)) => Reply::Stat(stat),
            (_, Outcome::Done | Outcome::Created { .. } | Outcome::Multi(_)) => Reply::Empty,
        }
    }
}

/// The type of an operation's result. As in ZooKeeper 3.8, `create2` has the type of a plain create, whose
/// result is only the path; 3.9 adds the stat. Clients of both understand the former. Containers and TTL
/// znodes have the type `create2`, with their stat, in both.
const fn result_type(multi_op: &MultiOp) -> i32 {
    match multi_op {
        MultiOp::Create(Create { kind: CreateKind::Container | CreateKind::Ttl(_), .. }) => op::CREATE2,
        MultiOp::Create(_) => op::CREATE,
        MultiOp::Delete(_) => op::DELETE,
        MultiOp::SetData(_) => op::SET_DATA,
        MultiOp::Check(_) => op::CHECK,
    }
}

/// The zxid in a reply's header: the last applied one, except in replies that ZooKeeper sends ahead of its
/// request processors, where no zxid is known.
const fn shown_zxid(op: i32, result: &Result<Reply, ErrorCode>, applied: i64) -> i64 {
    match (op, result) {
        (op::AUTH, _) | (_, Err(ErrorCode::LoginRequired)) => 0,
        (_, Err(ErrorCode::Unimplemented)) => -1,
        _ => applied,
    }
}

fn result(op: i32, outcome: Outcome) -> OpResult {
    match outcome {
        Outcome::Created { path, stat } => {
            OpResult::Created { op, path, stat: (op == op::CREATE2).then_some(stat) }
        }
        Outcome::Stat(stat) => OpResult::Set(stat),
        Outcome::Done | Outcome::Multi(_) if op == op::CHECK => OpResult::Checked,
        Outcome::Done | Outcome::Multi(_) => OpResult::Deleted,
    }
}

impl Refusal {
    /// A failed `multi` has success in its header, and an error for each operation, unless it was malformed.
    fn result(self) -> Result<Reply, ErrorCode> {
        if self.results.is_empty() {
            return Err(self.code);
        }
        Ok(Reply::Multi(self.results.into_iter().map(OpResult::Error).collect()))
    }
}

impl Keeper {
    /// Stores the result of a request in its slot of the caller's queue.
    pub(super) fn resolve(&mut self, id: ConnectionId, ticket: u64, zxid: i64, outcome: Outcome) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let last_zxid_seen = connection.last_zxid_seen;
        let Some((operation, decision)) = connection.submitted(ticket) else { return };
        let reply = match operation {
            LeaderOp::Write { shape, .. } => shape.reply(outcome, &self.state.tree),
            LeaderOp::CreateSession(_) if zxid < last_zxid_seen => return self.refuse_client_ahead(id),
            LeaderOp::CreateSession(_) | LeaderOp::CloseSession => Reply::Empty,
        };
        *decision = Decision::Applied(reply);
    }

    /// Appends an item to a connection's queue, and replies at once if it is at the head.
    pub(super) fn enqueue(&mut self, id: ConnectionId, queued: QueuedRequest) {
        let applied = self.state.tree.last_zxid();
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let after = match &queued.item {
            Item::After { zxid, .. } => *zxid,
            Item::Submitted { decision: Decision::Refused(refused), .. } => refused.after,
            Item::Submitted { .. } | Item::Sync { .. } | Item::Read(_) | Item::Sasl(_) => applied,
        };
        if after > applied {
            // No other event would wake this connection.
            self.waiting.entry(after).or_default().push(id);
        }
        connection.push(queued);
        if connection.queue.len() == 1 {
            self.drain(id);
        }
    }

    /// Wakes the connections that were waiting for this transaction.
    pub(super) fn release(&mut self, zxid: i64) {
        for id in self.waiting.remove(&zxid).unwrap_or_default() {
            self.drain(id);
        }
    }

    /// Sends the replies of a connection that are ready, in order.
    pub(super) fn drain(&mut self, id: ConnectionId) {
        let applied = self.state.tree.last_zxid();
        let Some(connection) = self.connections.get_mut(&id) else { return };
        while connection.is_ready(applied) {
            if self.delivery.is_some() || self.reply_bytes >= MAX_REPLY_BYTES_PER_TURN || connection.is_full()
            {
                connection.has_new_reply = true;
                self.full.insert(id);
                return;
            }
            let Some(queued) = connection.pop() else { return };
            let detail = self.settings.is_audited.then(|| queued.audit_detail()).flatten();
            let QueuedRequest { meta, item } = queued;
            connection.mark(id, &mut self.dirty);
            let before = connection.out.len();
            let (zxid, result, is_last) = match item {
                Item::Submitted { operation: LeaderOp::CreateSession(response), decision, .. } => {
                    if mutant!(TakenSessionGranted => false, else matches!(decision, Decision::Refused(_))) {
                        // The session id is taken, so the client has to request a new session.
                        return self.close_connection(id);
                    }
                    connection.connect_reply(&response);
                    continue;
                }
                Item::Sasl(token) => {
                    connection.sasl_reply(meta.xid, token.as_ref());
                    if token.is_some() {
                        continue;
                    }
                    self.metrics.record_reply(meta.op, 0, Some(ErrorCode::AuthFailed));
                    return self.finish_connection(id);
                }
                // It may have waited behind earlier replies, which have revealed later transactions.
                Item::Submitted { decision: Decision::Applied(reply), operation, .. } => {
                    (applied, Ok(reply), matches!(operation, LeaderOp::CloseSession))
                }
                // The client does not expect this error: an earlier attempt of its own to move to another
                // server has succeeded late.
                Item::Submitted {
                    decision: Decision::Refused(Refusal { code: ErrorCode::SessionMoved, .. }),
                    ..
                } => {
                    return self.close_connection(id);
                }
                Item::Submitted { decision: Decision::Refused(refused), .. } => {
                    let result = refused.result();
                    (shown_zxid(meta.op, &result, applied), result, false)
                }
                Item::Submitted { decision: Decision::Pending, .. } => {
                    unreachable!("the request is not ready")
                }
                Item::Sync { path, .. } => (applied, Ok(Reply::Path(path.into())), false),
                Item::After { result, last, .. } => (shown_zxid(meta.op, &result, applied), result, last),
                Item::Read(request) => {
                    let (state, settings, watches) = (&self.state, &self.settings, &mut self.watches);
                    (applied, reads::read(state, settings, watches, id, connection, &request), false)
                }
            };
            connection.reply(meta.xid, zxid, &result);
            self.reply_bytes += connection.out.len() - before + REPLY_COST;
            let latency_ms = connection.record_reply(&meta, zxid, self.now);
            self.latency.add(latency_ms);
            self.metrics.record_reply(meta.op, latency_ms, result.as_ref().err().copied());
            if self.settings.is_audited {
                self.notices.extend(connection.audit(meta.op, detail, &result));
            }
            if is_last && matches!(result, Err(ErrorCode::Unimplemented)) {
                // Unlike the other last replies, this one leaves the client relying on its session.
                return self.close_connection(id);
            }
            if is_last {
                return self.finish_connection(id);
            }
        }
    }
}

//! Waiting in the [queue](quorumkv_protocol::queue) of a lock or an election.
//!
//! As in clientv3's package `concurrency`, a contender waits for every earlier key of the prefix.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::queue::Queue;
use quorumkv_protocol::range::Span;
use tokio::sync::oneshot;

use crate::call::Call;
use crate::messages::range_request::{SortOrder, SortTarget};
use crate::messages::response_op::Response;
use crate::messages::{
    Compare, DeleteRangeRequest, KeyValue, LeaseGrantRequest, PutRequest, RangeRequest, RequestOp,
    ResponseHeader, TxnRequest,
};
use crate::service::Service;
use crate::service::kv::STEP_TIMEOUT;
use crate::service::kv::convert::lease_id;
use crate::status::{Code, Status};

/// The TTL in seconds of the lease that a contender without one gets.
const DEFAULT_TTL: i64 = 60;

/// A request for a place in a queue.
pub(super) struct Contender {
    pub(super) name: Bytes,
    pub(super) lease: i64,
    pub(super) value: Bytes,
    /// The error if its key is deleted while it waits.
    pub(super) lost: Status,
}

/// The key of a contender that has reached the head of its queue.
pub(super) struct Holder {
    /// The key, without its value.
    pub(super) item: KeyValue,
    /// The header of the put.
    pub(super) joined: Option<ResponseHeader>,
    /// The header of the read that found no key before it.
    pub(super) acquired: Option<ResponseHeader>,
}

/// The keys that two reads found in one transaction.
struct Found {
    header: Option<ResponseHeader>,
    own: Option<KeyValue>,
    other: Option<KeyValue>,
}

impl Service {
    /// Joins a queue, and waits for its head. If that fails, or this future is dropped, the key is deleted.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        call: &Call,
        contender: Contender,
    ) -> Result<Holder, Status> {
        let (caller, outcome) = oneshot::channel();
        let mut call_of_task = call.detached(call.deadline);
        call_of_task.requires_leader = call.requires_leader;
        // The task outlives its caller by at most three steps, to delete the key.
        tokio::spawn(Arc::clone(self).contend(call_of_task, contender, caller));
        outcome.await.unwrap_or(Err(Status::STOPPED)).map_err(as_recipe_error)
    }

    async fn contend(
        self: Arc<Self>,
        call: Call,
        mut contender: Contender,
        mut caller: oneshot::Sender<Result<Holder, Status>>,
    ) {
        let (item, outcome, is_shared) = loop {
            let (item, joined, is_first) = match self.join(&call, &mut contender).await {
                Ok(place) => place,
                Err(status) => return drop(caller.send(Err(status))),
            };
            if is_first {
                // If the key existed, another call may have won the lock with it, and its caller relies on that.
                let is_shared = item.create_revision != item.mod_revision;
                break (item, Ok((joined.clone(), joined)), is_shared);
            }
            let head = tokio::select! {
                head = self.await_head(&call, &contender, &item) => head,
                () = caller.closed() => return self.leave(&call, &item).await,
            };
            match head {
                // Another call has put the key since, and could still delete it. One more put fences that.
                Ok((own, _)) if own.mod_revision != item.mod_revision => {}
                head => break (item, head.map(|(_, acquired)| (joined, acquired)), false),
            }
        };
        let has_failed = outcome.is_err();
        let holder = outcome.map(|(joined, acquired)| Holder { item: item.clone(), joined, acquired });
        if (caller.send(holder).is_err() || has_failed) && !is_shared {
            self.leave(&call, &item).await;
        }
    }

    /// Puts the contender's key. Returns it with the header of the put, and whether it is the first.
    ///
    /// A key that exists keeps its place. Unlike in clientv3 it is put again, which fences the [`leave`](Self::leave)
    /// of an earlier call: that may be delayed on another node, and must not release a lock that a retry has won.
    async fn join(
        &self,
        call: &Call,
        contender: &mut Contender,
    ) -> Result<(KeyValue, Option<ResponseHeader>, bool), Status> {
        if contender.lease == 0 {
            contender.lease = self.lease_grant(&step(call), LeaseGrantRequest::new(DEFAULT_TTL)).await?.id;
        }
        let lease = contender.lease;
        let key = Queue::new(&contender.name).etcd_key(lease_id(lease));
        let put = PutRequest { lease, ..PutRequest::new(key.clone(), contender.value.clone()) };
        let found = self.find(call, Some(put), &key, first_of(&contender.name)).await?;
        let own = found.own.ok_or_else(|| contender.lost.clone())?;
        let is_first = found.other.is_none_or(|first| first.create_revision == own.create_revision);
        Ok((own, found.header, is_first))
    }

    /// Waits until one linearizable read shows the contender's key, and none before it. Returns that key, and the
    /// header of the read.
    async fn await_head(
        &self,
        call: &Call,
        contender: &Contender,
        item: &KeyValue,
    ) -> Result<(KeyValue, Option<ResponseHeader>), Status> {
        let predecessor = RangeRequest {
            sort_order: SortOrder::Descend as i32,
            max_create_revision: item.create_revision - 1,
            ..first_of(&contender.name)
        };
        loop {
            let Found { header, own, other } = self.find(call, None, &item.key, predecessor.clone()).await?;
            let own = own.filter(|own| own.create_revision == item.create_revision);
            let own = own.ok_or_else(|| contender.lost.clone())?;
            let Some(predecessor) = other else { return Ok((own, header)) };
            let read_at = version_of(header.as_ref());
            let deleted = |key| async move { self.subscribe(call, Span::Key(key), read_at)?.deleted().await };
            let waited = tokio::select! {
                waited = deleted(predecessor.key) => waited,
                waited = deleted(item.key.clone()) => waited,
            };
            // After a compaction, the next read shows what has happened.
            if let Err(status) = waited
                && status != Status::COMPACTED
            {
                return Err(status);
            }
        }
    }

    /// Deletes a contender's key, unless a later call has put it. If that fails, the key ends with its lease.
    async fn leave(&self, call: &Call, item: &KeyValue) {
        let delete = TxnRequest {
            compare: vec![Compare::mod_revision(item.key.clone(), item.mod_revision)],
            success: vec![DeleteRangeRequest::key(item.key.clone()).into()],
            failure: Vec::new(),
        };
        if let Err(status) = self.txn(&step(call), delete).await {
            tracing::debug!(key = ?item.key, %status, "cannot delete the key of an abandoned lock");
        }
    }

    /// Reads a key and the first key of a range, without their values, in one transaction after an optional put.
    async fn find(
        &self,
        call: &Call,
        put: Option<PutRequest>,
        key: &Bytes,
        range: RangeRequest,
    ) -> Result<Found, Status> {
        let reads =
            [RangeRequest::key(key.clone()), range].map(|read| RangeRequest { keys_only: true, ..read });
        let success = put.into_iter().map(RequestOp::from).chain(reads.map(RequestOp::from)).collect();
        let response = self.txn(&step(call), TxnRequest { success, ..TxnRequest::default() }).await?;
        let mut found = response.responses.into_iter().filter_map(|operation| match operation.response {
            Some(Response::ResponseRange(range)) => Some(range.kvs.into_iter().next()),
            _ => None,
        });
        Ok(Found { header: response.header, own: found.next().flatten(), other: found.next().flatten() })
    }
}

/// The context of one read or write of a call that waits. The caller's deadline does not shorten it: a put
/// that is abandoned might leave a key behind.
pub(super) fn step(call: &Call) -> Call {
    call.detached(Instant::now() + STEP_TIMEOUT)
}

/// The prefix of the keys in a queue.
pub(in crate::service) fn prefix_of(name: &[u8]) -> Bytes {
    Queue::new(name).prefix().clone()
}

/// Reads the head of a queue.
pub(super) fn first_of(name: &[u8]) -> RangeRequest {
    RangeRequest {
        limit: 1,
        sort_target: SortTarget::Create as i32,
        sort_order: SortOrder::Ascend as i32,
        ..RangeRequest::prefix(prefix_of(name))
    }
}

/// The version that a response shows.
pub(super) fn version_of(header: Option<&ResponseHeader>) -> Version {
    Version::new(header.map_or(0, |header| header.revision.cast_unsigned()))
}

/// etcd runs these recipes through its own client, whose errors keep their text but lose their code. Those that
/// are worth a retry keep it here, as do refusals of the caller.
pub(super) fn as_recipe_error(status: Status) -> Status {
    match status.code {
        Code::Unavailable | Code::ResourceExhausted => status,
        _ if status.is_refusal() => status,
        _ => Status { code: Code::Unknown, ..status },
    }
}

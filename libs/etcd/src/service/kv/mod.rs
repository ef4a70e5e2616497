//! The KV service, apart from [transactions](super::txn).
//!
//! A write is one native transaction. What its response shows of the keys is read afterwards at this node, from the
//! state before its entry. A read never touches the log.

pub(crate) mod convert;
pub(super) mod counts;
pub(super) mod delete;
mod duplicates;
pub(super) mod keys;
pub(super) mod range;
pub(super) mod reads;
pub(super) mod steps;
mod stream;
#[cfg(test)]
mod tests;
pub(super) mod validate;

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_protocol::Version;
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::transaction::{Step, Transaction};

use super::Service;
use super::health::PROBED_KEY;
use crate::call::Call;
use crate::messages::{
    CompactionRequest, CompactionResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use crate::status::Status;
use convert::past_version;
use keys::Keys;
use reads::{Cost, Memory};

/// How long a stream waits for the cluster at a time: etcd's timeout of requests.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(7);

impl Service {
    pub(crate) async fn range(&self, call: &Call, request: RangeRequest) -> Result<RangeResponse, Status> {
        validate::range(&request)?;
        // Also for an old revision: the header has the present one, and a compaction may have passed it.
        if !self.may_be_stale(&request) {
            self.store.barrier(call.deadline).await?;
            if request.key == PROBED_KEY && request.range_end.is_empty() {
                Box::pin(self.require_reliable()).await?;
            }
        }
        if past_version(request.revision).is_none() && request.range_end.is_empty() {
            let projection = range::projection(&request);
            if let Some(loading) = self.store.prefetch(&request.key, projection, call.deadline) {
                loading.await?;
            }
            let (item, version) = self.store.item(&request.key, projection)?;
            self.recheck(call)?;
            let response = range::answer_key(&request, item);
            if reads::try_hold(call, response.kvs.iter().map(Memory::size_of).sum()) {
                return Ok(RangeResponse { header: Some(self.header(version)), ..response });
            }
        }
        // Boxed, because it would enlarge the future of every get.
        Box::pin(self.range_in_view(call, request)).await
    }

    async fn range_in_view(&self, call: &Call, request: RangeRequest) -> Result<RangeResponse, Status> {
        let view = self.store.view(call.deadline)?;
        let present = view.version();
        let view = match past_version(request.revision) {
            Some(version) => view.at(version)?,
            None => view,
        };
        let (cost, counts) = (Cost::of(&request.range_end), Arc::clone(&self.counts));
        let read = self.read(call, view, cost, move |view, memory| {
            range::read_range(&request, &Keys::new(view), &counts, memory)
        });
        let response = read.await?;
        Ok(RangeResponse { header: Some(self.header(present)), ..response })
    }

    /// Whether a range needs no barrier. One at a revision that this node lacks does: the client may have it from
    /// another node, and does not repeat a read after `future revision`.
    pub(super) fn may_be_stale(&self, request: &RangeRequest) -> bool {
        request.serializable
            && past_version(request.revision).is_none_or(|version| version <= self.store.position().version)
    }

    /// The future keeps only what it needs of the request, because it is allocated for every put.
    pub(crate) fn put(
        &self,
        call: &Call,
        request: PutRequest,
    ) -> impl Future<Output = Result<PutResponse, Status>> {
        let steps = validate::put(&request).map(|()| vec![steps::put(&request)]);
        let replaced = request.prev_kv.then_some(request.key);
        async move {
            let version = self.transact(call, steps?).await?.version;
            let mut prev_kv = None;
            if let Some(key) = replaced {
                let read = Box::pin(self.read_before(call, version, Cost::KEY, move |view, memory| {
                    keys::previous(view, &key, memory)
                }));
                prev_kv = read.await?;
            }
            Ok(PutResponse { header: Some(self.header_with(version)), prev_kv })
        }
    }

    /// `physical` changes nothing: this node has applied the compaction, and frees the space in the background.
    pub(crate) async fn compact(
        &self,
        call: &Call,
        request: CompactionRequest,
    ) -> Result<CompactionResponse, Status> {
        let version = Version::new(request.revision.try_into().map_err(|_| Status::COMPACTED)?);
        let result = self.execute(call, Command::Compact { version }).await?;
        Ok(CompactionResponse { header: Some(self.header(result.version)) })
    }

    pub(super) fn transact(
        &self,
        call: &Call,
        steps: Vec<Step>,
    ) -> impl Future<Output = Result<CommandResult, Status>> {
        self.execute(call, Command::Transaction(Transaction { steps }))
    }
}

/// The error for a failure after a write was committed. Any other would tell the client that nothing has changed.
pub(super) fn after_commit(cause: Status) -> Status {
    let Status { message, .. } = cause;
    tracing::debug!("cannot complete a request that has written: {message}");
    Status::OUTCOME_UNKNOWN
}

/// The deadline of one step of a stream, which has none of its own.
pub(super) fn step_deadline(call: &Call) -> Instant {
    call.deadline.min(Instant::now() + STEP_TIMEOUT)
}

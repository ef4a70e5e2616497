//! `RangeStream`: a range in several messages, all at one revision.

use std::ops::ControlFlow;

use quorumkv_protocol::range::{Order, Projection};

use super::convert::{past_version, span};
use super::keys::Keys;
use super::range::{has_filters, limit, omit_values};
use super::reads::{Cost, Memory};
use super::validate;
use crate::call::{Call, Responses};
use crate::messages::range_request::{SortOrder, SortTarget};
use crate::messages::{KeyValue, RangeRequest, RangeResponse, RangeStreamResponse};
use crate::service::Service;
use crate::status::{Code, Status};

/// A message ends with the key that reaches this size. Most clients take 4 MiB.
const CHUNK_BYTES: usize = 1 << 20;

/// The most keys of the first message. As in etcd, each further one may have twice as many, so a client has work soon.
const FIRST_CHUNK_KEYS: usize = 10;

impl Service {
    /// Each message is read from a view of its own, so a slow client holds none. As in etcd, a compaction of the
    /// revision ends the stream. So does damage to a state that earlier messages came from.
    pub(crate) async fn range_stream(
        &self,
        call: &Call,
        request: RangeRequest,
        responses: &mut Responses<RangeStreamResponse>,
    ) -> Result<(), Status> {
        check(&request)?;
        if request.count_only || request.sort_target != SortTarget::Key as i32 {
            // etcd sorts each message by itself, and then repeats keys. Its contract is the result of `Range`.
            let whole = self.range(call, request).await?;
            return send_in_chunks(whole, responses).await;
        }
        if !self.may_be_stale(&request) {
            self.store.barrier(super::step_deadline(call)).await?;
        }
        let present = self.store.revision_at(self.store.view(call.deadline)?.version());
        let version = past_version(request.revision).unwrap_or(present);
        let projection = if request.keys_only { Projection::Keys } else { Projection::Values };
        let (mut rest, mut sent) = (span(&request.key, &request.range_end), 0);
        let (mut first_database, mut chunk_keys) = (None, FIRST_CHUNK_KEYS);
        loop {
            responses.ready().await;
            let (span, left) = (rest.clone(), limit(&request) - sent);
            let view = self.store.view(call.deadline)?.at(version)?;
            let first_database = *first_database.get_or_insert_with(|| view.database());
            let read = self.read(call, view, Cost::RANGE, move |view, memory| {
                let (mut kvs, mut bytes, mut has_next) = (Vec::<KeyValue>::new(), 0, false);
                Keys::new(view).try_scan(&span, Order::Ascending, projection, |item| {
                    has_next = kvs.len() == chunk_keys;
                    if has_next {
                        return Ok(ControlFlow::Break(()));
                    }
                    let item = item.into();
                    bytes += Memory::size_of(&item);
                    memory.take(Memory::size_of(&item))?;
                    kvs.push(item);
                    let is_full = bytes >= CHUNK_BYTES || kvs.len() == left;
                    Ok(if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
                })?;
                let rest = kvs.last().map(|last| span.after(&last.key, Order::Ascending));
                // After the last message, this is the number of keys beyond the limit.
                Ok(match rest {
                    Some(rest) if kvs.len() == left => (kvs, ControlFlow::Break(view.count(&rest)?)),
                    Some(rest) if has_next || bytes >= CHUNK_BYTES => (kvs, ControlFlow::Continue(rest)),
                    _ => (kvs, ControlFlow::Break(0)),
                })
            });
            let (mut kvs, next) = read.await?;
            self.store.confirm_reads(first_database)?;
            omit_values(&request, &mut kvs);
            sent += kvs.len();
            match next {
                ControlFlow::Continue(next) => {
                    (rest, chunk_keys) = (next, chunk_keys.saturating_mul(2));
                    responses.send(chunk(RangeResponse { kvs, ..RangeResponse::default() })).await?;
                    call.hold(call.charge());
                }
                ControlFlow::Break(beyond) => {
                    let (header, count) =
                        (Some(self.header_with(present)), (sent as u64 + beyond).cast_signed());
                    return responses
                        .send(chunk(RangeResponse { header, kvs, more: beyond > 0, count }))
                        .await;
                }
            }
        }
    }
}

/// Sends a response that is complete. Only the last message has more than keys.
async fn send_in_chunks(
    mut whole: RangeResponse,
    responses: &mut Responses<RangeStreamResponse>,
) -> Result<(), Status> {
    let (mut kvs, mut bytes) = (Vec::new(), 0);
    for item in std::mem::take(&mut whole.kvs) {
        if bytes >= CHUNK_BYTES {
            responses.send(chunk(RangeResponse { kvs, ..RangeResponse::default() })).await?;
            (kvs, bytes) = (Vec::new(), 0);
        }
        bytes += Memory::size_of(&item);
        kvs.push(item);
    }
    responses.send(chunk(RangeResponse { kvs, ..whole })).await
}

fn check(request: &RangeRequest) -> Result<(), Status> {
    validate::range(request)?;
    if !matches!(validate::sorting(request)?, (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key)) {
        Err(Status::new(Code::Unimplemented, "RangeStream does not support custom sort orders"))
    } else if has_filters(request) {
        Err(Status::new(Code::Unimplemented, "RangeStream does not support revision filters"))
    } else {
        Ok(())
    }
}

const fn chunk(response: RangeResponse) -> RangeStreamResponse {
    RangeStreamResponse { range_response: Some(response) }
}

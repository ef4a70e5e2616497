//! `DeleteRange`.
//!
//! One log entry deletes as many keys as the memory allows, or fewer while a member is not upgraded. A larger range
//! is deleted in the order of its keys, in several entries, and so not atomically. A transaction never does that.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_protocol::range::{Order, Projection, Span};
use quorumkv_protocol::{Limit, Version};

use super::convert::span;
use super::keys::Keys;
use super::reads::{Cost, Memory};
use super::{after_commit, steps, validate};
use crate::call::Call;
use crate::messages::{DeleteRangeRequest, DeleteRangeResponse, KeyValue};
use crate::service::Service;
use crate::status::{Code, Status};

/// The keys of one part. Half of the limit leaves room for concurrent puts, and keeps the leader responsive.
const PART_KEYS: u64 = Limit::ChangedKeys.value() / 2;

/// A span that one entry has deleted.
struct Part {
    span: Span,
    version: Version,
    deleted: u32,
}

impl Service {
    pub(crate) async fn delete_range(
        &self,
        call: &Call,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        validate::key(&request.key)?;
        let span = span(&request.key, &request.range_end);
        span.validate()?;
        let mut parts = Vec::new();
        match self.delete_in_parts(call, span, &mut parts).await {
            Err(status) if parts.is_empty() => return Err(status),
            result => result.map_err(after_commit)?,
        }
        let header = parts.last().map(|part| self.header(part.version));
        let deleted = parts.iter().map(|part| i64::from(part.deleted)).sum();
        if !request.prev_kv || deleted == 0 {
            return Ok(DeleteRangeResponse { header, deleted, prev_kvs: Vec::new() });
        }
        let (cost, view) =
            (Cost::of(&request.range_end), self.store.view(call.deadline).map_err(after_commit)?);
        let read = self.read(call, view, cost, move |view, memory| {
            let mut prev_kvs = Vec::new();
            for part in parts.iter().filter(|part| part.deleted > 0) {
                prev_kvs.append(&mut read_all(&Keys::new(&*view.before(part.version)?), &part.span, memory)?);
            }
            Ok(prev_kvs)
        });
        Ok(DeleteRangeResponse { header, deleted, prev_kvs: read.await.map_err(after_commit)? })
    }

    /// Tries the whole span first. A part that is too large changes nothing, and the next attempt takes fewer keys.
    async fn delete_in_parts(
        &self,
        call: &Call,
        mut rest: Span,
        parts: &mut Vec<Part>,
    ) -> Result<(), Status> {
        let mut part_keys = None;
        loop {
            let cut = match part_keys {
                Some(keys) => self.key_after(call, rest.clone(), keys).await?,
                None => None,
            };
            let span = cut.clone().map_or_else(|| rest.clone(), |cut| Span::range(rest.start().clone(), cut));
            match self.transact(call, vec![steps::delete(&span)]).await {
                Ok(result) => parts.push(Part { span, version: result.version, deleted: result.deleted }),
                Err(status) => {
                    let is_divisible = matches!(rest, Span::Range { .. }) && part_keys != Some(1);
                    // The only precondition of a delete is that all members can read a large one.
                    let is_too_large =
                        status == Status::REQUEST_TOO_LARGE || status.code == Code::FailedPrecondition;
                    if !is_too_large || !is_divisible {
                        return Err(status);
                    }
                    part_keys = Some(part_keys.map_or(PART_KEYS, |keys| keys / 2));
                    continue;
                }
            }
            let (Some(cut), Span::Range { from, .. }) = (cut, &mut rest) else { return Ok(()) };
            *from = cut;
        }
    }

    /// The key of a span that follows so many others at this node.
    async fn key_after(&self, call: &Call, span: Span, others: u64) -> Result<Option<Bytes>, Status> {
        let read = self.read(call, self.store.view(call.deadline)?, Cost::RANGE, move |view, _| {
            let (mut passed, mut found) = (0, None);
            view.scan(&span, Order::Ascending, Projection::Keys, &mut |item| {
                if passed == others {
                    found = Some(item.key);
                    return ControlFlow::Break(());
                }
                passed += 1;
                ControlFlow::Continue(())
            })?;
            Ok(found)
        });
        read.await
    }
}

/// All keys of a span, with their values.
pub(crate) fn read_all(keys: &Keys, span: &Span, memory: &mut Memory) -> Result<Vec<KeyValue>, Status> {
    let mut kvs = Vec::new();
    keys.try_scan(span, Order::Ascending, Projection::Values, |item| {
        let item = item.into();
        memory.take(Memory::size_of(&item))?;
        kvs.push(item);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(kvs)
}

//! Builds the response of a transaction, by going through the branches that it takes.

use quorumkv_protocol::Version;

use super::branches::Branches;
use super::plan;
use crate::messages::request_op::Request;
use crate::messages::response_op::Response;
use crate::messages::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use crate::service::kv::convert::{past_version, span};
use crate::service::kv::counts::Counts;
use crate::service::kv::delete::read_all;
use crate::service::kv::keys::{self, Keys};
use crate::service::kv::range::read_range;
use crate::service::kv::reads::Memory;
use crate::status::Status;

/// What is known of a transaction without reading a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    /// The revisions before and after it. They are equal unless it changes a key.
    pub(super) before: Version,
    pub(super) after: Version,
    pub(super) is_logged: bool,
    /// The number of keys that each delete has deleted, if that needs no count.
    pub(super) deleted_by_each: Option<u32>,
}

/// What a response is read from.
pub(super) struct Source<'a> {
    /// The keys before the transaction, with its operations so far.
    pub(super) keys: Keys<'a>,
    pub(super) counts: &'a Counts,
    pub(super) memory: &'a mut Memory,
}

pub(super) struct Responder<'a> {
    outcome: Outcome,
    /// `None` if no operation needs it.
    source: Option<Source<'a>>,
    has_changed: bool,
}

impl<'a> Responder<'a> {
    pub(super) const fn new(outcome: Outcome, source: Option<Source<'a>>) -> Self {
        Self { outcome, source, has_changed: false }
    }

    /// The response of a transaction that has taken these branches.
    pub(super) fn follow(
        &mut self,
        request: &'a TxnRequest,
        branches: &Branches,
    ) -> Result<TxnResponse, Status> {
        let mut follow = branches.follow();
        self.txn(request, &mut |request| Ok(follow(request)))
    }

    /// As in etcd, the header is empty, and those of the operations have only a revision.
    pub(super) fn txn(
        &mut self,
        request: &'a TxnRequest,
        decide: &mut impl FnMut(&TxnRequest) -> Result<bool, Status>,
    ) -> Result<TxnResponse, Status> {
        let succeeded = decide(request)?;
        let operations = if succeeded { &request.success } else { &request.failure };
        let mut responses = Vec::with_capacity(operations.len());
        for request in plan::requests(operations) {
            let response = match request {
                Request::RequestRange(range) => Response::ResponseRange(self.range(range)?),
                Request::RequestPut(put) => Response::ResponsePut(self.put(put)?),
                Request::RequestDeleteRange(delete) => Response::ResponseDeleteRange(self.delete(delete)?),
                Request::RequestTxn(nested) => Response::ResponseTxn(self.txn(nested, decide)?),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: Some(ResponseHeader::default()), succeeded, responses })
    }

    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, Status> {
        let is_logged = self.outcome.is_logged;
        let Source { keys, counts, memory } = self.source();
        if !is_logged && plan::required_version(request.revision).is_some_and(|at| at < keys.view.compacted())
        {
            return Err(Status::COMPACTED);
        }
        let response = match past_version(request.revision) {
            Some(version) => {
                // The leader has checked the version, but a compaction may have followed the entry.
                let view = match keys.view.at(version) {
                    Err(_) if is_logged => keys.view.before(version.next()),
                    view => view,
                };
                read_range(request, &Keys::new(&*view?), counts, memory)?
            }
            None => read_range(request, keys, counts, memory)?,
        };
        Ok(RangeResponse { header: Some(self.header()), ..response })
    }

    fn put(&mut self, request: &'a PutRequest) -> Result<PutResponse, Status> {
        let mut prev_kv = None;
        if request.prev_kv {
            let Source { keys, memory, .. } = self.source();
            if !keys.has_deleted(&request.key) {
                prev_kv = keys::previous(keys.view, &request.key, memory)?;
            }
        }
        if let Some(source) = &mut self.source {
            source.keys.put(request);
        }
        self.has_changed = true;
        Ok(PutResponse { header: Some(self.header()), prev_kv })
    }

    fn delete(&mut self, request: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Status> {
        let (span, mut prev_kvs) = (span(&request.key, &request.range_end), Vec::new());
        let deleted = match self.outcome.deleted_by_each {
            Some(deleted) if deleted == 0 || !request.prev_kv => deleted.into(),
            _ if request.prev_kv => {
                let Source { keys, memory, .. } = self.source();
                prev_kvs = read_all(keys, &span, memory)?;
                prev_kvs.len() as u64
            }
            _ => self.source().keys.count(&span)?,
        };
        if deleted > 0 {
            self.has_changed = true;
            if let Some(source) = &mut self.source {
                source.keys.delete(span);
            }
        }
        Ok(DeleteRangeResponse { header: Some(self.header()), deleted: deleted.cast_signed(), prev_kvs })
    }

    /// Operations before the first change show the revision before it.
    fn header(&self) -> ResponseHeader {
        let revision = if self.has_changed { self.outcome.after } else { self.outcome.before };
        ResponseHeader { revision: revision.get().cast_signed(), ..ResponseHeader::default() }
    }

    const fn source(&mut self) -> &mut Source<'a> {
        self.source.as_mut().expect("a transaction that reads has a view")
    }
}

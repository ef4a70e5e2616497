//! `Txn`. One that only reads is answered from a view. Any other is a native transaction, whose response is built
//! afterwards from its path and, only if it shows keys, from the state before its entry.

mod branches;
mod plan;
mod respond;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::sync::Arc;

use quorumkv_protocol::command::CommandResult;
use quorumkv_protocol::range::Order;
use quorumkv_protocol::transaction::{Path, Test, Transaction};

use super::Service;
use super::kv::keys::Keys;
use super::kv::reads::{Cost, MAX_TXN_RESPONSE_BYTES};
use super::kv::validate;
use crate::call::Call;
use crate::messages::request_op::Request;
use crate::messages::{RangeRequest, TxnRequest, TxnResponse};
use crate::status::Status;
use crate::store::View;
use branches::Branches;
use respond::{Outcome, Responder, Source};

impl Service {
    pub(crate) async fn txn(&self, call: &Call, request: TxnRequest) -> Result<TxnResponse, Status> {
        validate::txn(&request, self.limits.operations)?;
        if let Some(cost) = cost_if_read_only(&request) {
            // Reads are boxed, because they would enlarge the future of every write.
            return Box::pin(self.query(call, request, cost)).await;
        }
        let transaction = Transaction { steps: plan::steps(&request) };
        let is_replayed = transaction.exceeds_path();
        let result = self.transact(call, transaction.steps).await?;
        let branches = if is_replayed {
            Box::pin(self.replay_branches(call, request.clone(), &result)).await?
        } else {
            Branches::Logged(result.path)
        };
        self.respond(call, request, branches, &result).await
    }

    async fn query(&self, call: &Call, request: TxnRequest, cost: Cost) -> Result<TxnResponse, Status> {
        if !is_serializable(&request, |range| self.may_be_stale(range)) {
            self.store.barrier(call.deadline).await?;
        }
        let (view, counts) = (self.store.view(call.deadline)?, Arc::clone(&self.counts));
        let revision = self.store.revision_at(view.version());
        let outcome = Outcome { before: revision, after: revision, is_logged: false, deleted_by_each: None };
        let read = self.read(call, view, cost, move |view, memory| {
            let memory = memory.limited_to(MAX_TXN_RESPONSE_BYTES);
            let source = Source { keys: Keys::new(view), counts: &counts, memory };
            Responder::new(outcome, Some(source)).txn(&request, &mut |request| all_hold(request, view))
        });
        let response = read.await?;
        Ok(TxnResponse { header: Some(self.header_with(revision)), ..response })
    }

    async fn respond(
        &self,
        call: &Call,
        request: TxnRequest,
        branches: Branches,
        &CommandResult { version, deleted, .. }: &CommandResult,
    ) -> Result<TxnResponse, Status> {
        let mut summary = PathSummary::default();
        summary.add(&request, &mut branches.follow());
        let (cost, deleted_by_each) = summary.reads(deleted);
        let is_change = summary.puts > 0 || deleted > 0;
        let seen = if is_change { version.previous() } else { version };
        let before = self.store.revision_at(seen);
        let after = if is_change { version } else { before };
        let outcome = Outcome { before, after, is_logged: true, deleted_by_each };
        let with_header = |response| TxnResponse { header: Some(self.header_with(after)), ..response };
        if cost == Cost::NOTHING {
            return Responder::new(outcome, None).follow(&request, &branches).map(with_header);
        }
        let counts = Arc::clone(&self.counts);
        let read = Box::pin(self.read_before(call, seen.next(), cost, move |view, memory| {
            let memory = memory.limited_to(MAX_TXN_RESPONSE_BYTES);
            let source = Source { keys: Keys::new(view), counts: &counts, memory };
            Responder::new(outcome, Some(source)).follow(&request, &branches)
        }));
        read.await.map(with_header)
    }

    async fn replay_branches(
        &self,
        call: &Call,
        request: TxnRequest,
        result: &CommandResult,
    ) -> Result<Branches, Status> {
        let is_change = result.path != Path(0);
        let next = if is_change { result.version } else { result.version.next() };
        let replay = self.read_before(call, next, Cost::RANGE, move |view, _| {
            Branches::replayed(&request, |condition| all_hold(condition, view))
        });
        replay.await
    }
}

/// The operations on the path of a transaction.
#[derive(Default)]
struct PathSummary {
    puts: usize,
    deletes: usize,
    /// The cost of the ranges, and of the previous values of puts.
    cost: Cost,
    /// The cost of reading what each delete has deleted.
    cost_of_deletes: Cost,
    shows_deleted_keys: bool,
}

impl PathSummary {
    fn add(&mut self, request: &TxnRequest, decide: &mut impl FnMut(&TxnRequest) -> bool) {
        for request in plan::requests(if decide(request) { &request.success } else { &request.failure }) {
            match request {
                Request::RequestRange(range) => self.cost += Cost::of(&range.range_end),
                Request::RequestPut(put) => {
                    self.puts += 1;
                    self.cost += if put.prev_kv { Cost::KEY } else { Cost::NOTHING };
                }
                Request::RequestDeleteRange(delete) => {
                    self.deletes += 1;
                    self.cost_of_deletes += Cost::of(&delete.range_end);
                    self.shows_deleted_keys |= delete.prev_kv;
                }
                Request::RequestTxn(nested) => self.add(nested, decide),
            }
        }
    }

    /// The cost of the response, and the number of keys of each delete if it follows from that of all.
    fn reads(&self, deleted: u32) -> (Cost, Option<u32>) {
        let (mut cost, deleted_by_each) = (self.cost, (deleted == 0 || self.deletes == 1).then_some(deleted));
        if deleted > 0 && (self.deletes > 1 || self.shows_deleted_keys) {
            cost += self.cost_of_deletes;
        }
        (cost, deleted_by_each)
    }
}

fn all_requests(request: &TxnRequest) -> impl Iterator<Item = &Request> {
    plan::requests(&request.success).chain(plan::requests(&request.failure))
}

/// The cost of all comparisons and ranges, unless a branch writes.
fn cost_if_read_only(request: &TxnRequest) -> Option<Cost> {
    let mut cost = Cost::NOTHING;
    for request in all_requests(request) {
        cost += match request {
            Request::RequestRange(range) => Cost::of(&range.range_end),
            Request::RequestTxn(nested) => cost_if_read_only(nested)?,
            Request::RequestPut(_) | Request::RequestDeleteRange(_) => return None,
        };
    }
    for compare in &request.compare {
        cost += Cost::of(&compare.range_end);
    }
    Some(cost)
}

/// Whether it consists of serializable ranges. Comparisons alone are linearizable, as etcd's manual promises, although
/// etcd skips the barrier for them.
fn is_serializable(request: &TxnRequest, may_be_stale: impl Fn(&RangeRequest) -> bool) -> bool {
    all_requests(request).next().is_some()
        && all_requests(request)
            .all(|request| matches!(request, Request::RequestRange(range) if may_be_stale(range)))
}

fn all_hold(request: &TxnRequest, view: &dyn View) -> Result<bool, Status> {
    for test in request.compare.iter().filter_map(plan::test) {
        if !holds(&test, view)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn holds(test: &Test, view: &dyn View) -> Result<bool, Status> {
    let mut verdict = None;
    view.scan(&test.span, Order::Ascending, test.projection(), &mut |item| {
        if *verdict.insert(test.holds_for(Some(&item))) {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;
    Ok(verdict.unwrap_or_else(|| test.holds_for(None)))
}

//! Executes a read on a state that is fresh enough.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kvd_machine::{KeyView, ResponseBudget, query, read_range};
use kvd_state::View;
use quorumkv_protocol::client::{KeyItem, KeyPage, MAX_SCAN_ITEMS};
use quorumkv_protocol::history::HistoryStatus;
use quorumkv_protocol::lease::{LeaseKeysRequest, LeasePhase};
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::{Projection, RangePage, RangeRequest, RangeResult, ReadPoint};
use quorumkv_protocol::transaction::{Path, TransactionResult};
use quorumkv_protocol::{Rejection, Request, Response, Version};

use super::export::{access, export};
use super::interrupt::Interruptible;
use super::{Read, ReadFailure};
use crate::shared::{Node, ReplyTo};

impl Read {
    /// The response. `database` is updated to the one that was read, which may be that of an older snapshot.
    pub(super) fn execute(
        &self,
        node: &Node,
        deadline: Instant,
        reply: &ReplyTo,
        database: &mut u64,
    ) -> Result<Response, ReadFailure> {
        if let Some((key, projection)) = self.single_key() {
            let result = get(node, key, projection)?;
            return self.permit(reply, None).map(|()| Response::Queried(result));
        }
        let view = &match self.point() {
            ReadPoint::Snapshot(number) => Arc::unwrap_or_clone(
                node.client_snapshot(number, reply.user()).ok_or(ReadFailure::SnapshotGone)?,
            ),
            ReadPoint::At(version) => node.state().reader().at(version)?,
            _ => node.state().reader(),
        };
        *database = view.database();
        self.permit(reply, Some(view))?;
        let (keys, at, settings) =
            (Interruptible { view, node, deadline, reply }, view.version(), view.settings());
        Ok(match self {
            Self::Query { transaction, .. } => {
                Response::Queried(query(transaction, &keys, at, settings.history.is_some())?)
            }
            Self::Range(request) => Response::Range(range(&keys, request)?),
            Self::LeaseKeys(request) => Response::Keys(lease_keys(view, request)?),
            Self::History(request) => Response::History(view.history(request)?),
            Self::Export(request) => Response::Exported(export(node, view, request, reply.user())?),
            Self::Access { keeps_snapshot } => {
                Response::Access(access(node, view, *keeps_snapshot, reply.user())?)
            }
            Self::HistoryStatus => {
                Response::HistoryStatus(HistoryStatus { settings, at, bytes: node.state().history_bytes() })
            }
        })
    }

    /// Checks the rights again, now that the state to show is fixed: the wait for it may have brought a revocation.
    /// Only here are the keys of a lease known.
    fn permit(&self, reply: &ReplyTo, view: Option<&View>) -> Result<(), ReadFailure> {
        let Some(session) = reply.session().filter(|session| session.needs_recheck()) else { return Ok(()) };
        let permitted = match (self, view) {
            (Self::Query { transaction, .. }, _) => session.permit(transaction),
            (read, Some(view)) => session.permit_in(view, &read.request()),
            (read, None) => session.permit(&read.request()),
        };
        permitted.map_err(|failure| ReadFailure::Denied(Box::new(failure)))
    }

    fn request(&self) -> Request {
        match self {
            Self::Query { transaction, at } => Request::Query { transaction: transaction.clone(), at: *at },
            Self::Range(request) => Request::Range(request.clone()),
            Self::LeaseKeys(request) => Request::LeaseKeys(request.clone()),
            Self::History(request) => Request::History(request.clone()),
            Self::HistoryStatus => Request::HistoryStatus,
            Self::Export(request) => Request::Export(request.clone()),
            Self::Access { keeps_snapshot } => Request::ReadAccess { keeps_snapshot: *keeps_snapshot },
        }
    }
}

/// The query of one key at the newest version. It needs no view, so it costs what a local get costs.
fn get(node: &Node, key: &Bytes, projection: Projection) -> Result<TransactionResult, ReadFailure> {
    let (item, at) = node.state().item(key, projection)?;
    let read = RangeResult { count: item.is_some().into(), items: item.into_iter().collect(), more: false };
    Ok(TransactionResult { at, path: Path::default(), reads: vec![read] })
}

/// One page. Without history, the view is kept for the next.
fn range(keys: &Interruptible, request: &RangeRequest) -> Result<RangePage, ReadFailure> {
    let (view, snapshots, mut budget) = (keys.view, &keys.node.limits.snapshots, ResponseBudget::PAGE);
    let result = read_range(keys, &request.span, request.options, &mut budget)?;
    let has_reached_limit = result.count == u64::from(request.options.limit);
    let is_continued = result.more && (request.continues || !has_reached_limit);
    let snapshot = match request.at {
        ReadPoint::Snapshot(number) => {
            if !is_continued {
                snapshots.finish(number);
            }
            Some(number)
        }
        _ if is_continued && view.settings().history.is_none() => Some(
            snapshots.keep(Arc::new(view.clone()), keys.reply.user()).ok_or(ReadFailure::TooManySnapshots)?,
        ),
        _ => None,
    };
    Ok(RangePage { result, at: view.version(), snapshot })
}

fn lease_keys(view: &View, request: &LeaseKeysRequest) -> Result<KeyPage, ReadFailure> {
    if view.lease(request.lease)?.is_none_or(|lease| lease.phase == LeasePhase::Ending) {
        return Err(Rejection::LeaseNotFound(request.lease).into());
    }
    let limit = if request.limit == 0 { MAX_SCAN_ITEMS } else { request.limit as usize };
    let (mut keys, mut budget, mut more) = (Vec::new(), ResponseBudget::PAGE, false);
    view.attached(request.lease, request.after.as_deref(), &mut |key| {
        let item = KeyMeta::default().item(key, Bytes::new(), Version::ZERO);
        more = keys.len() == limit || !budget.take(&item);
        if more {
            return ControlFlow::Break(());
        }
        keys.push(item.key);
        ControlFlow::Continue(())
    })?;
    let mut items = Vec::with_capacity(keys.len());
    for key in keys {
        items.extend(view.item(&key, Projection::Keys)?.map(|item| KeyItem { key, version: item.version }));
    }
    Ok(KeyPage { items, more, at: view.version() })
}

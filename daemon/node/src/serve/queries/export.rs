//! Reads the pages of a backup: first users and roles, then the leases, then the keys.

use std::sync::Arc;

use bytes::Bytes;
use kvd_machine::{ResponseBudget, read_range};
use kvd_state::{ReadError, View};
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::access::AccessRows;
use quorumkv_protocol::client::MAX_SCAN_ITEMS;
use quorumkv_protocol::export::{ExportCursor, ExportPage, ExportRequest};
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::range::{KeyValue, Order, RangeOptions, Span};

use super::ReadFailure;
use crate::shared::Node;

/// All users and roles. If the view `is_kept`, the pages of an export can continue in it.
pub(super) fn access(
    node: &Node,
    view: &View,
    is_kept: bool,
    user: Option<&str>,
) -> Result<AccessRows, ReadFailure> {
    let rows = view.access()?.exported_rows();
    let keep =
        || node.limits.snapshots.keep(Arc::new(view.clone()), user).ok_or(ReadFailure::TooManySnapshots);
    Ok(AccessRows { at: view.version(), rows, snapshot: is_kept.then(keep).transpose()? })
}

/// One page. The view is kept for the next, if there is one.
pub(super) fn export(
    node: &Node,
    view: &View,
    request: &ExportRequest,
    user: Option<&str>,
) -> Result<ExportPage, ReadFailure> {
    let start = ExportCursor { snapshot: 0, lease: None, key: None };
    let mut page = page(view, &request.prefix, request.cursor.as_ref().unwrap_or(&start))?;
    match (&request.cursor, &mut page.next) {
        (None, Some(next)) => {
            next.snapshot = node
                .limits
                .snapshots
                .keep(Arc::new(view.clone()), user)
                .ok_or(ReadFailure::TooManySnapshots)?;
        }
        (Some(cursor), None) => node.limits.snapshots.finish(cursor.snapshot),
        (None, None) | (Some(_), Some(_)) => {}
    }
    Ok(page)
}

/// The page after `cursor`. It has leases or keys, never both, so that the largest key fits.
///
/// A lease that is ending is left out, with the keys that it still has: its holder has lost it for good. The cursor
/// passes them all the same, so a page may be empty.
fn page(view: &View, prefix: &Bytes, cursor: &ExportCursor) -> Result<ExportPage, ReadError> {
    let (at, settings) = (view.version(), view.settings());
    let mut page = ExportPage { at, settings, leases: Vec::new(), items: Vec::new(), next: None };
    if cursor.key.is_none() {
        let leases = view.leases(cursor.lease, MAX_SCAN_ITEMS)?;
        if let Some(last) = leases.last() {
            page.next = Some(ExportCursor { lease: Some(last.id), ..cursor.clone() });
            page.leases = leases.into_iter().filter(is_live).collect();
            return Ok(page);
        }
    }
    let span = match &cursor.key {
        Some(last) if last >= prefix => Span::prefix(prefix.clone()).after(last, Order::Ascending),
        Some(_) | None => Span::prefix(prefix.clone()),
    };
    let mut budget = ResponseBudget::PAGE;
    let range = read_range(view, &span, RangeOptions::default(), &mut budget)?;
    let last = range.items.last().filter(|_| range.more);
    page.next = last.map(|last| ExportCursor { key: Some(last.key.clone()), ..cursor.clone() });
    page.items = without_ending(view, range.items)?;
    Ok(page)
}

fn is_live(lease: &Lease) -> bool {
    lease.phase != LeasePhase::Ending
}

fn without_ending(view: &View, items: Vec<KeyValue>) -> Result<Vec<KeyValue>, ReadError> {
    let is_kept = |id: LeaseId| view.lease(id).map(|lease| lease.as_ref().is_some_and(is_live));
    let mut kept = Vec::with_capacity(items.len());
    for item in items {
        if item.lease.map_or(Ok(true), is_kept)? {
            kept.push(item);
        }
    }
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use kvd_state::{Options, State};
    use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, KeyMeta, Mutation};
    use quorumkv_protocol::{EntryId, Epoch};

    use super::*;

    #[test]
    fn pages_show_one_moment_without_ending_leases_and_their_keys() {
        let folder = tempfile::tempdir().unwrap();
        let state = State::open(folder.path(), Options::default()).unwrap();
        let apply = |effects, controls| {
            let id = EntryId::new(Epoch::ZERO, state.applied().index.next());
            let body = Body::Write(Mutation { effects, controls, ..Mutation::default() });
            state.apply(&[Entry { id, body: body.into() }]).unwrap();
        };
        // All leases and keys of the first pages are ending.
        let (live, all) = (MAX_SCAN_ITEMS as u64, MAX_SCAN_ITEMS as u64 + 2);
        let lease = |n| {
            let phase = if n < live { LeasePhase::Ending } else { LeasePhase::Fresh };
            Lease { id: LeaseId::new(n), ttl_ms: 1000, phase }
        };
        let key = |n| Bytes::from(format!("k/{n:09}"));
        let meta = |n| KeyMeta { lease: Some(LeaseId::new(n)), ..KeyMeta::default() };
        apply(Default::default(), (0..all).map(|n| Control::PutLease(lease(n))).collect());
        apply(
            (0..all).map(|n| Effect::Put { key: key(n), value: "v".into(), meta: meta(n) }).collect(),
            vec![],
        );
        apply(["a", "z"].map(|key| Effect::put(key.into(), "v".into())).into_iter().collect(), vec![]);
        let view = state.reader();
        apply(
            [Effect::Delete { key: key(live) }].into_iter().collect(),
            vec![Control::RemoveLease(lease(live).id)],
        );

        let (mut leases, mut items) = (Vec::new(), Vec::new());
        let mut next = Some(ExportCursor { snapshot: 0, lease: None, key: None });
        while let Some(cursor) = next {
            let page = page(&view, &"k/".into(), &cursor).unwrap();
            assert_eq!(page.at.get(), 3);
            leases.extend(page.leases);
            items.extend(page.items.into_iter().map(|item| (item.key, item.lease)));
            next = page.next;
        }
        assert_eq!(leases, (live..all).map(lease).collect::<Vec<_>>());
        assert_eq!(items, (live..all).map(|n| (key(n), meta(n).lease)).collect::<Vec<_>>());
    }
}

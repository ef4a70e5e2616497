//! A sorted range with its ties in etcd's order.
//!
//! That order depends on all keys that take part in the sort, even under a limit. So one scan collects their sort
//! fields, and a second one reads the keys that come first.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_protocol::range::Order;

use super::convert::span;
use super::keys::Keys;
use super::range::{limit, omit_values, page_bytes, passes_filters, projection, sorts_only_first};
use super::reads::Memory;
use super::{pdqsort, validate};
use crate::messages::range_request::{SortOrder, SortTarget};
use crate::messages::{KeyValue, RangeRequest, RangeResponse};
use crate::status::Status;

/// The memory of the sort fields. Each of the few threads for long reads may hold this much, outside the budgets.
const MAX_FIELD_BYTES: usize = 32 << 20;

/// A key that takes part in the sort.
struct Candidate {
    field: (i64, Bytes),
    /// Its position among the candidates, in the order of keys.
    position: usize,
    /// Its memory in a response.
    bytes: usize,
}

/// Replaces the keys of a response whose ties are in the order of keys. They stay if there are too many to sort.
pub(super) fn reorder(
    request: &RangeRequest,
    keys: &Keys,
    response: &mut RangeResponse,
    memory: &mut Memory,
) -> Result<(), Status> {
    let Some(mut candidates) = candidates(request, keys)? else { return Ok(()) };
    let is_descending = validate::sorting(request)?.0 == SortOrder::Descend;
    pdqsort::sort(&mut candidates, |a, b| if is_descending { b.field < a.field } else { a.field < b.field });

    memory.give_back(response.kvs.drain(..).map(|item| Memory::size_of(&item)).sum());
    let (mut bytes, max_bytes, mut chosen) = (0, page_bytes(request, memory), Vec::new());
    for candidate in candidates.iter().take(limit(request)) {
        if bytes + candidate.bytes > max_bytes && !chosen.is_empty() {
            break;
        }
        bytes += candidate.bytes;
        chosen.push((candidate.position, chosen.len()));
    }
    memory.take(bytes)?;
    response.more = chosen.len() < candidates.len();
    response.kvs.resize(chosen.len(), KeyValue::default());

    chosen.sort_unstable();
    let mut chosen = chosen.into_iter().peekable();
    scan(request, keys, |position, item| {
        if let Some((_, place)) = chosen.next_if(|&(wanted, _)| wanted == position) {
            response.kvs[place] = item;
        }
        chosen.peek().is_some()
    })?;
    memory.give_back(omit_values(request, &mut response.kvs));
    Ok(())
}

/// `None` if they take too much memory.
fn candidates(request: &RangeRequest, keys: &Keys) -> Result<Option<Vec<Candidate>>, Status> {
    let (_, target) = validate::sorting(request)?;
    let last = if sorts_only_first(request) { limit(request) } else { usize::MAX };
    let (mut candidates, mut held) = (Vec::new(), 0);
    scan(request, keys, |position, item| {
        let bytes = Memory::size_of(&item);
        let field = match target {
            SortTarget::Key => (0, item.key),
            SortTarget::Version => (item.version, Bytes::new()),
            SortTarget::Create => (item.create_revision, Bytes::new()),
            SortTarget::Mod => (item.mod_revision, Bytes::new()),
            SortTarget::Value => (0, item.value),
        };
        held += size_of::<Candidate>() + field.1.len();
        candidates.push(Candidate { field, position, bytes });
        position < last && held <= MAX_FIELD_BYTES
    })?;
    Ok((held <= MAX_FIELD_BYTES).then_some(candidates))
}

/// Visits the keys that pass the filters, with their positions, until the visitor returns false.
fn scan(
    request: &RangeRequest,
    keys: &Keys,
    mut visit: impl FnMut(usize, KeyValue) -> bool,
) -> Result<(), Status> {
    let mut passed = 0;
    keys.scan(&span(&request.key, &request.range_end), Order::Ascending, projection(request), &mut |item| {
        let item = KeyValue::from(item);
        if !passes_filters(request, &item) {
            return ControlFlow::Continue(());
        }
        passed += 1;
        if visit(passed - 1, item) { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })
}

//! What a range request returns of the keys in its span: filters, order, limit and count.

use std::cmp::Ordering;
use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_protocol::range::{self, Order, Projection};

use super::convert::span;
use super::counts::Counts;
use super::keys::Keys;
use super::reads::Memory;
use super::validate;
use crate::messages::range_request::{SortOrder, SortTarget};
use crate::messages::{KeyValue, RangeRequest, RangeResponse};
use crate::status::Status;

/// The size of a page on a node with any amount of memory. It leaves room for JSON within gRPC's 2 GiB.
const MAX_PAGE_BYTES: usize = 1 << 30;

/// Answers a request from these keys, whatever its revision. The response has no header.
pub(crate) fn read_range(
    request: &RangeRequest,
    keys: &Keys,
    counts: &Counts,
    memory: &mut Memory,
) -> Result<RangeResponse, Status> {
    let span = span(&request.key, &request.range_end);
    if request.count_only {
        return Ok(RangeResponse { count: keys.count(&span)?.cast_signed(), ..RangeResponse::default() });
    }
    let mut selection = Selection::new(request, memory)?;
    let (order, mut stopped_at) = (selection.scan_order(), None);
    keys.try_scan(&span, order, projection(request), |item| {
        let Some(item) = selection.admit(item) else { return Ok(ControlFlow::Continue(())) };
        if selection.is_last(&item) {
            stopped_at = Some(item.key.clone());
        }
        selection.push(item, memory)?;
        Ok(if stopped_at.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    let is_page = selection.is_page() && keys.is_unchanged();
    let mut response = selection.finish(memory);
    let Some(stopped_at) = stopped_at else { return Ok(response) };

    let count = match is_page.then(|| counts.enclosing(keys.view, &span)).flatten() {
        Some((count, passed)) if passed.is_empty() => count,
        Some((count, passed)) => count.saturating_sub(keys.count(&passed)?),
        None => response.count.cast_unsigned() + keys.count(&span.after(&stopped_at, order))?,
    };
    if is_page && let Some(last) = response.kvs.last() {
        counts.insert(keys.view, span.after(&last.key, order), count - response.kvs.len() as u64);
    }
    response.count = count.cast_signed();
    Ok(response)
}

/// Answers a request for one key, which has been read with its [`projection`].
pub(crate) fn answer_key(request: &RangeRequest, item: Option<range::KeyValue>) -> RangeResponse {
    let count = item.is_some().into();
    let item = item.map(KeyValue::from).filter(|item| !request.count_only && passes_filters(request, item));
    let mut kvs: Vec<KeyValue> = item.into_iter().collect();
    omit_values(request, &mut kvs);
    RangeResponse { header: None, kvs, more: false, count }
}

pub(crate) fn projection(request: &RangeRequest) -> Projection {
    let sorts_by_value = request.sort_target == SortTarget::Value as i32;
    if request.count_only || (request.keys_only && !sorts_by_value) {
        Projection::Keys
    } else {
        Projection::Values
    }
}

pub(super) const fn has_filters(request: &RangeRequest) -> bool {
    request.min_mod_revision
        | request.max_mod_revision
        | request.min_create_revision
        | request.max_create_revision
        != 0
}

pub(super) fn limit(request: &RangeRequest) -> usize {
    usize::try_from(request.limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX)
}

pub(super) fn omit_values(request: &RangeRequest, kvs: &mut [KeyValue]) {
    if request.keys_only {
        for item in kvs {
            item.value = Bytes::new();
        }
    }
}

fn passes_filters(request: &RangeRequest, item: &KeyValue) -> bool {
    let within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    within(item.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && within(item.create_revision, request.min_create_revision, request.max_create_revision)
}

/// The keys that a scan has selected so far.
struct Selection<'a> {
    request: &'a RangeRequest,
    target: SortTarget,
    is_descending: bool,
    /// That of the request, or less if the keys are too large.
    limit: usize,
    /// The bytes of the keys, and those at which a page is cut short. A client that sets no limit may not look at
    /// `more`, so it gets all keys or an error.
    bytes: usize,
    max_bytes: usize,
    /// The keys that have passed the filters.
    pushed: usize,
    /// Whether the scan ends with the first key beyond the limit.
    stops_early: bool,
    kvs: Vec<KeyValue>,
    /// The keys that were scanned, including those that the filters refused.
    scanned: i64,
    more: bool,
}

impl<'a> Selection<'a> {
    fn new(request: &'a RangeRequest, memory: &Memory) -> Result<Self, Status> {
        let (order, target) = validate::sorting(request)?;
        Ok(Self {
            request,
            target,
            is_descending: order == SortOrder::Descend,
            limit: limit(request),
            bytes: 0,
            max_bytes: if request.limit > 0 { memory.room().min(MAX_PAGE_BYTES) } else { usize::MAX },
            pushed: 0,
            // Without an order or a filter, etcd sorts only the first keys, up to one beyond the limit.
            stops_early: target == SortTarget::Key || (order == SortOrder::None && !has_filters(request)),
            kvs: Vec::new(),
            scanned: 0,
            more: false,
        })
    }

    fn scan_order(&self) -> Order {
        if self.target == SortTarget::Key && self.is_descending {
            Order::Descending
        } else {
            Order::Ascending
        }
    }

    /// Whether it is the beginning of its span, so that another page may continue it.
    fn is_page(&self) -> bool {
        self.target == SortTarget::Key && !has_filters(self.request)
    }

    /// Counts a key, and returns it unless it is filtered out.
    fn admit(&mut self, item: range::KeyValue) -> Option<KeyValue> {
        self.scanned += 1;
        Some(KeyValue::from(item)).filter(|item| passes_filters(self.request, item))
    }

    /// Whether the scan ends with this key, which is pushed next.
    fn is_last(&self, item: &KeyValue) -> bool {
        let is_full = self.target == SortTarget::Key && self.bytes + Memory::size_of(item) > self.max_bytes;
        is_full || (self.stops_early && self.pushed == limit(self.request))
    }

    fn push(&mut self, item: KeyValue, memory: &mut Memory) -> Result<(), Status> {
        memory.give_back(self.bytes);
        self.bytes += Memory::size_of(&item);
        self.pushed += 1;
        self.kvs.push(item);
        if self.bytes > self.max_bytes {
            // A scan that goes on needs room for further candidates, or each would cost a sort.
            self.cut(if self.target == SortTarget::Key { self.max_bytes } else { self.max_bytes / 2 });
        } else if self.kvs.len() / 2 >= self.limit {
            self.cut(self.max_bytes);
        }
        memory.take(self.bytes)
    }

    /// Sorts the keys, and drops those beyond the limit or the size, but not the first. The sort is stable, so ties
    /// are in the order of keys.
    fn cut(&mut self, max_bytes: usize) {
        let (target, is_descending) = (self.target, self.is_descending);
        if target != SortTarget::Key {
            self.kvs
                .sort_by(|a, b| if is_descending { compare(target, b, a) } else { compare(target, a, b) });
        }
        while self.kvs.len() > self.limit || (self.bytes > max_bytes && self.kvs.len() > 1) {
            self.bytes -= self.kvs.pop().as_ref().map_or(0, Memory::size_of);
            (self.limit, self.more) = (self.limit.min(self.kvs.len()), true);
        }
    }

    fn finish(mut self, memory: &mut Memory) -> RangeResponse {
        let taken = self.bytes;
        self.cut(self.max_bytes);
        memory.give_back(taken - self.bytes);
        omit_values(self.request, &mut self.kvs);
        RangeResponse { header: None, kvs: self.kvs, more: self.more, count: self.scanned }
    }
}

fn compare(target: SortTarget, a: &KeyValue, b: &KeyValue) -> Ordering {
    match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    }
}

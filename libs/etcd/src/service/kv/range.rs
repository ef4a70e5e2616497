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
    let mut selection = Selection::new(request)?;
    let (order, mut stopped_at) = (selection.scan_order(), None);
    keys.try_scan(&span, order, projection(request), |item| {
        let Some(item) = selection.admit(item) else { return Ok(ControlFlow::Continue(())) };
        if selection.is_last() {
            stopped_at = Some(item.key.clone());
        }
        selection.push(item, memory)?;
        Ok(if stopped_at.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    let is_page = selection.is_page() && keys.is_unchanged();
    let mut response = selection.finish(memory);
    let Some(stopped_at) = stopped_at else { return Ok(response) };

    let version = keys.view.version();
    let count = match is_page.then(|| counts.enclosing(version, &span)).flatten() {
        Some((count, passed)) if passed.is_empty() => count,
        Some((count, passed)) => count.saturating_sub(keys.count(&passed)?),
        None => response.count.cast_unsigned() + keys.count(&span.after(&stopped_at, order))?,
    };
    if is_page && let Some(last) = response.kvs.last() {
        counts.insert(version, span.after(&last.key, order), count - response.kvs.len() as u64);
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
    limit: usize,
    /// Whether the scan ends with the first key beyond the limit.
    stops_early: bool,
    kvs: Vec<KeyValue>,
    /// The keys that were scanned, including those that the filters refused.
    scanned: i64,
    more: bool,
}

impl<'a> Selection<'a> {
    fn new(request: &'a RangeRequest) -> Result<Self, Status> {
        let (order, target) = validate::sorting(request)?;
        Ok(Self {
            request,
            target,
            is_descending: order == SortOrder::Descend,
            limit: limit(request),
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

    /// Whether the scan ends with the next key that is pushed.
    const fn is_last(&self) -> bool {
        self.stops_early && self.kvs.len() == self.limit
    }

    fn push(&mut self, item: KeyValue, memory: &mut Memory) -> Result<(), Status> {
        memory.take(Memory::size_of(&item))?;
        self.kvs.push(item);
        if self.kvs.len() / 2 >= self.limit {
            self.cut(memory);
        }
        Ok(())
    }

    /// Sorts the keys, and drops those beyond the limit. The sort is stable, so ties are in the order of keys.
    fn cut(&mut self, memory: &mut Memory) {
        let (target, is_descending) = (self.target, self.is_descending);
        if target != SortTarget::Key {
            self.kvs
                .sort_by(|a, b| if is_descending { compare(target, b, a) } else { compare(target, a, b) });
        }
        if self.kvs.len() > self.limit {
            self.more = true;
            memory.give_back(self.kvs.drain(self.limit..).map(|item| Memory::size_of(&item)).sum());
        }
    }

    fn finish(mut self, memory: &mut Memory) -> RangeResponse {
        self.cut(memory);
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

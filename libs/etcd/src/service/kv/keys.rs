//! The keys that an operation sees: a view, with the earlier operations of its transaction on top.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_protocol::mutation::KeyMeta;
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span, Visitor, scan_layered};

use super::convert::optional_lease;
use super::reads::Memory;
use crate::messages::{self, PutRequest};
use crate::status::Status;
use crate::store::View;

/// A view, and changes at the version after it. A key that is put does not change again.
pub(crate) struct Keys<'a> {
    pub(crate) view: &'a dyn View,
    puts: BTreeMap<&'a [u8], &'a PutRequest>,
    deleted_keys: BTreeSet<Bytes>,
    deleted_ranges: Vec<Span>,
}

impl<'a> Keys<'a> {
    pub(crate) const fn new(view: &'a dyn View) -> Self {
        Self { view, puts: BTreeMap::new(), deleted_keys: BTreeSet::new(), deleted_ranges: Vec::new() }
    }

    pub(crate) fn put(&mut self, request: &'a PutRequest) {
        self.puts.insert(&request.key, request);
    }

    pub(crate) fn delete(&mut self, span: Span) {
        match span {
            Span::Key(key) => _ = self.deleted_keys.insert(key),
            Span::Range { .. } => self.deleted_ranges.push(span),
        }
    }

    /// Whether the view's version of a key is gone.
    pub(crate) fn has_deleted(&self, key: &[u8]) -> bool {
        self.deleted_keys.contains(key) || self.deleted_ranges.iter().any(|span| span.contains(key))
    }

    pub(crate) fn is_unchanged(&self) -> bool {
        self.puts.is_empty() && self.deleted_keys.is_empty() && self.deleted_ranges.is_empty()
    }

    pub(crate) fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), Status> {
        if self.is_unchanged() || span.is_empty() {
            return self.view.scan(span, order, projection, visit);
        }
        let puts = self.puts.range::<[u8], _>(span.bounds());
        let mut written =
            puts.map(|(_, put)| self.written(put, projection)).collect::<Result<Vec<_>, _>>()?;
        if order == Order::Descending {
            written.reverse();
        }
        let below = |visit: Visitor| {
            self.view.scan(span, order, projection, &mut |item| {
                if self.has_deleted(&item.key) { ControlFlow::Continue(()) } else { visit(item) }
            })
        };
        scan_layered(order, written.into_iter().map(|item| (item.key.clone(), Some(item))), below, visit)
    }

    /// Visits keys until the visitor breaks or fails.
    pub(crate) fn try_scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        mut visit: impl FnMut(KeyValue) -> Result<ControlFlow<()>, Status>,
    ) -> Result<(), Status> {
        let mut result = Ok(());
        self.scan(span, order, projection, &mut |item| {
            visit(item).unwrap_or_else(|status| {
                result = Err(status);
                ControlFlow::Break(())
            })
        })?;
        result
    }

    pub(crate) fn count(&self, span: &Span) -> Result<u64, Status> {
        if self.is_unchanged() {
            return self.view.count(span);
        }
        let mut count = 0;
        self.scan(span, Order::Ascending, Projection::Keys, &mut |_| {
            count += 1;
            ControlFlow::Continue(())
        })?;
        Ok(count)
    }

    /// A key as a put has left it.
    fn written(&self, put: &PutRequest, projection: Projection) -> Result<KeyValue, Status> {
        let previous =
            item(self.view, &put.key, if put.ignore_value { projection } else { Projection::Keys })?;
        let previous = previous.filter(|item| !self.has_deleted(&item.key));
        let kept_lease = previous.as_ref().filter(|_| put.ignore_lease).and_then(|item| item.lease);
        let meta = KeyMeta::after(previous.as_ref(), kept_lease.or(optional_lease(put.lease)));
        let value =
            previous.filter(|_| put.ignore_value).map_or_else(|| put.value.clone(), |item| item.value);
        Ok(meta.item(put.key.clone(), value, self.view.version().next()))
    }
}

/// The `prev_kv` of a put, from the keys before it.
pub(crate) fn previous(
    view: &dyn View,
    key: &Bytes,
    memory: &mut Memory,
) -> Result<Option<messages::KeyValue>, Status> {
    let previous = item(view, key, Projection::Values)?.map(Into::into);
    memory.take(previous.as_ref().map_or(0, Memory::size_of))?;
    Ok(previous)
}

/// One key of a view, if it is present.
pub(crate) fn item(view: &dyn View, key: &Bytes, projection: Projection) -> Result<Option<KeyValue>, Status> {
    let mut found = None;
    view.scan(&Span::Key(key.clone()), Order::Ascending, projection, &mut |item| {
        found = Some(item);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

//! Ordered views of keys, and reads of ranges from them.
//!
//! Tests, deletes and gets are written once, against [`KeyView`]. The leader's newest state, a node's state at
//! some version, and the simulator's model are such views.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorumkv_protocol::client::MAX_SCAN_ITEMS;
use quorumkv_protocol::entry::MAX_KEY_LENGTH;
use quorumkv_protocol::hello::Limits;
use quorumkv_protocol::range::{KeyValue, Order, Projection, RangeOptions, RangeResult, Span};

/// An upper bound on the encoding of a [`KeyValue`] besides its key and value.
const ITEM_OVERHEAD: usize = 48;

/// Receives the keys of a scan, and ends it with `Break`.
pub type Visitor<'a> = &'a mut dyn FnMut(KeyValue) -> ControlFlow<()>;

/// Keys in order.
pub trait KeyView {
    /// Why it cannot be read.
    type Error;

    /// Visits the keys of a span, which may be [empty](Span::is_empty). Values may be left empty unless
    /// `projection` is [`Projection::Values`].
    ///
    /// # Errors
    /// The view cannot be read.
    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), Self::Error>;

    /// One key, if it is present.
    ///
    /// # Errors
    /// The view cannot be read.
    fn item(&self, key: &Bytes, projection: Projection) -> Result<Option<KeyValue>, Self::Error> {
        let mut found = None;
        self.scan(&Span::Key(key.clone()), Order::Ascending, projection, &mut |item| {
            found = Some(item);
            ControlFlow::Break(())
        })?;
        Ok(found)
    }
}

/// Scans changes on top of another scan. `changes` are in `order`; `None` hides a key.
///
/// # Errors
/// That of `below`.
pub fn scan_layered<E>(
    order: Order,
    changes: impl Iterator<Item = (Bytes, Option<KeyValue>)>,
    below: impl FnOnce(Visitor) -> Result<(), E>,
    visit: Visitor,
) -> Result<(), E> {
    let mut changes = changes.peekable();
    let mut merge = |item: KeyValue| {
        let is_due = |(key, _): &(Bytes, Option<KeyValue>)| match order {
            Order::Ascending => *key <= item.key,
            Order::Descending => *key >= item.key,
        };
        while let Some((key, change)) = changes.next_if(is_due) {
            change.map_or(ControlFlow::Continue(()), &mut *visit)?;
            if key == item.key {
                return ControlFlow::Continue(());
            }
        }
        visit(item)
    };
    let mut flow = ControlFlow::Continue(());
    below(&mut |item| {
        flow = merge(item);
        flow
    })?;
    if flow.is_continue() {
        let _ = changes.filter_map(|(_, change)| change).try_for_each(visit);
    }
    Ok(())
}

/// The space that is left in one response.
#[derive(Clone, Copy, Debug)]
pub struct ResponseBudget {
    bytes: usize,
    items: usize,
    is_unused: bool,
}

impl ResponseBudget {
    /// That of a page of a range, which the client continues.
    pub const PAGE: Self = Self::new(4 << 20, MAX_SCAN_ITEMS);

    /// That of all gets of a transaction: any one key fits.
    pub const TRANSACTION: Self =
        Self::new(Limits::DEFAULT.value as usize + 16 * MAX_KEY_LENGTH, MAX_SCAN_ITEMS);

    /// Space for this many bytes and keys. The first key always fits.
    #[must_use]
    pub const fn new(bytes: usize, items: usize) -> Self {
        Self { bytes, items, is_unused: true }
    }

    /// Takes the space for a key, if there is enough.
    pub fn take(&mut self, item: &KeyValue) -> bool {
        let bytes = ITEM_OVERHEAD + item.key.len() + item.value.len();
        let fits = self.is_unused || (self.items > 0 && bytes <= self.bytes);
        if fits {
            let (bytes, items) = (self.bytes.saturating_sub(bytes), self.items.saturating_sub(1));
            *self = Self { bytes, items, is_unused: false };
        }
        fits
    }
}

/// Reads a span, as far as its limit and the budget permit.
///
/// # Errors
/// The view cannot be read.
pub fn read_range<V: KeyView>(
    view: &V,
    span: &Span,
    RangeOptions { limit, order, projection }: RangeOptions,
    budget: &mut ResponseBudget,
) -> Result<RangeResult, V::Error> {
    let mut result = RangeResult::default();
    view.scan(span, order, projection, &mut |mut item| {
        if projection != Projection::Count {
            if projection == Projection::Keys {
                item.value = Bytes::new();
            }
            if (limit > 0 && result.count == u64::from(limit)) || !budget.take(&item) {
                result.more = true;
                return ControlFlow::Break(());
            }
            result.items.push(item);
        }
        result.count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(result)
}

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
pub use quorumkv_protocol::range::{Visitor, scan_layered};

/// An upper bound on the encoding of a [`KeyValue`] besides its key and value.
const ITEM_OVERHEAD: usize = 48;

/// Keys in order.
pub trait KeyView {
    /// The error of a read.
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

/// The space that is left in one response.
#[derive(Clone, Copy, Debug)]
pub struct ResponseBudget {
    bytes: usize,
    items: usize,
    is_unused: bool,
}

impl ResponseBudget {
    /// The budget of a page of a range, which the client continues.
    pub const PAGE: Self = Self::new(4 << 20, MAX_SCAN_ITEMS);

    /// The budget of all gets of a transaction: any one key fits.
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

//! Scans of keys with changes on top, such as unapplied entries or the earlier steps of a transaction.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{KeyValue, Order};

/// Receives the keys of a scan, and ends it with `Break`.
pub type Visitor<'a> = &'a mut dyn FnMut(KeyValue) -> ControlFlow<()>;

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

//! The model of the store: keys, and how tests, puts and deletes act on them.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::record::{Comparison, Event, Field, Item, Span, Test};

/// The keys that exist.
pub(super) struct Store {
    items: BTreeMap<String, Item>,
    has_history: bool,
}

impl Store {
    pub(super) const fn new(has_history: bool) -> Self {
        Self { items: BTreeMap::new(), has_history }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Item> {
        self.items.get(key)
    }

    /// The keys of a span, in ascending order.
    pub(super) fn range(&self, span: &Span) -> impl Iterator<Item = &Item> {
        let (Span::Key(start) | Span::Prefix(start)) = span;
        let from_start = self.items.range::<str, _>((Bound::Included(start.as_str()), Bound::Unbounded));
        from_start.map(|(_, item)| item).take_while(move |item| span.contains(&item.key))
    }

    pub(super) fn put(&mut self, key: &str, value: &str, lease: Option<u64>, version: u64) -> Event {
        // Without history, every put counts as a creation.
        let before = self.get(key).filter(|_| self.has_history);
        let (created, count) = before.map_or((version, 1), |item| (item.created, item.count + 1));
        let item = Item { key: key.to_owned(), value: value.to_owned(), version, created, count, lease };
        let previous = self.items.insert(key.to_owned(), item.clone());
        Event { key: key.to_owned(), version, item: Some(item), previous }
    }

    /// Deletes a key. An absent key has no event.
    pub(super) fn delete(&mut self, key: &str, version: u64) -> Option<Event> {
        let previous = self.items.remove(key)?;
        Some(Event { key: key.to_owned(), version, item: None, previous: Some(previous) })
    }
}

/// Whether a test holds for a key in this state.
pub(super) fn holds(test: &Test, item: Option<&Item>) -> bool {
    let ordering = match (&test.field, item) {
        (Field::Version(version), _) => item.map_or(0, |item| item.version).cmp(version),
        (Field::Created(version), _) => item.map_or(0, |item| item.created).cmp(version),
        (Field::Lease(lease), _) => item.and_then(|item| item.lease).cmp(lease),
        (Field::Value(value), Some(item)) => item.value.cmp(value),
        (Field::Value(_), None) => return false,
    };
    match test.comparison {
        Comparison::Equal => ordering.is_eq(),
        Comparison::NotEqual => ordering.is_ne(),
        Comparison::Less => ordering.is_lt(),
        Comparison::Greater => ordering.is_gt(),
    }
}

//! Merges the layers of a view.
//!
//! A layer also yields the keys of which it knows nothing at the version that is read. If it skipped them, finding
//! its next key could take it far beyond the end of a page, and again for every page.

use std::cmp::Ordering;

use quorumkv_protocol::range::Order;

use crate::error::ReadError;

/// Keys in order, each with what the layer knows of it.
pub(super) type Layer<'a, K, V> = Box<dyn Iterator<Item = Result<(K, Option<V>), ReadError>> + 'a>;

/// The keys of both layers. What `upper` knows of a key takes precedence.
pub(super) fn overlay<'a, K: Ord + 'a, V: 'a>(
    order: Order,
    lower: Layer<'a, K, V>,
    upper: Layer<'a, K, V>,
) -> Layer<'a, K, V> {
    let (mut lower, mut upper) = (lower.peekable(), upper.peekable());
    Box::new(std::iter::from_fn(move || {
        let ordering = match (lower.peek(), upper.peek()) {
            (Some(Ok((below, _))), Some(Ok((above, _)))) if order == Order::Ascending => below.cmp(above),
            (Some(Ok((below, _))), Some(Ok((above, _)))) => above.cmp(below),
            (Some(Err(_)), _) | (_, None) => Ordering::Less,
            (_, Some(_)) => Ordering::Greater,
        };
        match ordering {
            Ordering::Less => lower.next(),
            Ordering::Greater => upper.next(),
            Ordering::Equal => {
                let (_, below) = lower.next()?.ok()?;
                Some(upper.next()?.map(|(key, above)| (key, above.or(below))))
            }
        }
    }))
}

//! Reads one page of the tree or of a search. The work is bounded, whatever the number of keys.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_machine::KeyView;
use kvd_state::{ReadError, View};
use quorumkv_keys::tree::{end_of, folder_of, rest_of};
use quorumkv_protocol::Version;
use quorumkv_protocol::range::{KeyValue, Order, Projection};

/// The maximum number of rows on a page.
pub(super) const PAGE_ROWS: usize = 50;

/// The keys of a prefix are counted up to this number. The listing then seeks past the rest.
const MAX_COUNTED: usize = 1_000;

/// One page of a search examines at most this many keys.
const MAX_EXAMINED: usize = 500_000;

/// After this time, counts and searches end early: keys may be long, and the disk slow.
const TIME_BUDGET: Duration = Duration::from_millis(500);

/// Once this many bytes of values were read for a page, its further keys are listed without them.
const VALUE_BUDGET: usize = 4 << 20;

/// A row of a listing.
#[derive(Debug)]
pub(super) enum Row {
    /// The keys that share their name up to the next slash.
    Prefix {
        prefix: Bytes,
        count: usize,
        is_capped: bool,
    },
    Key {
        key: Bytes,
        version: Version,
        has_lease: bool,
        value: Option<Bytes>,
    },
}

/// One page.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) rows: Vec<Row>,
    /// The key at which the next page begins.
    pub(super) next: Option<Bytes>,
    /// The number of keys that a search has examined.
    pub(super) examined: usize,
}

/// Up to `limit` rows directly below a prefix, from the key `from` on.
pub(super) fn children(
    view: &View,
    prefix: &Bytes,
    from: &Bytes,
    limit: usize,
) -> Result<Listing, ReadError> {
    let (mut listing, deadline) = (Listing::default(), Instant::now() + TIME_BUDGET);
    let mut start = Some(from.clone());
    while let Some(from) = start.take() {
        KeyView::scan(view, &rest_of(prefix, &from), Order::Ascending, Projection::Keys, &mut |item| {
            if let Some(Row::Prefix { prefix, count, is_capped }) = listing.rows.last_mut()
                && item.key.starts_with(prefix)
            {
                if *count >= MAX_COUNTED || (count.is_multiple_of(64) && Instant::now() > deadline) {
                    (*is_capped, start) = (true, end_of(prefix));
                    return ControlFlow::Break(());
                }
                *count += 1;
            } else if listing.rows.len() == limit {
                listing.next = Some(item.key);
                return ControlFlow::Break(());
            } else if let Some(prefix) = folder_of(&item.key, prefix.len(), b'/') {
                listing.rows.push(Row::Prefix { prefix, count: 1, is_capped: false });
            } else {
                listing.rows.push(key_row(item));
            }
            ControlFlow::Continue(())
        })?;
    }
    with_values(view, listing)
}

/// The keys with a prefix, from `from` on, whose rest contains `text` in any case of its ASCII letters.
pub(super) fn search(view: &View, prefix: &Bytes, from: &Bytes, text: &str) -> Result<Listing, ReadError> {
    let (mut listing, deadline) = (Listing::default(), Instant::now() + TIME_BUDGET);
    let text = text.to_ascii_lowercase();
    KeyView::scan(view, &rest_of(prefix, from), Order::Ascending, Projection::Keys, &mut |item| {
        let is_late = listing.examined % 256 == 255 && Instant::now() > deadline;
        if is_late || listing.examined == MAX_EXAMINED || listing.rows.len() == PAGE_ROWS {
            listing.next = Some(item.key);
            return ControlFlow::Break(());
        }
        listing.examined += 1;
        if String::from_utf8_lossy(&item.key[prefix.len()..]).to_ascii_lowercase().contains(&text) {
            listing.rows.push(key_row(item));
        }
        ControlFlow::Continue(())
    })?;
    with_values(view, listing)
}

fn key_row(item: KeyValue) -> Row {
    Row::Key { key: item.key, version: item.version, has_lease: item.lease.is_some(), value: None }
}

fn with_values(view: &View, mut listing: Listing) -> Result<Listing, ReadError> {
    let mut bytes = 0;
    for row in &mut listing.rows {
        if let Row::Key { key, value, .. } = row
            && bytes < VALUE_BUDGET
        {
            *value = KeyView::item(view, key, Projection::Values)?.map(|item| item.value);
            bytes += value.as_ref().map_or(0, Bytes::len);
        }
    }
    Ok(listing)
}

//! Remembers how many keys the next page of a list will find.
//!
//! The `count` of each page covers the rest of its range, so a list in pages would scan its keys a quadratic number
//! of times. The keys at a version never change, so each page can leave that number for the next.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use quorumkv_protocol::Version;
use quorumkv_protocol::range::Span;

use crate::store::View;

/// The number of lists that can be between two pages at once.
const CAPACITY: usize = 256;

/// A span with longer bounds is not remembered.
const MAX_SPAN_BYTES: usize = 4096;

/// The keys that were counted. A repair replaces the database, whose counts may have been wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Source {
    database: u64,
    version: Version,
}

impl Source {
    fn of(view: &dyn View) -> Self {
        Self { database: view.database(), version: view.version() }
    }
}

/// The numbers of keys in some spans at some versions, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Counts(Mutex<VecDeque<(Source, Span, u64)>>);

impl Counts {
    /// The smallest known count that includes the keys of a span, and the span of its other keys. That is empty
    /// unless other nodes have served the pages in between, as they do for etcd's Go client.
    pub(super) fn enclosing(&self, view: &dyn View, span: &Span) -> Option<(u64, Span)> {
        let (source, counts) = (Source::of(view), self.0.lock());
        let known = counts.iter().filter(|known| known.0 == source);
        let enclosing = known.filter_map(|(_, known, count)| Some((*count, excess(known, span)?)));
        let (count, (from, to)) = enclosing.min_by_key(|(count, _)| *count)?;
        Some((count, Span::Range { from: from.clone(), to: Some(to.clone()) }))
    }

    pub(super) fn insert(&self, view: &dyn View, mut span: Span, count: u64) {
        if span.bytes() > MAX_SPAN_BYTES {
            return;
        }
        // The end is a slice of a connection's buffer.
        if let Span::Range { to: Some(to), .. } = &mut span {
            *to = Bytes::copy_from_slice(to);
        }
        let mut counts = self.0.lock();
        if counts.len() == CAPACITY {
            counts.pop_front();
        }
        counts.push_back((Source::of(view), span, count));
    }
}

/// The bounds of the keys by which one range exceeds another, if they share an end.
fn excess<'a>(outer: &'a Span, inner: &'a Span) -> Option<(&'a Bytes, &'a Bytes)> {
    let (Span::Range { from: first, to: end }, Span::Range { from, to }) = (outer, inner) else {
        return None;
    };
    if inner.is_empty() {
        None
    } else if end == to {
        (first <= from).then_some((first, from))
    } else {
        to.as_ref().zip(end.as_ref()).filter(|(to, end)| first == from && to <= end)
    }
}

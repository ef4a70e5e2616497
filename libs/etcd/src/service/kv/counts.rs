//! Remembers how many keys the next page of a list will find.
//!
//! The `count` of each page covers the rest of its range, so a list in pages would scan its keys a quadratic number
//! of times. The keys at a version never change, so each page can leave that number for the next.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quorumkv_protocol::Version;
use quorumkv_protocol::range::Span;

/// The number of lists that can be between two pages at once.
const CAPACITY: usize = 256;

/// A span with longer bounds is not remembered.
const MAX_SPAN_BYTES: usize = 4096;

/// The numbers of keys in some spans at some versions, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Counts(Mutex<VecDeque<(Version, Span, u64)>>);

impl Counts {
    pub(super) fn get(&self, version: Version, span: &Span) -> Option<u64> {
        self.lock().iter().rfind(|known| known.0 == version && known.1 == *span).map(|known| known.2)
    }

    pub(super) fn insert(&self, version: Version, mut span: Span, count: u64) {
        if span.bytes() > MAX_SPAN_BYTES {
            return;
        }
        // The end is a slice of a connection's buffer.
        if let Span::Range { to: Some(to), .. } = &mut span {
            *to = Bytes::copy_from_slice(to);
        }
        let mut counts = self.lock();
        if counts.len() == CAPACITY {
            counts.pop_front();
        }
        counts.push_back((version, span, count));
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(Version, Span, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

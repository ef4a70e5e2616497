//! Remembers ranges that have only tombstones, as the head of a queue does, so that only one scan walks through each.

use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;

/// The number of gaps that are kept. Each commit checks them all.
const MAX_GAPS: usize = 256;

/// Keys of which none has a row.
pub(crate) type Gap = Range<Bytes>;

/// The known gaps of one content of a keyspace. They are disjoint, and the oldest comes first.
#[derive(Default, Debug)]
pub(crate) struct Gaps(Mutex<Vec<Gap>>);

impl Gaps {
    pub(crate) fn all(&self) -> Vec<Gap> {
        self.0.lock().clone()
    }

    pub(crate) fn around(&self, key: &[u8]) -> Option<Gap> {
        self.0.lock().iter().find(|gap| *gap.start <= *key && *key < *gap.end).cloned()
    }

    /// Adds a gap, and joins it with those that it touches.
    pub(crate) fn add(&self, mut gap: Gap) {
        if gap.is_empty() {
            return;
        }
        let (mut gaps, added) = (self.0.lock(), gap.clone());
        for other in gaps.extract_if(.., |other| other.start <= added.end && added.start <= other.end) {
            gap = gap.start.min(other.start)..gap.end.max(other.end);
        }
        if gaps.len() == MAX_GAPS {
            gaps.remove(0);
        }
        gaps.push(gap);
    }
}

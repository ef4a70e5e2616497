//! A bounded set of key intervals that covers all deleted keys, with the versions of their deletes.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::{Buf, BufMut};
use quorumkv_protocol::Version;
use quorumkv_protocol::range::Span;

use crate::format::take;

/// With one more, neighbours are joined until [`KEPT_INTERVALS`] are left. These numbers are part of the protocol, since
/// all nodes must compute the same row.
pub(super) const MAX_INTERVALS: usize = 1024;
const KEPT_INTERVALS: usize = 768;

/// Keys that begin with the same so many bytes count as one.
const KEY_BYTES: usize = 128;

/// Disjoint intervals by their lowest keys.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Intervals(BTreeMap<Vec<u8>, Interval>);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Interval {
    highest: Vec<u8>,
    /// No delete before the compaction mark is later; zero if there is none.
    compacted: Version,
    /// Bounds on the deletes from the mark on. They are kept apart, because a watch finds those in the history.
    recent: Option<(Version, Version)>,
}

impl Intervals {
    /// Adds a delete that is no earlier than any other.
    pub(super) fn add(&mut self, key: &[u8], version: Version) {
        let key = shortened(key);
        let below = self.0.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        if let Some((_, interval)) = below.filter(|(_, interval)| key <= &interval.highest[..]) {
            interval.recent = Some((interval.recent.map_or(version, |(first, _)| first), version));
            return;
        }
        let (compacted, recent) = (Version::ZERO, Some((version, version)));
        self.0.insert(key.to_vec(), Interval { highest: key.to_vec(), compacted, recent });
        if self.0.len() > MAX_INTERVALS {
            self.join_crowded();
        }
    }

    /// The compaction mark has risen.
    pub(super) fn compact(&mut self, mark: Version) {
        for interval in self.0.values_mut() {
            if let Some((_, last)) = interval.recent.filter(|&(first, _)| first < mark) {
                interval.compacted = interval.compacted.max(last.min(mark.previous()));
                interval.recent = (last >= mark).then_some((mark, last));
            }
        }
    }

    /// Whether a key of the span may have been deleted after a version and before the compaction mark.
    pub(super) fn has_compacted(&self, span: &Span, after: Version) -> bool {
        let from = shortened(span.start());
        let mut downwards = self.0.range::<[u8], _>((Bound::Unbounded, span.bounds().1)).rev();
        let decisive =
            downwards.find(|(_, interval)| &interval.highest[..] < from || interval.compacted > after);
        decisive.is_some_and(|(_, interval)| &interval.highest[..] >= from)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        for (lowest, Interval { highest, compacted, recent }) in &self.0 {
            for key in [lowest, highest] {
                out.put_u8(u8::try_from(key.len()).expect("the keys are shortened"));
                out.put_slice(key);
            }
            let (first, last) = recent.unwrap_or_default();
            [*compacted, first, last].into_iter().for_each(|version| out.put_u64(version.get()));
        }
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut intervals = BTreeMap::<Vec<u8>, Interval>::new();
        while !bytes.is_empty() {
            let mut key = || {
                let length = usize::from(bytes.try_get_u8().ok()?);
                bytes.split_off(..length).filter(|_| length <= KEY_BYTES).map(<[u8]>::to_vec)
            };
            let (lowest, highest) = (key()?, key()?);
            let mut version = || take(&mut bytes).map(Version::new);
            let (compacted, first, last) = (version()?, version()?, version()?);
            let follows = intervals.last_key_value().is_none_or(|(_, before)| before.highest < lowest);
            if !follows || lowest > highest || first > last || intervals.len() == MAX_INTERVALS {
                return None;
            }
            let recent = (last > Version::ZERO).then_some((first, last));
            intervals.insert(lowest, Interval { highest, compacted, recent });
        }
        Some(Self(intervals))
    }

    /// Closes the gaps where the tree of the keys has the most branches. So a prefix under which many keys come and go
    /// uses up only its own share of the intervals.
    fn join_crowded(&mut self) {
        let neighbours = self.0.values().zip(self.0.keys().skip(1));
        let depths = Vec::from_iter(neighbours.map(|(left, right)| common_bytes(&left.highest, right)));
        let mut crowding = Vec::with_capacity(depths.len());
        measure_crowding(&depths, 1, &mut crowding);
        let mut gaps = Vec::from_iter(0..depths.len());
        gaps.sort_by_key(|&gap| crowding[gap]);
        let mut joins_previous = vec![false; self.0.len()];
        gaps[KEPT_INTERVALS - 1..].iter().for_each(|&gap| joins_previous[gap + 1] = true);

        let mut kept = Vec::<(Vec<u8>, Interval)>::with_capacity(KEPT_INTERVALS);
        for ((lowest, interval), joins) in std::mem::take(&mut self.0).into_iter().zip(joins_previous) {
            match kept.last_mut().filter(|_| joins) {
                Some((_, previous)) => previous.extend(interval),
                None => kept.push((lowest, interval)),
            }
        }
        self.0 = kept.into_iter().collect();
    }
}

impl Interval {
    fn extend(&mut self, next: Self) {
        self.highest = next.highest;
        self.compacted = self.compacted.max(next.compacted);
        self.recent = self.recent.into_iter().chain(next.recent).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
    }
}

/// Appends for each gap the product of the numbers of branches from the root of the tree to the gap's fork. `depths` are
/// the lengths of the prefixes that the keys beside the gaps share, so the recursion has at most [`KEY_BYTES`] levels.
fn measure_crowding(depths: &[usize], above: usize, out: &mut Vec<usize>) {
    let Some(&fork) = depths.iter().min() else { return };
    let branches = || depths.split(move |&depth| depth == fork);
    let crowding = above.saturating_mul(branches().count());
    for (index, branch) in branches().enumerate() {
        if index > 0 {
            out.push(crowding);
        }
        measure_crowding(branch, crowding, out);
    }
}

fn common_bytes(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}

fn shortened(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES)]
}

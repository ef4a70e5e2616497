//! Key ranges that contain only tombstones (gaps). Scans skip them.
//!
//! The database keeps a tombstone for each deleted key until its tables are compacted, and a seek passes over
//! all of them. Without this, finding the first key of a queue would get slower with every key that has gone
//! through it.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

/// The maximum number of gaps to remember.
const MAX_RANGES: usize = 1000;

/// Walking through fewer deleted keys than this is cheaper than skipping them.
pub(crate) const MIN_TOMBSTONES: usize = 64;

/// Gaps between longer keys are not kept, so that all gaps take a few megabytes at most.
pub(crate) const MAX_BOUND_LENGTH: usize = 1 << 10;

/// The known ranges without live keys.
#[derive(Clone, Default, Debug)]
pub(crate) struct TombstoneRanges {
    by_start: BTreeMap<Bytes, TombstoneRange>,
}

/// A range without keys, from its start to this end.
#[derive(Clone, Debug)]
struct TombstoneRange {
    end: Bytes,
    /// The approximate number of keys that were deleted in it.
    deleted: usize,
    /// The first and the last key of a batch that were written into the gap, while that batch is processed.
    written: Option<(Bytes, Bytes)>,
}

impl TombstoneRanges {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_start.is_empty()
    }

    /// The first gap that ends after `key`. The key is in it, or before it.
    pub(crate) fn next(&self, key: &[u8]) -> Option<(&Bytes, &Bytes)> {
        let after = (Bound::Excluded(key), Bound::Unbounded);
        let here = self.before(key).filter(|(_, empty_range)| *empty_range.end > *key);
        here.or_else(|| self.by_start.range::<[u8], _>(after).next())
            .map(|(start, empty_range)| (start, &empty_range.end))
    }

    /// The last gap that begins before `end`, or the last of all.
    pub(crate) fn previous(&self, end: Option<&[u8]>) -> Option<(&Bytes, &Bytes)> {
        let before = (Bound::Unbounded, end.map_or(Bound::Unbounded, Bound::Excluded));
        self.by_start
            .range::<[u8], _>(before)
            .next_back()
            .map(|(start, empty_range)| (start, &empty_range.end))
    }

    /// The end of the last gap that begins at `key` or before it.
    pub(crate) fn last_end(&self, key: &[u8]) -> Option<&Bytes> {
        self.before(key).map(|(_, empty_range)| &empty_range.end)
    }

    fn before(&self, key: &[u8]) -> Option<(&Bytes, &TombstoneRange)> {
        self.by_start.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }

    /// Adds a gap from `start` to `end`, in which this many keys were deleted. It is merged with gaps that it
    /// touches.
    pub(crate) fn insert(&mut self, start: Bytes, end: Bytes, deleted: usize) {
        if start >= end || start.len().max(end.len()) > MAX_BOUND_LENGTH {
            return;
        }
        let mut whole = (start, TombstoneRange { end, deleted, written: None });
        while let Some((start, empty_range)) =
            self.before(&whole.1.end).filter(|(_, empty_range)| empty_range.end >= whole.0)
        {
            let (start, empty_range) = (start.clone(), empty_range.clone());
            self.by_start.remove(&start);
            whole.0 = whole.0.min(start);
            whole.1.end = whole.1.end.max(empty_range.end);
            whole.1.deleted += empty_range.deleted;
        }
        if self.by_start.len() >= MAX_RANGES {
            let least = self.by_start.iter().min_by_key(|(_, empty_range)| empty_range.deleted);
            let Some((least, _)) = least.filter(|(_, empty_range)| empty_range.deleted < whole.1.deleted)
            else {
                return;
            };
            let least = least.clone();
            self.by_start.remove(&least);
        }
        self.by_start.insert(whole.0, whole.1);
    }

    /// Whether one of these keys is in a gap.
    pub(crate) fn include<'a>(&self, mut written: impl Iterator<Item = &'a Bytes>) -> bool {
        !self.is_empty()
            && written.any(|key| self.before(key).is_some_and(|(_, empty_range)| empty_range.end > *key))
    }

    /// Removes written keys from the gaps. The parts of a gap before the first and after the last of them
    /// remain.
    pub(crate) fn cut<'a>(&mut self, written: impl Iterator<Item = &'a Bytes>) {
        let mut cut: Vec<Bytes> = Vec::new();
        for key in written {
            let upto = (Bound::Unbounded, Bound::Included(&**key));
            let Some((start, empty_range)) = self.by_start.range_mut::<[u8], _>(upto).next_back() else {
                continue;
            };
            if empty_range.end <= *key {
                continue;
            }
            match &mut empty_range.written {
                Some((first, last)) => {
                    if key < first {
                        first.clone_from(key);
                    } else if key > last {
                        last.clone_from(key);
                    }
                }
                None => {
                    empty_range.written = Some((key.clone(), key.clone()));
                    cut.push(start.clone());
                }
            }
        }
        for start in cut {
            let Some(TombstoneRange { end, deleted, written: Some((first, last)) }) =
                self.by_start.remove(&start)
            else {
                continue;
            };
            // The distribution of the tombstones is unknown. This way, a gap that is written to repeatedly is
            // eventually dropped.
            let deleted = deleted / 2;
            if deleted >= MIN_TOMBSTONES {
                self.insert(start, first, deleted);
                self.insert(after(&last), end, deleted);
            }
        }
    }
}

/// The next possible key after this one.
pub(crate) fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn key(number: u32) -> Bytes {
        format!("{number:05}").into()
    }

    fn list(tombstone_ranges: &TombstoneRanges) -> Vec<(String, String)> {
        let text = |key: &Bytes| String::from_utf8_lossy(key).replace('\0', "+");
        tombstone_ranges
            .by_start
            .iter()
            .map(|(start, empty_range)| (text(start), text(&empty_range.end)))
            .collect()
    }

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(start, end)| ((*start).to_owned(), (*end).to_owned())).collect()
    }

    #[test]
    fn gaps_that_touch_become_one_and_writes_cut_them() {
        let mut tombstone_ranges = TombstoneRanges::default();
        tombstone_ranges.insert(key(10), key(20), 1000);
        tombstone_ranges.insert(key(40), key(50), 1000);
        tombstone_ranges.insert(key(20), key(30), 1000);
        assert_eq!(list(&tombstone_ranges), pairs(&[("00010", "00030"), ("00040", "00050")]));
        assert_eq!(tombstone_ranges.next(b"00010"), Some((&key(10), &key(30))));
        assert_eq!(tombstone_ranges.next(b"00030"), Some((&key(40), &key(50))));
        assert_eq!(tombstone_ranges.next(b"00050"), None);
        assert!(
            !tombstone_ranges.include([key(30), key(5)].iter()) && tombstone_ranges.include([key(10)].iter())
        );
        tombstone_ranges.cut([key(25), key(12), key(14), key(60)].iter());
        let left = [("00010", "00012"), ("00025+", "00030"), ("00040", "00050")];
        assert_eq!(list(&tombstone_ranges), pairs(&left));
        tombstone_ranges.insert(key(0), key(90), 1);
        assert_eq!(list(&tombstone_ranges), pairs(&[("00000", "00090")]));
    }

    #[test]
    fn the_gaps_that_are_worth_least_make_way_for_others() {
        let mut tombstone_ranges = TombstoneRanges::default();
        let most = u32::try_from(MAX_RANGES).expect("it is small");
        for number in 0..2 * most {
            tombstone_ranges.insert(key(10 * number), key(10 * number + 5), number as usize);
        }
        assert_eq!(tombstone_ranges.by_start.len(), MAX_RANGES);
        assert_eq!(tombstone_ranges.next(b"").map(|(start, _)| start.clone()), Some(key(10 * most)));
        tombstone_ranges.insert(key(1), key(2), 1);
        assert_eq!(tombstone_ranges.by_start.len(), MAX_RANGES);
        assert!(!tombstone_ranges.include([key(1)].iter()));
        tombstone_ranges.insert(vec![b'x'; MAX_BOUND_LENGTH + 1].into(), "y".into(), usize::MAX / 2);
        assert!(!tombstone_ranges.include([Bytes::from("xz")].iter()));
    }

    #[test]
    fn no_key_that_was_written_is_in_a_gap() {
        let mut random = fastrand::Rng::with_seed(7);
        let (mut tombstone_ranges, mut keys) = (TombstoneRanges::default(), BTreeSet::new());
        for _ in 0..20_000 {
            let first = random.u32(..1000);
            let last = first + random.u32(1..60);
            if random.bool() {
                keys.retain(|key| !(first..last).contains(key));
                tombstone_ranges.insert(key(first), key(last), random.usize(..1000));
            } else {
                let written: Vec<u32> = (0..random.u32(1..4)).map(|_| random.u32(first..last)).collect();
                keys.extend(&written);
                let written: Vec<Bytes> = written.into_iter().map(key).collect();
                tombstone_ranges.cut(written.iter());
            }
            assert!(
                keys.iter().all(|number| !tombstone_ranges.include([key(*number)].iter())),
                "{tombstone_ranges:?} {keys:?}"
            );
            let ordered = list(&tombstone_ranges).is_sorted_by(|one, next| one.1 <= next.0);
            assert!(ordered, "{tombstone_ranges:?}");
        }
    }
}

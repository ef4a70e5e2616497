//! Pattern-defeating quicksort (Peters 2021), with the parameters and the order of exchanges of Go's `sort.Sort`.
//!
//! The sort is not stable, but it is deterministic. etcd uses it, so equal items end where they do there.

use std::ops::Range;

/// Up to this length, the sort is by insertion, and so stable.
pub(super) const MAX_STABLE: usize = 12;

/// From this length on, a pivot is the median of nine items, and a few misplaced items are shifted.
const MIN_LONG: usize = 50;

/// The misplaced items that are shifted before a part counts as unsorted.
const MAX_SHIFTS: usize = 5;

/// The inversions among the nine samples of a descending part.
const ALL_INVERSIONS: u32 = 12;

pub(super) fn sort<T>(items: &mut [T], is_less: impl Fn(&T, &T) -> bool) {
    let length = items.len();
    Sorter { items, is_less }.sort(0..length, bit_length(length));
}

const fn bit_length(number: usize) -> u32 {
    usize::BITS - number.leading_zeros()
}

struct Sorter<'a, T, F> {
    items: &'a mut [T],
    is_less: F,
}

impl<T, F: Fn(&T, &T) -> bool> Sorter<'_, T, F> {
    /// Sorts a part. After as many unbalanced partitions as `patience`, it turns to a heapsort.
    fn sort(&mut self, mut part: Range<usize>, mut patience: u32) {
        let (mut was_balanced, mut was_partitioned) = (true, true);
        while part.len() > MAX_STABLE {
            if patience == 0 {
                return self.heapsort(&part);
            }
            if !was_balanced {
                self.scatter(&part);
                patience -= 1;
            }
            let (pivot, seems_sorted) = self.choose_pivot(&part);
            if was_balanced && was_partitioned && seems_sorted && self.finish_if_nearly_sorted(&part) {
                return;
            }
            self.items.swap(part.start, pivot);
            // The item before the part was a pivot. If this one equals it, no item of the part is less.
            if part.start > 0 && !self.less(part.start - 1, part.start) {
                part.start = self.partition(&part, |sorter, item| !sorter.less(part.start, item)).0;
                continue;
            }
            let (boundary, has_exchanged) =
                self.partition(&part, |sorter, item| sorter.less(item, part.start));
            self.items.swap(part.start, boundary - 1);
            let (left, right) = (part.start..boundary - 1, boundary..part.end);
            // The pivot counts for the right side.
            let (left_length, right_length) = (left.len(), right.len() + 1);
            was_balanced = left_length.min(right_length) >= part.len() / 8;
            was_partitioned = !has_exchanged;
            let (shorter, longer) = if left_length < right_length { (left, right) } else { (right, left) };
            self.sort(shorter, patience);
            part = longer;
        }
        for item in part.clone() {
            self.shift_left(item, part.start);
        }
    }

    fn less(&self, one: usize, other: usize) -> bool {
        (self.is_less)(&self.items[one], &self.items[other])
    }

    /// The position of a pivot, and whether its samples ascend. A part whose samples descend is reversed.
    fn choose_pivot(&mut self, part: &Range<usize>) -> (usize, bool) {
        let mut inversions = 0;
        let samples = [1, 2, 3].map(|quarters| {
            let at = part.start + part.len() / 4 * quarters;
            if part.len() < MIN_LONG { at } else { self.median([at - 1, at, at + 1], &mut inversions) }
        });
        let pivot = self.median(samples, &mut inversions);
        if inversions < ALL_INVERSIONS {
            return (pivot, inversions == 0);
        }
        self.items[part.clone()].reverse();
        (part.end - 1 - (pivot - part.start), true)
    }

    fn median(&self, mut positions: [usize; 3], inversions: &mut u32) -> usize {
        for first in [0, 1, 0] {
            if self.less(positions[first + 1], positions[first]) {
                positions.swap(first, first + 1);
                *inversions += 1;
            }
        }
        positions[1]
    }

    /// Divides the items after the first. Returns where the right ones begin, and whether any had to move.
    fn partition(&mut self, part: &Range<usize>, is_left: impl Fn(&Self, usize) -> bool) -> (usize, bool) {
        let (mut low, mut high, mut has_exchanged) = (part.start + 1, part.end, false);
        loop {
            while low < high && is_left(self, low) {
                low += 1;
            }
            while low < high && !is_left(self, high - 1) {
                high -= 1;
            }
            if low >= high {
                return (low, has_exchanged);
            }
            self.items.swap(low, high - 1);
            (low, high, has_exchanged) = (low + 1, high - 1, true);
        }
    }

    /// Shifts a few misplaced items, and returns whether the part has turned out to be sorted.
    fn finish_if_nearly_sorted(&mut self, part: &Range<usize>) -> bool {
        let mut next = part.start + 1;
        for _ in 0..MAX_SHIFTS {
            let Some(misplaced) = (next..part.end).find(|&item| self.less(item, item - 1)) else {
                return true;
            };
            if part.len() < MIN_LONG {
                break;
            }
            self.items.swap(misplaced, misplaced - 1);
            self.shift_left(misplaced - 1, part.start);
            let mut later = misplaced + 1;
            while later < part.end && self.less(later, later - 1) {
                self.items.swap(later, later - 1);
                later += 1;
            }
            next = misplaced;
        }
        false
    }

    fn shift_left(&mut self, mut item: usize, start: usize) {
        while item > start && self.less(item, item - 1) {
            self.items.swap(item, item - 1);
            item -= 1;
        }
    }

    /// Exchanges the three items in the middle with others, which a xorshift generator draws.
    fn scatter(&mut self, part: &Range<usize>) {
        let (length, middle) = (part.len(), part.start + part.len() / 4 * 2);
        let mut random = length as u64;
        for item in middle - 1..=middle + 1 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let drawn =
                usize::try_from(random % (1 << bit_length(length))).expect("it is below twice a length");
            self.items.swap(item, part.start + drawn % length);
        }
    }

    fn heapsort(&mut self, part: &Range<usize>) {
        for root in (0..part.len().div_ceil(2)).rev() {
            self.sift_down(part.start, root, part.len());
        }
        for last in (0..part.len()).rev() {
            self.items.swap(part.start, part.start + last);
            self.sift_down(part.start, 0, last);
        }
    }

    fn sift_down(&mut self, heap: usize, mut root: usize, length: usize) {
        while 2 * root + 1 < length {
            let left = 2 * root + 1;
            let child = left + usize::from(left + 1 < length && self.less(heap + left, heap + left + 1));
            if !self.less(heap + root, heap + child) {
                return;
            }
            self.items.swap(heap + root, heap + child);
            root = child;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Items with ties, in several patterns, each with its position.
    fn inputs() -> impl Iterator<Item = Vec<(usize, usize)>> {
        let patterns: [fn(usize) -> usize; 6] = [
            |n| n * 5 % 7,
            |n| n * n % 101,
            |n| 1000 - n / 2,
            |n| if n % 97 == 3 { 0 } else { n / 3 },
            |n| n.min(500 - n) / 2,
            |n| usize::from(n % 11 == 0),
        ];
        [0, 1, 12, 13, 49, 50, 137, 500].into_iter().flat_map(move |length| {
            patterns.map(|pattern| (0..length).map(|position| (pattern(position), position)).collect())
        })
    }

    #[test]
    fn ties_end_where_etcd_leaves_them() {
        let mut checksum = 0_u64;
        for mut items in inputs() {
            sort(&mut items, |a, b| a.0 < b.0);
            assert!(items.is_sorted_by_key(|item| item.0));
            checksum = items.iter().fold(checksum, |sum, item| (sum * 31 + item.1 as u64) % 1_000_000_007);
        }
        assert_eq!(checksum, 961_816_641, "that of the keys of etcd 3.7.0, sorted by such values");
    }

    #[test]
    fn a_part_without_patience_is_sorted_too() {
        for mut items in inputs() {
            let length = items.len();
            Sorter { items: &mut items, is_less: |a: &(usize, usize), b: &(usize, usize)| a.0 < b.0 }
                .sort(0..length, 0);
            assert!(items.is_sorted_by_key(|item| item.0));
        }
    }
}

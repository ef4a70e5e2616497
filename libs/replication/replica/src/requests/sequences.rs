//! The results of one client, by sequence number.

use std::collections::VecDeque;

/// A deque of at most this capacity is never shrunk.
const MIN_CAPACITY: usize = 16;

/// A sorted map for numbers that arrive nearly in order, and leave from the front. Unlike a tree, it then allocates
/// nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SequenceMap<T>(VecDeque<(u64, T)>);

impl<T> Default for SequenceMap<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> SequenceMap<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, sequence: u64) -> Option<&T> {
        self.search(sequence).ok().map(|index| &self.0[index].1)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.0.iter().map(|(sequence, value)| (*sequence, value))
    }

    /// Adds a number that the map does not have.
    pub(super) fn insert(&mut self, sequence: u64, value: T) {
        let index = self.search(sequence).expect_err("a request has one result");
        self.0.insert(index, (sequence, value));
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        if let Ok(index) = self.search(sequence) {
            self.0.remove(index);
            self.shrink();
        }
    }

    /// Removes the numbers below `floor`, and passes them to `removed` in order.
    pub(super) fn remove_below(&mut self, floor: u64, mut removed: impl FnMut(u64, T)) {
        while let Some((sequence, value)) = self.0.pop_front_if(|(sequence, _)| *sequence < floor) {
            removed(sequence, value);
        }
        self.shrink();
    }

    fn search(&self, sequence: u64) -> Result<usize, usize> {
        match self.0.back() {
            Some((last, _)) if *last >= sequence => {
                self.0.binary_search_by_key(&sequence, |(number, _)| *number)
            }
            Some(_) | None => Err(self.0.len()),
        }
    }

    /// Keeps the memory proportional to the number of results, which is what the table bounds.
    fn shrink(&mut self) {
        if self.0.capacity() > MIN_CAPACITY.max(4 * self.0.len()) {
            self.0.shrink_to(2 * self.0.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_stay_sorted_in_whatever_order_they_arrive() {
        let (mut map, mut removed) = (SequenceMap::default(), Vec::new());
        for sequence in [5, 9, 2, 7, 11] {
            map.insert(sequence, sequence * 10);
        }
        map.remove(9);
        map.remove_below(7, |sequence, _| removed.push(sequence));
        assert_eq!((removed, Vec::from_iter(map.iter())), (vec![2, 5], vec![(7, &70), (11, &110)]));
        assert_eq!([7, 9, 12].map(|sequence| map.get(sequence)), [Some(&70), None, None]);
    }

    #[test]
    fn a_client_that_had_many_results_keeps_memory_only_for_the_rest() {
        let mut map = SequenceMap::default();
        (0..10_000).for_each(|sequence| map.insert(sequence, ()));
        map.remove_below(9_999, |_, ()| {});
        assert!(map.0.capacity() <= MIN_CAPACITY);
    }
}

//! Results in the order of their entries, so that the oldest can be forgotten first.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use quorumkv_protocol::{LogIndex, RequestId};

/// The number of gaps that is tolerated regardless of the deque's length.
const TOLERATED_GAPS: usize = if cfg!(test) { 2 } else { 64 };

/// The results of a table by index. Nearly all are removed soon after insertion and in nearly the same
/// order, so new ones are kept in a deque in which a removal leaves a gap.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// The results of a rebuilt table, which arrive in any order. All are older than those in `applied`.
    restored: BTreeMap<LogIndex, RequestId>,
    applied: VecDeque<(LogIndex, Option<RequestId>)>,
    gaps: usize,
}

impl Order {
    pub(super) const fn new() -> Self {
        Self { restored: BTreeMap::new(), applied: VecDeque::new(), gaps: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.restored.len() + self.applied.len() - self.gaps
    }

    /// The result of an entry that was just applied.
    pub(super) fn push(&mut self, index: LogIndex, request: RequestId) {
        debug_assert!(
            self.applied.back().is_none_or(|&(last, _)| last < index),
            "entries are applied in order"
        );
        self.applied.push_back((index, Some(request)));
    }

    /// A result of a table that is being rebuilt. Returns false if there is one with this index already.
    pub(super) fn restore(&mut self, index: LogIndex, request: RequestId) -> bool {
        let slot = self.restored.entry(index);
        let is_free = matches!(slot, Entry::Vacant(_));
        slot.or_insert(request);
        is_free
    }

    pub(super) fn remove(&mut self, index: LogIndex) {
        if self.restored.remove(&index).is_some() {
            return;
        }
        if let Some(place) = self.find(index) {
            self.gaps += usize::from(self.applied[place].1.take().is_some());
        }
        self.close_gaps();
    }

    fn find(&self, index: LogIndex) -> Option<usize> {
        // Fast path: its distance from the end is known if every later index has a slot.
        let (last, _) = self.applied.back()?;
        let expected = (self.applied.len() - 1).checked_sub(usize::try_from(last.since(index)).ok()?);
        match expected.map(|index| (index, &self.applied[index])) {
            Some((place, (found, _))) if *found == index => Some(place),
            _ => self.applied.binary_search_by_key(&index, |&(index, _)| index).ok(),
        }
    }

    /// Takes out the oldest.
    pub(super) fn pop(&mut self) -> Option<(LogIndex, RequestId)> {
        if let Some(oldest) = self.restored.pop_first() {
            return Some(oldest);
        }
        let (index, request) = self.applied.pop_front()?;
        self.close_gaps();
        Some((index, request.expect("no gap is at the front")))
    }

    /// Removes the gaps at the front, and compacts the deque once it consists mostly of gaps.
    fn close_gaps(&mut self) {
        while self.applied.pop_front_if(|(_, request)| request.is_none()).is_some() {
            self.gaps -= 1;
        }
        if self.gaps > TOLERATED_GAPS + self.applied.len() / 2 {
            self.applied.retain(|(_, request)| request.is_some());
            self.gaps = 0;
        }
    }

    /// The results after `index`, in order.
    pub(super) fn after(&self, index: LogIndex) -> impl Iterator<Item = (LogIndex, RequestId)> {
        let restored = self.restored.range(index.next()..).map(|(&index, &request)| (index, request));
        let begin = self.applied.partition_point(|&(applied, _)| applied <= index);
        let applied = self.applied.range(begin..);
        restored.chain(applied.filter_map(|&(index, request)| Some((index, request?))))
    }
}

/// Equality ignores gaps.
impl PartialEq for Order {
    fn eq(&self, other: &Self) -> bool {
        self.after(LogIndex::ZERO).eq(other.after(LogIndex::ZERO))
    }
}

impl Eq for Order {}

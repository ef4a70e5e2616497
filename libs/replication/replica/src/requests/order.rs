//! Results in the order of their entries, so that the oldest can be forgotten first.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use quorumkv_protocol::{RequestId, Version};

/// The number of gaps that is tolerated regardless of the deque's length.
const TOLERATED_GAPS: usize = if cfg!(test) { 2 } else { 64 };

/// The results of a table by version. Nearly all are removed soon after insertion and in nearly the same
/// order, so new ones are kept in a deque in which a removal leaves a gap.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// The results of a rebuilt table, which arrive in any order. All are older than those in `applied`.
    restored: BTreeMap<Version, RequestId>,
    applied: VecDeque<(Version, Option<RequestId>)>,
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
    pub(super) fn push(&mut self, version: Version, request: RequestId) {
        debug_assert!(
            self.applied.back().is_none_or(|&(last, _)| last < version),
            "entries are applied in order"
        );
        self.applied.push_back((version, Some(request)));
    }

    /// A result of a table that is being rebuilt. Returns false if there is one with this version already.
    pub(super) fn restore(&mut self, version: Version, request: RequestId) -> bool {
        let slot = self.restored.entry(version);
        let is_free = matches!(slot, Entry::Vacant(_));
        slot.or_insert(request);
        is_free
    }

    pub(super) fn remove(&mut self, version: Version) {
        if self.restored.remove(&version).is_some() {
            return;
        }
        if let Some(index) = self.find(version) {
            self.gaps += usize::from(self.applied[index].1.take().is_some());
        }
        self.close_gaps();
    }

    fn find(&self, version: Version) -> Option<usize> {
        // Fast path: its distance from the end is known if every later version has a slot.
        let (last, _) = self.applied.back()?;
        let expected = (self.applied.len() - 1).checked_sub(usize::try_from(last.since(version)).ok()?);
        match expected.map(|index| (index, &self.applied[index])) {
            Some((index, (found, _))) if *found == version => Some(index),
            _ => self.applied.binary_search_by_key(&version, |&(version, _)| version).ok(),
        }
    }

    /// Takes out the oldest.
    pub(super) fn pop(&mut self) -> Option<(Version, RequestId)> {
        if let Some(oldest) = self.restored.pop_first() {
            return Some(oldest);
        }
        let (version, request) = self.applied.pop_front()?;
        self.close_gaps();
        Some((version, request.expect("no gap is at the front")))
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

    /// The results after `version`, in order.
    pub(super) fn after(&self, version: Version) -> impl Iterator<Item = (Version, RequestId)> {
        let restored = self.restored.range(version.next()..).map(|(&version, &request)| (version, request));
        let begin = self.applied.partition_point(|&(applied, _)| applied <= version);
        let applied = self.applied.range(begin..);
        restored.chain(applied.filter_map(|&(version, request)| Some((version, request?))))
    }
}

/// Equality ignores gaps.
impl PartialEq for Order {
    fn eq(&self, other: &Self) -> bool {
        self.after(Version::ZERO).eq(other.after(Version::ZERO))
    }
}

impl Eq for Order {}

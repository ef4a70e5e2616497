//! The places where a key can have been absent. There is a gap between any two links of a key's chain. After
//! a delete and at the beginning, the gap is *free*, because the key is absent anyway. Every other gap
//! *costs* an unanswered delete.

use crate::facts::{Facts, Link, Role};

/// A place for an absence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Gap {
    /// The key is absent from this version on; 0: from the beginning.
    Free(u64),
    /// An unanswered delete came after this link.
    Costs(usize),
}

/// The unanswered deletes of each key, as they are known at one moment.
pub(crate) struct Deletes {
    /// For each key, the version that had been reached when the first of them was called.
    first: Vec<Option<u64>>,
    /// The keys with unanswered puts that were never observed.
    may_be_put: Vec<bool>,
}

impl Deletes {
    pub(crate) fn new(facts: &Facts<'_>) -> Self {
        let keys = facts.chains.len();
        let mut may_be_put = vec![false; keys];
        for (role, &key) in facts.roles.iter().zip(&facts.keys) {
            may_be_put[key] |= *role == Role::MaybePut;
        }
        Self { first: vec![None; keys], may_be_put }
    }

    /// An unanswered delete was called.
    pub(crate) fn called(&mut self, key: usize, reached: u64) {
        self.first[key].get_or_insert(reached);
    }

    /// The earliest place for an absence of the key that is not before the version `reached`. The earliest
    /// place is the best: it demands nothing that a later one would not.
    pub(crate) fn place(&self, facts: &Facts<'_>, key: usize, reached: u64) -> Option<Gap> {
        let chain = &facts.chains[key];
        let from = chain.partition_point(|&link| facts.links[link].version <= reached);
        (from..=chain.len()).find_map(|gap| self.gap(facts, key, gap))
    }

    /// The gap before the link at `place` of the chain, if the key can be absent there.
    pub(crate) fn gap(&self, facts: &Facts<'_>, key: usize, place: usize) -> Option<Gap> {
        let chain = &facts.chains[key];
        let Some(before) = place.checked_sub(1) else { return Some(Gap::Free(0)) };
        let Link { version, is_delete, .. } = facts.links[chain[before]];
        if is_delete {
            return Some(Gap::Free(version));
        }
        let reached = self.first[key]?;
        let Some(&after) = chain.get(place) else { return Some(Gap::Costs(chain[before])) };
        // The next link may need the key as this one left it.
        let is_needed = facts.expected(after).is_some_and(|expected| expected > 0)
            || (facts.links[after].is_delete && !self.may_be_put[key]);
        (!is_needed && reached < facts.links[after].version).then_some(Gap::Costs(chain[before]))
    }
}

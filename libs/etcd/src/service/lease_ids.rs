//! The ids of leases whose clients choose none.

use std::ops::Range;

use parking_lot::Mutex;
use quorumkv_protocol::queue::FIRST_UNPADDED_LEASE;

/// The keys of locks have the same form in all clients only if the id has all its digits.
const IDS: Range<i64> = FIRST_UNPADDED_LEASE.get().cast_signed()..i64::MAX;

/// The largest step between two ids. Whoever knows an id can use its lease while that has no keys.
const MAX_STEP: i64 = 1 << 32;

/// As in etcd, the ids of one node grow, so that leases which expire together are listed in the order of their grants.
/// Their start and their steps are random, so they are hard to guess, and those of other nodes do not collide.
#[derive(Debug, Default)]
pub(super) struct LeaseIds {
    last: Mutex<Option<i64>>,
}

impl LeaseIds {
    pub(super) fn next(&self) -> i64 {
        let mut last = self.last.lock();
        let next = last.and_then(|last| last.checked_add(rand::random_range(1..=MAX_STEP)));
        *last.insert(next.unwrap_or_else(|| rand::random_range(IDS)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_grow_until_they_begin_anew() {
        let ids = LeaseIds { last: Mutex::new(Some(IDS.start)) };
        assert!((0..1000).map(|_| ids.next()).is_sorted_by(|a, b| a < b));
        assert!(IDS.contains(&LeaseIds { last: Mutex::new(Some(i64::MAX)) }.next()));
    }
}

//! Tracks the due leases whose keys have been read ahead, so that their expiry does not wait for the disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorumkv_protocol::LeaseId;

/// The most leases that are read ahead of their expiry.
const MAX_LEASES: usize = 4096;

/// Shared by the replica, which takes leases, and the thread that reads them ahead.
#[derive(Clone, Default, Debug)]
pub(crate) struct WarmLeases(Arc<Mutex<Progress>>);

#[derive(Default, Debug)]
struct Progress {
    loaded: BTreeSet<LeaseId>,
    is_loading: bool,
}

/// Leases to read ahead. Those that it has when it is dropped count as loaded, so no failure stops expiries.
#[derive(Debug)]
pub(crate) struct LeaseBatch {
    pub(crate) leases: Vec<LeaseId>,
    warm: WarmLeases,
}

impl WarmLeases {
    /// Whether the lease has been read ahead. That covers one entry: a further one needs the next keys.
    pub(crate) fn take(&self, lease: LeaseId) -> bool {
        self.0.lock().loaded.remove(&lease)
    }

    /// The next batch, if the first due lease needs one and none is being loaded.
    pub(crate) fn next_batch(&self, due: impl Iterator<Item = LeaseId>) -> Option<LeaseBatch> {
        let (mut due, mut progress) = (due.peekable(), self.0.lock());
        if progress.is_loading || progress.loaded.contains(due.peek()?) {
            return None;
        }
        // This forgets the leases that have been renewed or revoked since they were loaded.
        let (loaded, leases): (Vec<_>, _) = due.take(MAX_LEASES).partition(|id| progress.loaded.contains(id));
        *progress = Progress { loaded: loaded.into_iter().collect(), is_loading: true };
        Some(LeaseBatch { leases, warm: self.clone() })
    }
}

impl Drop for LeaseBatch {
    fn drop(&mut self) {
        let mut progress = self.warm.0.lock();
        progress.loaded.extend(&self.leases);
        progress.is_loading = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_batch(warm: &WarmLeases, due: &[u64]) -> Option<LeaseBatch> {
        warm.next_batch(due.iter().copied().map(LeaseId::new))
    }

    fn take<const N: usize>(warm: &WarmLeases, leases: [u64; N]) -> [bool; N] {
        leases.map(|id| warm.take(LeaseId::new(id)))
    }

    #[test]
    fn a_lease_is_taken_once_and_only_after_its_batch_has_ended() {
        let warm = WarmLeases::default();
        assert!(next_batch(&warm, &[]).is_none());
        let mut batch = next_batch(&warm, &[1, 2, 3]).unwrap();
        assert!(next_batch(&warm, &[1, 2, 3]).is_none(), "one batch loads at a time");
        assert_eq!(take(&warm, [1]), [false]);

        batch.leases.truncate(2);
        drop(batch);
        assert!(next_batch(&warm, &[1, 2, 3]).is_none(), "the first lease is ready");
        assert_eq!(take(&warm, [1, 1, 2, 3]), [true, false, true, false]);
    }

    #[test]
    fn a_new_batch_keeps_the_loaded_leases_that_are_still_due() {
        let warm = WarmLeases::default();
        drop(next_batch(&warm, &[1, 2]));
        let batch = next_batch(&warm, &[9, 2, 3]).unwrap();
        assert_eq!(batch.leases, [9, 3].map(LeaseId::new));
        assert_eq!(take(&warm, [1, 2]), [false, true]);
    }
}

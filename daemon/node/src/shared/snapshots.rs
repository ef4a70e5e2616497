//! Keeps snapshots of the state for clients that read them page by page.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvd_state::View;
use parking_lot::Mutex;
use quorumkv_mutants::mutant;

use super::Node;

/// A snapshot that was not read for this long is dropped, because it keeps replaced values on the disk.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The idle timeout of a snapshot that was read to its end.
const FINISHED_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of snapshots that a node keeps for clients.
const MAX_SNAPSHOTS: usize = 16;

/// The snapshots that clients read, by the id that their requests carry.
#[derive(Debug, Default)]
pub(crate) struct ClientSnapshots {
    open: Mutex<HashMap<u64, Open>>,
}

#[derive(Debug)]
struct Open {
    view: Arc<View>,
    /// The user who made it, who may continue on another connection. Nobody else may read or finish it.
    owner: Option<String>,
    used: Instant,
    /// Whether the last page was read. The snapshot is retained in case the response is lost, unless its slot
    /// is needed.
    is_finished: bool,
}

impl Open {
    fn is_current(&self) -> bool {
        self.used.elapsed() < if self.is_finished { FINISHED_TIMEOUT } else { IDLE_TIMEOUT }
    }
}

impl Node {
    /// A user's snapshot, if it is still kept. A read in flight may have kept one of a damaged database after all were
    /// closed.
    pub(crate) fn client_snapshot(&self, number: u64, user: Option<&str>) -> Option<Arc<View>> {
        self.limits.snapshots.get(number, user).filter(|view| !self.availability.is_damaged(view.database()))
    }
}

impl ClientSnapshots {
    /// Keeps a snapshot for a user, and returns its number. Returns `None` if there are too many.
    pub(crate) fn keep(&self, view: Arc<View>, owner: Option<&str>) -> Option<u64> {
        let mut open = self.open.lock();
        if open.len() >= MAX_SNAPSHOTS {
            open.retain(|_, snapshot| !snapshot.is_finished && snapshot.is_current());
        }
        if open.len() >= MAX_SNAPSHOTS {
            return None;
        }
        // A number of an earlier process, or of another node, must not name this snapshot.
        let number = rand::random();
        open.insert(
            number,
            Open { view, owner: owner.map(str::to_owned), used: Instant::now(), is_finished: false },
        );
        Some(number)
    }

    /// The snapshot with this number, if it is still kept, and belongs to this user.
    fn get(&self, number: u64, user: Option<&str>) -> Option<Arc<View>> {
        let mut open = self.open.lock();
        let snapshot = open.get_mut(&number)?;
        if mutant!(SnapshotOfAnotherUser => false, else snapshot.owner.as_deref() != user) {
            return None;
        }
        snapshot.used = Instant::now();
        Some(Arc::clone(&snapshot.view))
    }

    /// A snapshot was read to its end.
    pub(crate) fn finish(&self, number: u64) {
        if let Some(snapshot) = self.open.lock().get_mut(&number) {
            snapshot.is_finished = true;
        }
    }

    /// Drops idle snapshots.
    pub(crate) fn expire(&self) {
        self.open.lock().retain(|_, snapshot| snapshot.is_current());
    }

    /// Drops all snapshots.
    pub(crate) fn close_all(&self) {
        self.open.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use kvd_state::{Options, State};

    use super::*;

    #[test]
    fn a_snapshot_that_was_read_makes_space_for_others() {
        let folder = tempfile::tempdir().unwrap();
        let state = State::open(folder.path(), Options::default()).unwrap();
        let view = || Arc::new(state.view().unwrap());
        let snapshots = ClientSnapshots::default();
        let kept: Vec<_> = (0..MAX_SNAPSHOTS).map(|_| snapshots.keep(view(), None).unwrap()).collect();
        assert_eq!(snapshots.keep(view(), None), None);
        snapshots.finish(kept[0]);
        assert!(snapshots.get(kept[0], None).is_some(), "its last page may be asked for again");
        assert!(snapshots.keep(view(), None).is_some());
        assert!(snapshots.get(kept[0], None).is_none() && snapshots.get(kept[1], None).is_some());
        snapshots.expire();
        assert!(snapshots.get(kept[1], None).is_some());
        snapshots.close_all();
        assert!(snapshots.get(kept[1], None).is_none());
    }
}

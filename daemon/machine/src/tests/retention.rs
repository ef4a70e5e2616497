use quorumkv_protocol::Version;
use quorumkv_protocol::history::Retention;
use quorumkv_replica::{LeaderTurn, Settings, Timestamp};

use super::State;
use crate::retention::Compactor;

/// A leader that keeps 10 seconds and 100 versions of history.
#[derive(Default)]
struct Leader {
    compactor: Compactor,
    state: State,
    applied: Version,
    compacted: Version,
    is_disk_full: bool,
}

impl Leader {
    fn write_up_to(&mut self, version: u64) {
        (self.applied, self.state.history_end) = (Version::new(version), version);
        self.compactor.changed(self.applied);
    }

    /// The mark that it logs at this second. The entry takes a version, and changes no key.
    fn mark_at(&mut self, second: u64) -> Option<u64> {
        let (now, retention) =
            (Timestamp::from_micros(second * 1_000_000), Retention { keep_ms: 10_000, max_bytes: 100 });
        let turn = LeaderTurn {
            now,
            confirmed: now,
            requests_taken: Timestamp::ZERO,
            committed: self.applied.lowest_index(),
            has_capacity: true,
            is_disk_full: self.is_disk_full,
            can_upgrade: false,
            settings: &Settings { negligible_history_bytes: 2, ..Settings::default() },
            replies: &mut Vec::new(),
            unconfirmed: None,
        };
        self.compactor.sample(now, self.applied, retention, self.compacted);
        self.compacted =
            self.compactor.next_mark(&self.state, self.applied, retention, self.compacted, &turn)?;
        self.applied = self.applied.next();
        Some(self.compacted.get())
    }
}

#[test]
fn history_is_compacted_when_it_is_old_and_an_idle_cluster_then_logs_nothing() {
    let mut leader = Leader::default();
    leader.write_up_to(5);
    assert_eq!(leader.mark_at(1), None);
    leader.write_up_to(9);
    let marks = [4, 10, 11, 13, 14, 30, 60].map(|second| leader.mark_at(second));
    assert_eq!(marks, [None, None, Some(5), None, Some(9), None, None]);
}

#[test]
fn history_that_is_too_large_loses_a_quarter_at_the_next_check() {
    let mut leader = Leader::default();
    leader.write_up_to(100);
    assert_eq!(leader.mark_at(1), None);
    leader.write_up_to(101);
    assert_eq!([1, 2].map(|second| leader.mark_at(second)), [None, Some(26)]);
    leader.write_up_to(126);
    assert_eq!(leader.mark_at(3), None);
}

#[test]
fn a_full_disk_leaves_only_the_history_since_the_last_check() {
    let mut leader = Leader::default();
    leader.write_up_to(5);
    assert_eq!(leader.mark_at(1), None);
    leader.write_up_to(9);
    leader.is_disk_full = true;
    assert_eq!([2, 3, 4, 5].map(|second| leader.mark_at(second)), [Some(6), Some(10), None, None]);
}

#[test]
fn full_disks_leave_a_history_that_would_free_too_little() {
    let mut leader = Leader { is_disk_full: true, ..Leader::default() };
    leader.write_up_to(2);
    assert_eq!([1, 2, 3].map(|second| leader.mark_at(second)), [None; 3]);
}

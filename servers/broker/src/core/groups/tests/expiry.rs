//! Groups that nobody uses expire, and no others.

use crate::core::tests::{Bench, RETENTION_MS};

const CHECK_MS: u64 = 600_000;

impl Bench {
    /// Whether the group is still there after this time.
    fn survives(&mut self, ms: u64) -> bool {
        self.age(ms);
        self.commit_all();
        self.core.state().groups.contains_key("g")
    }
}

#[test]
fn offsets_of_a_simple_consumer_expire_after_its_last_commit() {
    let mut bench = Bench::new();
    assert_eq!(bench.commit_offset("", -1), 0);
    assert!(bench.survives(RETENTION_MS - 1));
    assert_eq!(bench.commit_offset("", -1), 0);
    assert!(bench.survives(RETENTION_MS - 1));
    assert!(!bench.survives(CHECK_MS));
}

#[test]
fn retention_begins_when_the_last_member_is_gone() {
    let mut bench = Bench::new();
    let (first, second) = bench.settled();
    assert_eq!(bench.commit_offset(&first, 2), 0);
    for _ in 0..RETENTION_MS / 9_000 + 100 {
        bench.age(9_000);
        assert_eq!((bench.heartbeat(&first, 2), bench.heartbeat(&second, 2)), (0, 0));
    }
    assert!(bench.survives(CHECK_MS), "its members have just expired");
    bench.fail_over();
    assert!(bench.survives(RETENTION_MS - 1));
    assert!(!bench.survives(CHECK_MS));
}

#[test]
fn a_commit_that_is_not_applied_yet_keeps_its_group() {
    let mut bench = Bench::new();
    assert_eq!(bench.commit_offset("", -1), 0);
    assert!(bench.survives(RETENTION_MS - 1));
    bench.ask_commit("", -1, -1);
    assert!(bench.survives(CHECK_MS));
}

#[test]
fn a_new_leader_gives_members_time_to_join() {
    let mut bench = Bench::new();
    assert_eq!(bench.commit_offset("", -1), 0);
    assert!(bench.survives(RETENTION_MS - 1));
    bench.fail_over();
    assert!(bench.survives(CHECK_MS - 1));
    assert!(!bench.survives(1));
}

#[test]
fn a_longer_retention_that_a_client_asks_for_is_honoured() {
    for (requested, is_kept) in [(3 * RETENTION_MS.cast_signed(), false), (i64::MAX, true)] {
        let mut bench = Bench::new();
        bench.ask_commit("", -1, requested);
        bench.ask_commit("", -1, i64::MIN);
        bench.commit_all();
        assert!(bench.survives(3 * RETENTION_MS - 1));
        assert_eq!(bench.survives(CHECK_MS), is_kept);
    }
}

#[test]
fn offsets_of_an_earlier_release_get_a_whole_retention_from_the_upgrade_on() {
    let mut bench = Bench::new();
    assert_eq!(bench.commit_offset("", -1), 0);
    bench.core.state.groups.remove(crate::core::state::EXPIRY);
    assert!(bench.survives(2 * RETENTION_MS));
    bench.fail_over();
    assert!(bench.survives(RETENTION_MS - 1));
    bench.fail_over();
    assert!(!bench.survives(CHECK_MS));
}

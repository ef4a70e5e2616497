//! Only unused groups expire.

use crate::core::tests::{Fixture, RETENTION_MS};

const CHECK_MS: u64 = 600_000;

impl Fixture {
    /// Whether the group is still there after this time.
    fn survives(&mut self, ms: u64) -> bool {
        self.age(ms);
        self.commit_all();
        self.core.state().groups.contains_key("g")
    }
}

#[test]
fn offsets_of_a_simple_consumer_expire_after_its_last_commit() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.commit_offset("", -1), 0);
    assert!(fixture.survives(RETENTION_MS - 1));
    assert_eq!(fixture.commit_offset("", -1), 0);
    assert!(fixture.survives(RETENTION_MS - 1));
    assert!(!fixture.survives(CHECK_MS));
}

#[test]
fn retention_begins_when_the_last_member_is_gone() {
    let mut fixture = Fixture::new();
    let (first, second) = fixture.stable();
    assert_eq!(fixture.commit_offset(&first, 2), 0);
    for _ in 0..RETENTION_MS / 9_000 + 100 {
        fixture.age(9_000);
        assert_eq!((fixture.heartbeat(&first, 2), fixture.heartbeat(&second, 2)), (0, 0));
    }
    assert!(fixture.survives(CHECK_MS), "its members have just expired");
    fixture.fail_over();
    assert!(fixture.survives(RETENTION_MS - 1));
    assert!(!fixture.survives(CHECK_MS));
}

#[test]
fn a_commit_that_is_not_applied_yet_keeps_its_group() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.commit_offset("", -1), 0);
    assert!(fixture.survives(RETENTION_MS - 1));
    fixture.send_commit("", -1, -1);
    assert!(fixture.survives(CHECK_MS));
}

#[test]
fn a_new_leader_gives_members_time_to_join() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.commit_offset("", -1), 0);
    assert!(fixture.survives(RETENTION_MS - 1));
    fixture.fail_over();
    assert!(fixture.survives(CHECK_MS - 1));
    assert!(!fixture.survives(1));
}

#[test]
fn a_longer_retention_that_a_client_asks_for_is_honoured() {
    for (requested, is_kept) in [(3 * RETENTION_MS.cast_signed(), false), (i64::MAX, true)] {
        let mut fixture = Fixture::new();
        fixture.send_commit("", -1, requested);
        fixture.send_commit("", -1, i64::MIN);
        fixture.commit_all();
        assert!(fixture.survives(3 * RETENTION_MS - 1));
        assert_eq!(fixture.survives(CHECK_MS), is_kept);
    }
}

#[test]
fn offsets_of_an_earlier_release_get_a_whole_retention_from_the_upgrade_on() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.commit_offset("", -1), 0);
    fixture.core.state.groups.remove(crate::core::state::EXPIRY);
    assert!(fixture.survives(2 * RETENTION_MS));
    fixture.fail_over();
    assert!(fixture.survives(RETENTION_MS - 1));
    fixture.fail_over();
    assert!(!fixture.survives(CHECK_MS));
}

//! A client resumes its session over another connection. Its earlier requests take effect before its next
//! read, or never.

use super::harness::{Harness, Packet, event, failed, frame, ok};
use super::*;
use crate::core::acl::digest;
use crate::wire::jute::Encoder;
use crate::wire::{ErrorCode, op};

impl Harness {
    /// The client of a session connects again, while its earlier connection still seems to be open.
    fn reconnect(&mut self, number: u64, session: i64) -> ConnectionId {
        let connection = self.open(number);
        self.connect(connection, session, &[7; 16]);
        assert_eq!(self.connect_response(connection).1, session, "the session is resumed at once");
        connection
    }

    /// Re-registers data, exists and child watches.
    fn set_watches(&mut self, connection: ConnectionId, since: i64, lists: [&[&str]; 3]) -> Vec<Packet> {
        self.frame(connection, |encoder| {
            encoder.int(-8).int(op::SET_WATCHES).long(since);
            for list in lists {
                encoder.length(list.len());
                list.iter().for_each(|path| _ = encoder.string(path));
            }
        });
        self.packets(connection)
    }
}

#[test]
fn a_resumed_session_sees_its_earlier_writes() {
    let mut harness = Harness::new();
    let (first, session) = harness.client(1);
    harness.create(first, 1, "/a", 1);
    harness.create(first, 2, "/b", 0);
    harness.input(Input::Closed { connection: first });
    let second = harness.reconnect(2, session);
    harness.watch(second, 1, op::EXISTS, "/a");
    harness.watch(second, 2, op::GET_CHILDREN, "/");
    assert_eq!(harness.packets(second), [], "/a must not be reported as absent");
    harness.durable();
    assert_eq!(harness.packets(second), [ok(1), ok(2)]);
}

#[test]
fn reads_wait_only_for_the_writes_of_earlier_connections() {
    let mut harness = Harness::new();
    let ((first, session), (other, _)) = (harness.client(1), harness.client(2));
    harness.create(first, 1, "/a", 0);
    let second = harness.reconnect(3, session);
    harness.create(second, 1, "/b", 0);
    let third = harness.reconnect(4, session);
    let both = harness.logged;
    harness.create(other, 1, "/c", 0);
    harness.watch(third, 1, op::EXISTS, "/a");
    harness.watch(third, 2, op::EXISTS, "/b");
    harness.bare(third, -2, op::PING);
    harness.commit(both - 1);
    harness.input(Input::Tick);
    assert_eq!(harness.packets(third), []);
    harness.commit(both);
    harness.input(Input::Tick);
    assert_eq!(harness.packets(third), [ok(1), ok(2), ok(-2)]);
    assert_eq!((harness.packets(first), harness.packets(second)), (vec![], vec![]));
    assert_eq!(harness.closed, [first, second]);
}

#[test]
fn requests_on_a_replaced_connection_are_never_executed() {
    let mut harness = Harness::new();
    let (first, session) = harness.client(1);
    let second = harness.open(2);
    // All in one turn, as on a busy server, so the first connection was not closed yet.
    harness.keeper.handle(
        harness.now,
        frame(second, |encoder| {
            encoder.int(0).long(0).int(4_000).long(session).buffer(Some(&[7; 16])).boolean(false);
        }),
    );
    harness.create(first, 1, "/late", 0);
    harness.create(first, 2, "/later", 0);
    harness.durable();
    harness.take(second);
    harness.watch(second, 1, op::EXISTS, "/late");
    harness.bare(first, 3, op::CLOSE_SESSION);
    harness.durable();
    harness.watch(second, 2, op::EXISTS, "/later");
    assert_eq!(harness.packets(second), [failed(1, ErrorCode::NoNode), failed(2, ErrorCode::NoNode)]);
    assert!(harness.keeper.tree().session(session).is_some());
}

#[test]
fn in_an_ensemble_a_connection_is_replaced_before_the_resumption_is_committed() {
    let (mut harness, _) = Harness::of_two();
    let (first, session) = harness.client(2);
    let second = harness.open(3);
    harness.connect(second, session, &[7; 16]);
    harness.create(first, 1, "/late", 0);
    harness.durable();
    assert_eq!(harness.connect_response(second).1, session);
    harness.watch(second, 1, op::EXISTS, "/late");
    assert_eq!(harness.packets(second), [failed(1, ErrorCode::NoNode)]);
    assert_eq!(harness.closed, [first]);
}

/// Otherwise it would be attached for a while, and its writes would follow the later resumption in the log.
#[test]
fn a_connection_that_still_resumes_its_session_is_replaced_too() {
    let (mut harness, _) = Harness::of_two();
    let (first, session) = harness.client(2);
    let [second, third] = [3, 4].map(|number| harness.open(number));
    harness.connect(second, session, &[7; 16]);
    harness.connect(third, session, &[7; 16]);
    assert_eq!(harness.closed, [first, second]);
    harness.durable();
    assert!(harness.take(second).is_empty());
    assert_eq!(harness.connect_response(third).1, session);
    assert!(harness.keeper.resuming.is_empty());
}

#[test]
fn a_wrong_password_replaces_no_connection() {
    let (mut harness, _) = Harness::of_two();
    let (first, session) = harness.client(2);
    let [stranger, second] = [3, 4].map(|number| harness.open(number));
    harness.connect(stranger, session, &[8; 16]);
    assert_eq!(harness.closed, []);
    harness.input(Input::Closed { connection: stranger });
    assert!(harness.keeper.resuming.is_empty());
    harness.connect(second, session, &[7; 16]);
    let stranger = harness.open(5);
    harness.connect(stranger, session, &[8; 16]);
    harness.durable();
    assert_eq!(harness.connect_response(second).1, session);
    assert_eq!(harness.closed, [first]);
}

#[test]
fn restored_watches_fire_for_the_sessions_own_writes() {
    let mut harness = Harness::new();
    let (first, session) = harness.client(1);
    harness.create(first, 1, "/a", 0);
    harness.durable();
    let seen = harness.logged;
    harness.create(first, 2, "/b", 0);
    harness.create(first, 3, "/a/c", 0);
    let second = harness.reconnect(2, session);
    assert_eq!(harness.set_watches(second, seen, [&["/a"], &["/b"], &["/a"]]), []);
    harness.durable();
    assert_eq!(harness.packets(second), [event(1, "/b"), event(4, "/a"), ok(-8)]);
}

/// As in ZooKeeper since 3.9.6 (CVE-2026-59739).
#[test]
fn restored_watches_respect_acls() {
    let mut harness = Harness::new();
    let ((owner, _), (stranger, _)) = (harness.client(1), harness.client(2));
    let secret = digest("alice:secret");
    let create = |harness: &mut Harness, path: &str| {
        harness.frame(owner, |encoder| {
            encoder.int(1).int(op::CREATE).string(path).buffer(None);
            encoder.length(1).int(31).string("digest").string(&secret).int(0);
        });
    };
    harness.frame(owner, |encoder: &mut Encoder<'_>| {
        encoder.int(-4).int(op::AUTH).int(0).string("digest").buffer(Some(b"alice:secret"));
    });
    create(&mut harness, "/a");
    harness.durable();
    let seen = harness.logged;
    create(&mut harness, "/a/b");
    harness.frame(owner, |encoder| {
        encoder.int(2).int(op::SET_DATA).string("/a").buffer(None).int(-1);
    });
    harness.durable();
    harness.packets(owner);
    let lists: [&[&str]; 3] = [&["/a", "/gone"], &["/a/b"], &["/a", "/gone"]];
    // The absence of a znode is public.
    let gone = event(2, "/gone");
    assert_eq!(harness.set_watches(stranger, seen, lists), [event(2, "/gone"), event(2, "/gone"), ok(-8)]);
    let notified = [event(3, "/a"), event(2, "/gone"), event(1, "/a/b"), event(4, "/a"), gone, ok(-8)];
    assert_eq!(harness.set_watches(owner, seen, lists), notified);
    // The remaining watches leak nothing later either.
    assert_eq!(harness.set_watches(stranger, harness.logged, [&["/a"], &[], &["/a"]]), [ok(-8)]);
    harness.frame(owner, |encoder| {
        encoder.int(3).int(op::DELETE).string("/a/b").int(-1);
    });
    harness.frame(owner, |encoder| {
        encoder.int(4).int(op::DELETE).string("/a").int(-1);
    });
    harness.durable();
    assert_eq!(harness.packets(stranger), []);
}

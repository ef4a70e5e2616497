//! No client observes a change before it is durable.

use super::harness::{Harness, event, failed, ok};
use super::*;
use crate::wire::{ErrorCode, op};

#[test]
fn only_the_durable_prefix_is_visible() {
    let mut harness = Harness::new();
    let ((me, _), (you, _)) = (harness.client(1), harness.client(2));
    for (xid, path) in [(1, "/a"), (2, "/b"), (3, "/c")] {
        harness.watch(you, xid, op::EXISTS, path);
    }
    harness.packets(you);
    let before = harness.logged;
    for (xid, path) in [(1, "/a"), (2, "/b"), (3, "/c")] {
        harness.create(me, xid, path, 0);
    }
    for (number, path) in [(1, "/a"), (2, "/b"), (3, "/c")] {
        let durable = before + i64::from(number);
        harness.commit(durable);
        harness.input(Input::Tick);
        assert_eq!(harness.keeper.tree().last_zxid(), durable);
        assert_eq!((harness.packets(me), harness.packets(you)), (vec![ok(number)], vec![event(1, path)]));
    }
}

#[test]
fn ephemerals_remain_until_the_expiry_is_durable() {
    let mut harness = Harness::new();
    let ((me, session), (you, _)) = (harness.client(1), harness.client(2));
    harness.create(me, 1, "/e", 1);
    harness.durable();
    harness.input(Input::Closed { connection: me });
    harness.advance(3_000);
    harness.watch(you, 1, op::EXISTS, "/e");
    harness.advance(1_500);
    assert!(harness.notices.iter().any(|notice| matches!(notice, Notice::SessionExpired { .. })));
    harness.watch(you, 2, op::GET_DATA, "/e");
    assert_eq!(harness.packets(you), [ok(1), ok(2)], "the pending deletion is invisible");
    assert!(harness.keeper.tree().session(session).is_some());
    // Another client can create the same path, but gets its reply only once the deletion is durable.
    harness.create(you, 3, "/e", 1);
    assert_eq!(harness.packets(you), []);
    harness.durable();
    assert_eq!(harness.packets(you), [event(2, "/e"), ok(3)]);
}

#[test]
fn a_closing_session_is_neither_resumed_nor_reported_as_expired() {
    let mut harness = Harness::new();
    let (me, session) = harness.client(1);
    harness.bare(me, 1, op::CLOSE_SESSION);
    let again = harness.open(2);
    harness.connect(again, session, &[7; 16]);
    assert!(harness.take(again).is_empty(), "a crash would revive the session");
    assert_eq!(harness.closed, [me, again], "a reconnection replaces the earlier connection");
    harness.durable();
    assert_eq!(harness.packets(me), []);
    let later = harness.open(3);
    harness.connect(later, session, &[7; 16]);
    assert_eq!(harness.connect_response(later), (0, 0));
}

#[test]
fn a_session_cannot_be_resumed_before_it_is_durable() {
    let mut harness = Harness::new();
    let me = harness.open(1);
    harness.connect(me, 0, &[0; 16]);
    let session =
        harness.keeper.connections().find_map(|view| view.session).expect("the session was created");
    let thief = harness.open(2);
    harness.connect(thief, session, &[7; 16]);
    assert_eq!(harness.connect_response(thief), (0, 0), "no client can know the session yet");
    harness.durable();
    assert_eq!(harness.connect_response(me).1, session);
}

#[test]
fn an_error_caused_by_a_pending_write_waits_for_that_write() {
    let mut harness = Harness::new();
    let ((me, _), (you, _)) = (harness.client(1), harness.client(2));
    harness.create(me, 1, "/a", 0);
    harness.durable();
    harness.packets(me);
    harness.frame(me, |encoder| {
        encoder.int(2).int(op::DELETE).string("/a").int(-1);
    });
    harness.frame(you, |encoder| {
        encoder.int(1).int(op::SET_DATA).string("/a").buffer(None).int(-1);
    });
    harness.frame(you, |encoder| {
        encoder.int(2).int(op::SYNC).string("/");
    });
    assert_eq!(harness.packets(you), []);
    harness.durable();
    assert_eq!(harness.packets(you), [failed(1, ErrorCode::NoNode), ok(2)]);
}

//! Ordering guarantees: changes are durable before they are visible, events precede replies, and replies are
//! in FIFO order.

use bytes::Bytes;
use quorumkv_protocol::entry::Body;

use super::harness::{Harness, TIMEOUT_MS, event, failed, ok};
use super::*;
use crate::wire::{ErrorCode, op};

#[test]
fn replies_wait_for_durability_and_are_in_order() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    let (you, _) = harness.client(2);
    harness.create(me, 1, "/a", 0);
    harness.watch(me, 2, op::GET_DATA, "/a");
    harness.create(you, 1, "/a", 0);
    harness.watch(you, 2, op::EXISTS, "/a");
    harness.bare(you, -2, op::PING);
    assert_eq!(harness.packets(me), []);
    assert_eq!(harness.packets(you), [], "even an error would reveal that /a exists");
    harness.durable();
    assert_eq!(harness.packets(me), [ok(1), ok(2)]);
    assert_eq!(harness.packets(you), [failed(1, ErrorCode::NodeExists), ok(2), ok(-2)]);
}

#[test]
fn reads_of_other_clients_see_the_durable_state_without_waiting() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    let (you, _) = harness.client(2);
    harness.create(me, 1, "/a", 0);
    harness.watch(you, 1, op::EXISTS, "/a");
    assert_eq!(harness.packets(you), [failed(1, ErrorCode::NoNode)]);
    harness.durable();
    assert_eq!(harness.packets(you), [event(1, "/a")]);
}

#[test]
fn an_event_comes_before_the_reply_of_the_write_that_caused_it() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    harness.watch(me, 1, op::EXISTS, "/a");
    harness.watch(me, 2, op::GET_CHILDREN, "/");
    harness.create(me, 3, "/a", 0);
    harness.durable();
    let expected = [failed(1, ErrorCode::NoNode), ok(2), event(1, "/a"), event(4, "/"), ok(3)];
    assert_eq!(harness.packets(me), expected);
}

#[test]
fn closing_a_session_deletes_its_ephemerals_and_replies_before_disconnecting() {
    let mut harness = Harness::new();
    let (me, session) = harness.client(1);
    let (you, _) = harness.client(2);
    harness.create(me, 1, "/e", 1);
    harness.bare(me, 2, op::CLOSE_SESSION);
    harness.create(me, 3, "/late", 1);
    harness.durable();
    assert_eq!(harness.packets(me), [ok(1), ok(2)]);
    assert_eq!(harness.closed, [me]);
    assert!(harness.keeper.tree().get("/e").is_none() && harness.keeper.tree().get("/late").is_none());
    assert!(harness.keeper.tree().session(session).is_none());
    harness.watch(you, 1, op::EXISTS, "/e");
    assert_eq!(harness.packets(you), [failed(1, ErrorCode::NoNode)]);
}

#[test]
fn an_idle_session_expires_and_cannot_be_resumed() {
    let mut harness = Harness::new();
    let (me, session) = harness.client(1);
    let (you, _) = harness.client(2);
    harness.create(me, 1, "/e", 1);
    harness.durable();
    harness.input(Input::Closed { connection: me });
    harness.advance(3_500);
    harness.bare(you, -2, op::PING);
    harness.watch(you, 1, op::EXISTS, "/e");
    harness.advance(1_000);
    harness.durable();
    assert_eq!(harness.packets(you), [ok(-2), ok(1), event(2, "/e")]);
    assert!(harness.notices.contains(&Notice::SessionExpired { session, timeout_ms: TIMEOUT_MS }));
    let again = harness.open(3);
    harness.connect(again, session, &[7; 16]);
    assert_eq!(harness.connect_response(again), (0, 0));
    assert_eq!(harness.closed, [again]);
}

#[test]
fn an_alive_input_extends_the_session() {
    let mut harness = Harness::new();
    let (me, session) = harness.client(1);
    harness.advance(3_000);
    harness.input(Input::Alive { connection: me });
    harness.advance(3_000);
    assert_eq!(harness.notices.len(), 1, "it was opened, and has not expired: {:?}", harness.notices);
    harness.advance(3_000);
    assert!(harness.notices.contains(&Notice::SessionExpired { session, timeout_ms: TIMEOUT_MS }));
}

#[test]
fn requests_are_not_read_before_a_new_session_exists() {
    let mut harness = Harness::new();
    let me = harness.open(1);
    harness.connect(me, 0, &[0; 16]);
    assert!(harness.keeper.is_busy(me));
    harness.durable();
    assert!(!harness.keeper.is_busy(me));
}

#[test]
fn a_new_session_is_refused_if_its_id_turns_out_to_be_taken() {
    let mut harness = Harness::new();
    harness.input(Input::SteppedDown);
    let me = harness.open(1);
    harness.connect(me, 0, &[0; 16]);
    let Some(&Notice::SessionOpened { session, .. }) = harness.notices.last() else { panic!("no session") };
    // An earlier process has logged this, after a start at the same time of the wall clock.
    let change = txn::Change::CreateSession { timeout_ms: TIMEOUT_MS, password: [9; 16] };
    let txn = txn::Txn { zxid: harness.logged + 1, session, time_ms: harness.now.wall_ms, change };
    let earlier = harness.entry(Body::Write(LoggedTxn { txn, origin: None }));
    let epoch = Epoch::new(9, NodeId::new(1));
    let opening = harness.opening(epoch);
    harness.input(Input::Elected(epoch));
    harness.input(Input::Committed(vec![earlier, opening]));
    assert!(harness.take(me).is_empty(), "the client shares the session of another");
    assert_eq!(harness.closed, [me]);
    assert_ne!(harness.client(2).1, session);
}

#[test]
fn resuming_a_session_requires_its_password() {
    let mut harness = Harness::new();
    let (me, session) = harness.client(1);
    let thief = harness.open(2);
    harness.connect(thief, session, &[8; 16]);
    assert_eq!(harness.connect_response(thief), (0, 0));
    let moved = harness.open(3);
    harness.connect(moved, session, &[7; 16]);
    assert_eq!(harness.connect_response(moved), (TIMEOUT_MS, session));
    assert_eq!(harness.closed, [thief, me], "the previous connection is closed");
    harness.create(moved, 1, "/a", 0);
    harness.durable();
    assert_eq!(harness.packets(moved), [ok(1)]);
}

#[test]
fn a_malformed_request_gets_an_error_or_closes_the_connection() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    harness.bare(me, 1, op::GET_DATA);
    harness.bare(me, 2, 9999);
    harness.bare(me, 3, op::PING);
    assert_eq!(
        harness.packets(me),
        [failed(1, ErrorCode::MarshallingError), failed(2, ErrorCode::Unimplemented)]
    );
    assert_eq!(harness.closed, [me]);
    let (you, _) = harness.client(2);
    harness.input(Input::Frame { connection: you, frame: Bytes::from_static(&[0, 0, 0]) });
    assert_eq!(harness.packets(you), []);
    assert_eq!(harness.closed, [me, you]);
    let fresh = harness.open(3);
    harness.input(Input::Frame { connection: fresh, frame: Bytes::from_static(&[1; 20]) });
    assert_eq!(harness.closed, [me, you, fresh]);
}

#[test]
fn a_client_that_is_ahead_is_disconnected_without_a_reply() {
    let mut harness = Harness::new();
    let connection = harness.open(1);
    harness.frame(connection, |encoder| {
        encoder.int(0).long(99).int(TIMEOUT_MS).long(0).buffer(Some(&[0; 16]));
    });
    assert_eq!(harness.take(connection), Vec::<Bytes>::new());
    assert_eq!(harness.closed, [connection]);
}

#[test]
fn the_reply_to_connect_mirrors_a_missing_read_only_byte() {
    let mut harness = Harness::new();
    for (number, with_byte, length) in [(1, true, 37), (2, false, 36)] {
        let connection = harness.open(number);
        harness.frame(connection, |encoder| {
            encoder.int(0).long(0).int(TIMEOUT_MS).long(0).buffer(Some(&[0; 16]));
            if with_byte {
                encoder.boolean(true);
            }
        });
        harness.durable();
        assert_eq!(harness.take(connection)[0].len(), length);
    }
}

#[test]
fn authentication_applies_to_later_requests_and_a_failure_disconnects() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    let auth = |harness: &mut Harness, scheme: &str| {
        harness.frame(me, |encoder| {
            encoder.int(-4).int(op::AUTH).int(0).string(scheme).buffer(Some(b"user:secret"));
        });
    };
    auth(&mut harness, "digest");
    assert_eq!(harness.packets(me), [ok(-4)]);
    let view = harness.keeper.connections().next().unwrap();
    assert_eq!((view.statistics.received, view.statistics.sent), (2, 2));
    auth(&mut harness, "nonsense");
    assert_eq!(harness.packets(me), [failed(-4, ErrorCode::AuthFailed)]);
    assert_eq!(harness.closed, [me]);
}

#[test]
fn sessions_outlive_a_restart_and_expire_after_it() {
    let mut harness = Harness::new();
    let (me, session) = harness.client(1);
    harness.create(me, 1, "/e", 1);
    harness.durable();
    let mut after = Harness::with(harness.keeper.state().clone());
    assert_eq!(after.keeper.session_count(), 1);
    after.advance(3_900);
    assert!(after.keeper.tree().get("/e").is_some());
    after.advance(400);
    after.durable();
    assert!(after.keeper.tree().get("/e").is_none() && after.keeper.tree().session(session).is_none());
}

#[test]
fn a_nearly_full_disk_refuses_only_requests_that_add_data() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    harness.create(me, 1, "/a", 0);
    harness.durable();
    harness.input(Input::DiskFull(true));
    harness.create(me, 2, "/b", 0);
    harness.watch(me, 3, op::GET_DATA, "/a");
    harness.frame(me, |encoder| {
        encoder.int(4).int(op::DELETE).string("/a").int(-1);
    });
    harness.durable();
    let expected = [ok(1), failed(2, ErrorCode::SystemError), ok(3), event(2, "/a"), ok(4)];
    assert_eq!(harness.packets(me), expected);
    let (you, _) = harness.client(2);
    harness.bare(you, 1, op::CLOSE_SESSION);
    harness.input(Input::DiskFull(false));
    harness.create(me, 5, "/b", 0);
    harness.durable();
    assert_eq!((harness.packets(you), harness.packets(me)), (vec![ok(1)], vec![ok(5)]));
}

//! Large bursts: the work per turn is bounded, and order is preserved.

use bytes::Bytes;

use super::harness::{Harness, Packet, event, failed, frame, ok, packets};
use super::*;
use crate::wire::{ErrorCode, WatchMode, op};

/// A name long enough for the znode's event to be shared.
fn long(name: &str) -> String {
    format!("/{name}{}", "x".repeat(4000))
}

/// One writer, and many clients with a recursive watch on the root.
fn with_watchers(harness: &mut Harness, count: u64) -> (ConnectionId, Vec<ConnectionId>) {
    let (writer, _) = harness.client(1);
    let watchers: Vec<_> = (2..2 + count).map(|number| harness.client(number).0).collect();
    for &connection in &watchers {
        harness.keeper.watches.add("/", connection, WatchMode::Recursive);
    }
    (writer, watchers)
}

#[test]
fn an_event_is_encoded_once_for_all_watchers() {
    let mut harness = Harness::new();
    let (writer, watchers) = with_watchers(&mut harness, 50);
    harness.create(writer, 1, &long("a"), 0);
    harness.commit(harness.logged);
    let effects = harness.keeper.flush();
    let is_watcher = |id: &ConnectionId| watchers.contains(id);
    let notified: Vec<_> =
        effects.sends.iter().filter(|(id, _)| is_watcher(id)).map(|(_, bytes)| bytes).collect();
    assert_eq!(notified.len(), 50);
    assert!(notified.iter().all(|bytes| bytes.as_ptr() == notified[0].as_ptr()), "they are the same bytes");
}

#[test]
fn a_burst_of_events_is_delivered_in_order_in_bounded_turns() {
    const LARGEST_TURN: usize = 5 << 20;
    let mut harness = Harness::new();
    let (writer, watchers) = with_watchers(&mut harness, 300);
    let paths: Vec<_> = (0..20).map(|i| long(&format!("{i:02}"))).collect();
    for (xid, path) in (1..).zip(&paths) {
        harness.create(writer, xid, path, 0);
    }
    let mut turns = 0;
    let mut received: BTreeMap<ConnectionId, Vec<Packet>> = BTreeMap::new();
    loop {
        harness.commit(harness.logged);
        let effects = harness.keeper.flush();
        let bytes: usize = effects.sends.iter().map(|(_, bytes)| bytes.len()).sum();
        assert!(bytes < LARGEST_TURN, "{bytes} bytes in one turn");
        for (id, bytes) in effects.sends {
            received.entry(id).or_default().extend(packets(&bytes));
        }
        turns += 1;
        if !harness.keeper.has_backlog() {
            break;
        }
        effects.waiting.into_iter().for_each(|id| harness.keeper.resume(id));
    }
    assert!(turns > 4, "24 MB were delivered in {turns} turns");
    let events: Vec<_> = paths.iter().map(|path| event(1, path)).collect();
    for connection in watchers {
        assert_eq!(received[&connection], events);
    }
    assert_eq!(received[&writer], (1..=20).map(ok).collect::<Vec<_>>());
}

#[test]
fn no_reply_reveals_a_change_before_its_events_are_delivered() {
    let mut harness = Harness::new();
    let (writer, watchers) = with_watchers(&mut harness, 1500);
    let (first, last) = (watchers[0], watchers[1499]);
    harness.create(writer, 1, &long("a"), 0);
    harness.commit(harness.logged);
    assert!(harness.keeper.has_backlog(), "6 MB are too much for one turn");
    assert!(harness.keeper.tree().get(&long("a")).is_some(), "it is applied");
    harness.keeper.flush();
    // A watcher that was notified, one that was not, and a client without a watch.
    for connection in [first, last, writer] {
        harness.handle_watch(connection, 7, op::EXISTS, &long("a"));
    }
    let effects = harness.keeper.flush();
    assert!(effects.sends.is_empty(), "nothing is answered yet");
    assert_eq!(effects.waiting, [first, last], "the writer is still waiting for the reply to its write");
    effects.waiting.into_iter().for_each(|id| harness.keeper.resume(id));
    harness.durable();
    assert_eq!(harness.packets(first), [ok(7)], "it was notified in the first turn");
    assert_eq!(harness.packets(last), [event(1, &long("a")), ok(7)]);
    assert_eq!(harness.packets(writer), [ok(1), ok(7)]);
}

#[test]
fn a_watcher_that_disconnects_during_delivery_gets_no_event() {
    let mut harness = Harness::new();
    let (writer, watchers) = with_watchers(&mut harness, 1500);
    harness.create(writer, 1, &long("a"), 0);
    harness.commit(harness.logged);
    harness.keeper.flush();
    let (gone, malformed) = (watchers[1498], watchers[1499]);
    harness.keeper.handle(harness.now, Input::Closed { connection: gone });
    harness
        .keeper
        .handle(harness.now, Input::Frame { connection: malformed, frame: Bytes::from_static(&[0]) });
    harness.durable();
    assert_eq!((harness.packets(gone), harness.packets(malformed)), (vec![], vec![]));
    assert_eq!(harness.closed, [malformed]);
    assert_eq!(harness.packets(watchers[1497]), [event(1, &long("a"))]);
}

#[test]
fn a_large_batch_is_applied_in_several_turns() {
    let mut harness = Harness::new();
    let (writer, _) = harness.client(1);
    for xid in 1..=10_000 {
        harness.create(writer, xid, &format!("/{xid}"), 0);
    }
    harness.commit(harness.logged);
    assert!(harness.keeper.has_backlog());
    let applied = harness.keeper.tree().len();
    assert!(applied > 1000 && applied < 10_000, "{applied} in the first turn");
    harness.durable();
    assert_eq!(harness.packets(writer), (1..=10_000).map(ok).collect::<Vec<_>>());
}

#[test]
fn the_replies_of_one_turn_are_bounded_across_connections() {
    let mut harness = Harness::new();
    let clients: Vec<_> = (1..=100).map(|number| harness.client(number).0).collect();
    harness.create(clients[0], 1, "/a", 0);
    harness.frame(clients[0], |encoder| {
        encoder.int(2).int(op::SET_DATA).string("/a").buffer(Some(&vec![7; 900_000])).int(-1);
    });
    harness.durable();
    harness.take(clients[0]);
    for &connection in &clients {
        harness.handle_watch(connection, 3, op::GET_DATA, "/a");
    }
    let effects = harness.keeper.flush();
    let bytes: usize = effects.sends.iter().map(|(_, bytes)| bytes.len()).sum();
    assert!(bytes < 18 << 20, "{bytes} bytes in one turn");
    assert_eq!(effects.sends.len() + effects.waiting.len(), 100);
    let answered: Vec<_> = effects.sends.iter().map(|(id, _)| *id).collect();
    effects.waiting.into_iter().for_each(|id| harness.keeper.resume(id));
    harness.input(Input::Tick);
    for connection in clients.into_iter().filter(|id| !answered.contains(id)) {
        assert_eq!(harness.packets(connection), [ok(3)]);
    }
}

#[test]
fn a_session_with_many_ephemerals_is_closed_in_several_transactions() {
    const LONG: usize = 500_000;
    let mut harness = Harness::new();
    let (me, session) = harness.client(1);
    let (you, _) = harness.client(2);
    let path = |i: i32| format!("/{i:02}{}", "x".repeat(LONG));
    for i in 0..20 {
        harness.create(me, i, &path(i), 1);
    }
    let before = harness.logged;
    harness.bare(me, 99, op::CLOSE_SESSION);
    assert_eq!(harness.logged - before, 10, "10 MB of paths are split into chunks of 1 MiB");
    harness.create(you, 2, &path(3), 0);
    harness.durable();
    assert!(harness.keeper.tree().session(session).is_none());
    assert_eq!(harness.keeper.tree().ephemerals_len(), 0);
    assert!(harness.keeper.tree().get(&path(3)).is_some(), "a znode created after the close survives");
    assert_eq!(harness.packets(me).last(), Some(&ok(99)));
}

#[test]
fn large_replies_are_sent_in_order_in_chunks() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    harness.create(me, 1, "/a", 0);
    harness.durable();
    harness.frame(me, |encoder| {
        encoder.int(2).int(op::SET_DATA).string("/a").buffer(Some(&vec![7; 900_000])).int(-1);
    });
    for xid in 3..200 {
        harness.frame(me, |encoder| {
            encoder.int(xid).int(op::GET_DATA).string("/a").boolean(false);
        });
    }
    assert!(!harness.keeper.is_busy(me), "short requests wait for their turn");
    harness.durable();
    let expected: Vec<_> = (1..200).map(ok).collect();
    assert_eq!(harness.packets(me), expected);
}

#[test]
fn the_reply_to_a_multi_read_is_bounded() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    harness.create(me, 1, "/a", 0);
    harness.frame(me, |encoder| {
        encoder.int(2).int(op::SET_DATA).string("/a").buffer(Some(&vec![7; 900_000])).int(-1);
    });
    harness.durable();
    harness.take(me);
    let frame = frame(me, |encoder| {
        encoder.int(3).int(op::MULTI_READ);
        // The shortest possible operations, to defeat any bound that assumes longer ones.
        for path in std::iter::repeat_n("", 70_000).chain(std::iter::repeat_n("/a", 1_000)) {
            encoder.int(op::GET_DATA).boolean(false).int(-1).string(path).boolean(false);
        }
        encoder.int(-1).boolean(true).int(-1);
    });
    harness.keeper.handle(harness.now, frame);
    let sent: usize = harness.keeper.flush().sends.iter().map(|(_, bytes)| bytes.len()).sum();
    assert!(sent > 4 << 20 && sent < 16 << 20, "{sent} bytes");
}

#[test]
fn the_number_of_identities_is_bounded() {
    let mut harness = Harness::new();
    let (me, _) = harness.client(1);
    for i in 0..100 {
        harness.frame(me, |encoder| {
            let auth = format!("user-{i}:secret");
            encoder.int(-4).int(op::AUTH).int(0).string("digest").buffer(Some(auth.as_bytes()));
        });
    }
    let packets = harness.packets(me);
    assert_eq!(packets.last(), Some(&failed(-4, ErrorCode::AuthFailed)));
    assert!(packets.len() > 50 && harness.closed == [me], "{} were answered", packets.len());
}

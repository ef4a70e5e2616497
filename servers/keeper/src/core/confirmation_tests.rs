//! Output is withheld from a client whose session may expire soon, but not from one that waits for the server.

use quorumkv_protocol::membership::{Configuration, Member};

use super::harness::{Harness, Packet, TIMEOUT_MS, ok};
use super::*;
use crate::wire::op;

const THIRD_MS: u64 = TIMEOUT_MS.unsigned_abs() as u64 / 3;

fn leader_of_two() -> Harness {
    let member = |node| Member { node: NodeId::new(node), address: format!("h{node}:1") };
    let mut harness = Harness::with(State::first(Configuration::first(vec![member(1), member(2)])));
    harness.input(Input::Lease(0));
    harness
}

fn standalone_and_leader() -> [Harness; 2] {
    [Harness::new(), leader_of_two()]
}

fn created(path: &str) -> Packet {
    Packet::Event { kind: 1, path: path.to_owned() }
}

impl Harness {
    /// Lets time pass while a quorum follows.
    fn lead_for(&mut self, ms: u64) {
        self.advance(ms);
        self.input(Input::Lease(0));
    }

    fn elect_again(&mut self) {
        let epoch = Epoch::new(9, NodeId::new(1));
        let opening = self.opening(epoch);
        self.input(Input::Elected(epoch));
        self.input(Input::Committed(vec![opening]));
        self.input(Input::Lease(0));
    }

    /// A client that has been silent for too long when one of its watches fires.
    fn silent_watcher(&mut self) -> (ConnectionId, i64) {
        let (watcher, session) = self.client(1);
        let (writer, _) = self.client(2);
        for (xid, path) in [(1, "/early"), (2, "/late")] {
            self.watch(watcher, xid, op::EXISTS, path);
        }
        self.take(watcher);
        for (xid, path, pause_ms) in [(1, "/early", THIRD_MS), (2, "/late", 1)] {
            self.lead_for(pause_ms);
            self.create(writer, xid, path, 0);
            self.durable();
        }
        assert_eq!(self.packets(watcher), [created("/early")]);
        (watcher, session)
    }

    /// A watcher, a writer, and the watched paths, whose events just exceed this many bytes.
    fn watcher_of(&mut self, bytes: usize) -> (ConnectionId, ConnectionId, Vec<String>) {
        const PATH_BYTES: usize = 128 << 10;
        let ((watcher, _), (writer, _)) = (self.client(1), self.client(2));
        let paths: Vec<_> =
            (0..bytes / PATH_BYTES).map(|number| format!("/{number}{}", "x".repeat(PATH_BYTES))).collect();
        paths.iter().for_each(|path| self.watch(watcher, 1, op::EXISTS, path));
        self.take(watcher);
        (watcher, writer, paths)
    }
}

#[test]
fn a_leader_with_a_stale_lease_withholds_replies() {
    let mut harness = leader_of_two();
    let (client, _) = harness.client(1);
    harness.advance(THIRD_MS);
    harness.bare(client, -2, op::PING);
    assert_eq!(harness.packets(client), [ok(-2)]);
    harness.advance(1);
    harness.bare(client, -2, op::PING);
    assert_eq!(
        harness.packets(client),
        [],
        "another leader could expire the session while the client relies on it"
    );
    harness.input(Input::Lease(0));
    assert_eq!(harness.packets(client), [ok(-2)]);
}

#[test]
fn a_deposed_leader_answers_only_within_a_third_of_its_lease() {
    for (pause_ms, expected) in [(THIRD_MS, vec![ok(-2)]), (THIRD_MS + 1, vec![])] {
        let mut harness = leader_of_two();
        let (client, _) = harness.client(1);
        harness.advance(pause_ms);
        harness.bare(client, -2, op::PING);
        harness.input(Input::SteppedDown);
        assert_eq!(harness.packets(client), expected);
        harness.advance(1);
        harness.bare(client, -2, op::PING);
        assert_eq!(harness.packets(client), [], "its successor has never heard of these pings");
    }
}

#[test]
fn a_leader_that_is_elected_again_sends_its_withheld_replies_without_a_ping() {
    let mut harness = leader_of_two();
    let (client, _) = harness.client(1);
    harness.advance(THIRD_MS + 1);
    harness.watch(client, 1, op::EXISTS, "/");
    harness.input(Input::SteppedDown);
    assert_eq!(harness.packets(client), []);
    harness.elect_again();
    assert_eq!(harness.packets(client), [ok(1)]);
}

#[test]
fn an_unknown_operation_releases_no_withheld_output() {
    let mut harness = leader_of_two();
    let (client, _) = harness.client(1);
    harness.advance(THIRD_MS + 1);
    harness.bare(client, 1, 9999);
    assert_eq!((harness.packets(client), &harness.closed), (vec![], &vec![client]));
}

#[test]
fn a_later_leader_keeps_the_timeout_of_a_resumed_session() {
    for mut harness in standalone_and_leader() {
        let (_, session) = harness.client(1);
        let (client, timeout_ms) = (harness.open(2), 2 * TIMEOUT_MS);
        harness.frame(client, |encoder| {
            encoder.int(0).long(0).int(timeout_ms).long(session).buffer(Some(&[7; 16])).boolean(false);
        });
        harness.durable();
        assert_eq!(harness.connect_response(client), (timeout_ms, session));
        harness.input(Input::SteppedDown);
        harness.elect_again();
        harness.lead_for(7 * THIRD_MS);
        assert!(harness.notices.contains(&Notice::SessionExpired { session, timeout_ms }));
    }
}

#[test]
fn an_event_for_a_silent_client_waits_for_its_next_packet() {
    for mut harness in standalone_and_leader() {
        let (watcher, _) = harness.silent_watcher();
        harness.bare(watcher, -2, op::PING);
        assert_eq!(harness.packets(watcher), [created("/late"), ok(-2)]);
    }
}

#[test]
fn an_event_does_not_extend_the_session() {
    for mut harness in standalone_and_leader() {
        let (_, session) = harness.silent_watcher();
        harness.lead_for(2 * THIRD_MS + 400);
        assert!(harness.notices.contains(&Notice::SessionExpired { session, timeout_ms: TIMEOUT_MS }));
    }
}

#[test]
fn neither_a_ping_nor_the_close_releases_the_output_of_an_expired_session() {
    for mut harness in standalone_and_leader() {
        let (watcher, _) = harness.silent_watcher();
        harness.lead_for(2 * THIRD_MS + 400);
        harness.bare(watcher, -2, op::PING);
        harness.durable();
        assert_eq!((harness.packets(watcher), &harness.closed), (vec![], &vec![watcher]));
    }
}

#[test]
fn a_slow_close_is_acknowledged_behind_a_full_buffer_of_replies() {
    for mut harness in standalone_and_leader() {
        let (client, _) = harness.client(1);
        harness.create(client, 1, "/a", 0);
        harness.frame(client, |encoder| {
            encoder.int(2).int(op::SET_DATA).string("/a").buffer(Some(&vec![7; OUT_BYTES / 2])).int(-1);
        });
        (3..6).for_each(|xid| harness.watch(client, xid, op::GET_DATA, "/a"));
        harness.bare(client, 6, op::CLOSE_SESSION);
        harness.lead_for(THIRD_MS + 1);
        harness.durable();
        assert_eq!((harness.packets(client), &harness.closed), ((1..=6).map(ok).collect(), &vec![client]));
    }
}

#[test]
fn a_reply_behind_a_full_buffer_of_events_releases_them() {
    for mut harness in standalone_and_leader() {
        let (watcher, writer, paths) = harness.watcher_of(OUT_BYTES);
        paths.iter().for_each(|path| harness.create(writer, 1, path, 0));
        let events = harness.logged;
        harness.create(watcher, 2, "/a", 0);
        harness.lead_for(THIRD_MS + 1);
        harness.commit(events);
        harness.input(Input::Tick);
        assert_eq!(harness.packets(watcher), []);
        harness.durable();
        let expected: Vec<_> = paths.iter().map(|path| created(path)).chain([ok(2)]).collect();
        assert!(harness.packets(watcher) == expected);
    }
}

#[test]
fn replies_behind_withheld_output_pause_until_it_is_released() {
    let mut harness = leader_of_two();
    let (watcher, writer, paths) = harness.watcher_of(OUT_BYTES);
    paths.iter().for_each(|path| harness.create(writer, 1, path, 0));
    harness.create(watcher, 2, "/a", 0);
    harness.advance(THIRD_MS + 1);
    harness.commit(harness.logged);
    assert!(!harness.keeper.has_backlog());
    assert!(!harness.keeper.flush().waiting.contains(&watcher), "the host would resume it in vain");
    harness.input(Input::Lease(0));
    assert_eq!(harness.packets(watcher).pop(), Some(ok(2)));
}

#[test]
fn the_withheld_output_of_all_connections_is_bounded() {
    const PATH_BYTES: usize = 512 << 10;
    let mut harness = Harness::new();
    let (writer, _) = harness.client(1);
    let watchers = (0..=confirmation::MAX_ALL_WITHHELD_BYTES / PATH_BYTES).map(|number| number as u64 + 2);
    let watchers: Vec<_> = watchers.map(|number| harness.client(number).0).collect();
    for &watcher in &watchers {
        harness.frame(watcher, |encoder| {
            encoder.int(1).int(op::ADD_WATCH).string("/").int(1);
        });
    }
    harness.advance(THIRD_MS + 1);
    harness.create(writer, 1, &format!("/{}", "x".repeat(PATH_BYTES)), 0);
    harness.durable();
    assert_eq!(harness.closed, watchers[watchers.len() - 1..]);
}

#[test]
fn a_connection_that_ends_with_withheld_output_is_forgotten() {
    let mut harness = leader_of_two();
    let (watcher, _) = harness.silent_watcher();
    assert_eq!(harness.keeper.dirty, [watcher]);
    harness.input(Input::Closed { connection: watcher });
    assert_eq!(harness.keeper.dirty, []);
}

#[test]
fn withheld_output_is_bounded() {
    for mut harness in standalone_and_leader() {
        let (watcher, writer, paths) = harness.watcher_of(confirmation::MAX_WITHHELD_BYTES);
        harness.lead_for(THIRD_MS + 1);
        for path in &paths {
            assert_eq!(harness.closed, []);
            harness.create(writer, 1, path, 0);
            harness.durable();
        }
        assert_eq!((harness.take(watcher).len(), &harness.closed), (0, &vec![watcher]));
    }
}

#[test]
fn a_client_whose_pings_are_not_read_gets_its_events() {
    for mut harness in standalone_and_leader() {
        let (watcher, _) = harness.silent_watcher();
        harness.input(Input::Alive { connection: watcher });
        assert_eq!(harness.packets(watcher), [created("/late")]);
    }
}

#[test]
fn a_slow_handshake_is_answered_without_a_ping() {
    for mut harness in standalone_and_leader() {
        let client = harness.open(1);
        harness.connect(client, 0, &[0; 16]);
        harness.lead_for(THIRD_MS + 1);
        harness.durable();
        assert_eq!(harness.connect_response(client).0, TIMEOUT_MS);
    }
}

#[test]
fn a_late_reply_is_sent_without_a_ping_and_extends_the_session_once() {
    for mut harness in standalone_and_leader() {
        let (client, session) = harness.client(1);
        harness.create(client, 1, "/a", 0);
        harness.lead_for(2 * THIRD_MS);
        harness.durable();
        assert_eq!(harness.packets(client), [ok(1)]);
        let expiry = Notice::SessionExpired { session, timeout_ms: TIMEOUT_MS };
        harness.lead_for(3 * THIRD_MS);
        assert!(!harness.notices.contains(&expiry), "the client relies on its session after the reply");
        harness.lead_for(400);
        assert!(harness.notices.contains(&expiry));
    }
}

//! Without a leader, only reads of read-only clients are served.

use super::harness::{Harness, failed, ok};
use super::*;
use crate::wire::jute::Decoder;
use crate::wire::{ErrorCode, op};

/// Long enough for a server without a leader to enter read-only mode.
const LONG_MS: u64 = MIN_LEADERLESS_MS + 500;

impl Harness {
    /// Connects a client. Returns its session and whether that is read-only, or `None` if it was refused.
    fn reader(
        &mut self,
        number: u64,
        seen: i64,
        session: i64,
        allows_read_only: bool,
    ) -> Option<(i64, bool)> {
        let connection = self.open(number);
        self.frame(connection, |encoder| {
            encoder
                .int(0)
                .long(seen)
                .int(4000)
                .long(session)
                .buffer(Some(&[7; 16]))
                .boolean(allows_read_only);
        });
        let packets = self.take(connection);
        let mut decoder = Decoder::new(packets.first()?);
        decoder.int().and(decoder.int()).expect("a version and a timeout");
        let session = decoder.long().expect("a session");
        decoder.buffer().expect("a password");
        Some((session, decoder.boolean().expect("the client has sent one")))
    }
}

#[test]
fn a_server_without_a_leader_serves_read_only_clients() {
    let mut harness = Harness::new();
    harness.keeper.settings.read_only_mode = true;
    let (writer, session) = harness.client(1);
    harness.create(writer, 1, "/a", 0);
    harness.durable();
    let seen = harness.keeper.tree().last_zxid();
    harness.input(Input::SteppedDown);
    harness.advance(100);
    assert!(!harness.keeper.is_read_only(), "there may be another leader soon");
    assert_eq!(harness.reader(2, seen, 0, false), None, "no session can be created now");
    harness.advance(LONG_MS);
    harness.advance(100);
    assert!(harness.keeper.is_read_only() && harness.closed.contains(&writer));

    assert_eq!(harness.reader(3, seen, 0, false), None, "it wants to write");
    assert_eq!(harness.reader(4, seen + 1, 0, true), None, "it has seen more");
    assert_eq!(harness.reader(5, seen, session, true), Some((session, true)));
    assert_eq!(harness.reader(6, seen, session + 1, true), None, "that session may be alive elsewhere");
    let (own, is_read_only) = harness.reader(7, seen, 0, true).expect("it is served");
    assert!(own != session && is_read_only);

    let reader = ConnectionId(7);
    harness.watch(reader, 1, op::GET_DATA, "/a");
    harness.create(reader, 2, "/b", 0);
    harness.watch(reader, 3, op::SYNC, "/");
    harness.bare(reader, -2, op::PING);
    let refused = ErrorCode::NotReadOnly;
    assert_eq!(harness.packets(reader), [ok(1), failed(2, refused), failed(3, refused), ok(-2)]);
    harness.advance(LONG_MS);
    assert!(!harness.closed.contains(&reader), "it is served as long as there is no leader");

    let epoch = Epoch::new(9, NodeId::new(1));
    harness.input(Input::Elected(epoch));
    let opening = harness.opening(epoch);
    harness.input(Input::Committed(vec![opening]));
    assert!(harness.closed.contains(&reader), "it can write now, over a new connection");
    assert!(!harness.keeper.is_read_only());
}

#[test]
fn a_silent_leader_counts_as_none_until_it_responds() {
    let mut harness = Harness::new();
    harness.keeper.settings.read_only_mode = true;
    let (writer, _) = harness.client(1);
    harness.input(Input::LeaderSilence(MIN_LEADERLESS_MS));
    harness.advance(100);
    assert!(harness.keeper.has_leader() && !harness.closed.contains(&writer));
    harness.input(Input::LeaderSilence(LONG_MS));
    harness.advance(100);
    assert!(!harness.keeper.has_leader() && harness.closed.contains(&writer));
    assert!(harness.reader(2, 0, 0, true).is_some_and(|(_, is_read_only)| is_read_only));
    harness.input(Input::LeaderSilence(0));
    assert!(harness.keeper.has_leader() && !harness.keeper.is_read_only());
    assert!(harness.closed.contains(&ConnectionId(2)), "it can write after it has connected again");
}

//! Ordering guarantees: changes are durable before they are visible, events precede replies, and replies are
//! in FIFO order.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use quorumkv_protocol::entry::Body;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, NodeId};

use super::*;
use crate::wire::jute::{Decoder, Encoder};
use crate::wire::{ErrorCode, op};

pub(super) const TIMEOUT_MS: i32 = 4_000;

/// A standalone keeper whose log commits when the test says so.
pub(super) struct Harness {
    pub(super) keeper: Keeper,
    /// The uncommitted entries.
    log: VecDeque<Arc<Entry<LoggedTxn>>>,
    last: EntryId,
    pub(super) now: Now,
    pub(super) logged: i64,
    sent: BTreeMap<ConnectionId, Vec<Bytes>>,
    pub(super) closed: Vec<ConnectionId>,
    pub(super) notices: Vec<Notice>,
}

/// A decoded packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Packet {
    Event { kind: i32, path: String },
    Reply { xid: i32, error: i32 },
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with(State::first(Configuration::UNKNOWN))
    }

    pub(super) fn with(state: State) -> Self {
        let now = Now { monotonic_ms: 10_000, steady_ms: 10_000, wall_ms: 1_700_000_000_000 };
        let logged = state.tree.last_zxid();
        let epoch = Epoch::new(state.applied.epoch.counter() + 1, NodeId::new(1));
        let last = EntryId::new(epoch, state.applied.version.next());
        let keeper = Keeper::new(state, Settings::with_tick(400), now);
        let (sent, closed, notices) = (BTreeMap::new(), Vec::new(), Vec::new());
        let mut harness = Self { keeper, log: VecDeque::new(), last, now, logged, sent, closed, notices };
        harness.input(Input::Elected(epoch));
        harness.input(Input::Committed(vec![Arc::new(Entry { id: last, body: Body::Open.into() })]));
        harness
    }

    /// The input that commits the log up to this zxid.
    fn upto(&mut self, zxid: i64) -> Input {
        let is_durable = |entry: &Arc<Entry<LoggedTxn>>| match &*entry.body {
            Body::Write(logged) => logged.txn.zxid <= zxid,
            Body::Open | Body::Configure(_) => true,
        };
        let durable = self.log.iter().take_while(|entry| is_durable(entry)).count();
        Input::Committed(self.log.drain(..durable).collect())
    }

    /// The next entry of the log.
    pub(super) fn entry(&mut self, body: Body<LoggedTxn>) -> Arc<Entry<LoggedTxn>> {
        self.last.version = self.last.version.next();
        Arc::new(Entry { id: self.last, body: body.into() })
    }

    /// The opening entry of an epoch.
    pub(super) fn opening(&mut self, epoch: Epoch) -> Arc<Entry<LoggedTxn>> {
        self.last.epoch = epoch;
        self.entry(Body::Open)
    }

    /// Commits the log up to this zxid, without executing the effects.
    pub(super) fn commit(&mut self, zxid: i64) {
        let committed = self.upto(zxid);
        self.keeper.handle(self.now, committed);
    }

    /// Handles an input, and executes all effects.
    pub(super) fn input(&mut self, input: Input) {
        self.keeper.handle(self.now, input);
        loop {
            if self.keeper.has_backlog() {
                self.keeper.handle(self.now, Input::Committed(Vec::new()));
            }
            let effects = self.keeper.flush();
            for logged in effects.log {
                self.logged = logged.txn.zxid;
                self.last.version = self.last.version.next();
                self.log.push_back(Arc::new(Entry { id: self.last, body: Body::Write(logged).into() }));
            }
            for (connection, bytes) in effects.sends {
                assert!(bytes.len() < 2 << 20, "{} bytes at once", bytes.len());
                self.sent.entry(connection).or_default().extend(frames(&bytes));
            }
            self.closed.extend(effects.closes);
            self.notices.extend(effects.notices);
            if effects.waiting.is_empty() && !self.keeper.has_backlog() {
                return;
            }
            for connection in effects.waiting {
                self.keeper.resume(connection);
            }
        }
    }

    pub(super) fn durable(&mut self) {
        let committed = self.upto(self.logged);
        self.input(committed);
    }

    pub(super) fn advance(&mut self, ms: u64) {
        self.now.monotonic_ms += ms;
        self.now.steady_ms += ms;
        self.now.wall_ms += i64::try_from(ms).unwrap();
        self.input(Input::Tick);
    }

    pub(super) fn open(&mut self, number: u64) -> ConnectionId {
        let connection = ConnectionId(number);
        let address = SocketAddr::from(([127, 0, 0, 1], 40_000));
        self.input(Input::Opened { connection, address, certificate: None, entropy: [7; 16] });
        connection
    }

    pub(super) fn frame(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Encoder<'_>)) {
        self.input(frame(connection, write));
    }

    pub(super) fn connect(&mut self, connection: ConnectionId, session: i64, password: &[u8]) {
        self.frame(connection, |encoder| {
            encoder.int(0).long(0).int(TIMEOUT_MS).long(session).buffer(Some(password)).boolean(false);
        });
    }

    /// A connection with a session of its own.
    pub(super) fn client(&mut self, number: u64) -> (ConnectionId, i64) {
        let connection = self.open(number);
        self.connect(connection, 0, &[0; 16]);
        assert!(self.take(connection).is_empty(), "a session is acknowledged only when it is durable");
        self.durable();
        let (timeout, session) = self.connect_response(connection);
        assert_eq!(timeout, TIMEOUT_MS);
        (connection, session)
    }

    pub(super) fn connect_response(&mut self, connection: ConnectionId) -> (i32, i64) {
        let packets = self.take(connection);
        let mut decoder = Decoder::new(&packets[0]);
        assert_eq!(decoder.int(), Ok(0));
        (decoder.int().unwrap(), decoder.long().unwrap())
    }

    pub(super) fn take(&mut self, connection: ConnectionId) -> Vec<Bytes> {
        self.sent.remove(&connection).unwrap_or_default()
    }

    pub(super) fn packets(&mut self, connection: ConnectionId) -> Vec<Packet> {
        self.take(connection).iter().map(|packet| decode_packet(packet)).collect()
    }

    pub(super) fn create(&mut self, connection: ConnectionId, xid: i32, path: &str, flags: i32) {
        self.frame(connection, |encoder| {
            encoder.int(xid).int(op::CREATE).string(path).buffer(Some(b"data"));
            encoder.length(1).int(31).string("world").string("anyone").int(flags);
        });
    }

    pub(super) fn watch(&mut self, connection: ConnectionId, xid: i32, op: i32, path: &str) {
        self.handle_watch(connection, xid, op, path);
        self.input(Input::Tick);
    }

    /// Handles a request, without executing its effects.
    pub(super) fn handle_watch(&mut self, connection: ConnectionId, xid: i32, op: i32, path: &str) {
        let frame = frame(connection, |encoder| {
            encoder.int(xid).int(op).string(path).boolean(true);
        });
        self.keeper.handle(self.now, frame);
    }

    pub(super) fn bare(&mut self, connection: ConnectionId, xid: i32, op: i32) {
        self.frame(connection, |encoder| {
            encoder.int(xid).int(op);
        });
    }
}

pub(super) fn frame(connection: ConnectionId, write: impl FnOnce(&mut Encoder<'_>)) -> Input {
    let mut frame = BytesMut::new();
    write(&mut Encoder::new(&mut frame));
    Input::Frame { connection, frame: frame.freeze() }
}

/// The packets in sent bytes.
pub(super) fn packets(bytes: &[u8]) -> Vec<Packet> {
    frames(bytes).iter().map(|packet| decode_packet(packet)).collect()
}

fn frames(mut bytes: &[u8]) -> Vec<Bytes> {
    let mut frames = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk() {
        let (frame, rest) = rest.split_at(u32::from_be_bytes(*length) as usize);
        frames.push(Bytes::copy_from_slice(frame));
        bytes = rest;
    }
    frames
}

fn decode_packet(packet: &[u8]) -> Packet {
    let mut decoder = Decoder::new(packet);
    let (xid, _, error) = (decoder.int().unwrap(), decoder.long().unwrap(), decoder.int().unwrap());
    if xid != -1 {
        return Packet::Reply { xid, error };
    }
    let (kind, state) = (decoder.int().unwrap(), decoder.int().unwrap());
    assert_eq!(state, 3);
    Packet::Event { kind, path: decoder.string().unwrap() }
}

pub(super) fn ok(xid: i32) -> Packet {
    Packet::Reply { xid, error: 0 }
}

pub(super) fn failed(xid: i32, code: ErrorCode) -> Packet {
    Packet::Reply { xid, error: code.number() }
}

pub(super) fn event(kind: i32, path: &str) -> Packet {
    Packet::Event { kind, path: path.to_owned() }
}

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

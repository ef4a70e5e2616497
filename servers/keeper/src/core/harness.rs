//! A keeper for the tests of the core, and the packets that they expect from it.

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
        let last = EntryId::new(epoch, state.applied.index.next());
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
        self.last.index = self.last.index.next();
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
                self.last.index = self.last.index.next();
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

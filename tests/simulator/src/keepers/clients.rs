//! Clients that check the ensemble's guarantees.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};
use quorumkv_keeper::core::ConnectionId;
use quorumkv_keeper::wire::jute::{Decoder, Encoder};
use quorumkv_keeper::wire::{ErrorCode, op, xid};

use super::history::{LOCK, SHARED};
use super::operator::authentication;
use super::servers::TICK_MS;
use super::world::{Event, World};
use crate::cluster::Cluster;

/// The flags of znodes in requests.
pub(super) const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;
const SEQUENTIAL: i32 = 2;

/// A client must get a reply within this time after the last fault.
const SERVED_WITHIN: u64 = 3_000_000;

/// A client's knowledge of its lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lock {
    Free,
    Taking,
    Held,
    Releasing,
    /// The reply was lost. Only closing the session resolves that.
    Unknown,
}

/// The role of a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// Writes and reads. It may accept stale reads from a server without a leader.
    Writer { accepts_stale: bool },
    /// Changes the membership.
    Operator,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Request {
    /// Creates the shared znode, if it does not exist.
    Found,
    /// Creates a znode that names this request.
    Add(u64),
    /// Writes the name of this request to the shared znode.
    Set(u64),
    /// Reads the shared znode, and may leave a watch.
    Read {
        watch: bool,
    },
    /// Everything up to this transaction must be visible afterwards.
    Sync(i64),
    /// Creates the znode of the lock, with the name of this request in it.
    Take(u64),
    Release,
    /// Requests another membership.
    Reconfigure,
    End,
}

/// A client.
pub(super) struct Client {
    name: usize,
    role: Role,
    timeout_us: u64,
    session: i64,
    password: Vec<u8>,
    pub(super) connection: Option<ConnectionId>,
    is_connected: bool,
    /// Whether its session is read-only, because its server has no leader.
    is_read_only: bool,
    /// When it last received a packet, and when it last sent one.
    received_at: u64,
    sent_at: u64,
    /// The last transaction that it has seen.
    seen: i64,
    xid: i32,
    outstanding: VecDeque<(i32, Request)>,
    /// The number of its last request.
    number: u64,
    lock: Lock,
    /// The last change of the shared znode when it left a watch there.
    watched: Option<i64>,
    answered: u64,
}

impl Client {
    pub(super) fn new(name: usize, role: Role) -> Self {
        Self {
            name,
            role,
            timeout_us: 0,
            session: 0,
            password: vec![0; 16],
            connection: None,
            is_connected: false,
            is_read_only: false,
            received_at: 0,
            sent_at: 0,
            seen: 0,
            xid: 0,
            outstanding: VecDeque::new(),
            number: 0,
            lock: Lock::Free,
            watched: None,
            answered: 0,
        }
    }

    /// A client that receives nothing for two thirds of its timeout considers its connection broken.
    const fn trusts_until(&self) -> u64 {
        self.received_at + self.timeout_us * 2 / 3
    }

    pub(super) const fn may_write(&self) -> bool {
        self.is_connected && !self.is_read_only
    }

    /// The number of its last request before those that are outstanding.
    fn last_settled(&self) -> u64 {
        let first = self.outstanding.iter().find_map(|(_, request)| match request {
            Request::Add(number) | Request::Set(number) | Request::Take(number) => Some(number),
            _ => None,
        });
        first.map_or(self.number, |first| first - 1)
    }

    fn believes(&self, now: u64) -> bool {
        self.lock == Lock::Held && self.may_write() && now < self.trusts_until()
    }

    pub(super) fn expect_answers(&self, now: u64) {
        assert!(now - self.answered < SERVED_WITHIN, "client {} gets no responses without faults", self.name);
    }

    /// Whether it has requested to close its session.
    pub(super) fn ends(&self) -> bool {
        self.outstanding.iter().any(|(_, request)| *request == Request::End)
    }

    /// Drops the connection's state, including the requests that will never be answered.
    fn forget(&mut self) {
        self.connection = None;
        self.is_connected = false;
        self.is_read_only = false;
        self.watched = None;
        for (_, request) in self.outstanding.drain(..) {
            match request {
                Request::Take(_) | Request::Release | Request::End => self.lock = Lock::Unknown,
                _ => {}
            }
        }
    }
}

pub(super) fn packet(write: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut bytes = BytesMut::new();
    write(&mut Encoder::new(&mut bytes));
    bytes.freeze()
}

pub(super) fn create(xid: i32, path: &str, data: &str, flags: i32) -> Bytes {
    packet(|encoder| {
        encoder.int(xid).int(op::CREATE).string(path).buffer(Some(data.as_bytes()));
        encoder.int(1).int(31).string("world").string("anyone").int(flags);
    })
}

impl World {
    /// Takes a client's next step, connecting first if necessary.
    pub(super) fn client_step(&mut self, name: usize) {
        let next = self.rng.u64(1_000..60_000);
        self.schedule(next, Event::ClientStep(name));
        if self.clients_are_away {
            return;
        }
        let now = self.now;
        let client = &mut self.clients[name];
        let Some(connection) = client.connection else {
            let ids = self.ids();
            let server = ids[self.rng.usize(0..ids.len())];
            return self.connect(name, server);
        };
        if now >= client.trusts_until() {
            return self.client_leaves(name);
        }
        if !client.is_connected {
            return;
        }
        if client.may_write() && !client.ends() {
            self.history.expect_not_closed(name, client.session);
        }
        if now - client.sent_at > client.timeout_us / 3 {
            client.sent_at = now;
            let ping = packet(|encoder| {
                encoder.int(xid::PING).int(op::PING);
            });
            return self.send_packet(connection, ping);
        }
        if !self.clients_are_idle && self.clients[name].outstanding.len() < 8 {
            if self.clients[name].role == Role::Operator
                && self.clients[name].outstanding.is_empty()
                && self.operate()
            {
                self.request_reconfig(name, connection);
            } else {
                self.request(name, connection);
            }
        }
    }

    fn connect(&mut self, name: usize, server: quorumkv_protocol::NodeId) {
        let Some(connection) = self.dial(name, server) else { return };
        let ticks = self.rng.u64(2..10);
        let now = self.now;
        let client = &mut self.clients[name];
        if client.session == 0 {
            client.timeout_us = ticks * u64::from(TICK_MS) * 1_000;
        }
        let timeout = i32::try_from(client.timeout_us / 1_000).expect("it is short");
        let hello = packet(|encoder| {
            encoder.int(0).long(client.seen).int(timeout).long(client.session);
            encoder
                .buffer(Some(&client.password))
                .boolean(client.role == Role::Writer { accepts_stale: true });
        });
        (client.connection, client.received_at, client.sent_at) = (Some(connection), now, now);
        self.note(|| format!("client {name} connects to {server}"));
        self.send_packet(connection, hello);
    }

    fn request_reconfig(&mut self, name: usize, connection: ConnectionId) {
        let client = &mut self.clients[name];
        (client.xid, client.sent_at) = (client.xid + 1, self.now);
        let xid = client.xid;
        client.outstanding.push_back((xid, Request::Reconfigure));
        self.note(|| format!("the operator asks {xid}: reconfig"));
        let packet = self.reconfiguration(xid);
        self.send_packet(connection, packet);
    }

    fn request(&mut self, name: usize, connection: ConnectionId) {
        let (choice, watch) = (self.rng.u32(0..16), self.rng.bool());
        let acknowledged = self.history.acknowledged;
        let now = self.now;
        let client = &mut self.clients[name];
        client.xid += 1;
        let xid = client.xid;
        let is_read_only = client.is_read_only || client.role == Role::Operator;
        let request = match (client.lock, choice) {
            _ if is_read_only => Request::Read { watch },
            (Lock::Unknown, _) => Request::End,
            _ if xid == 1 => Request::Found,
            (Lock::Free, 0 | 1) => {
                client.number += 1;
                Request::Take(client.number)
            }
            (Lock::Held, 0) => Request::Release,
            (_, 2..=5) => {
                client.number += 1;
                Request::Add(client.number)
            }
            (_, 6..=8) => {
                client.number += 1;
                Request::Set(client.number)
            }
            (_, 9 | 10) => Request::Sync(acknowledged),
            _ => Request::Read { watch },
        };
        let packet = match request {
            Request::Found => create(xid, SHARED, "", PERSISTENT),
            Request::Add(number) => create(xid, &format!("/{name}-{number}-"), "", SEQUENTIAL),
            Request::Set(number) => packet(|encoder| {
                let text = format!("{name}-{number}");
                encoder.int(xid).int(op::SET_DATA).string(SHARED).buffer(Some(text.as_bytes())).int(-1);
            }),
            Request::Read { watch } => packet(|encoder| {
                encoder.int(xid).int(op::GET_DATA).string(SHARED).boolean(watch);
            }),
            Request::Sync(_) => packet(|encoder| {
                encoder.int(xid).int(op::SYNC).string("/");
            }),
            Request::Take(number) => create(xid, LOCK, &format!("{name}-{number}"), EPHEMERAL),
            Request::Release => packet(|encoder| {
                encoder.int(xid).int(op::DELETE).string(LOCK).int(-1);
            }),
            Request::Reconfigure => unreachable!("only the operator asks for that"),
            Request::End => packet(|encoder| {
                encoder.int(xid).int(op::CLOSE_SESSION);
            }),
        };
        match request {
            Request::Take(_) => client.lock = Lock::Taking,
            Request::Release => client.lock = Lock::Releasing,
            _ => {}
        }
        client.sent_at = now;
        client.outstanding.push_back((xid, request));
        self.note(|| format!("client {name} asks {xid}: {request:?}"));
        self.send_packet(connection, packet);
    }

    /// A client closes its connection.
    pub(super) fn client_leaves(&mut self, name: usize) {
        if let Some(connection) = self.clients[name].connection {
            self.note(|| format!("client {name} leaves its server"));
            self.clients[name].forget();
            self.disconnect(connection);
        }
    }

    /// A client's connection was closed by the server.
    pub(super) fn client_loses(&mut self, name: usize, connection: ConnectionId) {
        if self.clients[name].connection == Some(connection) {
            self.note(|| format!("client {name} loses its connection"));
            self.clients[name].forget();
        }
        self.client_gone(connection);
    }

    pub(super) fn client_receives(&mut self, name: usize, connection: ConnectionId, mut packets: &[u8]) {
        let now = self.now;
        let client = &mut self.clients[name];
        if client.connection != Some(connection) {
            return;
        }
        if now >= client.trusts_until() {
            return self.client_leaves(name);
        }
        client.received_at = now;
        while packets.has_remaining() {
            let length = packets.get_u32() as usize;
            let (packet, rest) = packets.split_at(length);
            packets = rest;
            if self.clients[name].is_connected {
                self.on_reply(name, packet);
            } else {
                self.on_connect_response(name, packet);
            }
            if self.clients[name].connection != Some(connection) {
                return;
            }
        }
        let believers: Vec<usize> =
            self.clients.iter().filter(|client| client.believes(now)).map(|client| client.name).collect();
        assert!(believers.len() <= 1, "clients {believers:?} all believe that they hold the lock");
    }

    fn on_connect_response(&mut self, name: usize, packet: &[u8]) {
        let mut decoder = Decoder::new(packet);
        let fine = "a server greets as ZooKeeper does";
        let _version = decoder.int().expect(fine);
        let timeout = decoder.int().expect(fine);
        let session = decoder.long().expect(fine);
        let password = decoder.slice().expect(fine).unwrap_or_default().to_vec();
        let is_read_only = decoder.boolean().expect(fine);
        self.note(|| format!("client {name} has session {session:#x}"));
        let client = &mut self.clients[name];
        if session == 0 {
            self.history.expect_closed(client.session, &client.password);
            // The session has expired, and with it the lock.
            (client.session, client.lock, client.password) = (0, Lock::Free, vec![0; 16]);
            return self.client_leaves(name);
        }
        client.timeout_us = u64::try_from(timeout).expect("it is positive") * 1_000;
        (client.is_connected, client.is_read_only) = (true, is_read_only);
        if is_read_only && client.session == 0 {
            // Only this server knows the session.
            return;
        }
        assert!(client.session == 0 || client.session == session, "a session keeps its name");
        if client.session == 0 {
            self.history.expect_created(session, &password);
        }
        (client.session, client.password) = (session, password);
        if client.role == Role::Operator
            && let Some(connection) = client.connection
        {
            self.send_packet(connection, authentication());
        }
    }

    fn on_reply(&mut self, name: usize, packet: &[u8]) {
        let mut decoder = Decoder::new(packet);
        let fine = "a reply has a header";
        let (xid, zxid) = (decoder.int().expect(fine), decoder.long().expect(fine));
        let error = decoder.int().expect(fine);
        self.note(|| format!("client {name} is answered {xid}: {error}, {zxid:#x}"));
        let (now, history) = (self.now, &mut self.history);
        let client = &mut self.clients[name];
        match xid {
            xid::PING => return,
            xid::AUTH => return assert_eq!(error, 0, "the operator has the right password"),
            xid::NOTIFICATION => return client.watched = None,
            _ => {}
        }
        let (expected, request) = client.outstanding.pop_front().expect("only requests are answered");
        assert_eq!(xid, expected, "client {name} is answered in the order of its requests");
        assert!(zxid >= client.seen, "client {name} has seen {:#x} and is shown {zxid:#x}", client.seen);
        client.seen = zxid;
        client.answered = now;
        let is_done = error == 0;
        if matches!(request, Request::Read { .. }) && !client.is_read_only {
            history.read_after(name, client.last_settled());
        }
        match request {
            Request::Add(number) | Request::Set(number) if is_done => {
                history.expect_done(name, number);
                history.acknowledged = history.acknowledged.max(zxid);
                self.summary.acknowledged += 1;
            }
            Request::Reconfigure => self.reconfigured(error),
            Request::Read { watch } if is_done => {
                self.summary.old_reads += u64::from(client.is_read_only);
                let _data = decoder.slice().expect(fine);
                let _created = decoder.long().expect(fine);
                let changed = decoder.long().expect(fine);
                assert_eq!(
                    history.changed(zxid),
                    Some(changed),
                    "client {name} reads a value that was never written"
                );
                assert!(
                    client.watched.is_none_or(|watched| watched == changed),
                    "client {name} sees a change before the event for it"
                );
                if watch {
                    client.watched = Some(changed);
                }
            }
            Request::Read { .. } => {
                assert_eq!(history.changed(zxid), None, "client {name} misses an existing znode");
            }
            Request::Sync(upto) => {
                assert!(zxid >= upto, "client {name} misses what was acknowledged before its sync");
            }
            Request::Take(_) => {
                client.lock = if is_done { Lock::Held } else { Lock::Free };
                self.summary.locks += u64::from(is_done);
            }
            Request::Release => {
                assert!(is_done, "client {name} cannot release the lock that it holds: {error}");
                client.lock = Lock::Free;
            }
            Request::End => {
                (client.session, client.lock, client.password) = (0, Lock::Free, vec![0; 16]);
                self.client_leaves(name);
            }
            Request::Found | Request::Add(_) | Request::Set(_) => {
                let known = [
                    ErrorCode::NodeExists,
                    ErrorCode::NoNode,
                    ErrorCode::SessionExpired,
                    ErrorCode::SessionMoved,
                ];
                assert!(
                    is_done || known.iter().any(|code| code.number() == error),
                    "client {name} gets error {error}"
                );
            }
        }
    }
}

//! TCP between the hosts: connections, their segments, and the faults of links.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use nix::errno::Errno;
use nix::libc;

use crate::Host;
use crate::Kernel;
use crate::handles::ObjectId;
use crate::timers::Timer;

/// The most bytes that a connection holds in one direction.
const WINDOW_BYTES: usize = 2 << 20;

/// The time after which a segment that was dropped is sent again.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// The same for the request for a connection.
const SYN_RETRANSMISSION: Duration = Duration::from_secs(1);

/// What is wrong with the direction of a link from one host to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// All packets are dropped.
    Cut,
    /// Requests for connections are dropped, as by a firewall.
    NoDial,
    /// Each packet takes this much longer.
    Slow(Duration),
}

pub(crate) struct Socket {
    pub(crate) host: Host,
    pub(crate) local: SocketAddrV4,
    pub(crate) remote: Option<(Host, SocketAddrV4)>,
    pub(crate) state: State,
    pub(crate) received: VecDeque<u8>,
    /// Whether the peer has sent its last byte.
    pub(crate) has_ended: bool,
    pub(crate) is_shut_down: bool,
    pub(crate) error: Option<Errno>,
    /// The segments on their way, each with the time of its arrival.
    sent: VecDeque<(Duration, Segment)>,
    /// The bytes that it has sent, and that its peer has not read.
    pub(crate) unread_bytes: usize,
    /// Whether its last descriptor is gone. It remains until its segments have arrived.
    is_closed: bool,
}

pub(crate) enum State {
    New,
    /// With the connections that wait to be accepted, and the most of them.
    Listening(VecDeque<ObjectId>, usize),
    Connecting,
    /// With its peer, which may be gone.
    Connected(ObjectId),
    Broken,
}

pub(crate) enum Segment {
    Syn,
    Data(Vec<u8>),
    Fin,
}

impl Socket {
    pub(crate) const fn new(host: Host) -> Self {
        Self {
            host,
            local: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0),
            remote: None,
            state: State::New,
            received: VecDeque::new(),
            has_ended: false,
            is_shut_down: false,
            error: None,
            sent: VecDeque::new(),
            unread_bytes: 0,
            is_closed: false,
        }
    }

    /// The bytes that it can send now.
    pub(crate) const fn room(&self) -> usize {
        WINDOW_BYTES.saturating_sub(self.unread_bytes)
    }

    /// Its present events, as `epoll` names them.
    pub(crate) fn events(&self) -> i32 {
        let when = |condition: bool, events: i32| if condition { events } else { 0 };
        match &self.state {
            State::New | State::Connecting => 0,
            State::Listening(waiting, _) => when(!waiting.is_empty(), libc::EPOLLIN),
            State::Connected(_) => {
                when(!self.received.is_empty(), libc::EPOLLIN)
                    | when(self.has_ended, libc::EPOLLIN | libc::EPOLLRDHUP)
                    | when(self.room() > 0, libc::EPOLLOUT)
            }
            State::Broken => {
                let ended = libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLRDHUP | libc::EPOLLHUP;
                ended | when(self.error.is_some(), libc::EPOLLERR)
            }
        }
    }
}

impl Kernel {
    /// Replaces the faults of all links. Each has the host that sends, and the one that receives.
    pub fn set_link_faults(&mut self, faults: Vec<(Host, Host, LinkFault)>) {
        self.link_faults = faults;
    }

    /// Opens connections from a host without a process, which never sends or reads. They end with its
    /// [power](Self::cut_power) or with [`close_connections`](Self::close_connections).
    pub fn leak_connections(&mut self, from: Host, to: Host, port: u16, count: usize) {
        for _ in 0..count {
            let socket = self.add_socket(Socket::new(from));
            self.connect(socket, to, SocketAddrV4::new(to.address(), port));
        }
    }

    /// Closes all connections of a host without processes.
    pub fn close_connections(&mut self, host: Host) {
        let sockets = self.objects.sockets.iter().filter(|(_, socket)| socket.host == host);
        Vec::from_iter(sockets.map(|(&id, _)| id)).into_iter().for_each(|id| self.close_socket(id));
    }

    pub(crate) fn add_socket(&mut self, socket: Socket) -> ObjectId {
        let id = self.objects.new_id();
        self.objects.sockets.insert(id, socket);
        id
    }

    pub(crate) fn socket_mut(&mut self, id: ObjectId) -> &mut Socket {
        self.objects.sockets.get_mut(&id).expect("a socket in use exists")
    }

    pub(crate) fn free_port(&mut self, host: Host) -> u16 {
        let next = &mut self.host(host).next_port;
        *next = next.checked_add(1).unwrap_or(40_000);
        *next
    }

    pub(crate) fn connect(&mut self, id: ObjectId, to: Host, address: SocketAddrV4) {
        let host = self.socket_mut(id).host;
        let own = if address.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { host.address() };
        let local = SocketAddrV4::new(own, self.free_port(host));
        let socket = self.socket_mut(id);
        (socket.local, socket.remote, socket.state) = (local, Some((to, address)), State::Connecting);
        self.send_segment(id, Segment::Syn);
    }

    pub(crate) fn send_segment(&mut self, id: ObjectId, segment: Segment) {
        let Socket { host: from, remote, .. } = *self.socket_mut(id);
        let to = remote.map_or(from, |(host, _)| host);
        let mut arrival = self.now + if from == to { self.micros(5, 30) } else { self.micros(100, 600) };
        for fault in self.faults_of_link(from, to) {
            if let LinkFault::Slow(delay) = fault {
                arrival += delay;
            }
        }
        let sent = &mut self.socket_mut(id).sent;
        sent.push_back((arrival, segment));
        if sent.len() == 1 {
            self.timers.add(arrival, Timer::Transmit(id));
        }
    }

    pub(crate) fn close_socket(&mut self, id: ObjectId) {
        let Some(socket) = self.objects.sockets.get_mut(&id) else { return };
        socket.is_closed = true;
        if matches!(socket.state, State::Connected(_)) {
            self.send_segment(id, Segment::Fin);
        } else if let Some(Socket { state: State::Listening(waiting, _), .. }) =
            self.objects.sockets.remove(&id)
        {
            waiting.into_iter().for_each(|id| self.close_socket(id));
        }
    }

    /// Delivers the segments of a socket that are due.
    pub(crate) fn transmit(&mut self, id: ObjectId) {
        while let Some(socket) = self.objects.sockets.get(&id) {
            let Some((arrival, segment)) = socket.sent.front() else {
                self.objects.sockets.extract_if(id..=id, |_, socket| socket.is_closed).for_each(drop);
                return;
            };
            let (from, to) = (socket.host, socket.remote.map_or(socket.host, |(host, _)| host));
            let has = |from, to, fault| self.faults_of_link(from, to).any(|other| other == fault);
            let retry = match segment {
                _ if *arrival > self.now => Some(*arrival),
                Segment::Syn => {
                    let is_dropped = has(from, to, LinkFault::Cut)
                        || has(from, to, LinkFault::NoDial)
                        || has(to, from, LinkFault::Cut);
                    (is_dropped || !self.establish(id)).then(|| self.now + SYN_RETRANSMISSION)
                }
                _ if has(from, to, LinkFault::Cut) => Some(self.now + RETRANSMISSION),
                _ => None,
            };
            if let Some(at) = retry {
                self.timers.add(at, Timer::Transmit(id));
                return;
            }
            let (_, segment) = self.socket_mut(id).sent.pop_front().expect("it is due");
            self.deliver(id, segment);
        }
    }

    fn deliver(&mut self, id: ObjectId, segment: Segment) {
        let State::Connected(peer_id) = self.socket_mut(id).state else { return };
        match (self.objects.sockets.get_mut(&peer_id).filter(|peer| !peer.is_closed), segment) {
            (Some(peer), Segment::Data(bytes)) => peer.received.extend(bytes),
            (Some(peer), Segment::Fin) => peer.has_ended = true,
            (None, Segment::Data(_)) => return self.break_socket(id, Errno::ECONNRESET),
            (None, Segment::Fin) | (_, Segment::Syn) => return,
        }
        self.notify(peer_id);
    }

    /// Answers the request for a connection. Returns false if the backlog of the listener is full.
    fn establish(&mut self, id: ObjectId) -> bool {
        let Socket { host: from, local, remote, .. } = *self.socket_mut(id);
        let (to, address) = remote.expect("it has an address to connect to");
        let Some(listener) = self.listener(to, address) else {
            self.break_socket(id, Errno::ECONNREFUSED);
            return true;
        };
        if matches!(&self.socket_mut(listener).state, State::Listening(waiting, most) if waiting.len() > *most)
        {
            return false;
        }
        let state = State::Connected(id);
        let accepted =
            self.add_socket(Socket { local: address, remote: Some((from, local)), state, ..Socket::new(to) });
        if let State::Listening(waiting, _) = &mut self.socket_mut(listener).state {
            waiting.push_back(accepted);
        }
        self.socket_mut(id).state = State::Connected(accepted);
        self.notify(listener);
        self.notify(id);
        true
    }

    pub(crate) fn listener(&self, host: Host, address: SocketAddrV4) -> Option<ObjectId> {
        let serves = |socket: &Socket| {
            matches!(socket.state, State::Listening(..))
                && (socket.host, socket.local.port()) == (host, address.port())
                && (socket.local.ip().is_unspecified() || socket.local.ip() == address.ip())
        };
        self.objects.sockets.iter().find(|(_, socket)| serves(socket)).map(|(&id, _)| id)
    }

    fn break_socket(&mut self, id: ObjectId, error: Errno) {
        let socket = self.socket_mut(id);
        (socket.state, socket.error) = (State::Broken, Some(error));
        self.notify(id);
    }

    fn faults_of_link(&self, from: Host, to: Host) -> impl Iterator<Item = LinkFault> + use<'_> {
        self.link_faults.iter().filter(move |fault| (fault.0, fault.1) == (from, to)).map(|fault| fault.2)
    }
}

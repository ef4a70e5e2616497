//! Links that delay, break, lose what is in flight, and work in one direction only.
//!
//! Every node has a connection of its own to each other node: it carries its requests and brings their
//! replies. Within a connection messages keep their order; a new one may overtake what is left of the one
//! before it.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_protocol::NodeId;

/// The initiator and the acceptor of a connection.
pub(crate) type Pair = (NodeId, NodeId);

/// A unique connection id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ConnectionId(u64);

/// Which way a message goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Way {
    Request,
    Reply,
}

/// A connection, as its initiator sees it.
#[derive(Debug)]
struct Connection {
    id: ConnectionId,
    /// Arrival time of the last message in each direction, to preserve order.
    arrival: [u64; 2],
    /// Whether each direction has lost a message, and hence all later ones.
    lost: [bool; 2],
}

/// The established connections and the active network faults.
#[derive(Default, Debug)]
pub(crate) struct Network {
    connections: BTreeMap<Pair, Connection>,
    /// Until when the requests of a broken connection still arrive.
    lingering: BTreeMap<ConnectionId, u64>,
    /// Added latency by direction.
    pub(crate) slow: BTreeMap<Pair, u64>,
    /// Blocked directions.
    pub(crate) blocked: BTreeSet<Pair>,
    made: u64,
}

/// The fate of a message that is sent.
pub(crate) enum Fate {
    /// It arrives at this time.
    Arrives(u64),
    /// There is no connection.
    Unsent,
    /// It is lost. The first loss eventually breaks the connection.
    Lost { first: bool },
}

impl Network {
    pub(crate) fn is_connected(&self, pair: Pair) -> bool {
        self.connections.contains_key(&pair)
    }

    /// Whether a connection is established and has lost no message.
    pub(crate) fn is_sound(&self, pair: Pair) -> bool {
        self.connections.get(&pair).is_some_and(|connection| connection.lost == [false; 2])
    }

    pub(crate) fn connection(&self, pair: Pair) -> Option<ConnectionId> {
        self.connections.get(&pair).map(|connection| connection.id)
    }

    pub(crate) fn pairs(&self) -> Vec<Pair> {
        self.connections.keys().copied().collect()
    }

    /// Whether a connection can be made.
    pub(crate) fn permits(&self, (from, to): Pair) -> bool {
        !self.blocked.contains(&(from, to)) && !self.blocked.contains(&(to, from))
    }

    pub(crate) fn connect(&mut self, pair: Pair) {
        self.made += 1;
        let id = ConnectionId(self.made);
        self.connections.insert(pair, Connection { id, arrival: [0; 2], lost: [false; 2] });
    }

    /// Sends a message, to arrive at `arrival` or as soon afterwards as ordering permits.
    pub(crate) fn send(&mut self, pair: Pair, id: ConnectionId, way: Way, arrival: u64) -> Fate {
        let direction = match way {
            Way::Request => pair,
            Way::Reply => (pair.1, pair.0),
        };
        let blocked = self.blocked.contains(&direction);
        let Some(connection) = self.connections.get_mut(&pair).filter(|connection| connection.id == id)
        else {
            return Fate::Unsent;
        };
        let lost = &mut connection.lost[way as usize];
        if blocked || *lost {
            let first = !*lost;
            *lost = true;
            return Fate::Lost { first };
        }
        let last = &mut connection.arrival[way as usize];
        *last = arrival.max(*last + 1);
        Fate::Arrives(*last)
    }

    /// Breaks a connection: replies in flight are lost, and requests that would arrive after `until`.
    pub(crate) fn sever(&mut self, pair: Pair, until: u64) {
        if let Some(connection) = self.connections.remove(&pair) {
            self.lingering.insert(connection.id, until);
        }
    }

    /// Whether a message in flight is delivered now.
    pub(crate) fn delivers(&self, pair: Pair, id: ConnectionId, way: Way, now: u64) -> bool {
        let stands = self.connection(pair) == Some(id);
        stands || way == Way::Request && self.lingering.get(&id).is_some_and(|&until| now <= until)
    }
}

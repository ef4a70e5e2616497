//! Peer connections between replicas, for any kind of simulated server.

use quorumkv_driver::Payload;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::peer::PeerEnvelope;
use quorumkv_replica::{Input, Outgoing};

use super::{Cluster, ClusterEvent};
use crate::network::{ConnectionId, Fate, Pair, Way};

/// A scheduled connection event.
pub(crate) enum Wire<P> {
    Connect(Pair),
    Break(Pair, ConnectionId),
    Arrival { pair: Pair, id: ConnectionId, way: Way, envelope: PeerEnvelope<P> },
}

impl<W: Cluster> Wires for W {}

/// The peer connections of a cluster.
pub(crate) trait Wires: Cluster {
    fn wire_later(&mut self, delay: u64, wire: Wire<Payload<Self::Machine>>) {
        self.later(delay, ClusterEvent::Wire(wire));
    }

    fn wire(&mut self, wire: Wire<Payload<Self::Machine>>) {
        match wire {
            Wire::Connect(pair) => self.connect(pair),
            Wire::Break(pair, id) => {
                if self.network().connection(pair) == Some(id) {
                    self.sever(pair);
                }
            }
            Wire::Arrival { pair, id, way, envelope } => self.arrive(pair, id, way, envelope),
        }
    }

    /// Sends a request over the server's own connection, a reply over the one that its request came on.
    fn send(&mut self, from: NodeId, message: Outgoing<Payload<Self::Machine>>) {
        let Outgoing { to, mut envelope } = message;
        let (pair, id, way) = if envelope.body.is_reply() {
            let Some(requests) = self.requests(from) else { return };
            let Some((pair, id, original)) = requests.answer(envelope.correlation) else { return };
            envelope.correlation = original;
            (pair, id, Way::Reply)
        } else {
            let Some(id) = self.network().connection((from, to)) else { return };
            ((from, to), id, Way::Request)
        };
        let (now, delay) = (self.now(), self.rng().u64(50..2_000));
        match self.network().send(pair, id, way, now + delay) {
            Fate::Arrives(time) => self.wire_later(time - now, Wire::Arrival { pair, id, way, envelope }),
            Fate::Lost { first: true } => {
                let noticed = self.rng().u64(20_000..800_000);
                self.wire_later(noticed, Wire::Break(pair, id));
            }
            Fate::Lost { first: false } | Fate::Unsent => {}
        }
    }

    fn arrive(
        &mut self,
        pair: Pair,
        id: ConnectionId,
        way: Way,
        mut envelope: PeerEnvelope<Payload<Self::Machine>>,
    ) {
        let now = self.now();
        if !self.network().delivers(pair, id, way, now) {
            return;
        }
        let (from, to) = match way {
            Way::Request => pair,
            Way::Reply => (pair.1, pair.0),
        };
        let Some(requests) = self.requests(to) else { return };
        if way == Way::Request {
            envelope.correlation = requests.receive(pair, id, envelope.correlation);
        }
        self.receive(to, from, envelope);
    }

    fn connect(&mut self, pair: Pair) {
        let both_run = self.requests(pair.0).is_some() && self.requests(pair.1).is_some();
        if self.network().is_connected(pair) || !both_run {
            return;
        }
        if self.network().permits(pair) && self.can_dial(pair) {
            self.network().connect(pair);
            self.tell_replica(pair.0, Input::PeerUp(pair.1));
        } else {
            let again = self.rng().u64(10_000..100_000);
            self.wire_later(again, Wire::Connect(pair));
        }
    }

    /// Breaks a connection. Its initiator notices and reconnects.
    fn sever(&mut self, pair: Pair) {
        if !self.network().is_connected(pair) {
            return;
        }
        let linger = if self.rng().bool() { self.rng().u64(0..100_000) } else { 0 };
        let now = self.now();
        self.network().sever(pair, now + linger);
        self.tell_replica(pair.0, Input::PeerDown(pair.1));
        let again = self.rng().u64(1_000..100_000);
        self.wire_later(again, Wire::Connect(pair));
    }
}

//! The connections between the replicas of keepers.

use std::convert::Infallible;

use fastrand::Rng;
use quorumkv_keeper::core::txn::LoggedTxn;
use quorumkv_protocol::NodeId;
use quorumkv_replica as replica;

use super::world::{Event, World};
use crate::links::Requests;
use crate::network::Network;
use crate::wires::{Wire, Wires};

impl World {
    pub(super) fn is_busy(&self, id: NodeId) -> bool {
        self.busy.is_some_and(|(busy, until)| busy == id && self.now < until)
    }

    /// Ticks the replica of a server, or sends its keepalives if it is busy.
    pub(super) fn heartbeat(&mut self, id: NodeId) {
        if !self.is_busy(id) {
            return self.tell_replica(id, replica::Input::Tick);
        }
        for other in self.others(id) {
            self.tell_replica(other, replica::Input::PeerHeard(id));
        }
    }
}

impl Wires for World {
    type Payload = LoggedTxn;

    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn now(&self) -> u64 {
        self.now
    }

    fn later(&mut self, delay: u64, wire: Wire<LoggedTxn>) {
        self.schedule(delay, Event::Wire(wire));
    }

    fn requests(&mut self, id: NodeId) -> Option<&mut Requests> {
        self.server(id).process.as_mut().map(|process| &mut process.requests)
    }

    fn tell_replica(&mut self, id: NodeId, input: replica::Input<LoggedTxn, Infallible>) {
        let now = self.timestamp();
        if let Some(process) = &mut self.server(id).process {
            process.replica.handle(now, input);
            self.execute_effects(id);
        }
    }
}

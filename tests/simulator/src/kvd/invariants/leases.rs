//! No other node leads during a leader's lease: the lease never extends past the establishment of a later
//! epoch.

use std::collections::BTreeMap;
use std::ops::Bound;

use quorumkv_protocol::{Epoch, NodeId};
use quorumkv_replica::Timestamp;

use crate::kvd::node::{Node, Process};

/// The times on the clocks of all nodes when an epoch was established.
#[derive(Default)]
pub(super) struct Leases(BTreeMap<Epoch, BTreeMap<NodeId, Timestamp>>);

impl Leases {
    pub(super) fn established(&mut self, epoch: Epoch, now: u64, nodes: &BTreeMap<NodeId, Node>) {
        let clocks = nodes.iter().map(|(&id, node)| (id, node.clock.read(now)));
        self.0.insert(epoch, clocks.collect());
    }

    pub(super) fn observe(&self, id: NodeId, process: &Process) {
        let Some(lease) = process.replica.lease() else { return };
        let leads = process.replica.status().promise;
        for (later, clocks) in self.0.range((Bound::Excluded(leads), Bound::Unbounded)) {
            let established = clocks.get(&id).copied().unwrap_or(Timestamp::ZERO);
            assert!(
                lease <= established,
                "{id} leads {leads} and is certain of it at {lease:?}, and {later} was established at {established:?}"
            );
        }
    }
}

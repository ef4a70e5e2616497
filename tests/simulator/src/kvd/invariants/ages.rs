//! The age of a local read is never understated: a state has every entry that was committed before the time that
//! its node reports as confirmed.

use std::collections::{BTreeMap, VecDeque};

use quorumkv_protocol::{LogIndex, NodeId};
use quorumkv_replica::Timestamp;

use crate::kvd::node::{Node, Process};

/// The commits that each node has not confirmed yet, with their times on its own clock.
#[derive(Default)]
pub(crate) struct Ages {
    committed: LogIndex,
    unconfirmed: BTreeMap<NodeId, VecDeque<(Timestamp, LogIndex)>>,
}

impl Ages {
    pub(crate) fn committed(&mut self, index: LogIndex, now: u64, nodes: &BTreeMap<NodeId, Node>) {
        if index <= self.committed {
            return;
        }
        self.committed = index;
        for (&id, node) in nodes.iter().filter(|(_, node)| !node.gone) {
            self.unconfirmed.entry(id).or_default().push_back((node.clock.read(now), index));
        }
    }

    pub(super) fn observe(&mut self, id: NodeId, process: &Process) {
        let (Some(confirmed), Some(commits)) =
            (process.replica.confirmed_at(), self.unconfirmed.get_mut(&id))
        else {
            return;
        };
        let applied = process.store.borrow().applied.index;
        while let Some((at, index)) = commits.pop_front_if(|(at, _)| *at < confirmed) {
            assert!(index <= applied, "{id} is up to date at {confirmed:?} without index {index} of {at:?}");
        }
    }
}

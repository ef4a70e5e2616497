//! Progress is monotonic. A node's commit index does not decrease while it runs. The accepted epoch of its
//! durable log does not decrease, even across crashes, unless it has promised a higher one
//! (docs/design/writes.md#replication), or starts from a state that is ahead of that log
//! (docs/decisions/0003-state-ahead-of-log.md).

use std::collections::BTreeMap;

use quorumkv_protocol::{Epoch, LogIndex, NodeId};

use crate::kvd::node::Node;

/// The high-water marks of each node.
#[derive(Default)]
pub(crate) struct Progress {
    committed: BTreeMap<NodeId, LogIndex>,
    applied: BTreeMap<NodeId, LogIndex>,
    accepted: BTreeMap<NodeId, Epoch>,
}

impl Progress {
    /// A node has started, and has lost its volatile commit index.
    pub(super) fn started(&mut self, id: NodeId, node: &Node) {
        self.committed.remove(&id);
        let saved = node.saved.applied.index;
        let before = self.applied.insert(id, saved).unwrap_or(LogIndex::ZERO);
        assert!(saved >= before, "the saved state of {id} went back from {before} to {saved}");
        self.check_accepted(id, node);
    }

    /// The reset drops only entries that conflict with a committed one. The promise to the leader that sent
    /// that one may have been lost in the crash.
    pub(super) fn log_reset(&mut self, id: NodeId) {
        self.accepted.remove(&id);
    }

    pub(super) fn observe(&mut self, id: NodeId, committed: LogIndex, node: &Node) {
        let before = self.committed.insert(id, committed).unwrap_or(LogIndex::ZERO);
        assert!(committed >= before, "what {id} knows to be committed fell from {before} to {committed}");
        self.check_accepted(id, node);
    }

    fn check_accepted(&mut self, id: NodeId, node: &Node) {
        let log = &node.disk.synced;
        let accepted = log.last().epoch;
        let before = self.accepted.insert(id, accepted).unwrap_or(Epoch::ZERO);
        let is_replaced = log.promise > before;
        assert!(
            accepted >= before || is_replaced,
            "the accepted epoch of {id} fell from {before} to {accepted}, and it promised {}",
            log.promise
        );
    }
}

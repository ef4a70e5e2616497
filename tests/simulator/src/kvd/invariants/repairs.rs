//! Repair of a damaged state makes progress: it does not restart indefinitely under one leader
//! (docs/design/recovery.md#damage).

use std::collections::BTreeMap;

use quorumkv_protocol::{Epoch, NodeId};

/// Maximum number of attempts per epoch. A repair restarts if its staged snapshot has become stale.
const MAX_ATTEMPTS: u32 = 5;

/// For each node, the epoch of its last repair and the number of attempts in it.
#[derive(Default)]
pub(super) struct Repairs(BTreeMap<NodeId, (Epoch, u32)>);

impl Repairs {
    /// A damaged node starts to fetch a snapshot from the leader of this epoch.
    pub(super) fn began(&mut self, id: NodeId, epoch: Epoch) {
        let (last, times) = self.0.entry(id).or_insert((epoch, 0));
        if *last != epoch {
            (*last, *times) = (epoch, 0);
        }
        *times += 1;
        assert!(*times <= MAX_ATTEMPTS, "{id} has begun {times} repairs in {epoch}");
    }

    /// A node has restarted, left its epoch, or completed its repair.
    pub(super) fn over(&mut self, id: NodeId) {
        self.0.remove(&id);
    }
}

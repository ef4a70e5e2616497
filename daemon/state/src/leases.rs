//! The leases of the applied state, in memory.

use std::collections::BTreeMap;

use quorumkv_protocol::LeaseId;
use quorumkv_protocol::lease::{Lease, LeasePhase};

/// All leases. Most are fresh, and take some 30 bytes each.
#[derive(Default, Debug)]
pub(crate) struct LeaseTable {
    ttls_ms: BTreeMap<LeaseId, u64>,
    /// The phases of the leases that are not fresh.
    phases: BTreeMap<LeaseId, LeasePhase>,
}

impl LeaseTable {
    pub(crate) fn put(&mut self, Lease { id, ttl_ms, phase }: Lease) {
        self.ttls_ms.insert(id, ttl_ms);
        match phase {
            LeasePhase::Fresh => self.phases.remove(&id),
            LeasePhase::Checkpointed { .. } | LeasePhase::Ending => self.phases.insert(id, phase),
        };
    }

    pub(crate) fn remove(&mut self, id: LeaseId) {
        self.ttls_ms.remove(&id);
        self.phases.remove(&id);
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<Lease> {
        self.ttls_ms.get(&id).map(|&ttl_ms| self.lease(id, ttl_ms))
    }

    /// The leases in the order of their ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Lease> {
        self.ttls_ms.iter().map(|(&id, &ttl_ms)| self.lease(id, ttl_ms))
    }

    pub(crate) fn count(&self) -> usize {
        self.ttls_ms.len()
    }

    fn lease(&self, id: LeaseId, ttl_ms: u64) -> Lease {
        Lease { id, ttl_ms, phase: self.phases.get(&id).copied().unwrap_or(LeasePhase::Fresh) }
    }
}

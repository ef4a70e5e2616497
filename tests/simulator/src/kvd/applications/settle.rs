//! What a healed cluster must do on its own once the applications have stopped: expire all leases, although
//! leaders change more often than a lease lasts, and compact the history to its retention.

use quorumkv_replica::Input;

use crate::kvd::world::World;

/// How long each leader stays, in microseconds: several checkpoints of leases, and less than the longest TTL.
const TENURE: u64 = 1_200_000;

/// Each leader takes at least one interval of checkpoints off every lease.
const MAX_TAKEOVERS: u32 = 15;

/// The time for a due compaction to be considered and committed, in microseconds.
const COMPACTION: u64 = 1_000_000;

/// Longer retention periods are not waited for, in milliseconds.
const MAX_KEEP_MS: u64 = 2_000;

impl World {
    pub(crate) fn settle_applications(&mut self) {
        self.run_until(self.now.max(self.applications.disturbed_until));
        let mut leader = self.recover(Self::is_quiescent);
        for takeovers in 0.. {
            let Some(lease) = self.invariants.serial.any_lease() else { break };
            assert!(takeovers < MAX_TAKEOVERS, "lease {lease} is not renewed, and does not end");
            self.run_until(self.now + TENURE);
            self.input(leader, Input::StepDown);
            self.elect_a_voter();
            leader = self.recover(Self::is_quiescent);
        }
        // A takeover, as after the repair of a damaged leader, may delay the compaction. So may a request that
        // was delayed in the network.
        let disturbances = |world: &Self| (world.summary.epochs, world.invariants.retention.last_change());
        while let Some(retention) = self.invariants.serial.settings().history {
            let (has_aged, before) = (retention.keep_ms <= MAX_KEEP_MS, disturbances(self));
            self.run_until(self.now + COMPACTION + if has_aged { retention.keep_ms * 1_100 } else { 0 });
            self.recover(Self::is_quiescent);
            if disturbances(self) == before {
                return self.invariants.retention.check_settled(retention, has_aged);
            }
        }
    }
}

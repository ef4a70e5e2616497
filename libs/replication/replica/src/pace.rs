//! Judges a leader by the progress of its writes (docs/design/elections.md#a-sick-node).
//!
//! Each [stage](Stall) of a write has a position. The leader is stalled if one stands still for longer than the
//! [patience](crate::Settings::patience), and several times as long as a quorum of the other voters needs. So the
//! cause does not matter, and neither slow disks nor a large entry count if they delay the others as much.
//!
//! This affects liveness only.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;

use crate::core::Core;
use crate::machine::Machine;
use crate::progress::Progress;
use crate::stage::Stall;
use crate::stall::StallTimer;

/// A node may take this many times as long as the others, beyond the patience.
pub(crate) const TOLERATED_RATIO: u32 = 3;

/// The progress of a leader, beside that of the others.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    stages: [Comparison; 3],
}

impl Pace {
    /// Returns the stage that is overdue, and for how long it has stood still. Its time then begins anew. The
    /// `allowance` is for disks that are known to be slow.
    pub(crate) fn tick<M: Machine>(
        &mut self,
        core: &Core<M>,
        peers: &BTreeMap<NodeId, Progress>,
        allowance: Duration,
    ) -> Option<(Stall, Duration)> {
        let (configuration, patience) = (core.configuration(), core.settings.patience);
        let mut overdue = None;
        for (stage, comparison) in [Stall::Log, Stall::State, Stall::Reads].into_iter().zip(&mut self.stages)
        {
            let (is_due, goal) = match stage {
                Stall::Log => (core.log.durable() < core.log.last(), core.log.last()),
                Stall::State => (core.applied < core.committed, core.committed),
                Stall::Reads => (core.loading.is_some(), core.committed),
            };
            let have_reached = |target| {
                let has_reached = |peer: &Progress| {
                    let position = if stage == Stall::Log { peer.matched } else { peer.applied };
                    position.get() >= target && peer.silence(core.now) < patience
                };
                configuration.is_quorum(|voter| peers.get(&voter).is_some_and(has_reached))
            };
            comparison.own.tick(core.now, stage.position(core).filter(|_| is_due), &core.settings);
            comparison.follow_others(goal.get(), have_reached);
            let others = mutant!(LeaderJudgedAlone => Duration::ZERO, else comparison.others);
            let waited = comparison.own.elapsed();
            // Their time may have been an outage, which says nothing about the work.
            let tolerated = (others * TOLERATED_RATIO).min(others + core.settings.sync_stall);
            if waited >= patience.saturating_add(tolerated + allowance) {
                *comparison = Comparison::default();
                overdue = overdue.or(Some((stage, waited)));
            }
        }
        mutant!(StalledLeaderStays => None, else overdue)
    }
}

/// How long one stage has stood still here, and how long it has taken the others meanwhile.
#[derive(Debug, Default)]
struct Comparison {
    own: StallTimer,
    /// The position that the others have to reach next, and the time of `own` at which it was set.
    target: (u64, Duration),
    /// The longest time that they have taken for a target, or are taking.
    others: Duration,
}

impl Comparison {
    /// The target moves on to the `goal`, since the others may only be ahead, and about to wait as long.
    fn follow_others(&mut self, goal: u64, have_reached: impl FnOnce(u64) -> bool) {
        let (waited, (target, since)) = (self.own.elapsed(), self.target);
        self.others = if waited.is_zero() { waited } else { self.others.max(waited.saturating_sub(since)) };
        if waited.is_zero() || have_reached(target) {
            self.target = (goal, waited);
        }
    }
}

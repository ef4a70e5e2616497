//! Gives the leader's machine a turn for the work that no write causes: lease requests, expiries, compactions
//! and upgrades.

use crate::core::Core;
use crate::effects::Damage;
use crate::leader::Leader;
use crate::machine::{LeaderTurn, Machine};

/// The most entries that can wait which one turn logs. Many leases may expire at once, and writes and heartbeats
/// must not wait for all of them.
const MAX_ENTRIES_PER_TURN: usize = 256;

impl Leader {
    pub(crate) fn drive_machine<M: Machine>(&mut self, core: &mut Core<M>) {
        if !self.is_established() || core.removed.is_some() {
            return;
        }
        let (confirmed, is_disk_full) = (self.lease(core), self.is_out_of_space(core));
        for logged in 0.. {
            let mut turn = LeaderTurn {
                now: core.now,
                confirmed,
                requests_taken: core.requests_taken,
                committed: core.committed,
                has_capacity: logged < MAX_ENTRIES_PER_TURN && !core.is_full(),
                is_disk_full,
                can_upgrade: core.can_upgrade(),
                settings: &core.settings,
                replies: &mut core.out.effects.replies,
                unconfirmed: None,
            };
            match core.machine.lead(&core.log, &mut turn) {
                Ok(Some(payload)) => {
                    let entry = core.next_entry(payload);
                    core.append_own(entry);
                }
                Ok(None) => {
                    // Only one extra round is in flight, and all requests that arrive meanwhile share the next.
                    let last_round = self.rounds.last_sent();
                    if turn.unconfirmed.is_some_and(|at| at > last_round) && confirmed >= last_round {
                        self.send_heartbeats(core);
                    }
                    return;
                }
                Err(_) => return core.integrity.found(Damage::Unreadable),
            }
        }
    }
}

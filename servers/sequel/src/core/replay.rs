//! Decides when a server has caught up, and may serve clients.
//!
//! The server orders a barrier. Once it has executed that, it has everything that was ordered before, but
//! lacks what was ordered meanwhile. All servers wait for the outcomes and votes of a write's sender, so a
//! server that took writes with a long backlog would stall them. It therefore repeats a slow barrier.

use quorumkv_mutants::mutant;

/// A barrier that takes no longer leaves a negligible backlog, in microseconds.
const PROMPT: i64 = 500_000;

#[derive(Debug, Default)]
pub(super) struct Replay {
    /// When the barrier in flight was ordered.
    ordered_at: Option<i64>,
    /// How long the previous barrier of this replay took.
    previous: Option<i64>,
}

impl Replay {
    /// Returns whether a barrier has to be ordered now, because none is in flight.
    pub(super) const fn begin_barrier(&mut self, now: i64) -> bool {
        let is_due = self.ordered_at.is_none();
        if is_due {
            self.ordered_at = Some(now);
        }
        is_due
    }

    /// Handles the answer to the barrier. Returns whether the server has caught up.
    pub(super) fn end_barrier(&mut self, now: i64, is_executed: bool) -> bool {
        let took = self.ordered_at.take().filter(|_| is_executed).map(|ordered_at| now - ordered_at);
        let previous = self.previous.take();
        let Some(took) = took else { return false };
        // With a distant ZooKeeper, or at the limit of its throughput, a server would otherwise never serve.
        let gains_nothing = previous.is_some_and(|previous| took >= previous);
        let has_caught_up = mutant!(ServesWithBacklog => true, else took <= PROMPT) || gains_nothing;
        self.previous = (!has_caught_up).then_some(took);
        has_caught_up
    }

    /// All servers wait for the same turn, so this one is not behind them.
    pub(super) fn excuse(&mut self, now: i64) {
        self.ordered_at = self.ordered_at.map(|_| now);
        self.restart();
    }

    /// After an outage, a slower barrier does not show that the server has stopped gaining on the others.
    pub(super) fn restart(&mut self) {
        self.previous = mutant!(OutageEndsReplay => self.previous, else None);
    }
}

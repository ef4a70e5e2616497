//! Notices that the links of an ensemble's leader have become slow (docs/design/peers.md#generations).
//!
//! The followers keep hearing such a leader, but an election through it takes many of its round trips. The ensemble's
//! messages are small and wait for no disk, so late answers have no other cause here.

use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_replica::Timestamp;

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Whether a quorum has answered this leader in time. If it never has, the links of all may be as slow.
    was_prompt: bool,
    since: Option<Timestamp>,
}

impl Lag {
    /// Whether the leader should step down, because its lease has been older than `limit` for as long again.
    pub(super) fn tick(&mut self, lease: Option<Timestamp>, now: Timestamp, limit: Duration) -> bool {
        let Some(lease) = lease else {
            *self = Self::default();
            return false;
        };
        if now.since(lease) <= limit {
            *self = Self { was_prompt: true, since: None };
        }
        let has_lasted = now.since(lease) > limit && now.since(*self.since.get_or_insert(now)) >= limit;
        mutant!(SlowKeeperLeads => false, else self.was_prompt && has_lasted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a leader steps down whose lease has these ages in milliseconds, 100 ms apart.
    fn steps_down(ages: &[u64]) -> bool {
        let (mut lag, at) = (Lag::default(), |ms: u64| Timestamp::from_micros(ms * 1000));
        (100..).zip(ages).any(|(tick, age)| {
            lag.tick(Some(at(tick * 100 - age)), at(tick * 100), Duration::from_millis(200))
        })
    }

    #[test]
    fn only_a_leader_whose_answers_have_become_late_and_stay_so_steps_down() {
        assert!(steps_down(&[1, 300, 300, 300]));
        assert!(!steps_down(&[1, 300, 400, 1, 300, 400, 1]), "the answers were delayed twice");
        assert!(!steps_down(&[300; 9]), "it was elected over slow links");
    }

    #[cfg(debug_assertions)]
    #[test]
    fn the_deliberate_bug_is_detected() {
        quorumkv_mutants::switch_for_this_thread(Some(quorumkv_mutants::Mutant::SlowKeeperLeads));
        assert!(!steps_down(&[1, 300, 300, 300]));
    }
}

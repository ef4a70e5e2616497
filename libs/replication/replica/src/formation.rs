//! Keeps a cluster that begins with one voter from serving until its writes reach enough disks
//! (docs/design/recovery.md#a-cluster-that-begins-on-one-disk).

use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Change, Configuration};

use crate::time::Timestamp;

/// How long enough voters wait for the remaining ones, without which the loss of one disk ends the quorum.
const GRACE: Duration = Duration::from_secs(10);

/// A cluster on its way from one voter to the size that its operator has asked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Formation {
    enough_since: Option<Timestamp>,
}

impl Formation {
    /// Whether the cluster may serve with these committed members, if it is to have `size` voters.
    pub fn is_complete(&mut self, members: &Configuration, size: usize, now: Timestamp) -> bool {
        mutant!(SoleVoterServes => return true);
        let is_enough = members.quorum() > size / 2;
        self.enough_since = is_enough.then(|| self.enough_since.unwrap_or(now));
        members.voters.len() >= size || self.enough_since.is_some_and(|since| now.since(since) >= GRACE)
    }

    /// Keeps the first voter the only one until enough learners are ready. Too few voters could elect another leader,
    /// which would not know that it has to wait.
    pub fn hold_promotions(
        changes: &mut Vec<Change>,
        members: &Configuration,
        size: usize,
        is_ready: impl Fn(NodeId) -> bool,
    ) {
        let ready =
            changes.iter().filter(|it| matches!(it, Change::Promote(node) if is_ready(*node))).count();
        let voters = members.voters.len() + ready;
        if voters / 2 < size / 2 {
            changes.retain(|change| !matches!(change, Change::Promote(_)));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::membership::Member;

    use super::*;

    #[test]
    fn all_voters_serve_at_once_and_a_majority_of_disks_after_a_while() {
        let serves = |voters: u64, size| {
            let member = |node| Member { node: NodeId::new(node), address: format!("h{node}:1") };
            let (members, mut formation) =
                (Configuration::first((1..=voters).map(member).collect()), Formation::default());
            [Duration::ZERO, GRACE]
                .map(|after| formation.is_complete(&members, size, Timestamp::ZERO + after))
        };
        assert_eq!([serves(1, 1), serves(3, 3), serves(1, 0)], [[true; 2]; 3]);
        assert_eq!([serves(2, 3), serves(4, 5)], [[false, true]; 2]);
        assert_eq!([serves(1, 2), serves(1, 3), serves(3, 5)], [[false; 2]; 3]);
    }

    #[test]
    fn nobody_is_promoted_before_enough_can_be() {
        let promotes = |ready: u64, size| {
            let members = Configuration::first(vec![Member { node: NodeId::new(0), address: String::new() }]);
            let mut changes = (1..5).map(|node| Change::Promote(NodeId::new(node))).collect();
            Formation::hold_promotions(&mut changes, &members, size, |node| node.get() <= ready);
            !changes.is_empty()
        };
        assert_eq!(
            [promotes(1, 2), promotes(1, 3), promotes(3, 5), promotes(2, 5)],
            [true, true, true, false]
        );
    }
}

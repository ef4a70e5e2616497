//! Plans the membership changes from the current members to a target, one change at a time.
//!
//! Any leader can take the next step, since it depends only on the members. Missing servers are added first,
//! then unwanted ones are removed, and the leader itself last. So aborting halfway never costs a voter.

use std::collections::BTreeMap;

use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Change, Configuration, Member};

/// The members that a cluster should have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetMembers {
    /// The peer address of each server, by slot.
    pub servers: BTreeMap<u8, String>,
    /// Whether all other members are to be removed. Otherwise voters stay.
    pub is_exact: bool,
}

impl TargetMembers {
    /// The position of the slot in a node id: its highest byte. The bits below it are random.
    pub const SLOT_SHIFT: u32 = 56;

    /// The slot in a node id; 0 if the id was generated without one.
    #[must_use]
    pub const fn slot_in(node: NodeId) -> u8 {
        (node.get() >> Self::SLOT_SHIFT) as u8
    }

    /// The slot of a member. A server that started standalone has none in its id, and is matched by its
    /// address.
    #[must_use]
    pub fn slot_of(&self, member: &Member) -> Option<u8> {
        match Self::slot_in(member.node) {
            0 => self.servers.iter().find(|(_, at)| **at == member.address).map(|(&server, _)| server),
            slot => Some(slot),
        }
    }

    /// Whether a member is one of the target servers.
    #[must_use]
    pub fn includes(&self, member: &Member) -> bool {
        self.slot_of(member).is_some_and(|number| self.servers.contains_key(&number))
    }

    fn has_voter(&self, members: &Configuration, server: u8) -> bool {
        members.voters.iter().any(|voter| self.slot_of(voter) == Some(server))
    }

    /// The target servers that are not voters yet.
    pub fn missing(&self, members: &Configuration) -> impl Iterator<Item = u8> {
        self.servers.keys().copied().filter(|&server| !self.has_voter(members, server))
    }

    /// Whether a target server is still a learner.
    #[must_use]
    pub fn is_catching_up(&self, members: &Configuration) -> bool {
        members.learners.iter().any(|learner| self.includes(learner))
    }

    /// Whether all target servers are voters at their addresses, and no voter remains to be removed. An
    /// operator may then shut down the others at once, so not even the leader may still count towards a
    /// quorum. Nor may an unwanted learner be replacing a voter, since the replica would promote it.
    #[must_use]
    pub fn is_reached(&self, members: &Configuration) -> bool {
        self.is_reached_except(members, None)
    }

    /// Like [`Self::is_reached`], but `last` may remain to be removed.
    #[must_use]
    pub fn is_reached_except(&self, members: &Configuration, last: Option<NodeId>) -> bool {
        let is_voter = |(server, at): (&u8, &String)| {
            members.voters.iter().any(|voter| self.slot_of(voter) == Some(*server) && voter.address == *at)
        };
        self.servers.iter().all(is_voter)
            && self.leaving(members).all(|voter| Some(voter.node) == last)
            && !members.replacements.iter().any(|replacement| members.is_voter(replacement.new))
            && mutant!(UnwantedReplacementStays => true, else !self.has_unwanted_replacement(members))
    }

    fn has_unwanted_replacement(&self, members: &Configuration) -> bool {
        let mut incoming =
            members.replacements.iter().filter_map(|replacement| members.member(replacement.new));
        self.is_exact && incoming.any(|member| !self.includes(member))
    }

    fn leaving<'a>(&self, members: &'a Configuration) -> impl Iterator<Item = &'a Member> {
        members.voters.iter().filter(|voter| self.is_exact && !self.includes(voter))
    }

    /// The changes that the leader `me` can propose now. They are applied one at a time, and some are refused
    /// until a server has caught up.
    #[must_use]
    pub fn steps(&self, members: &Configuration, me: NodeId) -> Vec<Change> {
        let replaces = |node: NodeId| members.replacements.iter().any(|replacement| replacement.new == node);
        let of_learner = |learner: &Member| match self.includes(learner) {
            true => Some(Change::Promote(learner.node)),
            false => self.is_exact.then_some(Change::Remove(learner.node)),
        };
        // Removing an unwanted replacement first allows its voter to be removed.
        let learners =
            members.learners.iter().filter(|learner| !replaces(learner.node) || !self.includes(learner));
        let mut steps: Vec<Change> = learners.filter_map(of_learner).collect();
        let has_all_voters =
            mutant!(LeavesBeforeOthersCome => true, else self.missing(members).next().is_none());
        if steps.is_empty() && members.replacements.is_empty() && has_all_voters {
            let mut leaving: Vec<NodeId> = self.leaving(members).map(|voter| voter.node).collect();
            leaving.sort_by_key(|&node| node == me);
            steps.extend(leaving.into_iter().map(Change::Remove));
        }
        steps
    }

    /// The change, if any, for a server with this slot and id that was discovered at its target address.
    #[must_use]
    pub fn change_for(&self, members: &Configuration, server: u8, node: NodeId) -> Option<Change> {
        let address = self.servers.get(&server)?;
        if let Some(known) = members.member(node) {
            return (known.address != *address).then(|| Change::relocate(node, address));
        }
        let new = Member { node, address: address.clone() };
        // It has lost its disk, and with it its promises and votes, so it rejoins under a new id.
        let all = || members.voters.iter().chain(&members.learners);
        let before = all().find(|member| self.slot_of(member) == Some(server));
        // Or it has taken over the address of a server that is no longer listed.
        let displaced = || all().find(|member| member.address == *address && !self.includes(member));
        Some(match before.or_else(displaced) {
            Some(old) => Change::Replace { old: old.node, new },
            None => Change::AddLearner(new),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::membership::Replacement;

    use super::*;

    /// The id of a server in this slot.
    fn node(server: u64, random: u64) -> NodeId {
        NodeId::new((server << 56) | random)
    }

    fn member(server: u64, random: u64) -> Member {
        Member { node: node(server, random), address: format!("h{server}:1") }
    }

    fn target(servers: &[u8], is_exact: bool) -> TargetMembers {
        TargetMembers {
            servers: servers.iter().map(|&server| (server, format!("h{server}:1"))).collect(),
            is_exact,
        }
    }

    /// Applies a change.
    fn apply(members: &mut Configuration, change: Change) {
        let take = |from: &mut Vec<Member>, node| {
            let place = from.iter().position(|member| member.node == node)?;
            Some(from.remove(place))
        };
        match change {
            Change::AddLearner(new) => members.learners.push(new),
            Change::Promote(node) => members.voters.extend(take(&mut members.learners, node)),
            Change::Remove(node) => {
                take(&mut members.learners, node).or_else(|| take(&mut members.voters, node));
                members.replacements.retain(|replacement| replacement.new != node);
            }
            Change::Replace { old, new } if old == new.node => {
                let all = members.voters.iter_mut().chain(&mut members.learners);
                all.filter(|member| member.node == old)
                    .for_each(|member| member.address.clone_from(&new.address));
            }
            Change::Replace { old, new } => {
                take(&mut members.voters, old);
                members.voters.push(new);
            }
        }
    }

    /// Takes all steps. The servers run at their addresses, with 7 as the random part of new ids.
    fn settle(target: &TargetMembers, members: &mut Configuration, me: NodeId) -> Vec<String> {
        let mut log = Vec::new();
        while log.len() < 20 {
            let discovered = |server: &u8| {
                let is = |member: &&Member| target.slot_of(member) == Some(*server);
                let node =
                    members.members().find(is).map_or(node(u64::from(*server), 7), |member| member.node);
                target.change_for(members, *server, node)
            };
            let change = target.steps(members, me).into_iter().next();
            let Some(change) = change.or_else(|| target.servers.keys().find_map(discovered)) else { break };
            log.push(match &change {
                Change::AddLearner(new) => format!("add {}", new.address),
                Change::Promote(node) => format!("promote {}", TargetMembers::slot_in(*node)),
                Change::Remove(node) => format!("remove {}", TargetMembers::slot_in(*node)),
                Change::Replace { new, .. } => format!("move {}", new.address),
            });
            apply(members, change);
        }
        log
    }

    #[test]
    fn a_standalone_server_becomes_one_of_three() {
        let alone = NodeId::new(5);
        let mut members =
            Configuration::first(vec![Member { node: alone, address: "localhost:0".to_owned() }]);
        let target = target(&[1, 2, 3], false);
        // It knows its own slot.
        let moves = target.change_for(&members, 1, alone).expect("it has an address now");
        apply(&mut members, moves);
        let log = settle(&target, &mut members, alone);
        assert_eq!(log, ["add h2:1", "promote 2", "add h3:1", "promote 3"]);
        assert!(target.is_reached(&members) && members.voters.len() == 3);
    }

    #[test]
    fn unwanted_servers_are_removed_last_and_the_leader_after_them() {
        let mut members = Configuration::first((1..=3).map(|server| member(server, 1)).collect());
        let log = settle(&target(&[3, 4], false), &mut members.clone(), node(1, 1));
        assert_eq!(log, ["add h4:1", "promote 4"], "a list that is not exact removes nobody");
        let exact = target(&[3, 4], true);
        assert!(!exact.is_reached(&members));
        let log = settle(&exact, &mut members, node(1, 1));
        assert_eq!(log, ["add h4:1", "promote 4", "remove 2", "remove 1"]);
        assert!(exact.is_reached(&members) && exact.steps(&members, node(3, 1)).is_empty());
    }

    #[test]
    fn a_lost_disk_is_distinguished_from_a_move() {
        let members = Configuration::first((1..=3).map(|server| member(server, 1)).collect());
        let mut target = target(&[1, 2, 3], true);
        assert_eq!(target.change_for(&members, 2, node(2, 1)), None);
        let successor = Change::Replace { old: node(2, 1), new: member(2, 9) };
        assert_eq!(target.change_for(&members, 2, node(2, 9)), Some(successor));
        target.servers.insert(2, "new:1".to_owned());
        assert_eq!(target.change_for(&members, 2, node(2, 1)), Some(Change::relocate(node(2, 1), "new:1")));
        assert!(!target.is_reached(&members));
    }

    #[test]
    fn a_new_server_at_the_address_of_an_unlisted_voter_replaces_it() {
        let members = Configuration::first((1..=3).map(|server| member(server, 1)).collect());
        let mut target = target(&[1, 2], false);
        target.servers.insert(4, "h3:1".to_owned());
        let new = Member { node: node(4, 9), address: "h3:1".to_owned() };
        assert_eq!(target.change_for(&members, 4, new.node), Some(Change::Replace { old: node(3, 1), new }));
    }

    #[test]
    fn a_replacement_in_progress_is_left_alone() {
        let mut members = Configuration::first((1..=3).map(|server| member(server, 1)).collect());
        members.learners = vec![member(3, 9)];
        members.replacements = vec![Replacement { old: node(3, 1), new: node(3, 9) }];
        assert_eq!(target(&[1, 2, 3], true).steps(&members, node(1, 1)), []);
        // If that server is unwanted, both are removed: first the replacement, which may never arrive.
        let log = settle(&target(&[1, 2], true), &mut members, node(1, 1));
        assert_eq!(log, ["remove 3", "remove 3"]);
    }
}

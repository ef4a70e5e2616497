//! The target voters and observers of an ensemble. An observer is a learner that is never promoted.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_mutants::mutant;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Change, Configuration, Member};
use quorumkv_replica::TargetMembers;

use super::Servers;

/// [`TargetMembers`] for a list that can have observers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Roster {
    /// The peer address of each server, by slot.
    pub servers: BTreeMap<u8, String>,
    /// Whether all other members are to be removed.
    pub is_exact: bool,
    observers: BTreeSet<u8>,
}

impl Roster {
    /// The roster of a server list.
    #[must_use]
    pub fn new(servers: &Servers, is_exact: bool) -> Self {
        Self { servers: servers.addresses(), is_exact, observers: servers.observers() }
    }

    /// The slot of a member, if known.
    #[must_use]
    pub fn slot_of(&self, member: &Member) -> Option<u8> {
        self.all().slot_of(member)
    }

    /// Whether the list has this member.
    #[must_use]
    pub fn includes(&self, member: &Member) -> bool {
        self.all().includes(member)
    }

    /// The listed observers that are voters, or replace one. They remain voters, because a voter cannot be
    /// demoted, only removed.
    #[must_use]
    pub fn voting_observers(&self, members: &Configuration) -> BTreeSet<u8> {
        let successors =
            members.replacements.iter().filter_map(|replacement| members.member(replacement.new));
        let voters = members.voters.iter().chain(successors).filter_map(|voter| self.slot_of(voter));
        voters.filter(|slot| self.observers.contains(slot)).collect()
    }

    /// The servers that are not members in their roles yet.
    #[must_use]
    pub fn missing(&self, members: &Configuration) -> Vec<u8> {
        let (voters, others) = self.without_observers(members);
        voters.missing(&others).chain(self.missing_observers(members)).collect()
    }

    /// See [`TargetMembers::is_catching_up`].
    #[must_use]
    pub fn is_catching_up(&self, members: &Configuration) -> bool {
        let (voters, others) = self.without_observers(members);
        voters.is_catching_up(&others)
    }

    /// See [`TargetMembers::is_reached`].
    #[must_use]
    pub fn is_reached(&self, members: &Configuration) -> bool {
        self.is_reached_except(members, None)
    }

    /// See [`TargetMembers::is_reached_except`].
    #[must_use]
    pub fn is_reached_except(&self, members: &Configuration, last: Option<NodeId>) -> bool {
        let (voters, others) = self.without_observers(members);
        voters.is_reached_except(&others, last) && self.missing_observers(members).is_empty()
    }

    /// See [`TargetMembers::steps`].
    #[must_use]
    pub fn steps(&self, members: &Configuration, me: NodeId) -> Vec<Change> {
        mutant!(ObserverPromoted => return self.all().steps(members, me));
        let (voters, others) = self.without_observers(members);
        voters.steps(&others, me)
    }

    /// See [`TargetMembers::change_for`].
    #[must_use]
    pub fn change_for(&self, members: &Configuration, server: u8, node: NodeId) -> Option<Change> {
        // An observer must not inherit the vote of an unlisted server whose address it has.
        let gives_vote =
            |change: &Change| matches!(change, Change::Replace { old, .. } if members.is_voter(*old));
        let is_observer = self.non_voting_observers(members).contains(&server);
        self.all().change_for(members, server, node).filter(|change| !(is_observer && gives_vote(change)))
    }

    fn all(&self) -> TargetMembers {
        TargetMembers { servers: self.servers.clone(), is_exact: self.is_exact }
    }

    fn non_voting_observers(&self, members: &Configuration) -> BTreeSet<u8> {
        &self.observers - &self.voting_observers(members)
    }

    fn missing_observers(&self, members: &Configuration) -> BTreeSet<u8> {
        let mut missing = self.non_voting_observers(members);
        for learner in &members.learners {
            if let Some(slot) = self.slot_of(learner)
                && self.servers.get(&slot) == Some(&learner.address)
            {
                missing.remove(&slot);
            }
        }
        missing
    }

    /// The target and the members, both without the observers.
    fn without_observers(&self, members: &Configuration) -> (TargetMembers, Configuration) {
        let observers = self.non_voting_observers(members);
        let (mut voters, mut others) = (self.all(), members.clone());
        voters.servers.retain(|slot, _| !observers.contains(slot));
        others.learners.retain(|learner| self.slot_of(learner).is_none_or(|slot| !observers.contains(&slot)));
        (voters, others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(slot: u64) -> Member {
        Member { node: NodeId::new(slot << 56), address: format!("h{slot}:1") }
    }

    fn roster(second: &str) -> Roster {
        Roster::new(&format!("server.1=h1:1:2 {second}").parse().expect("a list"), true)
    }

    #[test]
    fn an_observer_is_added_and_promoted_only_if_the_list_changes() {
        let (observing, me, other) = (roster("server.2=h2:1:2:observer"), member(1).node, member(2).node);
        let mut members = Configuration::first(vec![member(1)]);
        assert_eq!(observing.missing(&members), [2]);
        assert_eq!(observing.change_for(&members, 2, other), Some(Change::AddLearner(member(2))));
        members.learners.push(member(2));
        assert!(observing.is_reached(&members) && !observing.is_catching_up(&members));
        assert_eq!(observing.steps(&members, me), []);
        assert_eq!(roster("server.2=h2:1:2").steps(&members, me), [Change::Promote(other)]);
        assert_eq!(roster("").steps(&members, me), [Change::Remove(other)]);
    }

    #[test]
    fn an_observer_at_the_address_of_an_unlisted_voter_waits_for_its_removal() {
        let (observing, members) =
            (roster("server.3=h2:1:2:observer"), Configuration::first(vec![member(1), member(2)]));
        assert_eq!(observing.change_for(&members, 3, member(3).node), None);
        assert_eq!(observing.steps(&members, member(1).node), [Change::Remove(member(2).node)]);
    }

    #[test]
    fn a_voter_that_is_listed_as_an_observer_is_not_removed() {
        let (observing, members) =
            (roster("server.2=h2:1:2:observer"), Configuration::first(vec![member(1), member(2)]));
        assert_eq!(observing.voting_observers(&members), BTreeSet::from([2]));
        assert!(observing.is_reached(&members));
        assert_eq!(observing.steps(&members, member(1).node), []);
    }
}

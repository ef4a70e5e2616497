//! Bootstraps an ensemble without a coordinator.
//!
//! Each server generates its own identity. Once the server with the lowest slot has learned all of them, it
//! proposes them as the initial members. Every server persists the proposal, and the ensemble exists as soon
//! as all have; from then on a majority suffices. If a disk is lost before that, the proposer starts over
//! with the new identity.
//!
//! A server that has begun never stores another proposal. One that has not begun adopts the ensemble of one
//! that has, if it is among the initial members: it had stored that proposal, and has promised nothing since.
//! So does a new or wiped server with the same list, and one that an operator has added, but these have no
//! vote until the leader promotes them. Observers are never founders, and join in the same way.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::{Ensemble, Identity, InitialMember, Situation, Survey, is_wildcard};

/// The message that servers exchange before they form an ensemble. All of its content is durable.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// The server's slot.
    pub server: u8,
    /// Its server list: the peer address of each slot.
    pub servers: BTreeMap<u8, String>,
    /// Its identity.
    pub node: NodeId,
    /// The ensemble that it has stored: the cluster id, and the initial members with their addresses.
    pub ensemble: Option<(ClusterId, Vec<(NodeId, String)>)>,
    /// Whether the server participates in that ensemble.
    pub has_begun: bool,
    /// The current members and their addresses, as far as this server knows. Empty during recovery.
    pub members: Vec<(NodeId, String)>,
}

/// The bootstrap state of a server that is not yet a member.
#[derive(Debug)]
pub struct Bootstrap {
    server: u8,
    servers: BTreeMap<u8, String>,
    observers: BTreeSet<u8>,
    identity: Identity,
    introductions: BTreeMap<u8, Introduction>,
}

/// The next step of a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Wait for these servers, which have not responded or do not agree yet.
    Wait(Vec<u8>),
    /// Persist this identity, and continue.
    Persist(Identity),
    /// The ensemble exists: persist this identity, and join.
    Begin(Identity),
    /// The server in this slot has a different list.
    ListMismatch(u8),
    /// The server in this slot belongs to an ensemble to which this one has yet to be added.
    NotMember(u8),
}

impl Bootstrap {
    /// A server that has not begun.
    #[must_use]
    pub const fn new(server: u8, servers: BTreeMap<u8, String>, identity: Identity) -> Self {
        Self { server, servers, observers: BTreeSet::new(), identity, introductions: BTreeMap::new() }
    }

    /// Marks these servers of the list as observers.
    #[must_use]
    pub fn with_observers(self, observers: BTreeSet<u8>) -> Self {
        Self { observers, ..self }
    }

    /// This server's introduction, from its persisted identity.
    #[must_use]
    pub fn introduction(&self) -> Introduction {
        introduce(self.server, &self.servers, &self.identity, &Configuration::UNKNOWN)
    }

    /// Records another server's introduction.
    pub fn on_introduction(&mut self, other: Introduction) {
        self.introductions.insert(other.server, other);
    }

    /// Records the introductions of a survey that this server may act on, and discards all earlier ones.
    pub fn on_survey(&mut self, own: &Situation, survey: &Survey) {
        let usable = survey.answers.values().filter(|answer| own.may_bootstrap_with(answer, survey));
        self.introductions = usable.map(|it| (it.introduction.server, it.introduction.clone())).collect();
    }

    /// Records that the identity of a step was persisted.
    pub fn persisted(&mut self, identity: Identity) {
        self.identity = identity;
    }

    /// Chooses the next step. `fresh` is a random number, used as the id of a new ensemble.
    #[must_use]
    pub fn step(&self, fresh: u64) -> Step {
        let begun = self.introductions.values().filter(|other| other.has_begun);
        let stored = self.identity.ensemble.as_ref();
        let (mut not_member, mut silent) = (None, Vec::new());
        for other in begun {
            let Some((id, members)) = &other.ensemble else { continue };
            let includes =
                |members: &[(NodeId, String)]| members.iter().any(|(node, _)| *node == self.identity.node);
            // A server that joined later may list others that joined with it, and have no vote yet either.
            let is_founder = mutant!(NewcomersAreFounders => true,
                else members.iter().any(|(node, _)| *node == other.node));
            let members = if let Some(own) = stored.filter(|own| own.id == *id) {
                // Resume the interrupted bootstrap, whichever of the others remain.
                return Step::Begin(Identity {
                    ensemble: Some(own.clone()),
                    has_begun: true,
                    ..self.identity.clone()
                });
            } else if is_founder && includes(members) {
                members.clone()
            } else if !is_founder && stored.is_some() {
                // This server may be a founder whose vote the others need, which only a founder can confirm.
                silent.push(other.server);
                continue;
            } else if self.has_same_list(other) || includes(&other.members) {
                // The initial members may be gone, so adopt the current ones, excluding this server. Only the
                // log may give it a vote, or it could form a quorum with other new servers.
                let is_other = |(node, _): &&(NodeId, String)| mutant!(NewcomerVotes => true, else *node != self.identity.node);
                let others: Vec<_> = other.members.iter().filter(is_other).cloned().collect();
                if others.is_empty() {
                    silent.push(other.server);
                    continue;
                }
                others
            } else {
                not_member.get_or_insert(other.server);
                continue;
            };
            let ensemble = Some(ensemble_of(*id, members));
            return Step::Begin(Identity { ensemble, has_begun: true, ..self.identity.clone() });
        }
        if !silent.is_empty() {
            return Step::Wait(silent);
        }
        if let Some(other) = not_member {
            return Step::NotMember(other);
        }
        self.propose_ensemble(fresh)
    }

    /// The next step while no server has begun.
    fn propose_ensemble(&self, fresh: u64) -> Step {
        let mut voters = self.introductions.values().filter(|other| !self.observers.contains(&other.server));
        if let Some(other) = voters.find(|other| !self.has_same_list(other)) {
            return Step::ListMismatch(other.server);
        }
        let founders = || self.servers.iter().filter(|(server, _)| !self.observers.contains(server));
        let others = founders().map(|(&server, _)| server).filter(|&server| server != self.server);
        if self.observers.contains(&self.server) {
            return Step::Wait(others.collect());
        }
        let missing: Vec<u8> =
            others.clone().filter(|server| !self.introductions.contains_key(server)).collect();
        if !missing.is_empty() {
            return Step::Wait(missing);
        }
        let known = self.identity.ensemble.as_ref();
        let node =
            |server: u8| self.introductions.get(&server).map_or(self.identity.node, |other| other.node);
        let lowest = founders().next().map_or(self.server, |(&server, _)| server);
        let first = |(&server, listed): (&u8, &String)| InitialMember {
            node: node(server),
            address: self.address_of(server, listed),
        };
        let members: Vec<InitialMember> = founders().map(first).collect();
        if lowest == self.server {
            if known.is_none_or(|known| known.members != members) {
                return self.persist(Ensemble { id: ClusterId::new(fresh), members });
            }
        } else if let Some(proposed) =
            self.introductions[&lowest].ensemble.clone().map(|(id, members)| ensemble_of(id, members))
            && proposed.members == members
            && known != Some(&proposed)
        {
            return self.persist(proposed);
        }
        let stored = self.introduction().ensemble;
        let lacks = |server: &u8| stored.is_none() || self.introductions[server].ensemble != stored;
        let missing: Vec<u8> = others.filter(lacks).collect();
        if mutant!(BeginsBeforeAllKnow => stored.is_some(), else missing.is_empty()) {
            Step::Begin(Identity { has_begun: true, ..self.identity.clone() })
        } else {
            Step::Wait(missing)
        }
    }

    /// Whether another server lists the same voters. The address that each of the two lists for itself is
    /// ignored: it may be a wildcard, or a private address behind NAT. Voters must also list the same
    /// observers.
    fn has_same_list(&self, other: &Introduction) -> bool {
        let is_observer = self.observers.contains(&self.server);
        let agrees = |(server, ours): (&u8, &String)| match other.servers.get(server) {
            Some(theirs) => [self.server, other.server].contains(server) || ours.eq_ignore_ascii_case(theirs),
            None => *server != self.server && self.observers.contains(server),
        };
        // Introductions carry no roles, so only an observer, which is never a founder, tolerates unknown
        // servers.
        self.servers.iter().all(agrees)
            && (is_observer || other.servers.keys().all(|server| self.servers.contains_key(server)))
    }

    /// The address of a founder for the log: the one in the list of the first other founder, since it must be
    /// reachable from others. All founders compute the same one.
    fn address_of(&self, server: u8, listed: &str) -> String {
        let others =
            self.servers.keys().filter(|&&other| other != server && !self.observers.contains(&other));
        let lists = others.map(|other| {
            self.introductions.get(other).map_or(&self.servers, |introductions| &introductions.servers)
        });
        let mut reported = lists.filter_map(|list| list.get(&server).map(String::as_str));
        let by_observers = || {
            self.introductions
                .values()
                .filter_map(|other| other.servers.get(&server))
                .find(|it| !is_wildcard(it))
        };
        let address = reported.find(|address| !is_wildcard(address));
        address
            .or_else(|| by_observers().filter(|_| is_wildcard(listed)).map(String::as_str))
            .unwrap_or(listed)
            .to_owned()
    }

    fn persist(&self, ensemble: Ensemble) -> Step {
        Step::Persist(Identity { ensemble: Some(ensemble), ..self.identity.clone() })
    }
}

/// Builds the introduction of a server from its identity and the members that it knows.
#[must_use]
pub fn introduce(
    server: u8,
    servers: &BTreeMap<u8, String>,
    identity: &Identity,
    members: &Configuration,
) -> Introduction {
    let Identity { node, ensemble, has_begun, .. } = identity.clone();
    // A formerly standalone server has just learned its own address.
    let own = servers.get(&server).filter(|own| !is_wildcard(own));
    let address = |member: &Member| own.filter(|_| member.node == node).unwrap_or(&member.address).clone();
    let members = members.members().map(|member| (member.node, address(member))).collect();
    let ensemble = ensemble.map(|Ensemble { id, members }| {
        (id, members.into_iter().map(|InitialMember { node, address }| (node, address)).collect())
    });
    Introduction { server, servers: servers.clone(), node, ensemble, has_begun, members }
}

fn ensemble_of(id: ClusterId, members: Vec<(NodeId, String)>) -> Ensemble {
    let members = members.into_iter().map(|(node, address)| InitialMember { node, address }).collect();
    Ensemble { id, members }
}

#[cfg(test)]
mod tests;

//! The first start of an ensemble, without anybody to coordinate it.
//!
//! Each server has made an identity for itself. The server with the lowest number, once it has heard those of
//! all others, proposes them as the first members. Every server stores that, and an ensemble exists from the
//! moment at which all have. After that a majority is enough. Until then a disk may be lost, and the proposer
//! begins anew with the new identity.
//!
//! A server that has begun never stores another proposal, and one that has not begun takes over whatever
//! another has begun with, if it is among its members: it had stored that, and has promised nothing since. So
//! does one that has the same list, which has lost its disk or is new, and one that an operator has added. It
//! has no vote until the leader gives it one.

use std::collections::BTreeMap;

use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use crate::storage::{Ensemble, First, Identity};

/// The message that servers exchange before they are an ensemble. All of it is on disk.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// The server's number.
    pub server: u8,
    /// Its list of servers: the numbers, and where servers reach each other.
    pub servers: BTreeMap<u8, String>,
    /// Its identity.
    pub node: NodeId,
    /// The ensemble that it has been told of: its identity, and the first members with their addresses.
    pub ensemble: Option<(ClusterId, Vec<(NodeId, String)>)>,
    /// Whether it takes part in that.
    pub has_begun: bool,
    /// The members of the ensemble and their addresses, as far as this server knows. Empty while it recovers
    /// its data.
    pub members: Vec<(NodeId, String)>,
}

/// A server's knowledge of the others before it is a member.
#[derive(Debug)]
pub struct Formation {
    server: u8,
    servers: BTreeMap<u8, String>,
    identity: Identity,
    heard: BTreeMap<u8, Introduction>,
}

/// The next step of a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// These servers have said nothing yet, or nothing that fits.
    Wait(Vec<u8>),
    /// Store this, and go on.
    Remember(Identity),
    /// The ensemble exists: store this, and take part in it.
    Begin(Identity),
    /// This server has another list than the one with this number.
    Differs(u8),
    /// The ensemble of this server exists without this one, which has to be added.
    Uninvited(u8),
}

impl Formation {
    /// A server that has not begun.
    #[must_use]
    pub const fn new(server: u8, servers: BTreeMap<u8, String>, identity: Identity) -> Self {
        Self { server, servers, identity, heard: BTreeMap::new() }
    }

    /// The identity of this server, as far as it is on disk.
    #[must_use]
    pub fn introduction(&self) -> Introduction {
        introduce(self.server, &self.servers, &self.identity, &Configuration::UNKNOWN)
    }

    /// Another server has introduced itself.
    pub fn heard(&mut self, other: Introduction) {
        self.heard.insert(other.server, other);
    }

    /// The identity that a step asked to store is on disk.
    pub fn remembered(&mut self, identity: Identity) {
        self.identity = identity;
    }

    /// Chooses the next step by the present knowledge. `fresh` is a random number for the identity of an
    /// ensemble.
    #[must_use]
    pub fn step(&self, fresh: u64) -> Step {
        let begun = self.heard.values().filter(|other| other.has_begun);
        let stored = self.identity.ensemble.as_ref();
        let (mut uninvited, mut silent) = (None, Vec::new());
        for other in begun {
            let Some((id, members)) = &other.ensemble else { continue };
            let includes =
                |members: &[(NodeId, String)]| members.iter().any(|(node, _)| *node == self.identity.node);
            // A server that joined later may know others that came with it, and have no vote yet either.
            let is_founder = mutant!(NewcomersAreFounders => true,
                else members.iter().any(|(node, _)| *node == other.node));
            let members = if let Some(own) = stored.filter(|own| own.id == *id) {
                // It begins where it was interrupted, whoever of the others is still there.
                return Step::Begin(Identity {
                    ensemble: Some(own.clone()),
                    has_begun: true,
                    ..self.identity.clone()
                });
            } else if is_founder && includes(members) {
                members.clone()
            } else if !is_founder && stored.is_some() {
                // It may be a founder itself, whose vote the others need: only a founder can tell.
                silent.push(other.server);
                continue;
            } else if other.servers == self.servers || includes(&other.members) {
                // The first members may be gone. It has to find those that lead now. It is none of them: only
                // the log gives it a vote, or it could lead with others that are as new.
                let is_other = |(node, _): &&(NodeId, String)| mutant!(NewcomerVotes => true, else *node != self.identity.node);
                let others: Vec<_> = other.members.iter().filter(is_other).cloned().collect();
                if others.is_empty() {
                    silent.push(other.server);
                    continue;
                }
                others
            } else {
                uninvited.get_or_insert(other.server);
                continue;
            };
            let ensemble = Some(of((*id, members)));
            return Step::Begin(Identity { ensemble, has_begun: true, ..self.identity.clone() });
        }
        if !silent.is_empty() {
            return Step::Wait(silent);
        }
        if let Some(other) = uninvited {
            return Step::Uninvited(other);
        }
        if let Some(other) = self.heard.values().find(|other| other.servers != self.servers) {
            return Step::Differs(other.server);
        }
        let others = self.servers.keys().filter(|&&server| server != self.server);
        let missing: Vec<u8> = others.copied().filter(|server| !self.heard.contains_key(server)).collect();
        if !missing.is_empty() {
            return Step::Wait(missing);
        }
        let known = self.identity.ensemble.as_ref();
        let node = |server: u8| self.heard.get(&server).map_or(self.identity.node, |other| other.node);
        let lowest = self.servers.keys().next().copied().unwrap_or(self.server);
        let members: Vec<First> = self
            .servers
            .iter()
            .map(|(&server, address)| First { node: node(server), address: address.clone() })
            .collect();
        if lowest == self.server {
            if known.is_none_or(|known| known.members != members) {
                return self.remember(Ensemble { id: ClusterId::new(fresh), members });
            }
        } else if let Some(proposed) = self.heard[&lowest].ensemble.clone().map(of)
            && proposed.members == members
            && known != Some(&proposed)
        {
            return self.remember(proposed);
        }
        let stored = self.introduction().ensemble;
        let lacks = |other: &&Introduction| stored.is_none() || other.ensemble != stored;
        let missing: Vec<u8> = self.heard.values().filter(lacks).map(|other| other.server).collect();
        if mutant!(BeginsBeforeAllKnow => stored.is_some(), else missing.is_empty()) {
            Step::Begin(Identity { has_begun: true, ..self.identity.clone() })
        } else {
            Step::Wait(missing)
        }
    }

    fn remember(&self, ensemble: Ensemble) -> Step {
        Step::Remember(Identity { ensemble: Some(ensemble), ..self.identity.clone() })
    }
}

/// Makes the introduction of a server with this identity: itself, and the members as far as it knows them.
#[must_use]
pub fn introduce(
    server: u8,
    servers: &BTreeMap<u8, String>,
    identity: &Identity,
    members: &Configuration,
) -> Introduction {
    let Identity { node, ensemble, has_begun, .. } = identity.clone();
    // A server that was alone has just learned its own address.
    let own = servers.get(&server);
    let address = |member: &Member| own.filter(|_| member.node == node).unwrap_or(&member.address).clone();
    let members = members.members().map(|member| (member.node, address(member))).collect();
    let ensemble = ensemble.map(|Ensemble { id, members }| {
        (id, members.into_iter().map(|First { node, address }| (node, address)).collect())
    });
    Introduction { server, servers: servers.clone(), node, ensemble, has_begun, members }
}

fn of((id, members): (ClusterId, Vec<(NodeId, String)>)) -> Ensemble {
    let members = members.into_iter().map(|(node, address)| First { node, address }).collect();
    Ensemble { id, members }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Servers that introduce themselves to each other in any order, some of which lose their disks.
    struct Hall {
        servers: BTreeMap<u8, Formation>,
        begun: BTreeMap<u8, Identity>,
        random: fastrand::Rng,
    }

    impl Hall {
        fn new(count: u8, seed: u64) -> Self {
            let list: BTreeMap<u8, String> =
                (1..=count).map(|server| (server, format!("h{server}:1"))).collect();
            let mut random = fastrand::Rng::with_seed(seed);
            let servers = list.keys().map(|&server| {
                let identity = fresh(server, &mut random);
                (server, Formation::new(server, list.clone(), identity))
            });
            Self { servers: servers.collect(), begun: BTreeMap::new(), random }
        }

        fn introduction(&self, of: u8) -> Introduction {
            let formation = &self.servers[&of];
            match self.begun.get(&of) {
                Some(identity) => {
                    let members = identity.ensemble.as_ref().expect("it has begun").configuration();
                    introduce(of, &formation.servers, identity, &members)
                }
                None => formation.introduction(),
            }
        }

        /// One server hears another, and does what that comes to.
        fn meet(&mut self) -> Option<Step> {
            let count = u8::try_from(self.servers.len()).expect("few");
            let (here, there) = (self.random.u8(1..=count), self.random.u8(1..=count));
            if here == there || self.begun.contains_key(&here) {
                return None;
            }
            let introduction = self.introduction(there);
            let fresh = self.random.u64(..);
            let formation = self.servers.get_mut(&here).expect("it is there");
            formation.heard(introduction);
            let step = formation.step(fresh);
            match &step {
                Step::Remember(identity) => formation.remembered(identity.clone()),
                Step::Begin(identity) => {
                    self.begun.insert(here, identity.clone());
                }
                Step::Wait(_) | Step::Differs(_) | Step::Uninvited(_) => {}
            }
            Some(step)
        }

        fn lose_a_disk(&mut self) {
            let count = u8::try_from(self.servers.len()).expect("few");
            let server = self.random.u8(1..=count);
            let list = self.servers[&server].servers.clone();
            let identity = fresh(server, &mut self.random);
            self.servers.insert(server, Formation::new(server, list, identity));
            self.begun.remove(&server);
        }
    }

    fn is_founder(identity: &Identity) -> bool {
        let ensemble = identity.ensemble.as_ref().expect("it has begun");
        ensemble.members.iter().any(|member| member.node == identity.node)
    }

    fn fresh(server: u8, random: &mut fastrand::Rng) -> Identity {
        let node = NodeId::new((u64::from(server) << 56) | random.u64(..1 << 56));
        Identity { node, ensemble: None, has_begun: false, has_log: false }
    }

    #[test]
    fn all_begin_with_the_same_members_in_whatever_order_they_meet() {
        for seed in 0..300 {
            let mut hall = Hall::new(3 + (seed % 3) as u8 * 2, seed);
            let mut meetings = 0;
            while hall.begun.len() < hall.servers.len() {
                hall.meet();
                meetings += 1;
                assert!(meetings < 10_000, "seed {seed}: they never begin");
            }
            let ensembles: Vec<_> = hall.begun.values().map(|identity| &identity.ensemble).collect();
            assert!(ensembles.iter().all(|ensemble| *ensemble == ensembles[0]), "seed {seed}");
        }
    }

    #[test]
    fn a_lost_disk_never_makes_two_ensembles() {
        let (mut founders, mut successors) = (0, 0);
        for seed in 0..2_000 {
            let mut hall = Hall::new(3, seed);
            let lost_at = hall.random.usize(0..60);
            for meeting in 0..600 {
                if meeting == lost_at {
                    hall.lose_a_disk();
                }
                hall.meet();
            }
            let ids: std::collections::BTreeSet<_> = hall
                .begun
                .values()
                .filter_map(|identity| identity.ensemble.as_ref())
                .map(|it| it.id)
                .collect();
            assert_eq!(ids.len(), 1, "seed {seed}: {:?}", hall.begun);
            assert_eq!(hall.begun.len(), 3, "seed {seed}: all take part");
            let first =
                hall.begun.values().find(|identity| is_founder(identity)).expect("somebody has begun it");
            let first = first.ensemble.as_ref().expect("it has begun").configuration();
            let knows_itself =
                |node| hall.begun.values().any(|identity| identity.node == node && is_founder(identity));
            assert!(first.is_quorum(knows_itself), "seed {seed}: nobody can lead: {:?}", hall.begun);
            let all_are = hall.begun.values().all(is_founder);
            founders += u32::from(all_are);
            successors += u32::from(!all_are);
        }
        assert!(
            founders > 100 && successors > 100,
            "{founders} began with all, {successors} with a successor"
        );
    }

    #[test]
    fn a_new_server_waits_until_it_is_added() {
        let mut hall = Hall::new(3, 1);
        while hall.begun.len() < 3 {
            hall.meet();
        }
        let mut other = hall.introduction(2);
        let mut servers = other.servers.clone();
        servers.insert(4, "h4:1".to_owned());
        let identity = fresh(4, &mut hall.random);
        let node = identity.node;
        let mut new = Formation::new(4, servers.clone(), identity);
        new.heard(other.clone());
        assert_eq!(new.step(0), Step::Uninvited(2));
        // The others were started with the longer list.
        new.heard(Introduction { servers, ..other.clone() });
        assert!(matches!(new.step(0), Step::Begin(_)));
        // Or somebody has added it.
        other.members = vec![(other.node, "h2:1".to_owned()), (node, "h4:1".to_owned())];
        new.heard(other.clone());
        let Step::Begin(identity) = new.step(0) else { panic!("it is a member") };
        let known = identity.ensemble.expect("it knows the ensemble").members;
        assert!(
            known.len() == 1 && known[0].node == other.node,
            "it knows the others, and has no vote itself"
        );
        // Another one that was added with it knows them both, and thinks no more of it.
        let both = vec![(other.node, "h2:1".to_owned()), (node, "h4:1".to_owned())];
        let newcomer = Introduction { server: 5, node: NodeId::new(5), ..other.clone() };
        let newcomer =
            Introduction { ensemble: other.ensemble.clone().map(|(id, _)| (id, both)), ..newcomer };
        let mut next = Formation::new(4, new.servers.clone(), new.identity.clone());
        next.heard(newcomer);
        let Step::Begin(identity) = next.step(0) else { panic!("it is a member") };
        let known = identity.ensemble.expect("it knows the ensemble").members;
        assert!(known.iter().all(|known| known.node != node), "it still has no vote");
        // The other one does not know yet who that is.
        other.members.clear();
        other.servers.insert(4, "h4:1".to_owned());
        new.heard(other);
        assert_eq!(new.step(0), Step::Wait(vec![2]));
    }

    #[test]
    fn another_list_is_noticed() {
        let mut hall = Hall::new(3, 1);
        let mut stranger = hall.introduction(2);
        stranger.servers.insert(4, "h4:1".to_owned());
        let formation = hall.servers.get_mut(&1).expect("it is there");
        formation.heard(stranger);
        assert_eq!(formation.step(0), Step::Differs(2));
    }
}

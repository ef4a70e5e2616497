//! Decides, without IO, whether a node without a cluster joins one, founds one, or waits
//! (docs/design/peers.md#founding).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use kvd_etcd_move::Origin;
use quorumkv_protocol::NodeId;
use quorumkv_replica::Timestamp;
use serde::{Deserialize, Serialize};

use super::announcement::Announcement;
use super::charter::{Charter, Settings};
use super::directory::Directory;
use super::moving::{self, Former, PATIENCE, Prospect, Stage, prospect};
use crate::config::Founding;
use crate::shared::unstarted::{awaits_founders, is_claimable, is_unstarted};

/// How long an empty node listens before it founds a cluster. Its list may lack the members that have joined since its
/// disk was lost, and they connect within this time.
const LISTENING: Duration = Duration::from_millis(600);

/// How long a majority waits for the other listed nodes.
const GRACE: Duration = Duration::from_secs(1);

/// How long a node keeps backing a founder that has disconnected, and may have founded the cluster.
const LOYALTY: Duration = Duration::from_secs(10);

/// The cluster that a node is ready to found.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Application {
    /// The first voters, sorted.
    pub(crate) addresses: Vec<String>,
    pub(crate) token: String,
    pub(crate) etcd: Option<EtcdData>,
    /// The address of the node that should found it.
    pub(crate) backs: Option<String>,
}

/// The data that a node has converted from etcd's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct EtcdData {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    /// The term and the index of the last entry in etcd's log.
    pub(crate) position: (u64, u64),
}

/// The nodes that this one sees.
#[derive(Clone, Debug)]
pub(crate) struct Survey {
    pub(crate) own: Announcement,
    /// For each listed address, the node that answers there, or why none does.
    pub(crate) listed: Vec<(String, Result<Announcement, String>)>,
    /// All connected nodes, including those that have connected to this one.
    pub(crate) connected: Vec<Announcement>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Decision {
    Join(Directory),
    /// Take the id of etcd's member in this cluster, which began with that data.
    Enter(Directory, Origin),
    /// Stay in the [former](Applicant::former) cluster.
    Stay,
    /// Found a cluster with these nodes, which include this one, and with unstarted members at these addresses.
    Found {
        present: Vec<Announcement>,
        absent: Vec<String>,
    },
    /// The text says for what.
    Wait(String),
}

/// A node on its way into a cluster.
#[derive(Debug)]
pub(crate) struct Applicant {
    pub(crate) application: Application,
    /// Set if the node has entered a cluster with etcd's data before, and that has not served.
    pub(crate) former: Option<Former>,
    name: Option<String>,
    rule: Founding,
    /// When the backed node was last connected.
    backed_seen: Timestamp,
    /// Since when a majority backs this node.
    elected: Option<Timestamp>,
}

impl Applicant {
    pub(crate) const fn new(application: Application, name: Option<String>, rule: Founding) -> Self {
        Self { application, former: None, name, rule, backed_seen: Timestamp::ZERO, elected: None }
    }

    /// `now` counts from when the node began to listen. The caller announces [`Self::application`] afterwards.
    pub(crate) fn decide(&mut self, now: Timestamp, survey: &Survey) -> Decision {
        if let Some(decision) = self.enter(now, survey).or_else(|| self.join(now, survey)) {
            return decision;
        }
        let (mut present, mut absent, mut reasons) = (Vec::<&Announcement>::new(), Vec::new(), Vec::new());
        for (address, answer) in &survey.listed {
            match answer.as_ref().map_err(String::as_str).and_then(|node| self.check(node, &present)) {
                Ok(node) => present.push(node),
                Err(reason) => {
                    absent.push(address.clone());
                    reasons.push(format!("{address}: {reason}"));
                }
            }
        }
        let (all, reasons) = (survey.listed.len(), reasons.join("; "));
        // An empty cluster must not take the place of one that has data.
        let has_data = |node: &Announcement| node.application.as_ref().is_some_and(|it| it.etcd.is_some());
        let yields = self.application.etcd.is_none() && survey.connected.iter().any(has_data);
        if self.rule == Founding::Never || yields || present.iter().all(|node| node.node != survey.own.node) {
            self.application.backs = None;
            let reasons = if absent.is_empty() { "no listed node has one" } else { &reasons };
            return Decision::Wait(format!("waiting for a cluster to join ({reasons})"));
        }
        let needed = if self.rule == Founding::All { all } else { all / 2 + 1 };
        self.back(now, &present, needed);
        let backs_this = |node: &&Announcement| {
            node.application.as_ref().is_some_and(|it| it.backs.as_ref() == Some(&survey.own.address))
        };
        let is_elected = self.application.backs.as_ref() == Some(&survey.own.address)
            && present.iter().copied().filter(backs_this).count() >= needed;
        self.elected = is_elected.then(|| self.elected.unwrap_or(now));
        let has_listened = self.application.etcd.is_some() || now.since(Timestamp::ZERO) >= LISTENING;
        let is_unanimous = absent.is_empty() && present.iter().all(backs_this);
        // A further copy could save no transfer that the cluster has to wait for.
        let is_settled = is_unanimous || moving::holders(&survey.own, &present) >= needed;
        if has_listened && self.elected.is_some_and(|since| is_settled || now.since(since) >= GRACE) {
            return Decision::Found { present: present.into_iter().cloned().collect(), absent };
        }
        let missing =
            if absent.is_empty() { String::new() } else { format!(", and {needed} are needed ({reasons})") };
        Decision::Wait(format!("{} of {all} nodes are ready{missing}", present.len()))
    }

    /// What a node with etcd's data does about the clusters that other copies of it have begun.
    fn enter(&self, now: Timestamp, survey: &Survey) -> Option<Decision> {
        let EtcdData { cluster, member, .. } = self.application.etcd?;
        match prospect(cluster, NodeId::new(member), self.former, &survey.connected) {
            Prospect::Expected(directory, origin) => Some(Decision::Enter(directory.clone(), origin)),
            Prospect::Former => Some(Decision::Stay),
            Prospect::Nothing => self.former.filter(|it| it.has_data).map(|_| {
                if now.since(Timestamp::ZERO) >= PATIENCE {
                    return Decision::Stay;
                }
                Decision::Wait("looking for the cluster that the other members have formed".to_owned())
            }),
        }
    }

    /// What to do about the clusters that this node's settings describe. `None` if there is none to join.
    fn join(&self, now: Timestamp, survey: &Survey) -> Option<Decision> {
        let address = &survey.own.address;
        let expects = |it: &Directory| it.configuration.members().any(|it| it.address == *address);
        let callers = survey.connected.iter().filter(|node| node.directory.as_ref().is_some_and(expects));
        let listed = || survey.listed.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let mut clusters: Vec<(&Announcement, &Directory)> = listed()
            .chain(callers)
            .filter_map(|node| Some((node, node.directory.as_ref()?)))
            .filter(|(node, it)| it.configuration.member(node.node).is_some())
            .collect();
        if let Some(EtcdData { member, .. }) = self.application.etcd {
            // A cluster of release 0.3.0 has etcd's other members as unstarted ones. Any cluster has those
            // that never published their names as such. To join a cluster that does not wait for this member
            // would discard its data.
            return clusters.into_iter().filter(|_| self.former.is_none()).find_map(|(_, directory)| {
                let own = directory
                    .configuration
                    .member(NodeId::new(member))
                    .filter(|it| is_unstarted(&it.address))?;
                Some(if is_claimable(own, address) {
                    Decision::Join(directory.clone())
                } else {
                    Decision::Wait(format!(
                        "this member is expected at {}, but advertises {address}",
                        own.address
                    ))
                })
            });
        }
        let (Application { token, addresses, .. }, name) = (&self.application, self.name.as_deref());
        let settings = Settings { charter: Charter::new(token, name, addresses), name, rule: self.rule };
        let mut known = BTreeMap::<_, Directory>::new();
        for (_, directory) in &clusters {
            // A member of an earlier release passes no charters on, so all that the members know counts.
            known.entry(directory.cluster).or_insert_with(|| (*directory).clone()).merge(directory);
        }
        let is_listed = |cluster| listed().any(|node| node.cluster() == Some(cluster));
        clusters.retain(|(_, it)| settings.describe(&known[&it.cluster], is_listed(it.cluster), survey));
        // A leftover member of a replaced cluster has no leader. A founder that etcd's other members have not joined may
        // have been passed over, so its data may be stale.
        let is_stranded = |it: &Directory| awaits_founders(&it.configuration);
        let serves = |(node, directory): &(&Announcement, &Directory)| {
            node.replica.as_ref().is_some_and(|it| it.leader.is_some()) && !is_stranded(directory)
        };
        let any_serves = clusters.iter().any(serves);
        clusters.retain(|it| !any_serves || serves(it));
        let (first, directory) = *clusters.first()?;
        let is_own = directory.configuration.is_voter(survey.own.node);
        Some(match clusters.iter().find(|(_, other)| other.cluster != directory.cluster) {
            Some((other, _)) => Decision::Wait(format!(
                "{} and {} belong to different clusters: stop one of them",
                first.address, other.address
            )),
            None if is_stranded(directory) => {
                Decision::Wait(format!("{} waits for members with data of etcd", first.address))
            }
            None if any_serves || is_own || now.since(Timestamp::ZERO) >= LISTENING => {
                Decision::Join(directory.clone())
            }
            None => Decision::Wait("looking for a leader".to_owned()),
        })
    }

    /// Whether a listed node would found the same cluster.
    fn check<'a>(
        &self,
        node: &'a Announcement,
        earlier: &[&Announcement],
    ) -> Result<&'a Announcement, &'static str> {
        let ours = &self.application;
        let Some(theirs) = &node.application else {
            return Err(match node.directory {
                Some(_) if node.moving.is_some_and(|it| it.stage == Stage::Waiting) => {
                    "it waits for another member's data of etcd"
                }
                Some(_) if ours.etcd.is_some() => {
                    "it is in a cluster that does not expect this member's data of etcd. To give that data up and join, \
                     empty this member's data directory"
                }
                Some(_) if self.rule == Founding::Majority => {
                    "it is in a cluster with another token or other members. To join that, add this node with `member add`"
                }
                Some(_) => "it is in a cluster with other members than this node lists",
                None => "it is starting",
            });
        };
        if earlier.iter().any(|other| other.node == node.node || other.address == node.address) {
            return Err("it has the identity or the advertised address of another listed node");
        }
        match (ours.etcd, theirs.etcd) {
            (Some(_), Some(_)) if node.moving.is_none() => Err("it runs an earlier release of kvd"),
            (Some(ours), Some(theirs)) if ours.cluster == theirs.cluster => Ok(node),
            (Some(_), Some(_)) => Err("it has the data of another etcd cluster"),
            (Some(_), None) => Err("it has no data of etcd"),
            (None, Some(_)) => Err("it has data of etcd, and waits for a majority that has"),
            (None, None) if ours.token != theirs.token => Err("it has another cluster token"),
            (None, None) if ours.addresses != theirs.addresses => Err("it lists other nodes"),
            (None, None) => Ok(node),
        }
    }

    /// Backs the node with the best copy of etcd's data, or else the one with the lowest address.
    fn back(&mut self, now: Timestamp, present: &[&Announcement], quorum: usize) {
        // A founder with etcd's data that was passed over follows the others later.
        let loyalty = if self.application.etcd.is_some() { PATIENCE } else { LOYALTY };
        let backs = &mut self.application.backs;
        let is_gone = backs.as_ref().is_some_and(|backed| present.iter().all(|node| node.address != *backed));
        if is_gone && now.since(self.backed_seen) < loyalty {
            return;
        }
        let rank = |node: &Announcement| {
            // A node that may only join backs nobody, and is no candidate.
            let is_candidate = node.application.as_ref().is_some_and(|it| it.backs.is_some());
            (moving::rank(node, present, quorum), is_candidate, Reverse(node.address.clone()))
        };
        *backs = present.iter().max_by_key(|node| rank(node)).map(|node| node.address.clone());
        self.backed_seen = now;
    }
}

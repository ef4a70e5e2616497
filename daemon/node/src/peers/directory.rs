//! What an outside ZooKeeper keeps in persistent znodes. The nodes gossip it, and each keeps a copy on its disk.
//! Every part merges by its maximum, so the order of messages does not matter.

use std::collections::BTreeMap;

use kvd_election::Starts;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::charter::{Charter, Charters};
use super::urls::UrlRecords;
use crate::shared::MemberProfile;

/// The members of a cluster, and what they have registered.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Directory {
    pub(crate) cluster: ClusterId,
    /// The newest configuration that some node knew to be committed.
    pub(crate) configuration: Configuration,
    /// Each with a version, which only its own node raises.
    pub(crate) registrations: BTreeMap<NodeId, (u64, Registration)>,
    pub(crate) starts: BTreeMap<NodeId, Starts>,
    /// Earlier releases cannot decode a further field, so messages and the file carry it beside the directory.
    #[serde(skip)]
    pub(crate) charters: Charters,
    /// Carried like the charters.
    #[serde(skip)]
    pub(crate) urls: UrlRecords,
}

/// Where a node is reached.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Registration {
    pub(crate) address: String,
    pub(crate) profile: MemberProfile,
    pub(crate) console_url: Option<String>,
}

impl Directory {
    pub(crate) fn new(cluster: ClusterId, configuration: Configuration) -> Self {
        Self {
            cluster,
            configuration,
            registrations: BTreeMap::new(),
            starts: BTreeMap::new(),
            charters: BTreeMap::new(),
            urls: UrlRecords::default(),
        }
    }

    /// Takes a committed configuration if it is newer, and forgets the members that it has removed.
    pub(crate) fn commit(&mut self, configuration: &Configuration) {
        let age = |it: &Configuration| (it.id.index, !it.voters.is_empty());
        if age(configuration) > age(&self.configuration) {
            let before = std::mem::replace(&mut self.configuration, configuration.clone());
            for removed in before.members().filter(|it| configuration.member(it.node).is_none()) {
                self.registrations.remove(&removed.node);
                self.starts.remove(&removed.node);
                self.charters.remove(&removed.node);
                self.urls.forget(removed.node);
            }
        }
    }

    /// Takes what another node knows of the members. Nothing is taken from another cluster.
    pub(crate) fn merge(&mut self, other: &Self) {
        if other.cluster != self.cluster {
            return;
        }
        self.commit(&other.configuration);
        let members: Vec<NodeId> = self.configuration.members().map(|member| member.node).collect();
        for node in members {
            if let Some(theirs) = other.registrations.get(&node)
                && self.registrations.get(&node).is_none_or(|ours| ours.0 < theirs.0)
            {
                self.registrations.insert(node, theirs.clone());
            }
            if let Some(&theirs) = other.charters.get(&node)
                && self.charters.get(&node).is_none_or(|ours| *ours < theirs)
            {
                self.charters.insert(node, theirs);
            }
            self.urls.merge(&other.urls, node);
            if let Some(&starts) = other.starts.get(&node) {
                self.count(node, starts);
            }
        }
    }

    /// Makes this the newest registration of a node. Idempotent.
    pub(crate) fn register(&mut self, node: NodeId, registration: &Registration) {
        let (version, known) = self.registrations.entry(node).or_default();
        if known != registration {
            // The start counter is durable, so no version is used twice if the copy on disk was behind.
            let starts = self.starts.get(&node).map_or(0, |starts| starts.count);
            (*version, *known) = (version.saturating_add(1).max(starts), registration.clone());
        }
    }

    /// Makes this the newest charter of a node. Idempotent.
    pub(crate) fn record(&mut self, node: NodeId, charter: Charter) {
        let (version, known) = self.charters.entry(node).or_insert((0, charter));
        if *known != charter {
            (*version, *known) = (version.saturating_add(1), charter);
        }
    }

    /// Raises a node's start counter.
    pub(crate) fn count(&mut self, node: NodeId, starts: Starts) {
        let known = self.starts.entry(node).or_insert(starts);
        *known = starts.max(*known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::tests::{CLUSTER, configuration};

    fn at(address: &str) -> Registration {
        Registration { address: address.to_owned(), ..Registration::default() }
    }

    #[test]
    fn merging_takes_the_newest_of_each_part_in_any_order() {
        let (one, two, three) = (NodeId::new(1), NodeId::new(2), NodeId::new(3));
        let mut old = Directory::new(CLUSTER, configuration(0, &[1, 2, 3]));
        old.register(one, &at("old:1"));
        old.register(three, &at("removed:1"));
        let mut new = old.clone();
        new.commit(&configuration(5, &[1, 2]));
        new.register(one, &at("new:1"));
        new.count(two, Starts { count: 7, with_copy: true });
        old.count(two, Starts { count: 8, with_copy: false });

        let mut merged = old.clone();
        merged.merge(&new);
        new.merge(&old);
        assert_eq!(merged, new);
        assert_eq!(merged.registrations, [(one, (2, at("new:1")))].into());
        assert_eq!(merged.starts, [(two, Starts { count: 8, with_copy: false })].into());
    }

    #[test]
    fn another_cluster_changes_nothing() {
        let ours = Directory::new(CLUSTER, configuration(0, &[1]));
        let mut merged = ours.clone();
        merged.merge(&Directory::new(ClusterId::new(2), configuration(9, &[1, 2])));
        assert_eq!(merged, ours);
    }
}

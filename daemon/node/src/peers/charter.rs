//! Whether the settings of an empty node describe a cluster that exists (docs/design/peers.md#founding).

use std::collections::BTreeMap;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Member;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::directory::Directory;
use super::founding::Survey;
use crate::config::{Founding, PeersConfig};
use crate::shared::unstarted::is_claimable;

/// Digests of the settings by which a node finds its cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Charter {
    token: u64,
    /// Of the node's name, and of the addresses in its list.
    members: u64,
}

/// The charter of each member's last start with the cluster's settings, with a version that only its own node raises. A member that has never run
/// with protocol 6 has none.
pub(crate) type Charters = BTreeMap<NodeId, (u64, Charter)>;

impl Charter {
    /// The charter of a member that starts with these settings. Those of another cluster change nothing, since an
    /// operator may start with them once before emptying the directory.
    pub(crate) fn of(peers: &PeersConfig, node: NodeId, cluster: &Directory) -> Self {
        Self::new(&peers.token, peers.name.as_deref(), &peers.sorted_addresses()).within(
            cluster,
            node,
            &peers.sorted_addresses(),
        )
    }

    pub(super) fn within(self, cluster: &Directory, node: NodeId, listed: &[String]) -> Self {
        let names_others =
            cluster.configuration.members().any(|it| it.node != node && listed.contains(&it.address));
        match (cluster.charters.get(&node), cluster.charters.values().next()) {
            (Some(&(_, earlier)), _) if earlier.token != self.token || !names_others => earlier,
            // A member that was added needs no token, and must not lend the cluster its default.
            (None, Some((_, other))) => Self { token: other.token, ..self },
            _ => self,
        }
    }

    pub(super) fn new(token: &str, name: Option<&str>, addresses: &[String]) -> Self {
        let members = format!("{}={}", name.unwrap_or_default(), addresses.join(","));
        Self { token: xxh3_64(token.as_bytes()), members: xxh3_64(members.as_bytes()) }
    }
}

/// The settings of an empty node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings<'a> {
    pub(super) charter: Charter,
    pub(super) name: Option<&'a str>,
    pub(super) rule: Founding,
}

impl Settings<'_> {
    /// Whether they mean this cluster. It is listed if one of its members answers at a listed address.
    pub(super) fn describe(self, cluster: &Directory, is_listed: bool, survey: &Survey) -> bool {
        let (own, members) = (&survey.own, &cluster.configuration);
        let predecessor = members.members().find(|it| it.address == own.address).map(|it| it.node);
        let earlier = predecessor.and_then(|node| cluster.charters.get(&node)).map(|(_, charter)| *charter);
        if members.member(own.node).is_some() || earlier == Some(self.charter) {
            return true;
        }
        let has_token = cluster.charters.is_empty()
            || cluster.charters.values().any(|(_, it)| it.token == self.charter.token);
        if let Some(node) = predecessor.filter(|_| earlier.is_none() && has_token) {
            // Only its name is known of the member that was here.
            let name = cluster.registrations.get(&node).map(|(_, it)| it.profile.name.as_deref());
            if name.is_none_or(|name| name == self.name) {
                return true;
            }
        }
        let is_at = |member: &Member, at: usize| {
            let (address, answer) = &survey.listed[at];
            member.address == *address
                || is_claimable(member, address)
                || answer.as_ref().is_ok_and(|it| it.node == member.node || it.address == member.address)
        };
        let lists_all = members.members().all(|member| (0..survey.listed.len()).any(|at| is_at(member, at)));
        let lists_only = (0..survey.listed.len()).all(|at| members.members().any(|member| is_at(member, at)));
        is_listed
            && match self.rule {
                Founding::Never => predecessor.is_none() || (lists_all && lists_only),
                // With etcd's command line, the state `new` promises the whole list.
                Founding::Majority => {
                    has_token
                        && ((lists_all && lists_only)
                            || members.members().any(|it| is_claimable(it, &own.address)))
                }
                // `--peers` may name some members, or future ones too. Only a predecessor's place is taken unasked.
                Founding::All => predecessor.is_none() || lists_all || lists_only,
            }
    }
}

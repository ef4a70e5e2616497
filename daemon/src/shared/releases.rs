//! What a node reports about members that run an older release (docs/design/upgrades.md).

use std::sync::PoisonError;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::hello::{TRANSACTIONS, VERSIONS};

use super::Node;

impl Node {
    /// The link to a member has negotiated this protocol version.
    pub(crate) fn set_peer_protocol(&self, node: NodeId, protocol: u16) {
        self.change(|published| {
            if protocol >= VERSIONS.highest {
                published.older_peers.remove(&node);
            } else if published.older_peers.insert(node, protocol).is_none() {
                let lacks = if protocol < TRANSACTIONS {
                    "transactions, leases or history"
                } else {
                    "large transactions or values"
                };
                let member = self.address_of(node).unwrap_or_else(|| node.to_string());
                tracing::info!(member, protocol, "member is not upgraded: it supports no {lacks}");
            }
        });
    }

    /// Whether a node runs a release that cannot read this node's state.
    pub(crate) fn is_outdated(&self, node: NodeId) -> bool {
        self.published()
            .older_peers
            .get(&node)
            .is_some_and(|&spoken| spoken < self.state().settings().protocol)
    }

    /// Whether the last link to some member had a protocol version below this one.
    pub(crate) fn has_member_below(&self, protocol: u16) -> bool {
        // Every response to an etcd client asks this.
        if self.published.read().unwrap_or_else(PoisonError::into_inner).older_peers.is_empty() {
            return false;
        }
        let (older, configurations) = (self.published().older_peers, self.configurations());
        older.iter().any(|(&node, &spoken)| spoken < protocol && configurations.latest.member(node).is_some())
    }

    /// On the leader: the members that cannot read the log.
    ///
    /// Older members that can are healthy. A remark would fail `kvctl status`, for which a rolling upgrade waits.
    pub(super) fn release_remark(&self) -> Option<String> {
        if !self.load.leads() || self.state().settings().protocol < TRANSACTIONS {
            return None;
        }
        let configurations = self.configurations();
        let members = configurations.latest.members().filter(|member| self.is_outdated(member.node));
        let addresses: Vec<&str> = members.map(|member| member.address.as_str()).collect();
        (!addresses.is_empty()).then(|| {
            format!(
                "not upgraded: {}; an older release cannot read this cluster's log, so it receives no entries and stays a learner",
                addresses.join(", ")
            )
        })
    }
}

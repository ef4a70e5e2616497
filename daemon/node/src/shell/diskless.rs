//! Restarts of diskless nodes. They rejoin their cluster if any member has survived, and otherwise form a new
//! one.

use std::collections::BTreeMap;

use kvd_data_dir::{Membership, decode_membership, encode_membership};
use kvd_election::{Coordinator, Members};
use quorumkv_protocol::frame::CLIENT_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use tokio::time::{sleep, timeout};

use super::bootstrap::{FormError, PAUSE, ZOOKEEPER_TIMEOUT, retry};
use crate::shared::Node;
use crate::shared::unstarted::is_unstarted;

/// The configuration with which this node begins, or which it has to join. The node remembers nothing.
///
/// If all voters of the configuration in ZooKeeper came back without their data, nothing is left of that
/// cluster. The first node that notices makes a new cluster of them. A voter that is absent may still come
/// back with its data, so nobody continues without it.
pub(super) async fn find(
    node: &Node,
    coordinator: &Coordinator,
    stored: Vec<u8>,
) -> Result<Vec<u8>, FormError> {
    let mut stored = stored;
    loop {
        let known = decode_membership(&stored).map_err(FormError::Foreign)?;
        let is_new = known.configuration.is_voter(node.id);
        if is_new || has_surviving_member(node, &known.configuration).await {
            return Ok(stored);
        }
        let registered = retry(|| coordinator.members(ZOOKEEPER_TIMEOUT)).await;
        let back = successors(&known.configuration, &registered);
        let voters = known.configuration.voters.len();
        if back.len() == voters {
            let first = Configuration::first(back);
            let membership = Membership { cluster: ClusterId::new(rand::random()), configuration: first };
            let (old, new) = (known.cluster, membership.cluster);
            let (text, is_lost) = (encode_membership(&membership), |present: &[u8]| present == stored);
            if retry(|| coordinator.replace_configuration(&text, &is_lost, ZOOKEEPER_TIMEOUT)).await {
                tracing::warn!(%old, %new, "all nodes of the cluster were restarted without their data, which is lost: forming a new cluster");
            }
        } else {
            node.health.set_forming(format!(
                "the cluster is being formed: {} of {voters} nodes have come back without their memory, and none of the others answers",
                back.len()
            ));
            sleep(PAUSE).await;
        }
        stored = retry(|| coordinator.configuration(ZOOKEEPER_TIMEOUT)).await.unwrap_or(stored);
    }
}

/// Whether a member other than this node's predecessor answers with its old identity.
async fn has_surviving_member(node: &Node, configuration: &Configuration) -> bool {
    let hello = Hello::new(None, Role::Client { name: format!("kvd {}", node.address) });
    for member in configuration
        .members()
        .filter(|member| member.address != node.address && !is_unstarted(&member.address))
    {
        let asked = node.dialer.connect(&member.address, &hello, CLIENT_FRAME_LIMIT);
        if let Ok(Ok((_, _, welcome))) = timeout(PAUSE, asked).await
            && welcome.node == member.node
        {
            return true;
        }
    }
    false
}

/// The registered nodes at the addresses of the voters that are not those voters.
fn successors(configuration: &Configuration, registered: &Members) -> Vec<Member> {
    let by_address: BTreeMap<String, NodeId> =
        registered.iter().map(|(&id, address)| (address.to_string(), NodeId::new(id))).collect();
    let successor = |voter: &Member| {
        let node = *by_address.get(&voter.address)?;
        let is_new = configuration.member(node).is_none();
        is_new.then(|| Member { node, address: voter.address.clone() })
    };
    configuration.voters.iter().filter_map(successor).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_at_a_voters_address_is_a_successor() {
        let voter = |node: u64| Member { node: NodeId::new(node), address: format!("n{node}:1") };
        let configuration = Configuration::first(vec![voter(1), voter(2), voter(3)]);
        let registered = |entries: &[(u64, &str)]| -> Members {
            entries.iter().map(|(id, address)| (*id, address.parse().expect("an address"))).collect()
        };
        let ids = |registered: &Members| {
            successors(&configuration, registered).iter().map(|new| new.node.get()).collect::<Vec<_>>()
        };
        assert_eq!(ids(&registered(&[(1, "n1:1"), (2, "n2:1"), (3, "n3:1")])), [0; 0]);
        assert_eq!(ids(&registered(&[(1, "n1:1"), (12, "n2:1"), (14, "n4:1")])), [12]);
        assert_eq!(ids(&registered(&[(13, "n3:1"), (12, "n2:1"), (11, "n1:1")])), [11, 12, 13]);
    }
}

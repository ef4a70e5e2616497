//! The first start of a node with its own keeper: it joins the cluster of its peers, or founds one with them.

use std::time::{Duration, Instant};

use kvd_data_dir::{DataDir, DataDirError, Membership};
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, EntryId, NodeId};
use tokio::time::sleep;

use crate::config::{Founding, PeersConfig};
use crate::peers::{Applicant, Application, Decision, Directory, Mesh};
use crate::shared::Node;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often a waiting node logs what it waits for, if that has changed.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Finds the cluster of an empty node, and records it in the data directory.
pub(super) async fn form(
    node: &Node,
    peers: &PeersConfig,
    mesh: &Mesh,
    data_dir: &mut DataDir,
) -> Result<Directory, DataDirError> {
    let addresses = peers.sorted_addresses();
    let application = Application { addresses, token: peers.token.clone(), etcd: None, backs: None };
    // Its cluster may only be down, and its list may name no other node.
    let rule = if data_dir.has_set_aside() {
        tracing::info!(
            "this node has been a member, so it founds no cluster unless its data directory is emptied"
        );
        Founding::Never
    } else {
        peers.founding
    };
    let directory = match arrive(node, mesh, Applicant::new(application, peers.name.clone(), rule)).await {
        Decision::Join(directory) => directory,
        Decision::Enter(..) | Decision::Stay | Decision::Wait(_) => {
            unreachable!("it has no data of etcd, and has decided")
        }
        Decision::Found { present, absent } => {
            tracing::info!(nodes = present.len(), ?absent, "founding a new cluster");
            let unstarted = |at: &String| Member {
                node: NodeId::new(rand::random()),
                address: mesh.unstarted_address(at),
            };
            let present = present.into_iter().map(|it| Member { node: it.node, address: it.address });
            let voters = present.chain(absent.iter().map(unstarted)).collect();
            Directory::new(ClusterId::new(rand::random()), Configuration::first(voters))
        }
    };
    data_dir.join(initial_membership(node.id, directory.cluster, directory.configuration.clone()))?;
    Ok(directory)
}

/// A node of the first configuration knows the first members. A later one knows nobody until a leader contacts it.
pub(super) fn initial_membership(node: NodeId, cluster: ClusterId, found: Configuration) -> Membership {
    let is_first = found.id == EntryId::ZERO && found.is_voter(node);
    Membership { cluster, configuration: if is_first { found } else { Configuration::UNKNOWN } }
}

/// Waits until the node can join or found a cluster. Never returns [`Decision::Wait`].
pub(super) async fn arrive(node: &Node, mesh: &Mesh, mut applicant: Applicant) -> Decision {
    let (mut reported, mut reported_at) = (String::new(), Instant::now());
    loop {
        let survey = mesh.apply(&applicant.application);
        let reason = match applicant.decide(mesh.now(), &survey) {
            Decision::Wait(reason) => format!("the cluster is being formed: {reason}"),
            decision => return decision,
        };
        if reason != reported && reported_at.elapsed() >= REPORT_INTERVAL {
            tracing::warn!("{reason}");
            (reported, reported_at) = (reason.clone(), Instant::now());
        }
        node.health.set_forming(reason);
        sleep(POLL_INTERVAL).await;
    }
}

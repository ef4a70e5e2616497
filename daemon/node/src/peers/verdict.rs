//! Logs, in etcd's words, whether this node's data still belongs to its cluster. Bitnami's script starts a
//! member only to wait for such a line, or for that of a removal, and empties the directory unless it is the
//! good one.

use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::NodeId;
use tokio::time::sleep;

use super::announcement::Announcement;
use super::links::Contact;
use super::mesh::Mesh;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Mesh {
    pub(super) async fn log_verdict(self: Arc<Self>) {
        let (node, mut is_reported) = (&self.node, false);
        loop {
            sleep(POLL_INTERVAL).await;
            // A leader does not speak to a member that it has removed.
            if node.topology.has_leader() && node.topology.configurations().is_settled(node.id) {
                let peer = self.shared.lock().participant.peers().next().map(|peer| peer.node);
                if let Some(peer) = peer {
                    return tracing::info!(%peer, "established TCP streaming connection with remote peer");
                }
                if node.topology.is_sole_voter() {
                    return;
                }
            } else if !is_reported && self.is_supplanted() {
                is_reported = true;
                tracing::warn!(
                    error = "cluster ID mismatch",
                    "another cluster runs at the peer URLs of this member's cluster"
                );
            }
        }
    }

    /// Whether a quorum of the voters' addresses belongs to another cluster.
    fn is_supplanted(&self) -> bool {
        let shared = self.shared.lock();
        let Some(own) = &shared.participant.own.directory else { return false };
        let is_foreign = |voter: NodeId| match own
            .configuration
            .member(voter)
            .and_then(|member| shared.contacts.get(&member.address))
        {
            Some(Contact::Open(link)) => {
                let peer = shared.participant.peer_on(*link);
                peer.and_then(Announcement::cluster).is_some_and(|cluster| cluster != own.cluster)
            }
            _ => false,
        };
        own.configuration.is_quorum(is_foreign)
    }
}

//! The leader's discovery of servers that are to join the ensemble, or have lost their disks. The latter
//! return with new ids, because their promises and votes are lost too, and replace their predecessors.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorumkv_links::{Dialer, Peers};
use quorumkv_protocol::{ClusterId, NodeId};
use tokio::sync::mpsc;

use super::PeerEvent;
use super::owner::ServerEvent;
use super::peers;
use crate::core::ensemble::Roster;
use crate::core::txn::LoggedTxn;
use crate::storage::Identity;

/// The interval between probes while a server is missing.
const INTERVAL: Duration = Duration::from_secs(1);

/// A server that was discovered at its target address.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct JoiningServer {
    pub(super) server: u8,
    /// Its id; `None` if it has the data of another ensemble.
    pub(super) node: Option<NodeId>,
    /// The list that it was started with.
    pub(super) list: BTreeMap<u8, String>,
}

/// Probes for joining servers.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    last: Option<Instant>,
}

impl Discovery {
    /// Whether the next round of probes is due.
    pub(super) fn is_due(&mut self) -> bool {
        let is_due = self.last.is_none_or(|last| last.elapsed() >= INTERVAL);
        if is_due {
            self.last = Some(Instant::now());
        }
        is_due
    }

    /// Probes the target servers, except this one, which has the slot `own`.
    pub(super) fn probe(
        &self,
        peers: &Peers<PeerEvent, LoggedTxn>,
        ensemble: ClusterId,
        target: &Roster,
        own: u8,
        events: &mpsc::Sender<ServerEvent>,
    ) {
        for (&server, address) in target.servers.iter().filter(|(server, _)| **server != own) {
            let (events, address, me) = (events.clone(), address.clone(), peers.me);
            let dialer = peers.dialer.clone();
            peers.tasks.spawn(async move {
                if let Some(joining) = find(&dialer, me, ensemble, server, &address).await {
                    // The owner may have exited.
                    let _ = events.send(ServerEvent::JoiningServer(joining)).await;
                }
            });
        }
    }
}

/// The server at this address, if it has that slot.
async fn find(
    dialer: &Dialer,
    me: NodeId,
    ensemble: ClusterId,
    server: u8,
    address: &str,
) -> Option<JoiningServer> {
    // A candidate is about to give way by itself.
    let found = peers::probe(dialer, address).await.ok().filter(|it| !it.status.is_candidate)?.introduction;
    let is_foreign = found.has_begun && found.ensemble.is_some_and(|(id, _)| id != ensemble);
    if is_foreign || found.node == me {
        return Some(JoiningServer { server, node: None, list: found.servers });
    }
    let number = Identity::server_of(found.node);
    let is_expected = found.server == server && (number == u64::from(server) || number == 0);
    is_expected.then_some(JoiningServer { server, node: Some(found.node), list: found.servers })
}

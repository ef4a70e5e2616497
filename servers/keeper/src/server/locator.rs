//! Finds the members at the addresses of `--servers` while some are unreachable at their logged addresses.
//!
//! Only a leader can change an address in the log, and there is none if most servers have moved. A server
//! with an outdated log may not know the leader at all. A wrong address is harmless, because links verify the
//! peer's identity.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorumkv_links::{Dialer, Tasks};
use quorumkv_protocol::{ClusterId, NodeId};
use tokio::sync::mpsc;

use super::owner::ServerEvent;
use super::peers;
use crate::core::ensemble::{EnsembleConfig, Introduction};

/// The interval between two rounds of probes.
const INTERVAL: Duration = Duration::from_millis(500);

/// The response of the server at a listed address.
#[derive(Debug)]
pub(super) struct ProbeResponse {
    address: String,
    node: NodeId,
    /// The members that it knows, which may be missing from the list.
    members: Vec<(NodeId, String)>,
}

/// The last response from each listed address.
#[derive(Debug, Default)]
pub(super) struct Locator {
    probed: Option<Instant>,
    responses: BTreeMap<String, ProbeResponse>,
}

impl Locator {
    /// Probes the other listed servers, at most once per interval.
    pub(super) fn probe(
        &mut self,
        list: &EnsembleConfig,
        cluster: ClusterId,
        dialer: &Dialer,
        tasks: &Tasks,
        events: &mpsc::Sender<ServerEvent>,
    ) {
        if self.probed.is_some_and(|probed| probed.elapsed() < INTERVAL) {
            return;
        }
        self.probed = Some(Instant::now());
        for (_, address) in list.servers.addresses().into_iter().filter(|(server, _)| *server != list.server)
        {
            let (events, dialer) = (events.clone(), dialer.clone());
            tasks.spawn(async move {
                if let Ok(Introduction { node, members, ensemble: Some((id, _)), .. }) =
                    peers::probe(&dialer, &address).await.map(|answer| answer.introduction)
                    && id == cluster
                {
                    // The owner may have exited.
                    let _ = events.send(ServerEvent::Located(ProbeResponse { address, node, members })).await;
                }
            });
        }
    }

    /// Records a response, and returns all known addresses. An address at which a server has responded
    /// overrides what others report about it.
    pub(super) fn record(&mut self, response: ProbeResponse) -> BTreeMap<NodeId, String> {
        self.responses.retain(|_, earlier| earlier.node != response.node);
        self.responses.insert(response.address.clone(), response);
        let reported = self.responses.values().flat_map(|response| response.members.iter().cloned());
        let seen = self.responses.values().map(|response| (response.node, response.address.clone()));
        reported.chain(seen).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_own_response_overrides_reports_of_others() {
        let at = |node, address: &str| (NodeId::new(node), address.to_owned());
        let response = |(node, address), members| ProbeResponse { address, node, members };
        let mut locator = Locator::default();
        locator.record(response(at(1, "new1:1"), vec![]));
        let located = locator.record(response(at(2, "new2:1"), vec![at(1, "old1:1"), at(4, "unlisted:1")]));
        assert_eq!(located, BTreeMap::from([at(1, "new1:1"), at(2, "new2:1"), at(4, "unlisted:1")]));
        let located = locator.record(response(at(1, "new2:1"), vec![]));
        assert_eq!(located, BTreeMap::from([at(1, "new2:1")]), "it has taken the other's address");
    }
}

//! Tells the other nodes where this one serves etcd's API or its console, and learns where they do.
//!
//! The URLs are hints for clients, so they are kept in ZooKeeper and not in the log. A node remembers the last
//! listing while ZooKeeper is unavailable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kvd_election::{ClientUrl, Coordinator};
use quorumkv_protocol::NodeId;
use tokio::sync::watch;
use tokio::time::sleep;

use super::bootstrap::{ZOOKEEPER_TIMEOUT, retry};
use crate::shared::Node;

/// The pause after a node has restored its registration. It slows down two processes that have one identity.
const PAUSE: Duration = Duration::from_millis(500);

/// Keeps this node's registration equal to `url`, and publishes those of all nodes. A node without a URL only
/// removes the registration of an earlier start.
pub(super) async fn keep(
    node: Arc<Node>,
    url: Option<String>,
    coordinator: Coordinator,
    published: watch::Sender<Option<BTreeMap<NodeId, String>>>,
) {
    let own = url.map(|url| ClientUrl { node: node.id.get(), url });
    let registered = retry(|| coordinator.client_urls(ZOOKEEPER_TIMEOUT)).await;
    let configurations = node.topology.configurations();
    // The URL of a former member passes to its replacement, so that the znodes do not pile up.
    let is_replaced = |other: &ClientUrl| {
        own.as_ref().is_some_and(|own| own.url == other.url && own.node != other.node)
            && configurations.member(NodeId::new(other.node)).is_none()
    };
    if let Some(own) = &own {
        retry(|| coordinator.add_client_url(own, ZOOKEEPER_TIMEOUT)).await;
    }
    for other in &registered {
        let is_outdated = other.node == node.id.get() && Some(other) != own.as_ref();
        if is_outdated || is_replaced(other) {
            retry(|| coordinator.remove_client_url(other, ZOOKEEPER_TIMEOUT)).await;
        }
    }
    let Some(own) = own else { return };
    loop {
        let (registered, changed) = retry(|| coordinator.watch_client_urls(ZOOKEEPER_TIMEOUT)).await;
        let is_registered = registered.contains(&own);
        let urls = registered.into_iter().map(|ClientUrl { node, url }| (NodeId::new(node), url));
        published.send_replace(Some(urls.collect()));
        if is_registered {
            changed.await;
        } else {
            retry(|| coordinator.add_client_url(&own, ZOOKEEPER_TIMEOUT)).await;
            sleep(PAUSE).await;
        }
    }
}

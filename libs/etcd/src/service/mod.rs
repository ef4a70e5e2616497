//! The procedures of etcd's services, as methods of [`Service`].

mod cluster;
pub(crate) mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
pub(crate) mod refusals;
mod txn;
mod watch;

use std::sync::Arc;

use quorumkv_protocol::Version;

use self::kv::counts::Counts;
use self::watch::StalledMemory;
use crate::messages::ResponseHeader;
use crate::store::{Cluster, Events, Store};

/// etcd's API on one node.
pub struct Service {
    store: Arc<dyn Store>,
    events: Arc<dyn Events>,
    counts: Arc<Counts>,
    cluster: Arc<dyn Cluster>,
    stalled_watches: StalledMemory,
}

impl Service {
    /// Serves a node's store.
    pub fn new(store: Arc<dyn Store>, events: Arc<dyn Events>, cluster: Arc<dyn Cluster>) -> Self {
        Self { store, events, cluster, counts: Arc::default(), stalled_watches: StalledMemory::default() }
    }

    /// The header of a response that shows the store at a version.
    #[must_use]
    pub fn header(&self, version: Version) -> ResponseHeader {
        let position = self.store.position();
        ResponseHeader {
            cluster_id: position.cluster,
            member_id: position.member,
            revision: version.get().cast_signed(),
            raft_term: position.term,
        }
    }
}

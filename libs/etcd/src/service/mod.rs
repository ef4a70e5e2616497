//! The procedures of etcd's services, as methods of [`Service`].

use std::sync::Arc;

use quorumkv_protocol::Version;

use crate::messages::ResponseHeader;
use crate::store::Store;

/// etcd's API on one node.
pub struct Service {
    store: Arc<dyn Store>,
}

impl Service {
    /// Serves a node's store.
    pub fn new(store: Arc<dyn Store>) -> Self {
        Self { store }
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

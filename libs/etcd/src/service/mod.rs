//! The procedures of etcd's services, as methods of [`Service`].

mod auth;
mod cluster;
pub(crate) mod health;
mod kv;
mod lease;
mod lease_ids;
mod limits;
mod lock;
mod maintenance;
pub(crate) mod refusals;
mod txn;
mod watch;

use std::sync::Arc;

use futures::FutureExt;
use quorumkv_protocol::Version;

pub(crate) use self::auth::Guarded;
pub use self::kv::convert::span;
use self::kv::counts::Counts;
use self::lease_ids::LeaseIds;
pub use self::limits::RequestLimits;
use self::watch::WatchMemory;
use crate::call::Call;
use crate::login::RecentTokens;
use crate::messages::ResponseHeader;
use crate::status::Status;
use crate::store::{Accounts, Cluster, Events, Store};

/// etcd's API on one node.
pub struct Service {
    store: Arc<dyn Store>,
    events: Arc<dyn Events>,
    counts: Arc<Counts>,
    cluster: Arc<dyn Cluster>,
    accounts: Arc<dyn Accounts>,
    tokens: RecentTokens,
    lease_ids: LeaseIds,
    watch_memory: WatchMemory,
    pub(crate) limits: RequestLimits,
}

impl Service {
    /// Serves a node's store.
    pub fn new(
        store: Arc<dyn Store>,
        events: Arc<dyn Events>,
        cluster: Arc<dyn Cluster>,
        accounts: Arc<dyn Accounts>,
        limits: RequestLimits,
    ) -> Self {
        Self {
            store,
            events,
            cluster,
            accounts,
            counts: Arc::default(),
            tokens: RecentTokens::default(),
            lease_ids: LeaseIds::default(),
            watch_memory: WatchMemory::default(),
            limits,
        }
    }

    /// See [`Store::max_response_bytes`].
    pub(crate) fn max_response_bytes(&self) -> usize {
        self.store.max_response_bytes()
    }

    /// Refuses a call that requires a leader, if this node has been without one for seconds.
    pub(crate) fn check_leader(&self, call: &Call) -> Result<(), Status> {
        if call.requires_leader && self.is_leaderless() { Err(Status::NO_LEADER) } else { Ok(()) }
    }

    fn is_leaderless(&self) -> bool {
        self.events.outage(true).now_or_never() == Some(Status::NO_LEADER)
    }

    /// The header of a response that shows the store at a version. It has the revision of the last change up to it.
    #[must_use]
    pub fn header(&self, version: Version) -> ResponseHeader {
        self.header_with(self.store.revision_at(version))
    }

    /// The header with exactly this revision.
    fn header_with(&self, revision: Version) -> ResponseHeader {
        let position = self.store.position();
        ResponseHeader {
            cluster_id: position.cluster,
            member_id: position.member,
            revision: revision.get().cast_signed(),
            raft_term: position.term,
        }
    }
}

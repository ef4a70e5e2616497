//! The watch hub as etcd's API sees it.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorumkv_etcd::status::Status;
use quorumkv_etcd::store::{self, Events, Pending};
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{Rejection, Version};
use quorumkv_watch::Output;

use crate::watch::{Feed, Hub, Outage};

/// The events of this node.
pub(crate) struct HubEvents(pub(crate) Arc<Hub>);

impl Events for HubEvents {
    fn open(&self) -> Box<dyn store::Feed> {
        Box::new(Feed::open(&self.0))
    }

    /// All codes are `Unavailable`: clientv3 gives its watches up after most others.
    fn outage(&self, requires_leader: bool) -> BoxFuture<'_, Status> {
        Box::pin(self.0.outage(requires_leader).map(|outage| match outage {
            Outage::Stopping | Outage::Drained => Status::STOPPED,
            Outage::Leaderless => Status::NO_LEADER,
            Outage::NotMember | Outage::Damaged | Outage::CutOff | Outage::Stale => Status::UNHEALTHY,
        }))
    }
}

impl store::Feed for Feed {
    fn create(
        &mut self,
        watch: WatchId,
        filter: &WatchFilter,
        after: Option<Version>,
    ) -> Result<Version, Rejection> {
        let mut out = Output::default();
        Self::create(self, watch, filter, after, &mut out).expect("the caller has checked the id");
        self.count(&out);
        match out.into_responses()[..] {
            [WatchResponse::Created { after, .. }] => Ok(after),
            [WatchResponse::Ended { reason, .. }] => Err(reason),
            ref other => unreachable!("a create was answered with {other:?}"),
        }
    }

    fn cancel(&mut self, watch: WatchId) {
        Self::cancel(self, watch);
    }

    fn ready(&mut self, awaited: Option<Version>) -> BoxFuture<'_, ()> {
        self.wake_at(awaited);
        Box::pin(Self::ready(self))
    }

    fn read(&mut self) -> Pending<'_, Vec<WatchResponse>> {
        Box::pin(async {
            let mut out = Output::default();
            Self::read(self, &mut out).await.map_err(|_| Status::UNHEALTHY)?;
            self.count(&out);
            Ok(out.into_responses())
        })
    }

    fn cursor(&mut self, watch: Option<WatchId>) -> Option<Version> {
        self.synced().cursor(watch)
    }
}

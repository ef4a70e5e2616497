//! The watch hub as etcd's API sees it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use kvd_watch::Output;
use quorumkv_etcd::status::Status;
use quorumkv_etcd::store::{self, Events, Pending, Skip, Store};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{Rejection, Version};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::store::NodeStore;
use super::view::{checked, revision_at};
use crate::shared::{Node, Unavailable};
use crate::watch::{Feed, Hub, Outage};

/// How often a stream that stays through an outage looks at the node.
const OUTAGE_CHECK: Duration = Duration::from_millis(500);

/// How long the check of an old watch waits for a thread.
const THREAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The events of this node.
pub(super) struct HubEvents {
    pub(super) node: Arc<Node>,
    pub(super) hub: Arc<Hub>,
    pub(super) store: Arc<NodeStore>,
}

struct HubFeed {
    node: Arc<Node>,
    feed: Feed,
}

impl HubEvents {
    /// As in etcd, only a client that requires a leader is sent away for the lack of one. Many others never resume.
    async fn ending_outage(&self, requires_leader: bool) -> Outage {
        let mut was_stale = false;
        loop {
            let outage = self.hub.outage(requires_leader).await;
            // A node that has lost its majority or its leader soon becomes leaderless, which is the error that clients
            // look for. A deposed leader may be stale a moment before it knows that it has none.
            let is_stale = outage == Outage::Stale && requires_leader && self.node.topology.has_leader();
            if (is_stale && was_stale) || !matches!(outage, Outage::Node(Unavailable::CutOff) | Outage::Stale)
            {
                return outage;
            }
            was_stale = is_stale;
            sleep(OUTAGE_CHECK).await;
        }
    }
}

impl Events for HubEvents {
    fn open(&self) -> Box<dyn store::Feed> {
        Box::new(HubFeed { node: Arc::clone(&self.node), feed: Feed::open(&self.hub) })
    }

    fn skip_compacted(&self, span: Span, after: Version) -> Pending<'_, Option<Skip>> {
        let (node, is_key, (done, result)) =
            (Arc::clone(&self.node), matches!(span, Span::Key(_)), oneshot::channel());
        let check = move || {
            let view = node.state().reader();
            let puts = checked(&node, view.database(), view.skip_to_mark(&span, after));
            let before_mark = view.settings().compacted.previous();
            let _ = done.send(puts.map(|puts| puts.map(|puts| Skip { puts, after: before_mark })));
        };
        Box::pin(async move {
            if after.next().get() < self.store.late_mark.load(Relaxed) {
                return Ok(None);
            }
            if is_key {
                check();
            } else {
                let started = self.store.spawn_blocking(Box::new(check), Instant::now() + THREAD_TIMEOUT);
                // Clients resume after this code.
                started.await.map_err(|_| Status::UNHEALTHY)?;
            }
            result.await.map_err(|_| Status::STOPPED)?
        })
    }

    /// All codes are `Unavailable`: clientv3 gives its watches up after most others.
    fn outage(&self, requires_leader: bool) -> BoxFuture<'_, Status> {
        Box::pin(self.ending_outage(requires_leader).map(|outage| match outage {
            Outage::Node(Unavailable::Stopping | Unavailable::Drained) => Status::STOPPED,
            Outage::Leaderless => Status::NO_LEADER,
            Outage::Node(_) | Outage::Stale => Status::UNHEALTHY,
        }))
    }
}

impl store::Feed for HubFeed {
    fn revision_at(&self, version: Version) -> Version {
        revision_at(&self.node, version)
    }

    fn requested_mark(&self) -> Option<Version> {
        self.node.state().requested_mark()
    }

    fn create(
        &mut self,
        watch: WatchId,
        filter: &WatchFilter,
        after: Option<Version>,
    ) -> Result<Version, Rejection> {
        let mut out = Output::default();
        self.feed.create(watch, filter, after, &mut out).expect("the caller has checked the id");
        self.feed.count(&out);
        match out.into_responses()[..] {
            [WatchResponse::Created { after, .. }] => Ok(after),
            [WatchResponse::Ended { reason, .. }] => Err(reason),
            ref other => unreachable!("a create was answered with {other:?}"),
        }
    }

    fn cancel(&mut self, watch: WatchId) {
        self.feed.cancel(watch);
    }

    fn ready(&mut self, awaited: Option<Version>) -> BoxFuture<'_, ()> {
        self.feed.wake_at(awaited);
        Box::pin(self.feed.ready())
    }

    fn read(&mut self) -> Pending<'_, Vec<WatchResponse>> {
        Box::pin(async {
            let mut out = Output::default();
            self.feed.read(&mut out).await.map_err(|_| Status::UNHEALTHY)?;
            self.feed.count(&out);
            Ok(out.into_responses())
        })
    }

    fn cursor(&mut self, watch: Option<WatchId>) -> Option<Version> {
        self.feed.synced().cursor(watch)
    }
}

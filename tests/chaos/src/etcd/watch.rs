//! A watch that resumes as clientv3 does: on any node, after its last event or progress notification.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use quorumkv_checker::transactional::{Event, Span};
use quorumkv_etcd::client::{Receiver, Sender};
use quorumkv_etcd::messages::{
    RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use quorumkv_etcd::status::Status;
use quorumkv_workload::{Deliveries, WatchError};
use tokio::time::{sleep, timeout};

use super::api::{TIMEOUT, connect};
use super::{Ports, translate};

/// The delay before the next node is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// One response in this many is followed by a request for progress, which then races with the events.
const PROGRESS_ODDS: u32 = 10;

pub(super) struct Watch {
    ports: Arc<Ports>,
    /// Its start is the revision from which it would resume.
    request: WatchCreateRequest,
    stream: (Sender<WatchRequest>, Receiver<WatchResponse>),
}

impl Watch {
    /// Returns the version after which it begins, too.
    pub(super) async fn start(
        ports: &Arc<Ports>,
        span: &Span,
        prev_kv: bool,
        after: Option<u64>,
    ) -> Result<(u64, Self), WatchError> {
        let (key, range_end) = translate::bounds(span);
        let start_revision = after.map_or(0, |after| after.cast_signed() + 1);
        let mut request = WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv,
            progress_notify: true,
            ..Default::default()
        };
        let (created, stream) = open(ports, &request).await;
        let after = after.unwrap_or(created);
        request.start_revision = after.cast_signed() + 1;
        Ok((after, Self { ports: Arc::clone(ports), request, stream }))
    }

    async fn receive(&mut self) -> WatchResponse {
        loop {
            if fastrand::u32(..PROGRESS_ODDS) == 0 {
                // A broken stream shows below.
                let _ = self.stream.0.send(WatchProgressRequest {}.into()).await;
            }
            // The timeout stands for clientv3's keep-alive, which leaves a paused node.
            if let Ok(Ok(Some(response))) = timeout(TIMEOUT, self.stream.1.next()).await {
                return response;
            }
            self.stream = open(&self.ports, &self.request).await.1;
            self.ports.resumptions.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Deliveries for Watch {
    fn next(&mut self) -> BoxFuture<'_, Result<(Vec<Event>, u64), WatchError>> {
        Box::pin(async {
            let response = self.receive().await;
            if response.canceled {
                return Err(if response.compact_revision > 0 {
                    WatchError::Compacted
                } else {
                    WatchError::Interrupted
                });
            }
            let events: Vec<Event> = response.events.iter().map(translate::event).collect();
            let upto =
                events.last().map_or(translate::version(response.header.as_ref()), |last| last.version);
            self.request.start_revision = upto.cast_signed() + 1;
            Ok((events, upto))
        })
    }
}

/// Creates the watch on some node. Returns the revision of the answer, and the stream.
async fn open(
    ports: &Ports,
    request: &WatchCreateRequest,
) -> (u64, (Sender<WatchRequest>, Receiver<WatchResponse>)) {
    let attempt = || async {
        let client = connect(ports, fastrand::usize(..)).await?;
        if request.start_revision == 0 {
            // etcd's present is that of the member, which may lag. A resumed watch has to cope with that.
            client.call(RangeRequest::key("absent")).await?;
        }
        let (mut sender, mut receiver) = client.stream::<WatchRequest>().await?;
        sender.send(request.clone().into()).await?;
        let created = receiver.next().await?.filter(|response| response.created && !response.canceled);
        let revision = translate::version(created.ok_or(Status::STOPPED)?.header.as_ref());
        Ok::<_, Status>((revision, (sender, receiver)))
    };
    loop {
        if let Ok(Ok(opened)) = timeout(TIMEOUT, attempt()).await {
            return opened;
        }
        sleep(RETRY_PAUSE).await;
    }
}

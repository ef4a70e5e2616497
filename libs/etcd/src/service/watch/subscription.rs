//! One watch for the service's own use: locks and elections wait with it.

use futures::future::BoxFuture;
use quorumkv_protocol::Version;
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch::{Event, EventKind, WatchFilter, WatchId, WatchResponse};

use crate::call::Call;
use crate::service::Service;
use crate::status::Status;
use crate::store::Feed;

/// The events of some keys. Dropping it ends the watch.
pub(crate) struct Subscription<'a> {
    feed: Box<dyn Feed>,
    outage: BoxFuture<'a, Status>,
}

impl Service {
    /// Watches a span from after a version, unless that is compacted.
    pub(crate) fn subscribe(
        &self,
        call: &Call,
        span: Span,
        after: Version,
    ) -> Result<Subscription<'_>, Status> {
        let mut feed = self.events.open();
        feed.create(WatchId(0), &WatchFilter { spans: vec![span], previous: false }, Some(after))?;
        Ok(Subscription { feed, outage: self.events.outage(call.requires_leader) })
    }
}

impl Subscription<'_> {
    /// The next events, at least one. A large version comes in parts. It fails if they are compacted or the node
    /// serves no watches, and must not be called again after that, or after it was cancelled.
    pub(crate) async fn next(&mut self) -> Result<Vec<Event>, Status> {
        loop {
            tokio::select! {
                biased;
                status = &mut self.outage => return Err(status),
                () = self.feed.ready(None) => {}
            }
            for response in self.feed.read().await? {
                match response {
                    WatchResponse::Events { events, .. } if !events.is_empty() => return Ok(events),
                    WatchResponse::Ended { reason, .. } => return Err(reason.into()),
                    _ => {}
                }
            }
        }
    }

    /// Waits until a key is deleted.
    pub(crate) async fn deleted(&mut self) -> Result<(), Status> {
        while !self.next().await?.iter().any(|event| event.kind == EventKind::Delete) {}
        Ok(())
    }
}

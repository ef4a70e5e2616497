//! The Watch service: joins a stream's requests, the node's events and the client (docs/design/etcd-watches.md).

mod answers;
mod catch_up;
mod subscription;
#[cfg(test)]
mod tests;
mod watches;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{Requirement, Right, Rights};
use quorumkv_protocol::range::Span;
use quorumkv_protocol::watch as native;
use quorumkv_protocol::{Rejection, Version};
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{MissedTickBehavior, interval_at, sleep, timeout_at};

use self::answers::Events;
use self::watches::{Watches, span_of};
use super::Service;
use crate::budget::{Account, Budget};
use crate::call::{Call, Charge, Requests, Responses};
use crate::messages::watch_request::RequestUnion;
use crate::messages::{ResponseHeader, WatchRequest, WatchResponse};
use crate::status::{Code, Status};

/// The interval of `progress_notify`, unless the port has another.
const NOTIFY_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of requests that share a read barrier.
const MAX_REQUESTS: usize = 256;

/// How long a create waits for its barrier.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before a barrier that has failed is tried again.
const BARRIER_PAUSE: Duration = Duration::from_millis(100);

/// The number of watches that are served before the node's other tasks get their turn. One batch can concern a million.
const WATCHES_PER_TURN: usize = 256;

/// A client that has not taken a batch in this time is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// The memory for the unsent events of all stalled clients. It is separate from the memory for responses, so
/// that they can keep it for any time without delaying other calls.
const STALLED_BYTES: usize = 64 << 20;

/// The memory for the events that all streams gather while they catch up. Without it, they send shorter answers.
const GATHERED_BYTES: usize = 64 << 20;

/// The memory of a node's watch streams, besides that for responses.
pub(super) struct WatchMemory {
    stalled: Arc<Account>,
    gathered: Arc<Account>,
}

/// The sending side of a stream.
struct Session<'a> {
    service: &'a Service,
    call: &'a Call,
    responses: &'a mut Responses<WatchResponse>,
    watches: Watches,
    /// The memory of a revision that is being assembled.
    assembly: Option<Charge>,
    /// The memory of the events of watches that are catching up.
    gathering: Option<Charge>,
    unsent: Option<Unsent>,
    served: usize,
    /// The rights with which all watches were last checked, if the client has restricted ones.
    checked: Option<Arc<Rights>>,
}

/// The batch that is being sent.
struct Unsent {
    bytes: usize,
    stalled_at: Instant,
    charge: Option<Charge>,
}

impl Default for WatchMemory {
    fn default() -> Self {
        let account = |bytes| Account::new(usize::MAX, &Budget::new(bytes));
        Self { stalled: account(STALLED_BYTES), gathered: account(GATHERED_BYTES) }
    }
}

impl Service {
    /// Serves a stream until the client leaves, or has to resume at another node. Its watches continue after it
    /// has closed its side.
    pub(crate) async fn watch(
        &self,
        call: &Call,
        requests: &mut Requests<WatchRequest>,
        responses: &mut Responses<WatchResponse>,
    ) -> Result<(), Status> {
        let watches = Watches::new(self.events.open(), self.limits.message_bytes());
        let session = Session {
            service: self,
            call,
            responses,
            watches,
            assembly: None,
            gathering: None,
            unsent: None,
            served: 0,
            checked: None,
        };
        // Requests are received apart from the session, so that a barrier never stands still in a queue of the node.
        let (sender, queue) = mpsc::channel(1);
        let receiver = async {
            while let Ok(place) = sender.reserve().await {
                place.send(self.watch_requests(call, requests).await?);
            }
            Ok(())
        };
        tokio::select! {
            biased;
            status = self.events.outage(call.requires_leader) => Err(status),
            result = receiver => result,
            result = session.run(queue) => result,
        }
    }

    fn present_revision(&self) -> Version {
        self.store.revision_at(self.store.position().version)
    }

    /// The next requests that have arrived together. A watch is created after a read barrier: then neither its
    /// start nor whether that is compacted depends on this node's lag.
    async fn watch_requests(
        &self,
        call: &Call,
        requests: &mut Requests<WatchRequest>,
    ) -> Result<Vec<RequestUnion>, Status> {
        let Some(first) = requests.next().await? else { return std::future::pending().await };
        let mut batch = Vec::from_iter(first.request_union);
        while batch.len() < MAX_REQUESTS
            && let Some(request) = requests.next().now_or_never().transpose()?.flatten()
        {
            batch.extend(request.request_union);
        }
        if batch.iter().any(|request| matches!(request, RequestUnion::CreateRequest(_))) {
            // Without a majority, the watch begins with what this node has, as it always does in etcd. A client
            // that requires a leader waits for one, or for the end of its stream.
            while self.store.barrier(Instant::now() + BARRIER_TIMEOUT).await.is_err() && call.requires_leader
            {
                sleep(BARRIER_PAUSE).await;
            }
        }
        Ok(batch)
    }
}

impl Session<'_> {
    async fn run(mut self, mut queue: mpsc::Receiver<Vec<RequestUnion>>) -> Result<(), Status> {
        let interval = self.call.origin.as_ref().and_then(|origin| origin.peer.rules.progress_interval);
        let interval = interval.unwrap_or(NOTIFY_INTERVAL);
        let mut clock = interval_at((Instant::now() + interval).into(), interval);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut changes = self.service.changes();
        loop {
            let (is_ticking, is_between_revisions) = (self.watches.is_notifying(), self.assembly.is_none());
            tokio::select! {
                Some(batch) = queue.recv(), if is_between_revisions => {
                    for request in batch {
                        let answers = self.handle(request)?;
                        self.send(answers).await?;
                        self.resume_passed().await?;
                    }
                    if !is_ticking {
                        clock.reset();
                    }
                }
                () = changes.next(), if is_between_revisions => self.review().await?,
                () = self.watches.ready() => self.send_batch().await?,
                _ = clock.tick(), if is_ticking && is_between_revisions => {
                    for id in self.watches.notifying() {
                        let answer = self.watches.notify(id);
                        self.send(answer).await?;
                    }
                }
            }
            while let Some(answer) = self.watches.requested_progress() {
                self.send([answer]).await?;
            }
            if !self.watches.catch_up.settle() {
                self.gathering = None;
            }
        }
    }

    /// Continues the watches that a compaction has passed if they lose nothing, and ends the others.
    async fn resume_passed(&mut self) -> Result<(), Status> {
        while let Some(passed) = self.watches.next_passed() {
            let skip = self.service.events.skip_compacted(passed.span.clone(), passed.after).await?;
            let answers = self.watches.resume(&passed, skip);
            self.send(answers).await?;
        }
        Ok(())
    }

    fn handle(&mut self, request: RequestUnion) -> Result<Vec<WatchResponse>, Status> {
        let present = self.service.present_revision();
        if let RequestUnion::CreateRequest(create) = &request {
            match self.may_read(&span_of(create)) {
                Ok(()) => {}
                Err(status) if status == Status::PERMISSION_DENIED || status.asks_for_login() => {
                    return Ok(vec![answers::refused(present, &answers::reason(&status))]);
                }
                Err(status) => return Err(status),
            }
        }
        self.watches.handle(request, present)
    }

    fn may_read(&self, span: &Span) -> Result<(), Status> {
        let (service, call) = (self.service, self.call);
        let permit = |()| service.permit(call, [Requirement::Span(Right::Read, span)]);
        service.audited(call, service.readmit(call).and_then(permit))
    }

    /// Cancels the watches that a change of the client's rights has made forbidden.
    async fn review(&mut self) -> Result<(), Status> {
        if self.watches.is_empty() {
            return Ok(());
        }
        let (service, call) = (self.service, self.call);
        let Some(current) = service.audited(call, service.current_rights(call))? else { return Ok(()) };
        if self.checked.as_ref().is_some_and(|checked| Arc::ptr_eq(checked, &current.rights)) {
            return Ok(());
        }
        let rights = self.checked.insert(current.rights);
        let may_read = |span: &Span| rights.permits(span, Right::Read);
        let canceled = self.watches.cancel_forbidden(may_read, service.present_revision());
        if canceled.is_empty() {
            return Ok(());
        }
        let _ = service.audited::<()>(call, Err(Status::PERMISSION_DENIED));
        self.send(canceled).await
    }

    /// Reads one batch of events, and sends it. A client that does not read only falls behind.
    async fn send_batch(&mut self) -> Result<(), Status> {
        if self.assembly.is_none() {
            self.responses.ready().await;
        }
        let batch = self.watches.read().await?;
        let batch_bytes = batch.iter().map(answers::batch_bytes).sum::<usize>();
        let (bytes, present) = (self.watches.held_bytes() + batch_bytes, self.service.present_revision());
        let (gathering, memory) = (&mut self.gathering, &self.service.watch_memory.gathered);
        let reserve = |bytes| gathering.get_or_insert_with(|| memory.charge()).try_raise(bytes);
        self.watches.catch_up.admit(batch_bytes, reserve);
        self.unsent = Some(Unsent { bytes, stalled_at: Instant::now() + STALLED_AFTER, charge: None });
        // The connection may need that memory for the answers.
        self.assembly = None;
        // After the read, so that the batch has no event from after a revocation that this misses.
        mutant!(EtcdEventsSentUnreviewed => (), else self.review().await?);
        for response in batch {
            match response {
                native::WatchResponse::Events { watches, events, upto } => {
                    let events = Events::new(events, upto);
                    self.watches.count(&events);
                    for watch in watches {
                        let answers = self.watches.events(watch, &events, present);
                        self.send(answers).await?;
                    }
                }
                native::WatchResponse::Ended { watch, reason: Rejection::Compacted { oldest } } => {
                    let answers = self.watches.pass(watch, oldest);
                    self.send(answers).await?;
                }
                native::WatchResponse::Ended { .. } => return Err(Status::UNHEALTHY),
                _ => {}
            }
        }
        self.resume_passed().await?;
        for id in self.watches.catch_up.ids() {
            let answers = self.watches.gathered(id);
            if !answers.is_empty() {
                self.send(answers).await?;
            }
        }
        let canceled = self.watches.cancel_oversized();
        self.send(canceled).await?;
        self.unsent = None;
        let held = self.watches.held_bytes();
        if held > 0 && !self.assembly.insert(self.call.charge()).try_raise(held) {
            return Err(out_of_memory());
        }
        Ok(())
    }

    /// Completes the headers of answers, and sends them.
    async fn send(&mut self, answers: impl IntoIterator<Item = WatchResponse>) -> Result<(), Status> {
        self.served += 1;
        if self.served.is_multiple_of(WATCHES_PER_TURN) {
            yield_now().await;
        }
        for mut answer in answers {
            if let Some(unsent @ Unsent { charge: None, .. }) = &mut self.unsent
                && timeout_at(unsent.stalled_at.into(), self.responses.ready()).await.is_err()
                && !unsent.charge.insert(self.service.watch_memory.stalled.charge()).try_raise(unsent.bytes)
            {
                return Err(out_of_memory());
            }
            let revision = answer.header.map_or(0, |header| header.revision);
            answer.header = Some(ResponseHeader { revision, ..self.service.header_with(Version::ZERO) });
            self.responses.send(answer).await?;
        }
        Ok(())
    }
}

/// Clients resume after this code.
fn out_of_memory() -> Status {
    Status::new(Code::Unavailable, "kvd: unsent events use too much memory")
}

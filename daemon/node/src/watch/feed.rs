//! Drives one stream of the hub, for a native connection or for a stream of etcd's API.

use std::mem;
use std::sync::Arc;

use kvd_state::HistoryError;
use kvd_watch::{DuplicateWatch, NoHistory, Output, Read, Stream, StreamId};
use parking_lot::{Mutex, MutexGuard};
use quorumkv_protocol::Version;
use quorumkv_protocol::watch::{WatchFilter, WatchId};
use tokio::sync::{Mutex as AsyncMutex, Notify, oneshot};
use tokio::task::{spawn_blocking, yield_now};

use super::Hub;
use super::history::StoredHistory;
use crate::fatal::die;
use crate::shared::{DAMAGED_STATE, Node, unreadable};

/// The previous values of so many events are looked up in the stream's task, as a get is. A change of threads
/// would cost more than they do.
const MAX_INLINE_EVENTS: usize = 64;

/// The watches of one client stream. Dropping it ends them.
#[derive(Debug)]
pub(crate) struct Feed {
    hub: Arc<Hub>,
    id: StreamId,
    /// Shared with the thread that reads the history for it.
    stream: Arc<Mutex<Stream>>,
    /// Held while such a read waits or runs.
    reading: Arc<AsyncMutex<()>>,
    waker: Arc<Notify>,
    /// The version at which the router wakes it.
    awaited: Option<Version>,
}

impl Feed {
    pub(crate) fn open(hub: &Arc<Hub>) -> Self {
        let waker = Arc::new(Notify::new());
        let stream = hub.open_stream(Arc::clone(&waker));
        let (hub, id) = (Arc::clone(hub), stream.id());
        Self { hub, id, stream: Arc::new(Mutex::new(stream)), reading: Arc::default(), waker, awaited: None }
    }

    /// See [`Stream::create`].
    pub(crate) fn create(
        &mut self,
        watch: WatchId,
        filter: &WatchFilter,
        after: Option<Version>,
        out: &mut Output,
    ) -> Result<(), DuplicateWatch> {
        let bounds = self.hub.ring.lock().bounds();
        let mut stream = self.stream.lock();
        self.hub.with_router(|router| stream.create(watch, filter, after, bounds, router, out))
    }

    pub(crate) fn cancel(&mut self, watch: WatchId) {
        let mut stream = self.stream.lock();
        self.hub.with_router(|router| stream.cancel(watch, router));
    }

    pub(crate) fn has_work(&self) -> bool {
        self.stream.lock().has_work()
    }

    /// The stream, after its cursor has advanced over the versions that do not concern it.
    pub(crate) fn synced(&self) -> MutexGuard<'_, Stream> {
        let mut stream = self.stream.lock();
        self.hub.with_router(|router| stream.sync(router));
        stream
    }

    /// Makes the feed [ready](Self::ready) once a version is routed, in place of the version that was given last.
    pub(crate) fn wake_at(&mut self, version: Option<Version>) {
        let old = mem::replace(&mut self.awaited, version);
        if old == version {
            return;
        }
        let mut routing = self.hub.routing.lock();
        if let Some(old) = old {
            routing.waiting.remove(&(old, self.id));
        }
        match version {
            Some(version) if version <= routing.router.routed() => self.waker.notify_one(),
            Some(version) => _ = routing.waiting.insert((version, self.id)),
            None => {}
        }
    }

    /// Waits until there may be something to read. Other tasks get their turn between two batches. Cancel safe.
    pub(crate) async fn ready(&self) {
        if self.has_work() { yield_now().await } else { self.waker.notified().await }
    }

    /// Adds the next batch to the output. Returns whether it may have bytes that are not shared with the ring. After
    /// an error, or if the future is dropped early, the feed can only be dropped.
    pub(crate) async fn read(&mut self, out: &mut Output) -> Result<bool, String> {
        let Some(read) = self.synced().next_read(&self.hub.ring.lock()) else { return Ok(false) };
        if !read.needs_history() {
            let Ok(()) = self.stream.lock().deliver(&read, &NoHistory, out);
            return Ok(false);
        }
        if read.events_in_ring().is_some_and(|events| events <= MAX_INLINE_EVENTS) {
            deliver_from_history(&self.hub.node, &self.stream, &read, out)?;
        } else {
            *out = self.deliver_on_thread(read, mem::take(out)).await?;
        }
        Ok(true)
    }

    /// Counts an output in the metrics.
    pub(crate) fn count(&self, out: &Output) {
        self.hub.node.metrics.watches.events.inc_by(out.events());
        self.hub.node.metrics.watches.ended.inc_by(out.ended());
    }

    /// A task of its own waits for a thread. A caller that is no longer polled, because its client has stalled, would
    /// keep the permit from all others.
    async fn deliver_on_thread(&self, read: Read, mut out: Output) -> Result<Output, String> {
        let reading = Arc::clone(&self.reading).lock_owned().await;
        let (hub, stream, (done, result)) =
            (Arc::clone(&self.hub), Arc::clone(&self.stream), oneshot::channel());
        self.hub.node.tasks.spawn(async move {
            let _permit = hub.history_readers.acquire().await;
            if done.is_closed() {
                return;
            }
            hub.node.metrics.watches.history_reads.inc();
            let node = Arc::clone(&hub.node);
            let work =
                spawn_blocking(move || deliver_from_history(&node, &stream, &read, &mut out).map(|()| out));
            let delivered =
                work.await.unwrap_or_else(|error| die(&format!("a read of the history has failed: {error}")));
            drop(reading);
            let _ = done.send(delivered);
        });
        // The task is dropped without an answer only with the runtime.
        let Ok(delivered) = result.await else { return std::future::pending().await };
        delivered
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.wake_at(None);
        if self.reading.try_lock().is_ok() && self.hub.close_stream(&mut self.stream.lock()) {
            return;
        }
        // Neither a read of the disk nor a million watches may hold up this thread.
        let (hub, stream, reading) =
            (Arc::clone(&self.hub), Arc::clone(&self.stream), Arc::clone(&self.reading));
        self.hub.node.tasks.spawn(async move {
            let _idle = reading.lock().await;
            while !hub.close_stream(&mut stream.lock()) {
                yield_now().await;
            }
        });
    }
}

fn deliver_from_history(
    node: &Node,
    stream: &Mutex<Stream>,
    read: &Read,
    out: &mut Output,
) -> Result<(), String> {
    let view = node.state().reader();
    let result = stream.lock().deliver(read, &StoredHistory(&view), out);
    if let Err(HistoryError::Unreadable(error)) = &result {
        unreadable(node, error, view.database());
    }
    result.map_err(|error| format!("cannot read the history: {error:?}"))?;
    if node.availability.is_damaged(view.database()) { Err(DAMAGED_STATE.to_owned()) } else { Ok(()) }
}

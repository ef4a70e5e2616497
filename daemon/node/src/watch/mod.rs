//! Serves watches: runs the hub of `kvd_watch` on the node's applied entries (docs/design/watches.md).

mod availability;
mod connection;
mod feed;
mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use kvd_watch::{BATCH_BYTES, Excerpt, Page, Ring, Router, Stream, StreamId};
use parking_lot::Mutex;
use quorumkv_links::budget::Budget;
use quorumkv_protocol::mutation::{Control, Entry};
use quorumkv_protocol::{EntryId, Version};
use tokio::sync::{Notify, Semaphore};
use tokio::task::yield_now;
use tokio::time::sleep;

pub(crate) use self::availability::Outage;
pub(crate) use self::feed::Feed;
use crate::apply::ApplyObserver;
use crate::shared::Node;

/// The bytes of recent events that a node keeps for watches that may resume there.
const IDLE_RING_BYTES: usize = 16 << 20;

/// The bytes of recent events while the node has streams. Without history, no stream may lag by more.
const RING_BYTES: usize = 64 << 20;

/// With history, events that are older than this interval are kept only within [`TRIMMED_RING_BYTES`].
const TRIM_INTERVAL: Duration = Duration::from_secs(1);
const TRIMMED_RING_BYTES: usize = 1 << 20;

/// The number of streams that read the history at a time. The others wait.
const HISTORY_READERS: usize = 4;

/// The memory for unsent batches that were read from the history, and so are not shared. A stream whose batch does
/// not fit is closed.
const HISTORY_MEMORY: usize = 128 << 20;

/// The number of streams that are woken before other tasks get their turn. The owner may share their thread.
const WOKEN_AT_ONCE: usize = 32;

/// The watches of a node. No task holds both of its locks, and the owner only takes that of the ring.
#[derive(Debug)]
pub(crate) struct Hub {
    node: Arc<Node>,
    ring: Mutex<Ring>,
    routing: Mutex<Routing>,
    /// The number of open streams. Without any, nothing is routed.
    streams: AtomicUsize,
    appended: Notify,
    history_readers: Semaphore,
    history_memory: Budget,
    /// Since when the node has had no leader with a quorum.
    leaderless_since: Mutex<Option<Instant>>,
    /// Notified again and again during an outage.
    outages: Notify,
    /// One more than the highest compaction mark that this process has seen a client request. That may be zero.
    requested_mark: AtomicU64,
}

#[derive(Debug, Default)]
struct Routing {
    router: Router,
    wakers: BTreeMap<StreamId, Arc<Notify>>,
    /// The streams that are woken when a version is routed, even if it has no events for them.
    waiting: BTreeSet<(Version, StreamId)>,
}

impl Hub {
    /// The hub of a node that has not begun to apply entries.
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self {
            ring: Mutex::new(Ring::new(node.state().version(), node.state().settings())),
            node,
            routing: Mutex::default(),
            streams: AtomicUsize::new(0),
            appended: Notify::new(),
            history_readers: Semaphore::new(HISTORY_READERS),
            history_memory: Budget::new(HISTORY_MEMORY),
            leaderless_since: Mutex::default(),
            outages: Notify::new(),
            requested_mark: AtomicU64::new(0),
        }
    }

    /// Does the hub's own work, and never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.dispatch(), self.monitor(), self.trim_ring());
    }

    /// Notes that a client has asked for a compaction mark. Returns whether it is the first that is known to.
    pub(crate) fn request_mark(&self, mark: Version) -> bool {
        self.requested_mark.fetch_max(mark.get() + 1, Ordering::Relaxed) <= mark.get()
    }

    /// About this many of the newest events.
    pub(crate) fn newest(&self, events: usize) -> Excerpt {
        self.ring.lock().read_newest(events)
    }

    /// Routes new events, and wakes the streams that they concern. Events that arrive meanwhile form the next
    /// batch, so batches grow with the load, and no timer delays a single event.
    async fn dispatch(&self) {
        let mut woken = Vec::new();
        loop {
            self.appended.notified().await;
            self.route(&mut woken);
            for some in woken.chunks(WOKEN_AT_ONCE) {
                some.iter().for_each(|waker| waker.notify_one());
                yield_now().await;
            }
            woken.clear();
        }
    }

    /// With history, the ring only has to serve the streams that keep up, so its memory follows the rate of writes.
    async fn trim_ring(&self) {
        loop {
            let applied = self.ring.lock().applied();
            sleep(TRIM_INTERVAL).await;
            self.change_ring(|ring, _| ring.trim(applied, TRIMMED_RING_BYTES));
        }
    }

    /// Routes a bounded number of events.
    fn route(&self, woken: &mut Vec<Arc<Notify>>) {
        let routed = self.routing.lock().router.routed();
        let (excerpt, applied) = {
            let ring = self.ring.lock();
            (ring.read_after(routed), ring.applied())
        };
        let Routing { router, wakers, waiting } = &mut *self.routing.lock();
        router.route(&excerpt, |stream| woken.push(Arc::clone(&wakers[&stream])));
        while let Some(&(version, stream)) = waiting.first()
            && version <= router.routed()
        {
            waiting.pop_first();
            woken.push(Arc::clone(&wakers[&stream]));
        }
        if router.routed() < applied {
            self.appended.notify_one();
        }
    }

    fn open_stream(&self, waker: Arc<Notify>) -> Stream {
        // The stream counts before it reads the ring, so whoever appends later sees it.
        self.streams.fetch_add(1, Ordering::Relaxed);
        self.node.metrics.watches.streams.inc();
        let applied = self.ring.lock().applied();
        let mut routing = self.routing.lock();
        let stream = Stream::open(&mut routing.router, applied, BATCH_BYTES);
        routing.wakers.insert(stream.id(), waker);
        stream
    }

    /// Frees some watches of a stream. Returns true when it is closed.
    fn close_stream(&self, stream: &mut Stream) -> bool {
        let mut routing = self.routing.lock();
        let is_closed = stream.close(&mut routing.router);
        self.node.metrics.watches.watches.set(routing.router.watches() as u64);
        if is_closed {
            routing.wakers.remove(&stream.id());
            self.streams.fetch_sub(1, Ordering::Relaxed);
            self.node.metrics.watches.streams.dec();
        }
        is_closed
    }

    fn with_router<T>(&self, action: impl FnOnce(&mut Router) -> T) -> T {
        let router = &mut self.routing.lock().router;
        let result = action(router);
        self.node.metrics.watches.watches.set(router.watches() as u64);
        result
    }

    /// Changes the ring, given its capacity, and has the change routed.
    fn change_ring(&self, change: impl FnOnce(&mut Ring, usize)) {
        let mut ring = self.ring.lock();
        let has_streams = self.streams.load(Ordering::Relaxed) > 0;
        change(&mut ring, if has_streams { RING_BYTES } else { IDLE_RING_BYTES });
        self.node.metrics.watches.ring_bytes.set(ring.memory() as u64);
        drop(ring);
        if has_streams {
            self.appended.notify_one();
        }
    }
}

impl ApplyObserver for Hub {
    fn applied(&self, entries: &[Arc<Entry>]) {
        for entry in entries {
            // No compaction logs a mark of zero: that entry has turned history on.
            if let [Control::Settings(settings)] = entry.controls()
                && entry.completion().is_some()
                && settings.compacted > Version::ZERO
            {
                self.request_mark(settings.compacted);
            }
        }
        let page = Page::of(entries, self.node.state().version());
        self.change_ring(|ring, capacity| ring.append(page, capacity));
    }

    fn installed(&self, _: EntryId) {
        let (version, settings) = (self.node.state().version(), self.node.state().settings());
        self.change_ring(|ring, _| ring.reset(version, settings));
    }
}

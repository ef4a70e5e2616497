//! Serves watches: runs the hub of `quorumkv_watch` on the node's applied entries (docs/design/watches.md).

mod connection;
mod history;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorumkv_node::budget::Budget;
use quorumkv_protocol::EntryId;
use quorumkv_protocol::mutation::Entry;
use quorumkv_watch::{BATCH_BYTES, Page, Ring, Router, Stream, StreamId};
use tokio::sync::{Notify, Semaphore};
use tokio::task::yield_now;

use crate::shared::Node;
use crate::storage::ApplyObserver;

/// The bytes of recent events that a node keeps for watches that may resume there.
const IDLE_RING_BYTES: usize = 16 << 20;

/// The same while it has streams. Without history, they must not fall further behind than this.
const RING_BYTES: usize = 64 << 20;

/// The number of streams that read the history at a time. The others wait.
const HISTORY_READERS: usize = 4;

/// The memory for unsent batches that were read from the history, and so are not shared. A stream whose batch does
/// not fit is closed.
const HISTORY_MEMORY: usize = 128 << 20;

/// The number of streams that are woken before other tasks get their turn. The owner may share their thread.
const WOKEN_AT_ONCE: usize = 32;

/// A node whose state has not been up to date for this long serves no watches.
const MAX_STALENESS: Duration = Duration::from_secs(5);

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
}

#[derive(Debug, Default)]
struct Routing {
    router: Router,
    wakers: BTreeMap<StreamId, Arc<Notify>>,
}

impl Hub {
    /// The hub of a node that has not begun to apply entries.
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self {
            ring: Mutex::new(Ring::new(node.state().applied().version, node.state().settings())),
            node,
            routing: Mutex::default(),
            streams: AtomicUsize::new(0),
            appended: Notify::new(),
            history_readers: Semaphore::new(HISTORY_READERS),
            history_memory: Budget::new(HISTORY_MEMORY),
        }
    }

    /// Routes new events, and wakes the streams that they concern. Events that arrive meanwhile form the next
    /// batch, so batches grow with the load, and no timer delays a single event.
    pub(crate) async fn dispatch(self: Arc<Self>) {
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

    /// Why clients have to watch at another node, if they do. This one may have no events for them for long.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        let node = &self.node;
        Some(if node.stopping.is_cancelled() {
            "this node is shutting down"
        } else if node.is_drained() {
            "this node is drained"
        } else if node.cluster().is_none() || node.is_outsider() {
            "this node is not a member of a cluster"
        } else if node.is_quarantined() {
            "the state of this node is damaged"
        } else if node.is_cut_off() {
            "this node does not reach a majority of the members"
        } else if self.staleness() > MAX_STALENESS {
            "this node is not up to date with a leader"
        } else {
            return None;
        })
    }

    /// A node that has never caught up as a follower has no age. That includes a first leader that was deposed.
    fn staleness(&self) -> Duration {
        self.node.age_ms().map_or_else(|| self.node.started.elapsed(), Duration::from_millis)
    }

    /// Routes a bounded number of events.
    fn route(&self, woken: &mut Vec<Arc<Notify>>) {
        let routed = lock(&self.routing).router.routed();
        let (excerpt, applied) = {
            let ring = lock(&self.ring);
            (ring.read_after(routed), ring.applied())
        };
        let Routing { router, wakers } = &mut *lock(&self.routing);
        router.route(&excerpt, |stream| woken.push(Arc::clone(&wakers[&stream])));
        if router.routed() < applied {
            self.appended.notify_one();
        }
    }

    fn open_stream(&self, waker: Arc<Notify>) -> Stream {
        // The stream counts before it reads the ring, so whoever appends later sees it.
        self.streams.fetch_add(1, Ordering::Relaxed);
        self.node.metrics.watches.streams.inc();
        let applied = lock(&self.ring).applied();
        let mut routing = lock(&self.routing);
        let stream = Stream::open(&mut routing.router, applied, BATCH_BYTES);
        routing.wakers.insert(stream.id(), waker);
        stream
    }

    /// Frees some watches of a stream. Returns true when it is closed.
    fn close_stream(&self, stream: &mut Stream) -> bool {
        let mut routing = lock(&self.routing);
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
        let router = &mut lock(&self.routing).router;
        let result = action(router);
        self.node.metrics.watches.watches.set(router.watches() as u64);
        result
    }

    /// Changes the ring, given its capacity, and has the change routed.
    fn change_ring(&self, change: impl FnOnce(&mut Ring, usize)) {
        let mut ring = lock(&self.ring);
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
        let page = Page::of(entries);
        self.change_ring(|ring, capacity| ring.append(page, capacity));
    }

    fn installed(&self, snapshot: EntryId) {
        let settings = self.node.state().settings();
        self.change_ring(|ring, _| ring.reset(snapshot.version, settings));
    }
}

/// A panic ends the process, so poisoning can be ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

//! Measures the traffic with the other members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::MAX_MEMBERS;

/// Beyond so many nodes, the counters of those without a link or a connection are dropped.
const MAX_NODES: usize = 4 * MAX_MEMBERS;

/// The traffic with all nodes.
#[derive(Debug, Default)]
pub struct Traffic(Mutex<BTreeMap<NodeId, Arc<PeerTraffic>>>);

/// The traffic with one node, in both directions, without forwarded requests.
#[derive(Debug)]
pub struct PeerTraffic {
    /// The bytes of the messages to it.
    pub sent: AtomicU64,
    /// The bytes of its messages.
    pub received: AtomicU64,
    /// The attempts to connect that failed, and the messages that were dropped.
    pub failures: AtomicU64,
    /// How often the link to it broke.
    pub disconnections: AtomicU64,
    /// The times from a heartbeat to its reply, while this node leads.
    pub round_trips: Mutex<Durations>,
}

/// A histogram of durations whose counts can be read.
#[derive(Clone, Debug)]
pub struct Durations {
    /// The upper bound of each bucket, and the durations that fit no lower one. The last is [`Duration::MAX`].
    pub buckets: Vec<(Duration, u64)>,
    /// The sum of all durations.
    pub sum: Duration,
}

/// Times one heartbeat of a connection at a time.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatTimer(Mutex<Option<(u64, Instant)>>);

impl Traffic {
    /// The counters of a node.
    pub fn with(&self, node: NodeId) -> Arc<PeerTraffic> {
        let mut nodes = self.0.lock();
        if nodes.len() > MAX_NODES {
            nodes.retain(|_, traffic| Arc::strong_count(traffic) > 1);
        }
        Arc::clone(nodes.entry(node).or_default())
    }
}

impl Default for PeerTraffic {
    fn default() -> Self {
        let round_trips = Mutex::new(Durations::exponential(Duration::from_micros(100), 2, 16));
        Self { sent: 0.into(), received: 0.into(), failures: 0.into(), disconnections: 0.into(), round_trips }
    }
}

impl Durations {
    /// An empty histogram with these ascending bounds.
    pub fn new(bounds: impl IntoIterator<Item = Duration>) -> Self {
        let buckets = bounds.into_iter().chain([Duration::MAX]).map(|bound| (bound, 0)).collect();
        Self { buckets, sum: Duration::ZERO }
    }

    /// An empty histogram with `count` bounds, each `factor` times the one before.
    #[must_use]
    pub fn exponential(first: Duration, factor: u32, count: u32) -> Self {
        Self::new((0..count).map(|power| first * factor.pow(power)))
    }

    /// Counts a duration.
    pub fn record(&mut self, duration: Duration) {
        if let Some((_, count)) = self.buckets.iter_mut().find(|(bound, _)| duration <= *bound) {
            *count += 1;
        }
        self.sum = self.sum.saturating_add(duration);
    }

    /// The number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().map(|(_, count)| count).sum()
    }
}

impl HeartbeatTimer {
    pub(crate) fn sent(&self, correlation: u64) {
        self.0.lock().get_or_insert_with(|| (correlation, Instant::now()));
    }

    /// The round trip, if this is the reply to the timed heartbeat. A later reply shows that none will come.
    pub(crate) fn answered(&self, correlation: u64) -> Option<Duration> {
        let (timed, sent) = self.0.lock().take_if(|(timed, _)| *timed <= correlation)?;
        (timed == correlation).then(|| sent.elapsed())
    }
}

//! This node's rates and latencies over the last minutes.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::metrics::LatencyCounts;
use crate::shared::Node;

/// The number of samples that are kept, one for each second.
pub(super) const SAMPLES: usize = 300;

const INTERVAL: Duration = Duration::from_secs(1);

/// One second of a node's clients. Latencies are 99th percentiles in microseconds, and zero without requests.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Sample {
    /// Log entries committed in the whole cluster, as far as this node is caught up.
    pub(super) commits: u64,
    pub(super) reads: u64,
    pub(super) read_us: u64,
    pub(super) write_us: u64,
}

/// The samples, the newest first.
#[derive(Debug, Default)]
pub(super) struct TrafficLog(Mutex<VecDeque<Sample>>);

impl TrafficLog {
    pub(super) fn samples(&self) -> Vec<Sample> {
        self.0.lock().iter().copied().collect()
    }

    /// Takes samples, and never returns.
    pub(super) async fn record(&self, node: &Node) {
        let measure = || {
            let committed = Some(node.log_indexes().1).filter(|_| node.is_ready());
            (Instant::now(), committed, node.metrics.reads_and_writes())
        };
        let mut clock = interval_at(Instant::now() + INTERVAL, INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut then, mut committed, mut counts) = measure();
        loop {
            clock.tick().await;
            let (now, new_committed, new_counts) = measure();
            let seconds = (now - then + INTERVAL / 2).as_secs().max(1);
            let [reads, writes]: [LatencyCounts; 2] =
                [0, 1].map(|kind| new_counts[kind].since(&counts[kind]));
            // A node that starts or resumes learns of old commits at once, which would look like a peak.
            let commits = new_committed.zip(committed).filter(|_| seconds == 1);
            let sample = Sample {
                commits: commits.map_or(0, |(new, old)| new.since(old)),
                reads: reads.total() / seconds,
                read_us: reads.p99_us(),
                write_us: writes.p99_us(),
            };
            let mut samples = self.0.lock();
            // A paused process has missed some seconds.
            (1..seconds).take(SAMPLES).for_each(|_| samples.push_front(Sample::default()));
            samples.push_front(sample);
            samples.truncate(SAMPLES);
            (then, committed, counts) = (now, new_committed, new_counts);
        }
    }
}

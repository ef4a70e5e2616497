//! Clients that send a request, wait for the response, and send the next one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::progress::Progress;
use super::system::{Load, System, Target};
use super::work::{Call, Work};
use crate::exit::{Code, Failure};

pub(super) const WARM_UP: Duration = Duration::from_secs(1);

/// A request in flight at the end has its own timeout. If it takes this much longer, it counts as an error.
const ANSWER_GRACE: Duration = Duration::from_secs(2);

/// The maximum latency in microseconds. Latencies are recorded with three digits.
const MAX_LATENCY_US: u64 = 60_000_000;

/// The delay after a failed operation, so that a cluster that is down is not flooded.
const PAUSE: Duration = Duration::from_millis(2);

/// The current phase of all clients.
struct Phase(AtomicU8);

impl Phase {
    const WARM_UP: u8 = 0;
    const MEASURE: u8 = 1;
    const STOP: u8 = 2;

    fn set(&self, phase: u8) {
        self.0.store(phase, Ordering::Relaxed);
    }

    fn get(&self) -> u8 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The number of latencies that a client collects before it adds them to the shared histogram. A histogram is
/// a large table, and one for each client would not fit into the CPU cache.
const LATENCIES_PER_BATCH: usize = 256;

/// The latencies of all clients.
type Latencies = Arc<Mutex<Histogram<u64>>>;

/// The latencies of one client.
struct LatencyBuffer {
    all: Latencies,
    noted: Vec<u32>,
}

impl LatencyBuffer {
    fn new(all: &Latencies) -> Self {
        Self { all: Arc::clone(all), noted: Vec::with_capacity(LATENCIES_PER_BATCH) }
    }

    fn add(&mut self, latency: Duration) {
        if self.noted.len() == LATENCIES_PER_BATCH {
            self.flush();
        }
        self.noted.push(u32::try_from(latency.as_micros()).unwrap_or(u32::MAX));
    }

    fn flush(&mut self) {
        let mut all = self.all.lock();
        for us in self.noted.drain(..) {
            all.saturating_record(u64::from(us).max(1));
        }
    }
}

pub(super) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, MAX_LATENCY_US, 3).expect("the bounds are valid")
}

/// The failed operations of one client.
#[derive(Default)]
struct FailureCount {
    count: u64,
    last: Option<Failure>,
}

/// The result of a measurement.
pub(super) struct RunResult {
    pub(super) latencies: Histogram<u64>,
    pub(super) errors: u64,
    pub(super) last_error: Option<Failure>,
    pub(super) time: Duration,
}

impl RunResult {
    pub(super) fn new() -> Self {
        Self { latencies: histogram(), errors: 0, last_error: None, time: Duration::ZERO }
    }

    fn add(&mut self, other: FailureCount) {
        self.errors += other.count;
        self.last_error = other.last.or(self.last_error.take());
    }

    /// Why the measurement is not reliable: an operation failed, or none completed.
    pub(super) fn failure(&mut self) -> Option<Failure> {
        let Some(failure) = self.last_error.take() else {
            return self.latencies.is_empty().then(|| {
                Failure::new(Code::Other, "no operation completed during the measurement")
                    .advise("measure for longer, with fewer clients or smaller values")
            });
        };
        let message = format!("{} operations failed, the last", self.errors);
        Some(failure.context(&message).detail("errors", self.errors))
    }
}

/// Runs the workload against a system for the requested time.
pub(super) async fn measure<S: System>(system: &S, load: &Load, progress: &Progress) -> RunResult {
    let phase = Arc::new(Phase(AtomicU8::new(Phase::WARM_UP)));
    let latencies: Latencies = Arc::new(Mutex::new(histogram()));
    let mut tasks = JoinSet::new();
    for client in 0..load.clients {
        let target = system.target(client);
        let (work, phase) = (Arc::clone(&load.work), Arc::clone(&phase));
        tasks.spawn(closed_loop(target, work, phase, LatencyBuffer::new(&latencies)));
    }
    progress.set_step(S::NAME, "warming up");
    sleep(WARM_UP).await;
    phase.set(Phase::MEASURE);
    let begun = Instant::now();
    progress.pass(S::NAME, load.time).await;
    phase.set(Phase::STOP);
    let mut total = RunResult::new();
    total.time = begun.elapsed();
    let drained = tokio::time::timeout(load.timeout + ANSWER_GRACE, async {
        while let Some(ended) = tasks.join_next().await {
            total.add(ended.expect("a client does not panic"));
        }
    });
    if drained.await.is_err() {
        total.errors += tasks.len() as u64;
        total.last_error = Some(Failure::new(Code::Other, "a request did not complete"));
    }
    total.latencies = latencies.lock().clone();
    total
}

/// One client. An operation that succeeds after the measurement does not count, but one that fails then does.
/// Otherwise, a cluster that dies during the measurement would look good.
async fn closed_loop(
    mut target: impl Target,
    work: Arc<Work>,
    phase: Arc<Phase>,
    mut notes: LatencyBuffer,
) -> FailureCount {
    let mut failed = FailureCount::default();
    // With a fixed seed, each run would find the keys of the one before in the caches.
    let mut random = fastrand::Rng::new();
    loop {
        let (begun, began_in) = (Instant::now(), phase.get());
        if began_in == Phase::STOP {
            notes.flush();
            return failed;
        }
        let (call, key) = work.next(&mut random);
        let value = if call == Call::Put { work.value() } else { Bytes::new() };
        let result = target.call(call, &key, &value).await;
        let (measuring, over) = (phase.get() == Phase::MEASURE, phase.get() == Phase::STOP);
        match result {
            Ok(()) if measuring => notes.add(begun.elapsed()),
            Ok(()) => {}
            Err(failure) => {
                if measuring || over {
                    failed.count += 1;
                    failed.last = Some(failure);
                }
                sleep(PAUSE).await;
            }
        }
    }
}

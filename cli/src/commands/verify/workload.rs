//! Clients that send requests, and record their responses.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorumkv_checker::{Action, Operation, Outcome};
use quorumkv_client::{Client, Consistency, GetOptions, ReadError, Version, WriteError, Written};
use tokio::time::{sleep, sleep_until};

use crate::exit::Failure;

/// The maximum number of operations of a run, which bounds its memory. In longer runs, clients send requests
/// less often.
const MAX_OPERATIONS: f64 = 1_000_000.0;

/// After this many operations per hot key, the keys rotate, so that no key's history is too long to search.
const OPERATIONS_PER_ERA: u64 = 4_000;

/// One operation in this many reads a key that is no longer in use, because old values must persist.
const OLD_KEY_RATIO: u32 = 20;

/// The delay after a failed operation, so that a cluster that is down is not flooded.
const PAUSE: Duration = Duration::from_millis(20);

/// The state that all clients of a run share.
pub(super) struct Run {
    /// The prefix of all keys. No other run has the same.
    pub(super) prefix: String,
    /// Keys in use at a time.
    keys: u64,
    consistency: Consistency,
    /// The time origin of the history.
    begun: Instant,
    /// The shortest time between two requests of one client.
    interval: Duration,
    stopping: AtomicBool,
    begun_operations: AtomicU64,
    pub(super) done: AtomicU64,
    pub(super) unknown: AtomicU64,
}

impl Run {
    pub(super) fn new(keys: usize, clients: u32, seconds: f64, consistency: Consistency) -> Self {
        Self {
            prefix: format!("kvctl-verify/{:016x}/", fastrand::u64(..)),
            keys: keys as u64,
            consistency,
            begun: Instant::now(),
            interval: Duration::from_secs_f64(seconds * f64::from(clients) / MAX_OPERATIONS),
            stopping: AtomicBool::new(false),
            begun_operations: AtomicU64::new(0),
            done: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
        }
    }

    /// Stops the clients after their current requests.
    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    fn now(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).expect("a run is shorter than a few hundred years")
    }

    /// The key of the next operation, and whether it is no longer in use. A quarter of the keys, three at
    /// most, get three quarters of the operations.
    fn choose(&self) -> (String, bool) {
        let number = self.begun_operations.fetch_add(1, Ordering::Relaxed);
        let hot = self.keys.div_ceil(4).min(3);
        let among = if fastrand::u8(..4) < 3 { hot } else { self.keys };
        let key = fastrand::u64(..among);
        // Keys that are equally frequent are all replaced together.
        let alike = if key < hot { hot } else { self.keys };
        let era = number / (OPERATIONS_PER_ERA * alike);
        if era > 0 && fastrand::u32(..OLD_KEY_RATIO) == 0 {
            return (self.key(key, fastrand::u64(..era)), true);
        }
        (self.key(key, era), false)
    }

    fn key(&self, number: u64, era: u64) -> String {
        format!("{}{number}-{era}", self.prefix)
    }
}

/// The requests and responses of one client, and its last error. A request in flight is recorded as unknown,
/// so that nothing is lost if the client is abandoned.
#[derive(Default)]
pub(super) struct Record {
    pub(super) operations: Vec<Operation>,
    pub(super) last_error: Option<Failure>,
}

/// A record that its client still writes to.
pub(super) type Shared = Arc<Mutex<Record>>;

/// Runs one client.
pub(super) async fn client(number: u32, client: Client, run: Arc<Run>, record: Shared) {
    let mut known: HashMap<String, u64> = HashMap::new();
    let mut due = tokio::time::Instant::now();
    for sequence in 0_u64.. {
        if run.stopping.load(Ordering::Relaxed) {
            break;
        }
        let (key, is_over) = run.choose();
        let expected = known.get(&key).copied().unwrap_or(0);
        let action = if is_over { Action::Get } else { action(&format!("{number}-{sequence}"), expected) };
        record.lock().operations.push(Operation {
            client: number,
            key: key.clone(),
            called: run.now(),
            returned: None,
            action: action.clone(),
            outcome: Outcome::Unknown,
        });
        let Observation { outcome, error } = execute(&client, &run, &key, &action).await;
        let returned = (outcome != Outcome::Unknown).then(|| run.now());
        run.done.fetch_add(1, Ordering::Relaxed);
        run.unknown.fetch_add(u64::from(outcome == Outcome::Unknown), Ordering::Relaxed);
        if let Some(version) = version(&outcome, &action) {
            known.insert(key, version);
        }
        let failed = error.is_some();
        record_answer(&record, returned, outcome, error);
        if failed {
            sleep(PAUSE).await;
        }
        due = (due + run.interval).max(tokio::time::Instant::now());
        if !run.interval.is_zero() {
            sleep_until(due).await;
        }
    }
    client.close().await;
}

/// Records the response to the last request.
fn record_answer(record: &Shared, returned: Option<u64>, outcome: Outcome, error: Option<Failure>) {
    let mut record = record.lock();
    let last = record.operations.last_mut().expect("it was recorded when it was called");
    (last.returned, last.outcome) = (returned, outcome);
    record.last_error = error.or(record.last_error.take());
}

/// The next operation. No other operation writes this value to any key of the run.
fn action(value: &str, expected: u64) -> Action {
    let value = value.to_owned();
    match fastrand::u8(..20) {
        0..=4 => Action::Put { value },
        5..=7 => Action::CompareAndSet { expected, value },
        8 | 9 => Action::Delete,
        _ => Action::Get,
    }
}

/// The version of the key according to this response; 0 if it is absent.
const fn version(outcome: &Outcome, action: &Action) -> Option<u64> {
    match (outcome, action) {
        (Outcome::Applied { .. }, Action::Delete) | (Outcome::Absent, _) => Some(0),
        (Outcome::Found { version, .. } | Outcome::Applied { version }, _) => Some(*version),
        (Outcome::Mismatch { actual }, _) => Some(*actual),
        (Outcome::Failed | Outcome::Unknown, _) => None,
    }
}

/// A response, or an error.
struct Observation {
    outcome: Outcome,
    error: Option<Failure>,
}

async fn execute(client: &Client, run: &Run, key: &str, action: &Action) -> Observation {
    let key = Bytes::copy_from_slice(key.as_bytes());
    match action {
        Action::Get => {
            let options = GetOptions { consistency: run.consistency, evidence: false };
            match client.get_with(key, options).await {
                Ok(got) => Observation::answer(got.value.map_or(Outcome::Absent, |found| Outcome::Found {
                    value: String::from_utf8_lossy(&found.value).into_owned(),
                    version: found.version.get(),
                })),
                Err(error) => Observation::unread(error),
            }
        }
        Action::Put { value } => Observation::written(client.put(key, value.clone()).await),
        Action::Delete => Observation::written(client.delete(key).await),
        Action::CompareAndSet { expected, value } => {
            Observation::written(client.compare_and_set(key, Version::new(*expected), value.clone()).await)
        }
    }
}

impl Observation {
    const fn answer(outcome: Outcome) -> Self {
        Self { outcome, error: None }
    }

    fn unread(error: ReadError) -> Self {
        Self { outcome: Outcome::Failed, error: Some(error.into()) }
    }

    fn written(result: Result<Written, WriteError>) -> Self {
        match result {
            Ok(written) => Self::answer(match written.outcome {
                quorumkv_client::Outcome::Applied => Outcome::Applied { version: written.version.get() },
                quorumkv_client::Outcome::NotFound => Outcome::Absent,
                quorumkv_client::Outcome::Mismatch { actual } => Outcome::Mismatch { actual: actual.get() },
            }),
            Err(error @ WriteError::Unknown { .. }) => {
                Self { outcome: Outcome::Unknown, error: Some(error.into()) }
            }
            Err(error @ (WriteError::NotApplied { .. } | WriteError::Unreachable(_))) => {
                Self { outcome: Outcome::Failed, error: Some(error.into()) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_have_prefixes_of_their_own_and_a_few_keys_get_the_most() {
        let run = Run::new(12, 4, 10.0, Consistency::Quorum);
        assert_ne!(run.prefix, Run::new(12, 4, 10.0, Consistency::Quorum).prefix);
        let chosen: Vec<String> = (0..4000).map(|_| run.choose().0).collect();
        assert!(chosen.iter().all(|key| key.starts_with(&run.prefix)));
        let hot = chosen.iter().filter(|&chosen| (0..3).any(|key| *chosen == run.key(key, 0))).count();
        assert!((2800..3600).contains(&hot), "{hot}");
        let (key, is_over) = Run::new(1, 1, 1.0, Consistency::Local).choose();
        assert!(key.ends_with("/0-0") && !is_over, "{key}");
    }

    #[test]
    fn no_key_gets_so_many_operations_that_the_checker_would_not_search_them() {
        for keys in [1, 2, 4, 12, 1000] {
            let run = Run::new(keys, 1, 1.0, Consistency::Quorum);
            let (mut counts, mut looks_back) = (HashMap::<String, u64>::new(), 0);
            for _ in 0..200_000 {
                let (key, is_over) = run.choose();
                looks_back += u64::from(is_over);
                *counts.entry(key).or_default() += 1;
            }
            let most = counts.values().max().copied().unwrap_or(0);
            assert!(most < 2 * OPERATIONS_PER_ERA, "{most} operations on one of {keys} keys");
            assert!((1000..12_000).contains(&looks_back), "{looks_back}");
        }
    }

    #[test]
    fn a_long_run_is_throttled() {
        assert_eq!(Run::new(1, 10, 10.0, Consistency::Quorum).interval, Duration::from_micros(100));
        assert_eq!(Run::new(1, 10, 3600.0, Consistency::Quorum).interval, Duration::from_millis(36));
    }

    #[test]
    fn what_a_client_knows_of_a_key_comes_from_every_response() {
        assert_eq!(version(&Outcome::Applied { version: 3 }, &Action::Delete), Some(0));
        assert_eq!(version(&Outcome::Mismatch { actual: 4 }, &action("v", 1)), Some(4));
        assert_eq!(version(&Outcome::Unknown, &Action::Delete), None);
    }
}

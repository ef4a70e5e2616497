//! Clients that keep running through all faults. Some contend on a few hot keys, the others use many cold ones.

mod connection;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use quorumkv_checker::{Action, Operation, Outcome};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::etcd::EtcdApi;
use crate::load::Load;
use crate::recorder::Recorder;
use connection::Connection;

pub(crate) use connection::read;

/// The number of clients of the hot keys. Those of the cold keys share their connections.
const HOT_CLIENTS: usize = 6;

/// Keys in use at one time.
const HOT_KEYS: u64 = 4;

/// After this many operations the hot keys rotate, so that no key's history is too long to check.
const OPERATIONS_PER_ERA: u64 = 4_000;

/// The timeout of one operation, including retries.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A client that fails fast must not send a thousand requests a second.
const FAILURE_PAUSE: Duration = Duration::from_millis(64);

/// The state that the clients share.
#[derive(Debug)]
struct Shared {
    recorder: Arc<Recorder>,
    stop: AtomicBool,
    load: Load,
    /// The number of operations started on hot keys, and on cold ones.
    hot: AtomicU64,
    cold: AtomicU64,
    /// The client ids used in the history.
    ids: AtomicU32,
}

/// The running clients.
#[derive(Debug)]
pub struct Clients {
    shared: Arc<Shared>,
    tasks: JoinSet<Result<()>>,
}

impl Clients {
    /// Starts the clients. `seed` determines their choices, but not the responses that they get.
    ///
    /// # Errors
    /// A client cannot be created.
    pub fn start(cluster: &Arc<Cluster>, recorder: &Arc<Recorder>, seed: u64) -> Result<Self> {
        let shared = Arc::new(Shared {
            recorder: Arc::clone(recorder),
            stop: AtomicBool::new(false),
            load: cluster.testbed().load(),
            hot: AtomicU64::new(0),
            cold: AtomicU64::new(0),
            ids: AtomicU32::new(0),
        });
        let connect = |number| match shared.load.uses_etcd && number % 2 == 1 {
            true => Ok(Connection::Etcd(EtcdApi::new(cluster.testbed().etcd(), number))),
            false => cluster.client(&format!("client-{number}"), TIMEOUT).map(Connection::Native),
        };
        let connections = (0..HOT_CLIENTS).map(connect).collect::<Result<Vec<_>>>()?;
        let mut tasks = JoinSet::new();
        for (number, connection) in
            (0..HOT_CLIENTS + shared.load.cold_clients).zip(connections.into_iter().cycle())
        {
            let rng = fastrand::Rng::with_seed(seed.wrapping_add(number as u64 + 1));
            let mut one =
                Worker { connection, rng, shared: Arc::clone(&shared), id: 0, known: BTreeMap::new() };
            one.renew();
            tasks.spawn(async move { one.run_loop(number < HOT_CLIENTS).await });
        }
        Ok(Self { shared, tasks })
    }

    /// The number of cold keys that have not had their first put.
    #[must_use]
    pub fn unwritten(&self) -> u64 {
        self.shared.load.cold_keys.saturating_sub(self.shared.cold.load(Ordering::Relaxed))
    }

    /// Stops the clients after their current operations, and returns every key that they used.
    ///
    /// # Errors
    /// The history could not be written.
    pub async fn stop(mut self) -> Result<Vec<String>> {
        self.shared.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        let eras = self.shared.hot.load(Ordering::Relaxed) / OPERATIONS_PER_ERA;
        let hot = (0..=eras).flat_map(|era| (0..HOT_KEYS).map(move |key| key_of(era, key)));
        Ok(hot.chain((0..self.shared.load.cold_keys).map(cold_key)).collect())
    }
}

fn key_of(era: u64, key: u64) -> String {
    format!("era-{era:05}/key-{key}")
}

fn cold_key(number: u64) -> String {
    format!("cold/{number:06}")
}

/// One of the clients.
struct Worker {
    connection: Connection,
    rng: fastrand::Rng,
    shared: Arc<Shared>,
    id: u32,
    /// The last known versions of the keys that it has used recently.
    known: BTreeMap<String, u64>,
}

impl Worker {
    /// A client takes a new identity after an operation of unknown outcome: that operation may still take
    /// effect.
    fn renew(&mut self) {
        self.id = self.shared.ids.fetch_add(1, Ordering::Relaxed);
    }

    async fn run_loop(&mut self, is_hot: bool) -> Result<()> {
        while !self.shared.stop.load(Ordering::Relaxed) {
            let (key, action) = if is_hot { self.next_hot() } else { self.next_cold() };
            let called = self.shared.recorder.now();
            let outcome = self.connection.execute(&key, &action).await;
            let returned = (outcome != Outcome::Unknown).then(|| self.shared.recorder.now());
            self.learn(&key, &outcome);
            let failed = matches!(outcome, Outcome::Unknown | Outcome::Failed);
            let operation = Operation { client: self.id, key, called, returned, action, outcome };
            self.shared.recorder.add(operation)?;
            if returned.is_none() {
                self.renew();
            }
            let rest =
                if failed { FAILURE_PAUSE } else { self.shared.load.think_time.mul_f64(self.rng.f64()) };
            if !rest.is_zero() {
                sleep(rest).await;
            }
        }
        Ok(())
    }

    fn next_hot(&mut self) -> (String, Action) {
        let number = self.shared.hot.fetch_add(1, Ordering::Relaxed);
        let (era, key) = (number / OPERATIONS_PER_ERA, self.rng.u64(..HOT_KEYS));
        // Keys that were written long ago must persist too.
        let is_old = self.rng.u8(..20) == 0;
        let key = key_of(if is_old { self.rng.u64(..=era) } else { era }, key);
        // The operation's number helps to find the value in a log.
        let action = if is_old { Action::Get } else { self.choose(&key, format!("hot-{number}")) };
        (key, action)
    }

    fn next_cold(&mut self) -> (String, Action) {
        let (number, keys) = (self.shared.cold.fetch_add(1, Ordering::Relaxed), self.shared.load.cold_keys);
        let value = format!("cold-{number}");
        if number < keys {
            return (cold_key(number), Action::Put { value });
        }
        // Only a recent key shows a stale read, or lets a compare-and-set succeed.
        let recent = self.rng.choice(self.known.keys()).filter(|_| self.rng.bool()).cloned();
        let key = recent.unwrap_or_else(|| cold_key(self.rng.u64(..keys)));
        let action = self.choose(&key, value);
        (key, action)
    }

    fn choose(&mut self, key: &str, value: String) -> Action {
        match self.rng.u8(..100) {
            0..45 => Action::Get,
            45..75 => Action::Put { value },
            75..92 => {
                // The key often still exists.
                Action::CompareAndSet { expected: self.known.get(key).copied().unwrap_or(0), value }
            }
            _ => Action::Delete,
        }
    }

    fn learn(&mut self, key: &str, outcome: &Outcome) {
        let version = match outcome {
            Outcome::Found { version, .. } | Outcome::Applied { version } => *version,
            Outcome::Mismatch { actual } => *actual,
            Outcome::Absent => 0,
            Outcome::Failed | Outcome::Unknown => return,
        };
        if self.known.len() as u64 > 2 * HOT_KEYS {
            self.known.clear();
        }
        self.known.insert(key.to_owned(), version);
    }
}

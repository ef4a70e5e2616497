//! Clients that run transactions, watches, leases and a fenced lock against a cluster, and record a history for
//! [`quorumkv_checker::transactional`]. `kvctl verify` and the chaos test share them.
//!
//! The workload changes no setting of the cluster. It writes
//! only below its prefix, and leaves those keys to the caller. Its leases expire within seconds. However short
//! or slow a run is, it attempts a transaction, a read, a lease and a lock, and with history a read at an old version.
//!
//! | Keys below the prefix | Use |
//! |---|---|
//! | `keys/data/` | a few keys that all transactions contend for |
//! | `keys/receipts/` | for each client, its last transaction and each one with an unknown outcome |
//! | `keys/leased/` | the keys of leases |
//! | `lock/`, `fenced` | the lock, and the key that its holders write; they are not part of the history |

mod actor;
mod api;
mod health;
mod keyspace;
mod leases;
mod lock;
mod native;
mod recorder;
mod transactions;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use quorumkv_checker::transactional::{History, Span};
use quorumkv_client::Client;
use thiserror::Error;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use actor::{Actor, Shared};
use keyspace::{Keyspace, data_key};
use native::NativeApi;
use recorder::Recorder;

pub use api::{Api, Contender, Deliveries, WatchError};

/// The number of clients of each kind.
const TRANSACTION_CLIENTS: u32 = 4;
const LEASE_CLIENTS: u32 = 2;
const LOCK_CLIENTS: u32 = 2;

/// The approximate maximum number of transactions in a history, which bounds its memory.
const MAX_TRANSACTIONS: u32 = 40_000;

/// The shortest pause between two transactions of one client.
const MIN_PAUSE: Duration = Duration::from_millis(5);

/// How often the end of a run checks whether the watches have caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The settings of a workload.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The prefix of all keys. No key has it yet.
    pub prefix: String,
    /// The expected length of the run. Clients of a longer run send requests less often.
    pub duration: Duration,
    /// Whether the cluster keeps history. Without it, the workload has no reads at old versions, no gets in
    /// transactions that write, no tests of creation and no previous values.
    pub has_history: bool,
    /// The seed of the clients' choices.
    pub seed: u64,
}

/// Why a history cannot be checked.
#[derive(Debug, Error)]
pub enum Incomplete {
    /// The read that reveals the unknown outcomes did not succeed.
    #[error("the cluster did not answer the final requests")]
    Unanswered,
    /// A watch is stuck.
    #[error("a watch did not deliver version {0} in time")]
    WatchBehind(u64),
    /// The meaning of creations and counts has changed.
    #[error("history was turned on or off during the run")]
    HistoryChanged,
}

/// The running clients. Dropping it aborts them.
pub struct Workload {
    shared: Arc<Shared>,
    /// The clients that stop when they are asked to.
    writers: JoinSet<()>,
    /// The watchers and the health monitor, which run until they are aborted.
    observers: JoinSet<()>,
    /// The clients of the watchers in the history.
    watchers: Vec<u32>,
    last: Actor,
}

impl Workload {
    /// Starts the clients. Each gets its own connections from `connect`.
    ///
    /// # Errors
    /// Those of `connect`.
    pub fn start<E>(settings: &Settings, mut connect: impl FnMut() -> Result<Client, E>) -> Result<Self, E> {
        Self::start_through(settings, || {
            let client = connect()?;
            let api = NativeApi { client: client.clone(), keyspace: Keyspace::new(&settings.prefix) };
            Ok((client, Box::new(api) as _))
        })
    }

    /// Like [`Self::start`], but the requests go through another protocol. The native client only reads statuses.
    ///
    /// # Errors
    /// Those of `connect`.
    pub fn start_through<E>(
        settings: &Settings,
        mut connect: impl FnMut() -> Result<(Client, Box<dyn Api>), E>,
    ) -> Result<Self, E> {
        let shared = Arc::new(Shared {
            recorder: Recorder::new(settings.has_history),
            has_history: settings.has_history,
            pause: (settings.duration * TRANSACTION_CLIENTS / MAX_TRANSACTIONS).max(MIN_PAUSE),
            stopping: CancellationToken::new(),
        });
        let mut actors = 0;
        let mut actor = || {
            actors += 1;
            let (client, api) = connect()?;
            Ok(Actor::new(actors, client, api, &shared, settings.seed))
        };
        let (mut writers, mut observers, mut watchers) = (JoinSet::new(), JoinSet::new(), Vec::new());
        for span in
            [Span::Prefix(String::new()), Span::Prefix(keyspace::DATA.to_owned()), Span::Key(data_key(0))]
        {
            let watcher = actor()?;
            watchers.push(watcher.id);
            observers.spawn(watches::run(watcher, span));
        }
        observers.spawn(health::monitor(actor()?));
        for _ in 0..TRANSACTION_CLIENTS {
            writers.spawn(transactions::run(actor()?));
        }
        for _ in 0..LEASE_CLIENTS {
            writers.spawn(leases::run(actor()?));
        }
        for _ in 0..LOCK_CLIENTS {
            writers.spawn(lock::run(actor()?));
        }
        let last = actor()?;
        Ok(Self { shared, writers, observers, watchers, last })
    }

    /// Asks the clients to stop after their current requests.
    pub fn stop(&self) {
        self.shared.stopping.cancel();
    }

    /// Stops the clients, and completes the history. It waits up to `patience` for each of three things: the
    /// requests in flight, the final requests, and the watches.
    ///
    /// # Errors
    /// See [`Incomplete`].
    pub async fn finish(mut self, patience: Duration) -> Result<History, Incomplete> {
        self.stop();
        // Requests that have not completed by then stay in the history as unknown.
        let _ = timeout(patience, async {
            while let Some(ended) = self.writers.join_next().await {
                ended.expect("a client does not panic");
            }
        })
        .await;
        self.writers.shutdown().await;
        let concluded = timeout(patience, conclude(&mut self.last)).await;
        let Conclusion { written, read, has_history } = concluded.map_err(|_| Incomplete::Unanswered)?;
        if has_history != self.shared.has_history {
            return Err(Incomplete::HistoryChanged);
        }
        let recorder = &self.shared.recorder;
        let caught_up = timeout(patience, async {
            while !self.watchers.iter().all(|watcher| recorder.has_watched(*watcher, written)) {
                sleep(POLL_INTERVAL).await;
            }
        });
        caught_up.await.map_err(|_| Incomplete::WatchBehind(written))?;
        self.observers.shutdown().await;
        Ok(recorder.take(read))
    }
}

/// The results of the final requests.
struct Conclusion {
    /// The version of a write that every watch reports.
    written: u64,
    /// The version at which all keys were read.
    read: u64,
    has_history: bool,
}

/// Sends the final requests, again and again until all of them succeed.
async fn conclude(actor: &mut Actor) -> Conclusion {
    loop {
        if let Some(written) = transactions::touch(actor).await
            && let Some(read) = transactions::read_everything(actor).await
            && let Ok(status) = actor.client.history_status().await
        {
            if actor.shared.has_history {
                transactions::read_before(actor, written).await;
            }
            return Conclusion { written, read, has_history: status.settings.history.is_some() };
        }
        sleep(actor::RETRY_PAUSE).await;
    }
}

//! One client of a workload, and the requests that all kinds of clients send.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use quorumkv_checker::transactional::{Call, Reply, Step, Transaction};
use quorumkv_client::Client;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::recorder::Recorder;

/// The delay after a failed request, so that a cluster that is down is not flooded.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The state that all clients share.
pub(crate) struct Shared {
    pub(crate) recorder: Recorder,
    pub(crate) has_history: bool,
    /// The mean time between two transactions of one client. Other clients pause for multiples of it.
    pub(crate) pause: Duration,
    pub(crate) stopping: CancellationToken,
}

/// A client with one request in flight.
pub(crate) struct Actor {
    pub(crate) id: u32,
    /// For the status of nodes.
    pub(crate) client: Client,
    pub(crate) api: Box<dyn Api>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) random: Rng,
    puts: u64,
    /// The number of its transactions with an unknown outcome, each of which keeps its receipt.
    unknown: u64,
}

impl Actor {
    pub(crate) fn new(id: u32, client: Client, api: Box<dyn Api>, shared: &Arc<Shared>, seed: u64) -> Self {
        let random = Rng::with_seed(seed ^ u64::from(id) << 32);
        Self { id, client, api, shared: Arc::clone(shared), random, puts: 0, unknown: 0 }
    }

    /// Sleeps, and returns whether the workload is still running.
    pub(crate) async fn rest(&self, time: Duration) -> bool {
        self.shared.stopping.run_until_cancelled(sleep(time)).await.is_some()
    }

    /// Rests for a random time, whose mean is this multiple of the workload's pause.
    pub(crate) async fn pause(&mut self, multiple: u32) -> bool {
        let time = (self.shared.pause * multiple).mul_f64(2.0 * self.random.f64());
        self.rest(time).await
    }

    /// A put of a value that no other put has.
    pub(crate) fn put(&mut self, key: String, lease: Option<u64>) -> Step {
        self.puts += 1;
        Step::Put { key, value: format!("{}-{}", self.id, self.puts), lease }
    }

    /// Adds a receipt to both branches of a transaction, and executes it.
    pub(crate) async fn write(&mut self, mut transaction: Transaction) -> Reply {
        let receipt = format!("receipts/{}-{}", self.id, self.unknown);
        transaction.then.push(self.put(receipt.clone(), None));
        transaction.otherwise.push(self.put(receipt, None));
        let reply = self.record(Call::Transaction(transaction.clone()), self.api.write(&transaction)).await;
        self.unknown += u64::from(reply == Reply::Unknown);
        reply
    }

    /// Records a request and its response.
    pub(crate) async fn record(&self, call: Call, response: impl Future<Output = Reply>) -> Reply {
        let reply = self.shared.recorder.request(self.id, call, response).await;
        if matches!(reply, Reply::Failed | Reply::Unknown) {
            self.rest(RETRY_PAUSE).await;
        }
        reply
    }
}

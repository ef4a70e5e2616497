//! The task that keeps a client's watches connected, and moves them to another node when theirs fails.

use std::mem;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use quorumkv_net::Backoff;
use quorumkv_protocol::Version;
use quorumkv_protocol::watch::{WatchFilter, WatchRequest, WatchResponse};
use tokio::sync::Notify;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::connection::{Transfer, WatchConnection, unreachable};
use super::table::{Handle, Table};
use crate::client::Client;
use crate::context::Context;
use crate::endpoint::Endpoint;
use crate::error::{ConnectionFailure, ReadError};
use crate::pool::lock;

/// The initial and the maximum pause after all nodes have been tried.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// How long the connection stays open without watches. Those of locks come and go.
const LINGER: Duration = Duration::from_secs(5);

/// The watches of a client. Their task runs only while there are any.
#[derive(Debug)]
pub(crate) struct Watches {
    registry: Arc<Registry>,
    /// Stops a lingering task when the client is dropped.
    stop: DropGuard,
}

/// The part that the task shares.
#[derive(Debug, Default)]
struct Registry {
    table: Mutex<Table>,
    has_requests: Notify,
}

impl Watches {
    pub(crate) fn new(context: &Context) -> Self {
        Self { registry: Arc::default(), stop: context.closing.child_token().drop_guard() }
    }

    pub(super) fn add(
        &self,
        client: &Client,
        filter: WatchFilter,
        after: Option<Version>,
        reports_progress: bool,
    ) -> Handle {
        let (handle, had_task) = self.change(|table| {
            (table.add(filter, after, reports_progress), mem::replace(&mut table.has_task, true))
        });
        if !had_task {
            let (context, endpoints) = (Arc::clone(&client.shared.context), client.endpoints().to_vec());
            let first = client.shared.pool.any(&[]);
            let node = endpoints.iter().position(|endpoint| *endpoint == first.endpoint).unwrap_or(0);
            let driver = Driver { registry: Arc::clone(&self.registry), context, endpoints, node };
            client.shared.context.tasks.spawn(driver.run(self.stop.token().clone()));
        }
        handle
    }

    /// Accesses the table, and wakes the task if that leaves it something to send.
    pub(super) fn change<T>(&self, action: impl FnOnce(&mut Table) -> T) -> T {
        let mut table = lock(&self.registry.table);
        let result = action(&mut table);
        if table.has_requests() {
            self.registry.has_requests.notify_one();
        }
        result
    }
}

struct Driver {
    registry: Arc<Registry>,
    context: Arc<Context>,
    endpoints: Vec<Endpoint>,
    /// The index of the current endpoint.
    node: usize,
}

/// The questions to the other nodes for their oldest versions, and the best answer so far with its node.
#[derive(Default)]
struct OldestVersionPoll {
    answers: JoinSet<Option<(Version, usize)>>,
    best: Option<(Version, usize)>,
}

impl Driver {
    async fn run(mut self, stop: CancellationToken) {
        if stop.run_until_cancelled(self.stay_connected()).await.is_none() {
            let error = unreachable(&self.endpoints[self.node], ConnectionFailure::Closed).into();
            self.with_table(|table| {
                table.end_all(&error);
                table.has_task = false;
            });
        }
    }

    /// Tries the nodes in turn, until there are no more watches.
    async fn stay_connected(&mut self) {
        let timeouts = self.context.timeouts;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        // The consecutive failures, and those among them that a retry would repeat.
        let (mut failures, mut refusals) = (0, 0);
        while self.is_needed() {
            // In the first round, a node that hangs gets little time.
            let is_hurried = self.endpoints.len() > 1 && failures < self.endpoints.len();
            let begun = Instant::now();
            let opened = self.open(if is_hurried { timeouts.hedge() } else { timeouts.hello }).await;
            let error = match opened {
                Ok(connection) => {
                    let served = self.serve(connection).await;
                    if begun.elapsed() > MAX_BACKOFF {
                        failures = 0;
                        backoff.reset();
                    }
                    served.err().map(|failure| unreachable(&self.endpoints[self.node], failure))
                }
                Err(error) => Some(error),
            };
            self.with_table(|table| table.on_disconnected(error.clone()));
            let Some(error) = error else { continue };
            debug!(%error, "watch stream failed");
            failures += 1;
            refusals = if is_final(&error) { refusals + 1 } else { 0 };
            if refusals == self.endpoints.len() {
                refusals = 0;
                self.with_table(|table| table.end_all(&error.into()));
            } else if failures % self.endpoints.len() == 0 {
                sleep(backoff.pause()).await;
            }
            self.node = (self.node + 1) % self.endpoints.len();
        }
    }

    /// If the task is not needed, the next watch starts another one.
    fn is_needed(&self) -> bool {
        self.with_table(|table| {
            table.has_task = table.is_in_use();
            table.has_task
        })
    }

    async fn open(&self, limit: Duration) -> Result<WatchConnection, ReadError> {
        let endpoint = &self.endpoints[self.node];
        let opened = timeout(limit, WatchConnection::open(endpoint, &self.context)).await;
        let connection =
            opened.map_err(|_| unreachable(endpoint, ConnectionFailure::HelloTimedOut(limit)))??;
        debug!(%endpoint, "opened a watch stream");
        self.with_table(|table| table.on_connected(endpoint.clone()));
        Ok(connection)
    }

    /// Serves a connection. Returns `Ok` if it is no longer needed, or if the watches move to a node that has
    /// events which this one lacks.
    async fn serve(&mut self, mut connection: WatchConnection) -> Result<(), ConnectionFailure> {
        // A node reports progress twice a second, so a shorter silence than for requests is significant.
        let silence = self.context.timeouts.silence / if self.endpoints.len() > 1 { 2 } else { 1 };
        let mut clock = interval(silence / 6);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Silence is counted in ticks, so that a pause of this process is not blamed on the node.
        let (mut quiet_ticks, mut used) = (0, Instant::now());
        let mut poll = OldestVersionPoll::default();
        loop {
            let has_stranded = self.send_requests(&mut connection);
            if has_stranded && poll.answers.is_empty() {
                self.ask_others(&mut poll);
            }
            tokio::select! {
                transfer = connection.transfer() => if matches!(transfer?, Transfer::Received) {
                    quiet_ticks = 0;
                    self.receive(&mut connection)?;
                    // On a runtime with one thread, the readers would otherwise fall behind and be paused.
                    yield_now().await;
                },
                () = self.registry.has_requests.notified() => used = Instant::now(),
                answer = poll.answers.join_next(), if has_stranded => {
                    poll.best = poll.best.into_iter().chain(answer.and_then(Result::ok).flatten()).min();
                    if poll.answers.is_empty() && self.moves_to(poll.best.take()) {
                        return Ok(());
                    }
                }
                now = clock.tick() => {
                    quiet_ticks += 1;
                    match quiet_ticks {
                        4 if connection.has_space() => connection.send(&WatchRequest::Progress),
                        7.. => return Err(ConnectionFailure::Silent(silence)),
                        _ => {}
                    }
                    if self.with_table(|table| table.is_in_use()) {
                        used = now;
                    } else if now.duration_since(used) > LINGER {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Returns whether any watch is stranded.
    fn send_requests(&self, connection: &mut WatchConnection) -> bool {
        self.with_table(|table| {
            while connection.has_space()
                && let Some(request) = table.next_request()
            {
                connection.send(&request);
            }
            table.has_stranded()
        })
    }

    fn receive(&self, connection: &mut WatchConnection) -> Result<(), ConnectionFailure> {
        while let Some(response) = connection.decode()? {
            if let WatchResponse::Events { upto, .. } | WatchResponse::Progress { upto, .. } = response {
                self.context.observe(upto);
            }
            self.with_table(|table| table.on_response(response));
        }
        Ok(())
    }

    /// Asks the other nodes on connections of their own, so that the other watches continue meanwhile.
    fn ask_others(&self, poll: &mut OldestVersionPoll) {
        for (node, endpoint) in self.endpoints.iter().enumerate().filter(|(node, _)| *node != self.node) {
            let (endpoint, context) = (endpoint.clone(), Arc::clone(&self.context));
            poll.answers.spawn(async move {
                let oldest =
                    timeout(context.timeouts.silence, WatchConnection::oldest_at(&endpoint, &context));
                Some((oldest.await.ok()??, node))
            });
        }
    }

    /// Chooses the node with the oldest events if a stranded watch can continue there. The others end.
    fn moves_to(&mut self, best: Option<(Version, usize)>) -> bool {
        let (oldest, node) = best.unzip();
        let moves = self.with_table(|table| table.end_stranded(oldest));
        self.node = node.filter(|_| moves).unwrap_or(self.node);
        moves
    }

    /// Accesses the table, and then wakes the readers for which that has news.
    fn with_table<T>(&self, action: impl FnOnce(&mut Table) -> T) -> T {
        let mut table = lock(&self.registry.table);
        let (result, woken) = (action(&mut table), table.take_woken());
        drop(table);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}

/// Whether a retry at the same node would fail in the same way for a long time.
fn is_final(error: &ReadError) -> bool {
    match error.code() {
        Some(code) => !code.is_worth_retrying(),
        None => matches!(error, ReadError::Unreachable(error) if error.failure.is_untrusted()),
    }
}

//! Maintains one connection to one endpoint: connects lazily, and reconnects after a failure.

use std::sync::{Arc, Once};
use std::time::Duration;

use quorumkv_net::Backoff;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use crate::connection::{Connection, ExchangeError};
use crate::connection_task::ConnectionTask;
use crate::context::Context;
use crate::endpoint::Endpoint;
use crate::error::{ConnectionError, ConnectionFailure};
use crate::handshake;
use crate::health::{Health, HealthCell};

/// The initial reconnect backoff.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);

/// The maximum reconnect backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The state of the connection.
#[derive(Clone, Debug)]
enum State {
    /// Not needed yet.
    Idle,
    /// Being opened.
    Connecting,
    /// Open.
    Connected(Arc<Connection>),
    /// Could not be opened, or was lost.
    Failed(ConnectionFailure),
    /// One side has just refused the credentials of the other. Requests fail without another attempt, because
    /// nodes throttle failed logins.
    Barred(ConnectionFailure),
    /// The client is closed.
    Closed,
}

/// Maintains one connection to one endpoint.
#[derive(Debug)]
pub(crate) struct Link {
    endpoint: Endpoint,
    context: Arc<Context>,
    state: watch::Sender<State>,
    health: HealthCell,
    demand: Arc<Notify>,
    started: Once,
    /// Stops the task when the link is dropped.
    stop: DropGuard,
}

impl Link {
    pub(crate) fn new(endpoint: Endpoint, context: Arc<Context>) -> Self {
        let stop = context.closing.child_token().drop_guard();
        let state = watch::Sender::new(State::Idle);
        let health = HealthCell::new(Health::Untried);
        Self { endpoint, context, state, health, demand: Arc::new(Notify::new()), started: Once::new(), stop }
    }

    pub(crate) fn health(&self) -> Health {
        self.health.get()
    }

    /// Requests a connection without waiting for it.
    pub(crate) fn want(&self) {
        self.started.call_once(|| {
            let task = Task {
                endpoint: self.endpoint.clone(),
                context: Arc::clone(&self.context),
                state: self.state.clone(),
                health: self.health.clone(),
                demand: Arc::clone(&self.demand),
                stop: self.stop.token().clone(),
            };
            self.context.tasks.spawn(task.run());
        });
        self.demand.notify_one();
    }

    /// The open connection. If there is none, it is opened, and awaited until the time that `until` returns.
    pub(crate) async fn connection(
        &self,
        until: impl FnOnce() -> Instant,
    ) -> Result<Arc<Connection>, ExchangeError> {
        if let State::Connected(connection) = &*self.state.borrow() {
            return Ok(Arc::clone(connection));
        }
        // Boxed, because this path is rare and its future would enlarge every operation.
        Box::pin(self.open(until())).await
    }

    /// The connection that the next attempt opens, if there is still none.
    async fn open(&self, deadline: Instant) -> Result<Arc<Connection>, ExchangeError> {
        let mut state = self.state.subscribe();
        let before = match &*state.borrow_and_update() {
            State::Connected(connection) => return Ok(Arc::clone(connection)),
            State::Barred(failure) => return Err(self.failed(failure.clone())),
            State::Failed(failure) => Some(failure.clone()),
            State::Idle | State::Connecting | State::Closed => None,
        };
        if self.context.closing.is_cancelled() {
            return Err(self.failed(ConnectionFailure::Closed));
        }
        self.want();
        let begun = Instant::now();
        timeout_at(deadline, self.outcome(&mut state)).await.unwrap_or_else(|_| {
            // The previous attempt's failure is more informative than this attempt's timeout.
            Err(self.failed(before.unwrap_or_else(|| ConnectionFailure::HelloTimedOut(begun.elapsed()))))
        })
    }

    /// The result of the attempt that completes next.
    async fn outcome(&self, state: &mut watch::Receiver<State>) -> Result<Arc<Connection>, ExchangeError> {
        loop {
            state.changed().await.expect("the link holds the sender");
            match &*state.borrow_and_update() {
                State::Idle | State::Connecting => {}
                State::Connected(connection) => return Ok(Arc::clone(connection)),
                State::Failed(failure) | State::Barred(failure) => return Err(self.failed(failure.clone())),
                State::Closed => return Err(self.failed(ConnectionFailure::Closed)),
            }
        }
    }

    fn failed(&self, failure: ConnectionFailure) -> ExchangeError {
        ExchangeError::NotSent(ConnectionError { endpoint: self.endpoint.clone(), failure })
    }
}

/// The task behind a link.
struct Task {
    endpoint: Endpoint,
    context: Arc<Context>,
    state: watch::Sender<State>,
    health: HealthCell,
    demand: Arc<Notify>,
    stop: CancellationToken,
}

impl Task {
    async fn run(self) {
        self.stop.run_until_cancelled(self.connect_on_demand()).await;
        self.set_state(State::Closed, Health::Failed);
    }

    fn set_state(&self, state: State, health: Health) {
        self.health.set(health);
        self.state.send_replace(state);
    }

    async fn connect_on_demand(&self) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            self.demand.notified().await;
            self.set_state(State::Connecting, Health::Connecting);
            match handshake::open(&self.endpoint, &self.context).await {
                Ok(opened) => {
                    backoff.reset();
                    debug!(endpoint = %self.endpoint, "connected");
                    let (connection, task_side) = Connection::new(self.endpoint.clone(), opened.limits);
                    self.set_state(State::Connected(Arc::new(connection)), Health::Connected);
                    let task =
                        ConnectionTask::new(opened, task_side, self.health.clone(), self.context.timeouts);
                    let failure = task.run(&self.context).await;
                    debug!(endpoint = %self.endpoint, %failure, "connection lost");
                    self.set_state(State::Failed(failure), Health::Failed);
                }
                Err(failure) if failure.is_about_credentials() => {
                    debug!(endpoint = %self.endpoint, %failure, "credentials refused");
                    self.set_state(State::Barred(failure.clone()), Health::Failed);
                    sleep(MAX_BACKOFF).await;
                    self.set_state(State::Failed(failure), Health::Failed);
                }
                Err(failure) => {
                    debug!(endpoint = %self.endpoint, %failure, "connection failed");
                    self.set_state(State::Failed(failure), Health::Failed);
                    sleep(backoff.pause()).await;
                }
            }
        }
    }
}

//! One ZooKeeper session on one connection. It has only the operations that we need, each with a timeout, and
//! with errors that say what is known about the outcome.
//!
//! This file works around these properties of zookeeper-client 0.11.2:
//!
//! - If connecting fails at once (no route, too many open files) after the session's time is up, its
//!   reconnecting loops for ever, without pauses and without yielding. So each client is used for a single
//!   connection. When that breaks, the client is dropped with its thread, and another client resumes the
//!   session by its id and password. So znodes also survive a ZooKeeper outage of any length, because the
//!   servers give every session its full timeout again when they restart.
//! - It takes servers as text. An address in the usual notation is connected to within a single turn of the
//!   client's task. See `as_name` in the module `dial`.
//! - An operation that was under way when the connection broke fails with `ConnectionLoss`, `Custom` (an
//!   error of the socket) or `UnexpectedError` (the reply's sender was dropped). All of them mean that the
//!   operation may or may not have happened.
//! - It closes a connection on which nothing came for 2/5 to 3/5 of the session's timeout, and sends a ping
//!   after 3/8 of it. So an answer may take half the timeout.
//! - It sends requests in the order in which their futures are first polled, and ZooKeeper answers them in
//!   that order.
//! - It closes the session in the background when the last clone of the client is dropped. So one clone stays
//!   on the client's thread, and ends with it. In this way, a session is closed only on purpose, and can be
//!   resumed otherwise.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use zookeeper_client::{
    Client, CreateMode, Error as ZkError, EventType, OneshotWatcher, SessionInfo, SessionState, StateWatcher,
    WatchedEvent,
};

use crate::config::Config;
use crate::dial::{DialError, dial};
use crate::error::{ConnectError, OperationError, absent_as_none, classify};
use crate::latency::LatencyEstimator;
use crate::ownership::Ownership;
use crate::relay::Upstream;
use crate::thread::ClientThread;

/// A session and its connection, which is not replaced when it breaks. Clones share both.
#[derive(Clone, Debug)]
pub struct Session(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Taken when the session is closed.
    client: Mutex<Option<ClientHandle>>,
    state: watch::Receiver<SessionState>,
    info: SessionInfo,
    ownership: Arc<Ownership>,
    timeout: Duration,
    operation_timeout: Duration,
    latency: Arc<LatencyEstimator>,
    since: Instant,
    _reporting: AbortOnDropHandle<()>,
    /// The thread on which the client runs. It is dropped last.
    thread: ClientThread,
}

/// A client, and the task that keeps its session open.
#[derive(Debug)]
struct ClientHandle {
    client: Client,
    holder: JoinHandle<()>,
}

impl Session {
    /// Asks the server for a new session, or for the earlier one. With TLS, the server's certificate must
    /// name `host`.
    pub async fn connect(
        config: &Config,
        host: &str,
        server: SocketAddr,
        previous: Option<SessionInfo>,
        latency: &Arc<LatencyEstimator>,
    ) -> Result<Self, ConnectError> {
        let (within, session_timeout) = latency.for_session(config.session_timeout);
        let mut connector = Client::connector().with_session_timeout(session_timeout).with_fail_eagerly();
        if within > session_timeout * 2 / 5 {
            connector = connector.with_connection_timeout(session_timeout * 3 / 5);
        }
        let is_resuming = previous.is_some();
        if let Some(previous) = previous {
            connector = connector.with_session(previous);
        }
        let security = config.access.security().clone();
        let login = security.zookeeper_secrets().into_iter().next();
        let ownership = Arc::new(Ownership::new(&config.access, config.connect.root(), login.clone()));
        let local = config.access.local_server().cloned();
        let upstream = Upstream { security, host: host.to_owned(), address: server, local };
        let thread = ClientThread::start(upstream.needs_relay()).map_err(ConnectError::Thread)?;
        let owner = Arc::clone(&ownership);
        let started = Instant::now();
        let connecting = thread.run(async move {
            let client = dial(connector, upstream, login).await?;
            // The holder exists before anything can fail, because dropping the last clone closes the session.
            let (logged_in, is_logged_in) = oneshot::channel();
            let holder = tokio::spawn(hold(client.clone(), Arc::clone(&owner), is_logged_in));
            owner.log_in(&client).await.map_err(DialError::Client)?;
            let _ = logged_in.send(());
            Ok(ClientHandle { client, holder })
        });
        match timeout(within, connecting).await {
            Err(_) => {
                latency.timed_out();
                Err(ConnectError::TimedOut { server, within })
            }
            Ok(Err(ended)) => Err(ConnectError::Thread(ended.into())),
            Ok(Ok(Err(DialError::Client(ZkError::SessionExpired)))) if is_resuming => {
                Err(ConnectError::Expired)
            }
            Ok(Ok(Err(DialError::Client(source)))) => Err(ConnectError::Failed { server, source }),
            Ok(Ok(Err(DialError::Tls(source)))) => Err(ConnectError::Tls { server, source }),
            Ok(Ok(Ok(handle))) => {
                latency.answered(started.elapsed());
                Ok(Self::new(handle, thread, ownership, config.operation_timeout, Arc::clone(latency)))
            }
        }
    }

    fn new(
        handle: ClientHandle,
        thread: ClientThread,
        ownership: Arc<Ownership>,
        operation_timeout: Duration,
        latency: Arc<LatencyEstimator>,
    ) -> Self {
        let client = &handle.client;
        let changes = client.state_watcher();
        let (reports, state) = watch::channel(client.state());
        Self(Arc::new(Shared {
            state,
            info: client.session().clone(),
            ownership,
            timeout: client.session_timeout(),
            operation_timeout,
            latency,
            since: Instant::now(),
            _reporting: thread.run(report(changes, reports)),
            client: Mutex::new(Some(handle)),
            thread,
        }))
    }

    /// The id that ZooKeeper has given to the session.
    #[must_use]
    pub fn id(&self) -> i64 {
        self.0.info.id().0
    }

    /// When this connection got the session.
    pub fn since(&self) -> Instant {
        self.0.since
    }

    /// The session's timeout as granted by the server.
    pub fn timeout(&self) -> Duration {
        self.0.timeout
    }

    /// The data that is needed to resume this session.
    pub fn info(&self) -> SessionInfo {
        self.0.info.clone()
    }

    /// Returns when the connection is gone.
    pub async fn broken(&self) {
        // If no more reports come, the client has ended.
        let _ = self.0.state.clone().wait_for(|state| !is_up(*state)).await;
    }

    /// Whether the connection is gone.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        !is_up(*self.0.state.borrow()) || self.0.state.has_changed().is_err()
    }

    /// Closes the session, which deletes its znodes at once. Returns true when it is over. Returns false if
    /// that is unknown at the deadline, or if there is no connection. The session then expires.
    ///
    /// An operation in progress can break the connection, because its answer would come after the close,
    /// which is never. The client then connects again and hears that the session has expired, which is as
    /// good.
    pub async fn close(self, deadline: Instant) -> bool {
        if let Some(handle) = self.0.client.lock().take() {
            handle.holder.abort();
        }
        let mut state = self.0.state.clone();
        if *state.borrow() == SessionState::Disconnected {
            return false;
        }
        timeout_at(deadline, state.wait_for(|state| state.is_terminated()))
            .await
            .is_ok_and(|ended| ended.is_ok())
    }

    /// Creates znodes with the right ACL.
    pub(crate) fn ownership(&self) -> Arc<Ownership> {
        Arc::clone(&self.0.ownership)
    }

    /// Runs one operation on the client's thread.
    pub(crate) async fn run<T: Send + 'static, Request>(
        &self,
        operation: &'static str,
        request: impl FnOnce(Client) -> Request,
    ) -> Result<T, OperationError>
    where
        Request: Future<Output = Result<T, ZkError>> + Send + 'static,
    {
        let client = match self.0.client.lock().as_ref() {
            Some(handle) if !self.is_broken() => handle.client.clone(),
            _ => return Err(OperationError::Closed),
        };
        let (started, within) = (Instant::now(), self.0.latency.limit(self.0.operation_timeout));
        let response = self.0.thread.run(request(client));
        tokio::select! {
            biased;
            answer = response => match answer {
                Ok(answer) => {
                    self.0.latency.answered(started.elapsed());
                    answer.map_err(|error| classify(operation, error))
                }
                Err(_) => Err(OperationError::Closed),
            },
            () = self.broken() => Err(OperationError::Interrupted { operation, source: ZkError::ConnectionLoss }),
            () = sleep(within) => {
                self.0.latency.timed_out();
                Err(OperationError::TimedOut { operation, within })
            }
        }
    }

    /// Makes later reads at least as new as everything written before this.
    pub async fn sync(&self, path: &str) -> Result<(), OperationError> {
        let path = path.to_owned();
        self.run("sync", |client| async move { client.sync(&path).await }).await
    }

    /// Creates a persistent znode and its parents. Returns false if it exists already.
    pub async fn create(&self, path: &str, data: &[u8]) -> Result<bool, OperationError> {
        let (path, data, owner) = (path.to_owned(), data.to_owned(), self.ownership());
        let create = |client: Client| async move {
            match owner.create(&client, &path, &data, CreateMode::Persistent).await {
                Err(ZkError::NoNode) => {
                    owner.create_parents(&client, &path).await?;
                    owner.create(&client, &path, &data, CreateMode::Persistent).await
                }
                outcome => outcome,
            }
        };
        match self.run("create znode", create).await {
            Ok(_) => Ok(true),
            Err(OperationError::Refused { source: ZkError::NodeExists, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates an ephemeral znode in a folder. Returns its name: `prefix` and a sequence number. After a lost
    /// reply, the caller must look for the znode.
    pub async fn create_contender(&self, folder: &str, prefix: &str) -> Result<String, OperationError> {
        let (path, owner) = (format!("{folder}/{prefix}"), self.ownership());
        let create = |client: Client| async move {
            owner.create(&client, &path, &[], CreateMode::EphemeralSequential).await
        };
        let sequence = self.run("create contender", create).await?;
        Ok(format!("{prefix}{sequence}"))
    }

    /// Data and version of a znode; `None` if it does not exist.
    pub async fn read(&self, path: &str) -> Result<Option<(Vec<u8>, i32)>, OperationError> {
        let path = path.to_owned();
        let read = self.run("read znode", |client| async move { client.get_data(&path).await }).await;
        Ok(absent_as_none(read)?.map(|(data, stat)| (data, stat.version)))
    }

    /// Replaces the data of a znode at this version. Returns false if the znode has another version or does
    /// not exist.
    pub async fn replace(&self, path: &str, data: &[u8], version: i32) -> Result<bool, OperationError> {
        let (path, data) = (path.to_owned(), data.to_owned());
        let replace = |client: Client| async move { client.set_data(&path, &data, Some(version)).await };
        match self.run("write znode", replace).await {
            Ok(_) => Ok(true),
            Err(OperationError::Refused { source: ZkError::BadVersion | ZkError::NoNode, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Deletes a znode, if it exists.
    pub async fn delete(&self, path: &str) -> Result<(), OperationError> {
        let path = path.to_owned();
        let deleted =
            self.run("delete znode", |client| async move { client.delete(&path, None).await }).await;
        absent_as_none(deleted).map(|_| ())
    }

    /// The id of the session whose end deletes this znode, or 0 for a persistent one; `None` if it does not
    /// exist.
    pub async fn owner(&self, path: &str) -> Result<Option<i64>, OperationError> {
        let path = path.to_owned();
        let stat = self.run("check znode", |client| async move { client.check_stat(&path).await }).await?;
        Ok(stat.map(|stat| stat.ephemeral_owner))
    }

    /// Names of the children; `None` if the znode does not exist.
    pub async fn children(&self, path: &str) -> Result<Option<Vec<String>>, OperationError> {
        let path = path.to_owned();
        absent_as_none(
            self.run("list children", |client| async move { client.list_children(&path).await }).await,
        )
    }

    /// Names of the children, and a watch for the next change among them. Creates the folder if necessary.
    pub async fn watch_children(&self, path: &str) -> Result<(Vec<String>, Watch), OperationError> {
        loop {
            let folder = path.to_owned();
            let list = |client: Client| async move { client.list_and_watch_children(&folder).await };
            match absent_as_none(self.run("list children", list).await)? {
                Some((names, watcher)) => return Ok((names, self.wait_for(watcher))),
                None => self.create(path, &[]).await?,
            };
        }
    }

    /// A watch for the deletion of a znode; `None` if it does not exist.
    pub async fn watch(&self, path: &str) -> Result<Option<Watch>, OperationError> {
        let path = path.to_owned();
        let check = |client: Client| async move { client.check_and_watch_stat(&path).await };
        let (stat, watcher) = self.run("watch znode", check).await?;
        Ok(stat.map(|_| self.wait_for(watcher)))
    }

    pub(crate) fn wait_for(&self, watcher: OneshotWatcher) -> Watch {
        Watch(self.0.thread.run(watcher.changed()))
    }
}

/// A watch that fires once. Dropping it ends it.
#[derive(Debug)]
pub struct Watch(AbortOnDropHandle<WatchedEvent>);

impl Watch {
    /// Returns when something has changed, or when the connection is gone and nobody would report a change.
    /// Returns true if the znode is known to be deleted.
    pub async fn changed(self) -> bool {
        self.0.await.is_ok_and(|event| event.event_type == EventType::NodeDeleted)
    }
}

/// Keeps a client until its thread ends, or until this is aborted. Meanwhile it maintains the logins and
/// ACLs.
async fn hold(client: Client, ownership: Arc<Ownership>, is_logged_in: oneshot::Receiver<()>) {
    if is_logged_in.await.is_ok() {
        ownership.maintain(&client).await;
    }
    std::future::pending::<()>().await;
    drop(client);
}

/// Forwards the client's connection state.
async fn report(mut changes: StateWatcher, reports: watch::Sender<SessionState>) {
    loop {
        let state = changes.changed().await;
        reports.send_replace(state);
        if state.is_terminated() {
            return;
        }
    }
}

fn is_up(state: SessionState) -> bool {
    matches!(state, SessionState::SyncConnected | SessionState::ConnectedReadOnly)
}

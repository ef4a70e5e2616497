//! The task that maintains a ZooKeeper session, and this node's znode in the election.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_zookeeper::SessionInfo;
use quorumkv_zookeeper::{Expired, LatencyEstimator, OperationError, Reminder, Session, backoff, establish};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{debug, info, warn};

use crate::Config;
use crate::ElectionEvent;
use crate::EnrolPolicy;
use crate::ResignError;
use crate::SessionState;
use crate::enrolment::{Enrolment, PAUSE, Watches};
use crate::epochs::Epochs;

/// Logs a change of the session or its znode. With a node's own keeper that is routine: each restart of a
/// peer ends all sessions.
macro_rules! log_session {
    ($task:expr, $level:ident, $($message:tt)*) => {
        if $task.config.peers.is_some() { debug!($($message)*) } else { $level!($($message)*) }
    };
}

/// The number of consecutive failed steps on a working connection after which the session is closed.
const MAX_FAILED_STEPS: usize = 10;

/// The number of consecutive timeouts on a working connection after which it is closed, because the client
/// may be stuck.
const MAX_UNANSWERED: usize = 2;

/// How long to wait for ZooKeeper to close an abandoned session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of consecutive attempts while the election keeps changing, before a pause.
const ATTEMPTS_BEFORE_PAUSE: usize = 5;

/// Requests to the task. It skips a request whose caller no longer waits.
pub(crate) enum Request {
    /// Delete our znode, and enrol again at the end.
    Resign(oneshot::Sender<Result<(), ResignError>>),
    /// Close the session, and open a new one.
    RenewSession,
    /// Delete the lowest znode, if it belongs to this address and ours is the next.
    Depose { leader: String, reply: oneshot::Sender<Result<bool, ResignError>> },
}

/// The policy on enrolment, and when it was set.
#[derive(Clone, Debug)]
pub(crate) struct PolicySince {
    pub(crate) policy: EnrolPolicy,
    pub(crate) since: Instant,
}

/// The task's ends of the handle's channels.
pub(crate) struct Channels {
    pub(crate) events: mpsc::Sender<ElectionEvent>,
    pub(crate) requests: mpsc::Receiver<Request>,
    pub(crate) policy: watch::Receiver<PolicySince>,
    /// The session, for the operations of the handle.
    pub(crate) session: watch::Sender<Option<Session>>,
    /// The deadline for closing the session and ending, once the task is asked to stop.
    pub(crate) stop: watch::Receiver<Option<Instant>>,
    /// Whether the session was closed properly, once this task has ended.
    pub(crate) departed: watch::Sender<Option<bool>>,
}

pub(crate) struct CoordinationTask {
    config: Config,
    channels: Channels,
    pace: Arc<LatencyEstimator>,
    epochs: Arc<Epochs>,
    enrolment: Enrolment,
    /// Our znode that the last `Elected` was about; `None` since the last `Unseated`.
    elected: Option<String>,
    /// The leader in the last `Leader` event; `None` before the first.
    leader: Option<Option<String>>,
    /// The state in the last `Session` event.
    said: Option<SessionState>,
    /// The session whose connection is lost. It may still exist, with our znode.
    earlier: Option<SessionInfo>,
    /// When that session must be assumed to have expired.
    lives_until: Option<Instant>,
}

/// How a connection ended.
enum End {
    /// The connection broke. The session may be resumed on another one.
    Broken,
    /// We closed it, together with the session.
    Abandoned,
}

/// The reason why a wait ended.
enum Wake {
    Look,
    Broken,
    /// Our predecessor, the znode of this name, has gone.
    Gone(String),
    Asked(Request),
}

impl CoordinationTask {
    pub(crate) fn new(
        config: Config,
        channels: Channels,
        pace: Arc<LatencyEstimator>,
        epochs: Arc<Epochs>,
    ) -> Self {
        let folder = format!("{}/election", config.connect.root());
        let enrolment = Enrolment::new(folder, config.address.to_string(), config.audit_interval);
        Self {
            config,
            channels,
            pace,
            epochs,
            enrolment,
            elected: None,
            leader: None,
            said: None,
            earlier: None,
            lives_until: None,
        }
    }

    /// Runs until it is asked to stop, or until every handle is dropped.
    pub(crate) async fn run(mut self) {
        let mut stop = self.channels.stop.clone();
        let told = tokio::select! {
            biased;
            told = stop.wait_for(Option::is_some) => told.ok().and_then(|deadline| *deadline),
            // This can be cancelled at any point, because closing the session undoes partial work.
            never = self.serve_forever() => match never {},
        };
        let deadline = told.unwrap_or_else(|| Instant::now() + self.config.operation_timeout);
        let session = self.channels.session.send_replace(None);
        let closed = match session {
            Some(session) => session.close(deadline).await,
            None => self.earlier.is_none(),
        };
        if closed {
            log_session!(self, info, "left ZooKeeper");
        } else {
            log_session!(
                self,
                warn,
                "cannot close the ZooKeeper session: the session and its znode remain until they expire"
            );
        }
        self.channels.departed.send_replace(Some(closed));
    }

    async fn serve_forever(&mut self) -> Infallible {
        self.report_session(SessionState::Connecting).await;
        loop {
            let session = self.connect().await;
            self.channels.session.send_replace(Some(session.clone()));
            log_session!(self, info,
                session = format_args!("{:#x}", session.id()),
                timeout = ?session.timeout(),
                "connected to ZooKeeper"
            );
            self.report_session(SessionState::Connected { session: session.id() }).await;
            let end = self.serve(&session).await;
            self.channels.session.send_replace(None);
            match end {
                End::Broken => {
                    log_session!(self, info, "connection to ZooKeeper lost; reconnecting");
                    self.earlier = Some(session.info());
                    self.lives_until = Some(Instant::now() + session.timeout());
                    self.report_session(SessionState::Disconnected).await;
                }
                End::Abandoned => {
                    session.close(Instant::now() + CLOSE_TIMEOUT).await;
                    self.session_lost().await;
                }
            }
        }
    }

    /// Retries until there is a session: the previous one if ZooKeeper still knows it, or else a new one.
    async fn connect(&mut self) -> Session {
        let (sessions, pace) = (self.config.sessions(), Arc::clone(&self.pace));
        let mut establishing = pin!(establish(&sessions, &pace, self.earlier.clone()));
        loop {
            let lost = async {
                match self.lives_until {
                    Some(end) => sleep_until(end).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                established = &mut establishing => match established {
                    Ok(session) => {
                        (self.earlier, self.lives_until) = (None, None);
                        return session;
                    }
                    Err(Expired) => {
                        log_session!(self, info, "the previous ZooKeeper session has expired; creating a new one");
                        self.earlier = None;
                        if self.lives_until.is_some() {
                            self.session_lost().await;
                        }
                        establishing.set(establish(&sessions, &pace, None));
                    }
                },
                // Try to resume the previous session anyway: servers that were down themselves reset the
                // timeout of every session.
                () = lost => self.session_lost().await,
            }
        }
    }

    /// The session has expired, or must be assumed to have.
    async fn session_lost(&mut self) {
        log_session!(self, warn, "ZooKeeper session lost");
        self.lives_until = None;
        self.enrolment.forget();
        self.report_session(SessionState::Lost).await;
        self.announce().await;
        self.report_session(SessionState::Connecting).await;
    }

    /// Stays in the election for as long as the connection lasts.
    async fn serve(&mut self, session: &Session) -> End {
        let mut delays = backoff(self.config.sessions().retry_cap());
        let (mut failed, mut unanswered) = (0, 0);
        let mut reminder = Reminder::default();
        loop {
            let wake = match self.step(session).await {
                Ok(wake) => {
                    (failed, unanswered) = (0, 0);
                    delays.reset();
                    wake
                }
                Err(_) if session.is_broken() => Wake::Broken,
                Err(error) => {
                    // A new session would have the same secret.
                    failed += usize::from(!error.is_no_auth());
                    unanswered =
                        if matches!(error, OperationError::TimedOut { .. }) { unanswered + 1 } else { 0 };
                    if unanswered == MAX_UNANSWERED {
                        warn!(%error, "closing an unresponsive connection to ZooKeeper");
                        return End::Broken;
                    }
                    if failed == MAX_FAILED_STEPS {
                        warn!(%error, "closing a ZooKeeper session in which every request fails");
                        return End::Abandoned;
                    }
                    if reminder.is_due() {
                        warn!(%error, "cannot join the election; retrying");
                    }
                    tokio::select! {
                        () = session.broken() => Wake::Broken,
                        () = sleep(delays.pause()) => Wake::Look,
                    }
                }
            };
            match wake {
                Wake::Look => {}
                Wake::Broken => return End::Broken,
                Wake::Gone(name) => {
                    self.enrolment.remove(&name);
                    self.announce().await;
                }
                Wake::Asked(Request::RenewSession) => return End::Abandoned,
                Wake::Asked(request) => self.execute(session, request).await,
            }
        }
    }

    /// Finds this node's rank in the election, sends the events, and waits for work. If this node has a
    /// znode, a request preempts the check, which then restarts.
    async fn step(&mut self, session: &Session) -> Result<Wake, OperationError> {
        for _ in 0..ATTEMPTS_BEFORE_PAUSE {
            let policy = self.channels.policy.borrow_and_update().clone();
            let held_since = policy.since.max(session.since());
            let has_znode = self.enrolment.own.is_some();
            let held_back = tokio::select! {
                biased;
                held_back = self.enrolment.ensure_znode(session, &policy.policy, held_since) => held_back,
                Some(request) = self.channels.requests.recv(), if has_znode => return Ok(Wake::Asked(request)),
            };
            self.announce().await;
            if let Some(watches) = held_back? {
                return Ok(self.wait(session, watches).await);
            }
            let watch = async { tokio::join!(self.enrolment.watch(session), self.epochs.prepare(session)).0 };
            let watches = tokio::select! {
                biased;
                watches = watch => watches?,
                Some(request) = self.channels.requests.recv() => return Ok(Wake::Asked(request)),
            };
            if let Some(watches) = watches {
                return Ok(self.wait(session, watches).await);
            }
        }
        Ok(self.wait(session, Watches::new(PAUSE)).await)
    }

    async fn wait(&mut self, session: &Session, watches: Watches) -> Wake {
        tokio::select! {
            biased;
            () = session.broken() => Wake::Broken,
            Some(request) = self.channels.requests.recv() => Wake::Asked(request),
            // If every handle is dropped, there will be no new policy. This branch is then disabled, and the
            // task will be stopped.
            Ok(()) = self.channels.policy.changed() => Wake::Look,
            gone = watches.fired() => gone.map_or(Wake::Look, Wake::Gone),
        }
    }

    /// Executes a request. A caller that no longer waits learns the outcome from the events.
    async fn execute(&mut self, session: &Session, request: Request) {
        let interrupted = |error: OperationError| ResignError::Interrupted(error.to_string());
        match request {
            Request::Resign(caller) if !caller.is_closed() => {
                let left = self.enrolment.leave(session).await;
                self.announce().await;
                let _ = caller.send(left.map_err(interrupted));
            }
            Request::Depose { leader, reply } if !reply.is_closed() => {
                // The next leader needs an epoch, and gets it with the same round trip.
                let is_next = self.enrolment.is_next_after(&leader);
                let spare = async {
                    if is_next {
                        self.epochs.allocate_spare(session).await;
                    }
                };
                let (deposed, ()) = tokio::join!(self.enrolment.depose(session, &leader), spare);
                self.announce().await;
                if !matches!(deposed, Ok(true)) {
                    self.epochs.forget_spare();
                }
                let _ = reply.send(deposed.map_err(interrupted));
            }
            Request::Resign(_) | Request::Depose { .. } | Request::RenewSession => {}
        }
    }

    /// Sends the events that lead from the last reported state to the current one.
    async fn announce(&mut self) {
        let leads = self.enrolment.own.clone().filter(|_| self.enrolment.leads);
        if self.elected != leads {
            if let Some(znode) = self.elected.take() {
                log_session!(self, info, znode, "no longer first in the election");
                self.emit(ElectionEvent::Unseated).await;
            }
            if let Some(znode) = leads {
                log_session!(self, info, znode, "first in the election");
                self.elected = Some(znode);
                self.emit(ElectionEvent::Elected).await;
            }
        }
        if self.leader.as_ref() != Some(&self.enrolment.leader) {
            self.leader = Some(self.enrolment.leader.clone());
            self.emit(ElectionEvent::Leader(self.enrolment.leader.clone())).await;
        }
    }

    async fn report_session(&mut self, state: SessionState) {
        if self.said != Some(state) {
            self.said = Some(state);
            self.emit(ElectionEvent::Session(state)).await;
        }
    }

    async fn emit(&self, event: ElectionEvent) {
        debug!(?event, "coordination");
        // If nobody receives the event, the node is stopping, and will stop this task.
        let _ = self.channels.events.send(event).await;
    }
}

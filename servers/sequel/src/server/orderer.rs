//! The front end's handle to the owner: it orders requests, and tells whether the server serves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorumkv_zookeeper::Session;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::servers::{self, ServerInfo};
use super::{Event, Status, admission, roles};
use crate::core::changes::Changes;
use crate::core::request::{Request, Work};
use crate::core::turn::{Grant, OpenTurn};
use crate::core::{Answer, Input, Reply, Ticket};
use crate::wire::Message;

/// How long a client waits for a faulty server before it is told to try another.
const FAULT_WAIT: Duration = Duration::from_secs(3);

/// A handle that submits requests to the log.
#[derive(Clone, Debug)]
pub struct Orderer {
    pub(super) events: mpsc::Sender<Event>,
    pub(super) status: watch::Receiver<Status>,
    pub(super) session: watch::Receiver<Option<Session>>,
    /// The znode of the log.
    pub(super) root: Arc<str>,
    /// The last ticket.
    pub(super) tickets: Arc<AtomicU64>,
}

/// A request that waits for its answer.
#[derive(Debug)]
pub(super) struct Pending<'a> {
    orderer: &'a Orderer,
    ticket: Ticket,
    answer: oneshot::Receiver<Answer>,
}

impl Pending<'_> {
    /// Waits for the answer. This is cancel-safe.
    pub(super) async fn answer(&mut self) -> Answer {
        self.orderer.explained((&mut self.answer).await.unwrap_or_else(|_| stopping()))
    }

    /// Cancels a write, unless it is being committed.
    pub(super) async fn withdraw(&self) {
        // If the owner has stopped, the answer says so.
        let _ = self.orderer.events.send(Event::Input(Input::Withdraw(self.ticket))).await;
    }
}

/// A granted turn. Dropping it gives the turn up.
#[derive(Debug)]
pub(super) struct Turn {
    ticket: Ticket,
    /// The permission to commit, and the report that the session has.
    may_commit: oneshot::Receiver<()>,
    committed: oneshot::Sender<()>,
    answer: oneshot::Receiver<Answer>,
    is_answered: bool,
}

impl Turn {
    /// Reports whether the session has committed, and waits until the database has the changes either way.
    pub(super) async fn end(self, has_committed: bool) {
        // If the owner has stopped, the changes are still in the log.
        let committed = self.committed;
        let _ = has_committed.then(move || committed.send(()));
        if !self.is_answered {
            let _ = self.answer.await;
        }
    }

    /// Returns when the server has ended the turn without its session. This is cancel-safe.
    pub(super) async fn revoked(&mut self) -> Answer {
        (&mut self.answer).await.unwrap_or_else(|_| stopping())
    }
}

fn stopping() -> Answer {
    Answer::Unknown("this server is stopping".to_owned())
}

pub(super) fn refused(error: &Message) -> Answer {
    Answer::Reply(Reply { failed: true, frames: vec![error.bytes()] })
}

impl Orderer {
    async fn servers(&self) -> Result<BTreeMap<String, (ServerInfo, bool)>, Answer> {
        let listed = async {
            let session =
                admission::connected(&mut self.session.clone()).await.map_err(|error| error.to_string())?;
            servers::list(&session, &self.root).await.map_err(|error| error.to_string())
        };
        listed.await.map_err(Answer::NotOrdered)
    }

    /// Refuses a request that changes roles, unless it may be ordered.
    async fn check_roles(&self, request: &Request) -> Result<(), Answer> {
        if !roles::changes_roles(request) {
            return Ok(());
        }
        roles::refusal(&self.servers().await?).map_or(Ok(()), |error| Err(refused(&error)))
    }

    /// Replicates a request, and returns its local result.
    pub async fn order(&self, request: Request) -> Answer {
        self.submit(request).await.answer().await
    }

    pub(super) async fn submit(&self, request: Request) -> Pending<'_> {
        let (ticket, (reply, answer)) = (self.next_ticket(), oneshot::channel());
        // If the owner has stopped, the answer says so.
        let _ = self.events.send(Event::Order(ticket, request, reply)).await;
        Pending { orderer: self, ticket, answer }
    }

    fn next_ticket(&self) -> Ticket {
        self.tickets.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Orders a turn for the client with this description, and waits until it is granted.
    pub(super) async fn take_turn(&self, client: String) -> Result<(Grant, Turn), Answer> {
        let (ticket, request) =
            (self.next_ticket(), Request { work: Work::Turn(client), ..Request::default() });
        let ((reply, answer), (grant, granted)) = (oneshot::channel(), oneshot::channel());
        let ((commit, may_commit), (committed, ended)) = (oneshot::channel(), oneshot::channel());
        let event = Event::Turn { ticket, request, reply, grant, commit, ended };
        self.events.send(event).await.map_err(|_| stopping())?;
        match granted.await {
            Ok(grant) => Ok((grant, Turn { ticket, may_commit, committed, answer, is_answered: false })),
            Err(_) => Err(self.explained(answer.await.unwrap_or_else(|_| stopping()))),
        }
    }

    /// Proposes the changes of a turn, and waits until they are its decision. `is_open` says whether the session will
    /// commit them. Otherwise this also waits until the applier has.
    pub(super) async fn fill(&self, turn: &mut Turn, changes: Changes, is_open: bool) -> Result<(), Answer> {
        self.check_roles(&changes.request).await?;
        let input = Input::Fill { ticket: turn.ticket, changes: Box::new(changes), is_open };
        self.events.send(Event::Input(input)).await.map_err(|_| stopping())?;
        if (&mut turn.may_commit).await.is_ok() {
            return Ok(());
        }
        turn.is_answered = true;
        match turn.revoked().await {
            Answer::Reply(_) | Answer::ResultLost => Ok(()),
            answer => Err(self.explained(answer)),
        }
    }

    fn explained(&self, mut answer: Answer) -> Answer {
        if let Answer::Unknown(reason) | Answer::NotOrdered(reason) = &mut answer
            && let Some(trouble) = &self.status.borrow().trouble
        {
            *reason = format!("{reason} ({trouble})");
        }
        answer
    }

    /// Whether the server has caught up, and serves clients.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.status.borrow().serving
    }

    /// The next position that this server applies.
    pub(super) fn position(&self) -> u64 {
        self.status.borrow().position
    }

    /// Waits until this server has applied everything before this position.
    pub(super) async fn reached(&self, position: u64) {
        if self.status.clone().wait_for(|status| status.position >= position).await.is_err() {
            // The server stops, and ends its connections.
            std::future::pending::<()>().await;
        }
    }

    /// Waits until a request waits for the open turn, or the server stops.
    pub(super) async fn turn_contended(&self) {
        let _ = self.status.clone().wait_for(|status| status.is_turn_contended).await;
    }

    /// The turn for which all writes wait.
    pub(super) fn open_turn(&self) -> Option<OpenTurn> {
        self.status.borrow().turn.clone()
    }

    /// Whether a server of 0.3.0 is registered.
    pub(super) fn has_older_servers(&self) -> bool {
        self.status.borrow().has_older_servers
    }

    /// Whether this server serves clients and has a ZooKeeper session.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_serving() && self.session.borrow().is_some()
    }

    /// Waits until the server serves clients.
    ///
    /// # Errors
    ///
    /// The reason why it does not.
    pub async fn served_within(&self, limit: Duration) -> Result<(), String> {
        let mut status = self.status.clone();
        for limit in [FAULT_WAIT.min(limit), limit.saturating_sub(FAULT_WAIT)] {
            let waited = timeout(limit, status.wait_for(|status| status.serving)).await;
            if matches!(waited, Ok(Ok(_))) {
                return Ok(());
            }
            if self.status.borrow().unavailable_reason().is_some() {
                break;
            }
        }
        let status = self.status.borrow();
        Err(status
            .unavailable_reason()
            .unwrap_or_else(|| format!("this server is catching up; it is at position {}", status.position)))
    }
}

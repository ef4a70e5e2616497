//! The front end's handle to the owner: it orders requests, and tells whether the server serves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_zookeeper::Session;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::servers::{self, ServerInfo};
use super::{Event, Status, admission, roles};
use crate::core::request::{Request, Work};
use crate::core::turn::{Grant, OpenTurn, TurnScript};
use crate::core::{Answer, Reply};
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
}

/// A granted turn. Dropping it aborts the turn.
#[derive(Debug)]
pub(super) struct Turn {
    script: oneshot::Sender<TurnScript>,
    answer: oneshot::Receiver<Answer>,
}

impl Turn {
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
        if let Err(refusal) = self.check_roles(&request).await {
            return refusal;
        }
        let (reply, answer) = oneshot::channel();
        if self.events.send(Event::Order(request, reply)).await.is_err() {
            return stopping();
        }
        self.answer(answer).await
    }

    /// Orders a turn for the client with this description, and waits until it is granted.
    pub(super) async fn take_turn(&self, client: String) -> Result<(Grant, Turn), Answer> {
        let request = Request { work: Work::Turn(client), ..Request::default() };
        let ((reply, answer), (grant, granted)) = (oneshot::channel(), oneshot::channel());
        let (script, filled) = oneshot::channel();
        self.events
            .send(Event::Turn { request, reply, grant, script: filled })
            .await
            .map_err(|_| stopping())?;
        match granted.await {
            Ok(grant) => Ok((grant, Turn { script, answer })),
            Err(_) => Err(self.answer(answer).await),
        }
    }

    /// Replicates the writes of a turn, and returns their local result.
    pub(super) async fn fill(&self, turn: Turn, script: TurnScript) -> Answer {
        if let Err(refusal) = self.check_roles(&script.request).await {
            return refusal;
        }
        // If the owner has stopped, the answer says so.
        let _ = turn.script.send(script);
        self.answer(turn.answer).await
    }

    async fn answer(&self, answer: oneshot::Receiver<Answer>) -> Answer {
        let mut answer = answer.await.unwrap_or_else(|_| stopping());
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

    /// The position of the last turn for which a new write is known to have to wait.
    pub(super) fn last_turn(&self) -> Option<u64> {
        self.status.borrow().last_turn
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

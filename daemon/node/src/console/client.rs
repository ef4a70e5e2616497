//! The client of one HTTP request. All that a page reads or writes passes the checks of the native port.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::http::{self, StatusCode};
use axum::response::{IntoResponse, Redirect, Response as HttpResponse};
use bytes::Bytes;
use kvd_state::{ReadError, View};
use maud::Markup;
use quorumkv_keys::versions::time_text;
use quorumkv_protocol::access::{Requirement, Right, Scope};
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::range::{KeyValue, Order, Projection, RangeOptions, RangeRequest, ReadPoint, Span};
use quorumkv_protocol::{Request, Response, Version};
use quorumkv_secure::{Login, LoginError, Mode};
use quorumkv_server::admin::{HttpPeer, basic_credentials, unauthorized};
use quorumkv_web::query::Query;
use tokio::sync::oneshot;

use super::Console;
use super::page::{Outcome, Page, sentence};
use super::proxy::is_proxied;
use super::reports::REPORT_PATH;
use crate::serve::{LocalClient, blocking_slot};
use crate::shared::{DAMAGED_STATE, Node, Principal, Session, unreadable, users_unknown};

/// How long a page waits for a quorum. It is below the time after which a browser turns to another node.
const TIMEOUT: Duration = Duration::from_secs(4);

const LOGIN_REQUIRED: &str =
    "This cluster requires a login: give a user and its secret, or a client certificate.";

const READ_ONLY: &str = "Without a login, the console is read-only except on loopback. Open it as localhost on \
                         the node's machine, or log in.";

/// The sender of an HTTP request, and the request's parameters.
#[derive(Clone)]
pub(super) struct ConsoleClient {
    pub(super) console: Arc<Console>,
    pub(super) query: Query,
    session: Session,
    client: Arc<LocalClient>,
    is_on_loopback: bool,
}

impl ConsoleClient {
    /// Checks the certificate or the password of a request. The error is the response.
    pub(super) async fn admit(
        console: &Arc<Console>,
        peer: &HttpPeer,
        request: &http::Request<()>,
    ) -> Result<Self, HttpResponse> {
        let node = &console.node;
        if node.security.tls() == Mode::Require && !peer.is_tls {
            return Err((StatusCode::FORBIDDEN, "This node requires TLS: use https://\n").into_response());
        }
        let principal = match basic_credentials(request.headers()) {
            Some((user, password)) if node.users.login_mode() != Mode::Off => {
                check_password(node, peer, &user, &password).await?
            }
            _ => node.users.principal_of(&peer.caller),
        };
        // Nodes without certificates ask each other for their reports anonymously, as for their status.
        let is_exempt = request.uri().path() == REPORT_PATH && node.users.admits_nodes_without_login();
        if matches!(principal, Principal::Anonymous) && node.users.login_mode() == Mode::Require && !is_exempt
        {
            return Err(unauthorized(LOGIN_REQUIRED));
        }
        let session = Session::new(node, principal, peer.address);
        Ok(Self {
            console: Arc::clone(console),
            query: Query::of(request.uri()),
            client: Arc::new(console.clients.local(session.clone(), peer.address)),
            session,
            is_on_loopback: peer.address.ip().to_canonical().is_loopback() && !is_proxied(request),
        })
    }

    pub(super) fn node(&self) -> &Node {
        &self.console.node
    }

    pub(super) const fn session(&self) -> &Session {
        &self.session
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.session.name()
    }

    /// A parameter, or no bytes.
    pub(super) fn parameter(&self, name: &str) -> Bytes {
        Bytes::copy_from_slice(self.query.bytes(name).unwrap_or_default())
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.name().is_none() && !self.is_on_loopback
    }

    /// Whether to offer a change that has this requirement.
    pub(super) fn may(&self, requirement: Requirement<'_>) -> bool {
        !self.is_read_only() && self.session.permit(&requirement).is_ok()
    }

    /// Whether to offer a new key with this prefix. The right may cover only a longer one.
    pub(super) fn may_write_below(&self, prefix: &Bytes) -> bool {
        let is_below = |scope: &Scope| match scope {
            Scope::Key(first) | Scope::Prefix(first) | Scope::Range { from: first, .. } => {
                first.starts_with(prefix)
            }
        };
        let grants = self.session.whoami().map(|whoami| whoami.grants).unwrap_or_default();
        self.may(Requirement::Key(Right::Write, prefix))
            || (!self.is_read_only() && grants.iter().any(|grant| grant.write && is_below(&grant.scope)))
    }

    pub(super) fn require_writable(&self) -> Outcome<()> {
        if self.is_read_only() { Err(Page::problem(StatusCode::FORBIDDEN, READ_ONLY)) } else { Ok(()) }
    }

    /// Sends a request as a client of the native port would.
    pub(super) async fn call(&self, request: Request) -> Result<Response, Failure> {
        match self.client.call(request, TIMEOUT).await {
            Response::Failed(failure) => Err(failure),
            response => Ok(response),
        }
    }

    /// As [`call`](Self::call), for a request of a later protocol version.
    pub(super) async fn ask(&self, request: Request) -> Outcome<Response> {
        match self.call(request).await? {
            Response::Rejected { reason, .. } => Err(reason.into()),
            response => Ok(response),
        }
    }

    /// A key, by a quorum read.
    pub(super) async fn get(&self, key: &Bytes) -> Outcome<Option<KeyValue>> {
        self.first(Span::Key(key.clone()), Projection::Values).await
    }

    /// Checks the right to read a prefix, and waits until this node has all acknowledged writes.
    pub(super) async fn open_prefix(&self, prefix: &Bytes) -> Outcome<()> {
        self.first(Span::prefix(prefix.clone()), Projection::Keys).await.map(drop)
    }

    /// Reads keys with a prefix linearizably. `read` must bound its own work.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        prefix: &Bytes,
        read: impl FnOnce(&View) -> Result<T, ReadError> + Send + 'static,
    ) -> Outcome<T> {
        self.open_prefix(prefix).await?;
        let found = self.view(read).await?;
        // The view may be newer than the check, and include a revocation.
        self.session.check("scan", &Requirement::Prefix(Right::Read, prefix))?;
        Ok(found)
    }

    /// Reads this node's state on a blocking thread. The caller checks the rights afterwards.
    pub(super) async fn view<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, ReadError> + Send + 'static,
    ) -> Outcome<T> {
        let node = Arc::clone(&self.console.node);
        let slot = blocking_slot(&node, Instant::now() + TIMEOUT).await?;
        let (sender, result) = oneshot::channel();
        self.node().tasks.spawn_blocking(move || {
            let view = node.state().reader();
            let _ = sender.send(match read(&view) {
                Ok(_) if node.availability.is_quarantined() => {
                    Err(Page::problem(StatusCode::SERVICE_UNAVAILABLE, &sentence(&node.remarks())))
                }
                Ok(_) if node.availability.is_damaged(view.database()) => {
                    Err(Page::problem(StatusCode::SERVICE_UNAVAILABLE, &sentence(DAMAGED_STATE)))
                }
                Ok(found) => Ok(found),
                Err(error) => match unreadable(&node, &error, view.database()) {
                    Response::Failed(failure) => Err(failure.into()),
                    _ => Err(unexpected()),
                },
            });
            drop(slot);
        });
        result.await.unwrap_or_else(|_| Err(unexpected()))
    }

    /// Makes markup on a blocking thread. Formatting and comparing values would hold up the node's connections.
    pub(super) async fn render(&self, draw: impl FnOnce() -> Markup + Send + 'static) -> Outcome<Markup> {
        self.view(|_| Ok(draw())).await
    }

    /// When this node saw these versions committed, as text.
    pub(super) async fn times(&self, versions: Vec<Version>) -> Outcome<Vec<String>> {
        match self.ask(Request::CommitTimes(versions)).await? {
            Response::CommitTimes(times) => Ok(times.into_iter().map(time_text).collect()),
            _ => Err(unexpected()),
        }
    }

    async fn first(&self, span: Span, projection: Projection) -> Outcome<Option<KeyValue>> {
        let options = RangeOptions { limit: 1, order: Order::Ascending, projection };
        let request = RangeRequest { span, options, at: ReadPoint::Quorum, continues: false };
        match self.ask(Request::Range(request)).await? {
            Response::Range(page) => Ok(page.result.items.into_iter().next()),
            _ => Err(unexpected()),
        }
    }
}

/// Makes the browser ask for a login where none is required, or for another one than that of the user `not`.
pub(super) async fn login(Extension(client): Extension<ConsoleClient>) -> HttpResponse {
    if client.name() == client.query.text("not") && client.node().users.login_mode() != Mode::Off {
        return unauthorized("Give a user and its secret.");
    }
    Redirect::to("/").into_response()
}

/// The problem of a response that does not fit its request.
pub(super) fn unexpected() -> Page {
    Page::problem(StatusCode::SERVICE_UNAVAILABLE, "The node has not answered the request. Try again.")
}

async fn check_password(
    node: &Node,
    peer: &HttpPeer,
    user: &str,
    password: &[u8],
) -> Result<Principal, HttpResponse> {
    let unavailable = |failure: Failure| (StatusCode::SERVICE_UNAVAILABLE, sentence(&failure.message));
    let known = node.users.credential(user).await.map_err(|failure| unavailable(failure).into_response())?;
    let (verifier, principal) = known.map(|known| (known.verifier, known.principal)).unzip();
    let login = Login { user, address: peer.address, mechanism: "HTTP Basic" };
    let checked = node.security.check_password(login, password, verifier.as_ref()).await;
    checked.and(principal.ok_or(LoginError::Wrong)).map_err(|error| match error {
        // The majority may have another password.
        LoginError::Wrong if node.availability.is_cut_off() && !node.security.is_admin(user) => {
            unavailable(users_unknown()).into_response()
        }
        LoginError::Wrong => unauthorized(&sentence(&error.to_string())),
        LoginError::Throttled => {
            (StatusCode::TOO_MANY_REQUESTS, sentence(&error.to_string())).into_response()
        }
    })
}

//! Logins by SASL or by certificate, and the rule that requires one.
//!
//! The core knows no passwords. It passes each SASL token to its server ([`Notice::SaslToken`]), reads
//! nothing more from the connection, and gets the outcome as a [`LoginStep`]. So the replies stay in order,
//! and no request overtakes the login.

use std::fmt;
use std::net::SocketAddr;

use bytes::Bytes;
use quorumkv_mutants::mutant;

use super::acl::Subject;
use super::connection::{Connection, Item, LeaderOp, QueuedRequest, RequestMeta};
use super::{ConnectionId, Keeper, Notice};
use crate::wire::jute::Decoder;
use crate::wire::{ErrorCode, Id, Request, RequestError, op};

/// A message of a SASL exchange. It may be derived from a password, so `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct SaslToken(pub Bytes);

impl fmt::Debug for SaslToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SaslToken(..)")
    }
}

/// A proven name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct User {
    /// The name.
    pub name: String,
    /// Whether it is a super user.
    pub is_admin: bool,
}

/// Progress of a connection's login.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoginStep {
    /// The connection's certificate has this name.
    Certified(User),
    /// The SASL exchange continues with this token.
    Challenge(SaslToken),
    /// The SASL exchange has succeeded, and ends with this token.
    Accepted(User, SaslToken),
    /// The SASL exchange has failed.
    Failed,
    /// The user was removed. Its session is closed, since the client could renew it without a login.
    Removed,
}

/// The login of a connection.
#[derive(Debug, Default)]
pub(super) struct Login {
    /// `None` before a login. A SASL name replaces that of a certificate.
    pub(super) user: Option<String>,
    /// The SASL request that the server is deciding. It stays after a failure, so that nothing more is read.
    pub(super) pending: Option<RequestMeta>,
}

/// Whether a request is served without a login although one is required. As in ZooKeeper, even a ping is not.
/// `auth` is no login, because the scheme `digest` accepts any password.
const fn precedes_login(request: &Result<Request, RequestError>) -> bool {
    match request {
        Ok(Request::Auth { .. }) => true,
        Ok(
            Request::Write(_)
            | Request::Exists { .. }
            | Request::GetData { .. }
            | Request::GetChildren { .. }
            | Request::GetAcl { .. }
            | Request::GetAllChildrenNumber { .. }
            | Request::GetEphemerals { .. }
            | Request::MultiRead(_)
            | Request::Sync { .. }
            | Request::WhoAmI
            | Request::SetWatches(_)
            | Request::AddWatch { .. }
            | Request::CheckWatches { .. }
            | Request::RemoveWatches { .. }
            | Request::Ping
            | Request::CloseSession,
        )
        | Err(_) => false,
    }
}

impl Keeper {
    pub(super) fn open(
        &mut self,
        id: ConnectionId,
        address: SocketAddr,
        certificate: Option<Subject>,
        entropy: [u8; 16],
    ) {
        let mut ids = vec![Id::new("ip", address.ip().to_canonical().to_string())];
        ids.extend(certificate.into_iter().flat_map(Subject::ids));
        let before = self.connections.insert(id, Connection::new(address, ids, entropy, self.now.wall_ms));
        assert!(before.is_none(), "connection ids are unique");
    }

    /// The refusal of a request, if it needs a login that the connection lacks.
    pub(super) fn refused_without_login(
        &self,
        id: ConnectionId,
        request: &Result<Request, RequestError>,
    ) -> Option<Item> {
        let has_login = |connection: &Connection| {
            let has_scheme = |scheme: &str| connection.ids.iter().any(|id| id.scheme == scheme);
            (connection.login.user.is_some() && self.settings.login_scheme.is_none_or(has_scheme))
                || mutant!(DigestIsLogin => connection.ids.iter().any(|id| id.scheme == "digest"), else false)
        };
        let is_served = !self.settings.is_login_required
            || precedes_login(request)
            || self.connections.get(&id).is_some_and(has_login);
        (!is_served).then_some(Item::After { zxid: 0, result: Err(ErrorCode::LoginRequired), last: true })
    }

    /// Passes the token of a SASL request to the server.
    pub(super) fn sasl(&mut self, id: ConnectionId, packet: &Bytes, meta: RequestMeta) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.login.pending = Some(meta);
        // The header has 8 bytes.
        match Decoder::new(&packet[8..]).buffer() {
            Ok(token) => {
                let token = SaslToken(token.unwrap_or_default());
                self.notices.push(Notice::SaslToken { connection: id, token });
            }
            Err(_) => self.on_login_step(id, LoginStep::Failed),
        }
    }

    pub(super) fn on_login_step(&mut self, id: ConnectionId, step: LoginStep) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let token = match step {
            LoginStep::Certified(user) => return connection.log_in(user),
            LoginStep::Challenge(token) => Some(token),
            LoginStep::Accepted(user, token) => {
                connection.ids.push(Id::new("sasl", user.name.as_str()));
                connection.log_in(user);
                Some(token)
            }
            LoginStep::Failed => None,
            LoginStep::Removed if connection.session().is_none() => return,
            LoginStep::Removed => {
                let received_ms = self.now.monotonic_ms;
                let meta = RequestMeta { xid: 0, op: op::CLOSE_SESSION, received_ms, bytes: 0 };
                let item = self.submit(id, LeaderOp::CloseSession, None);
                return self.enqueue(id, QueuedRequest { meta, item });
            }
        };
        let pending =
            if token.is_some() { connection.login.pending.take() } else { connection.login.pending };
        if let Some(meta) = pending.filter(|_| !connection.is_closing()) {
            debug_assert_eq!(meta.op, op::SASL);
            self.enqueue(id, QueuedRequest { meta, item: Item::Sasl(token) });
        }
    }
}

impl Connection {
    fn log_in(&mut self, User { name, is_admin }: User) {
        let super_user = Id::new("super", "");
        if mutant!(EveryLoginIsSuper => true, else is_admin) && !self.ids.contains(&super_user) {
            self.ids.push(super_user);
        }
        self.login.user = Some(name);
    }
}

//! Handles the packets of clients.

use bytes::Bytes;
use quorumkv_mutants::mutant;

use super::connection::{Connection, Item, LeaderOp, Phase, QueuedRequest, RequestMeta};
use super::leader::{Leader, SessionParams};
use super::replies::ReplyShape;
use super::{ConnectionId, Keeper, Notice};
use crate::core::acl::authenticate;
use crate::wire::{
    ConnectRequest, ConnectResponse, ErrorCode, Id, Reply, Request, RequestError, RequestHeader, op,
};

/// The limits on one client's identities, which multiply the length of every ACL that uses `auth`.
const MAX_IDS: usize = 64;
const MAX_ID_BYTES: usize = 16 << 10;

impl Keeper {
    /// Handles a packet.
    pub(super) fn frame(&mut self, id: ConnectionId, frame: &Bytes) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.statistics.received += 1;
        match connection.phase {
            // Packets wait until the session is confirmed: see `Keeper::is_busy`.
            Phase::Closing | Phase::Resuming(_) => {}
            Phase::New => match ConnectRequest::decode(frame) {
                Ok(request) => self.connect(id, &request),
                Err(error) => self.malformed(id, &format!("malformed connect request: {error}")),
            },
            Phase::Attached(_) => {
                self.extend_session(id);
                self.packet(id, frame);
            }
            Phase::ReadOnly => self.packet(id, frame),
        }
    }

    fn packet(&mut self, id: ConnectionId, frame: &Bytes) {
        match Request::decode(frame) {
            Ok((header, request)) => self.request(id, frame, header, request),
            Err(error) => self.malformed(id, &format!("malformed request: {error}")),
        }
    }

    fn malformed(&mut self, id: ConnectionId, problem: &str) {
        if let Some(connection) = self.connections.get(&id) {
            let address = connection.address;
            self.notices.push(Notice::Malformed { address, problem: problem.to_owned() });
        }
        self.close_connection(id);
    }

    /// Disconnects a client that has seen a newer state than this server has, and must not see an older one.
    /// It gets no reply, and will try the next server.
    pub(super) fn refuse_client_ahead(&mut self, id: ConnectionId) {
        if let Some(&Connection { address, last_zxid_seen: zxid, .. }) = self.connections.get(&id) {
            self.notices.push(Notice::ClientAhead { address, zxid });
        }
        self.close_connection(id);
    }

    /// Creates or resumes a session.
    fn connect(&mut self, id: ConnectionId, request: &ConnectRequest) {
        if self.is_forming() {
            return self.close_connection(id);
        }
        let (newest, has_leader) = (self.leader.as_ref().map(Leader::last_zxid), !self.has_no_quorum());
        let (min, max) = (self.settings.min_session_ms, self.settings.max_session_ms);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.last_zxid_seen = request.last_zxid_seen;
        connection.timeout_ms = request.timeout_ms.clamp(min, max);
        connection.read_only = request.read_only.map(|_| false);
        let (session, timeout_ms) = (request.session, connection.timeout_ms);
        if newest.is_some_and(|newest| request.last_zxid_seen > newest) {
            return self.refuse_client_ahead(id);
        }
        if !has_leader {
            // Another server may have a leader.
            if self.is_read_only() {
                self.connect_read_only(id, request);
            } else {
                self.close_connection(id);
            }
            return;
        }
        if session == 0 {
            return self.begin_session(id);
        }
        let Ok(password) = request.password[..].try_into() else { return self.report_expired(id, session) };
        let params = SessionParams { session, timeout_ms, password };
        connection.phase = Phase::Resuming(params);
        self.supersede_connections(id, params);
        self.submit_resume(id, params);
    }

    fn begin_session(&mut self, id: ConnectionId) {
        while self.next_session == 0 || self.is_taken(self.next_session) {
            self.next_session += 1;
        }
        let session = self.next_session;
        self.next_session += 1;
        let steady_ms = self.now.steady_ms;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let Connection { entropy: password, address, timeout_ms, read_only, .. } = *connection;
        connection.phase = Phase::Attached(session);
        connection.confirmed_ms = steady_ms;
        self.attached.insert(session, id);
        let response = ConnectResponse { timeout_ms, session, password, read_only };
        let item = self.submit(id, LeaderOp::CreateSession(response), None);
        self.notices.push(Notice::SessionOpened { session, timeout_ms, address });
        let meta = RequestMeta { xid: 0, op: 0, received_ms: self.now.monotonic_ms, bytes: 0 };
        self.enqueue(id, QueuedRequest { meta, item });
    }

    fn is_taken(&self, session: i64) -> bool {
        let is_known = self.leader.as_ref().is_some_and(|leader| leader.sessions().contains(session));
        is_known || self.state.tree.session(session).is_some() || self.attached.contains_key(&session)
    }

    /// Handles a request.
    fn request(
        &mut self,
        id: ConnectionId,
        packet: &Bytes,
        header: RequestHeader,
        request: Result<Request, RequestError>,
    ) {
        let received_ms = self.now.monotonic_ms;
        let meta = RequestMeta { xid: header.xid, op: header.op, received_ms, bytes: packet.len() };
        if self.settings.sasl_enabled && header.op == op::SASL {
            return self.sasl(id, packet, meta);
        }
        if let Some(item) = self.refused_without_login(id, &request) {
            return self.enqueue(id, QueuedRequest { meta, item });
        }
        if matches!(request, Ok(Request::Ping))
            && let Some(connection) = self.connections.get_mut(&id)
            && connection.awaits_reconfiguration()
        {
            // A reconfiguration can outlast the client's read timeout, and ping replies may be sent out of
            // order.
            connection.reply(header.xid, self.state.tree.last_zxid(), &Ok(Reply::Empty));
            return connection.mark(id, &mut self.dirty);
        }
        let is_read_only = self.settings.read_only_mode
            && self.connections.get(&id).is_some_and(|it| it.phase == Phase::ReadOnly);
        let refused = request.as_ref().ok().filter(|_| is_read_only);
        let refused = refused.and_then(|request| self.refused_read_only(request));
        let item = match request {
            _ if let Some(item) = refused => item,
            Ok(Request::Write(write)) => {
                let operation = LeaderOp::Write { shape: ReplyShape::of(&write), packet: packet.clone() };
                self.submit(id, operation, Some(write))
            }
            Ok(Request::Sync { path }) if mutant!(SyncAnsweredAtOnce => true, else self.is_standalone()) => {
                self.after(Ok(Reply::Path(path.into())))
            }
            Ok(Request::Sync { path }) => self.sync(id, path),
            Ok(Request::Auth { scheme, auth }) => self.authenticate(id, &scheme, auth.as_deref()),
            Ok(Request::CloseSession) => {
                self.connections.entry(id).and_modify(|connection| connection.has_requested_close = true);
                self.submit(id, LeaderOp::CloseSession, None)
            }
            Ok(read) => Item::Read(read),
            Err(RequestError::UnknownOperation(op::BACKUP)) => self.backup(id, packet),
            Err(error @ RequestError::UnknownOperation(_)) => {
                Item::After { zxid: self.newest(), result: Err(error.code()), last: true }
            }
            Err(error) => self.after(Err(error.code())),
        };
        self.enqueue(id, QueuedRequest { meta, item });
    }

    /// A reply that may depend on uncommitted changes.
    pub(super) fn after(&self, result: Result<Reply, ErrorCode>) -> Item {
        Item::After { zxid: self.newest(), result, last: false }
    }

    /// The last transaction that this server knows of.
    fn newest(&self) -> i64 {
        self.leader.as_ref().map_or(self.state.tree.last_zxid(), Leader::last_zxid)
    }

    /// Adds identities, which apply to all later requests of the client.
    fn authenticate(&mut self, id: ConnectionId, scheme: &str, auth: Option<&[u8]>) -> Item {
        let Some(connection) = self.connections.get_mut(&id) else {
            return self.after(Err(ErrorCode::SessionExpired));
        };
        match authenticate(scheme, auth, &connection.ids, self.settings.super_digest.as_deref()) {
            Ok(new) => {
                let new: Vec<Id> = new.into_iter().filter(|id| !connection.ids.contains(id)).collect();
                let bytes: usize = connection.ids.iter().chain(&new).map(|id| id.id.len()).sum();
                if connection.ids.len() + new.len() > MAX_IDS || bytes > MAX_ID_BYTES {
                    return Item::After {
                        zxid: self.newest(),
                        result: Err(ErrorCode::AuthFailed),
                        last: true,
                    };
                }
                connection.ids.extend(new);
                self.after(Ok(Reply::Empty))
            }
            Err(code) => Item::After { zxid: self.newest(), result: Err(code), last: true },
        }
    }
}

//! Answers a client that resumes its session.
//!
//! A client that is told of an expiry assumes that none of its requests will be executed anymore. A leader's
//! refusal does not prove that: its close may never commit, or it may be deposed and not know a new session.
//! So only the committed state counts, as of a moment after the client has connected.

use quorumkv_mutants::mutant;

use super::connection::Phase;
use super::leader::SessionParams;
use super::{ConnectionId, Keeper, Notice};
use crate::wire::ConnectResponse;

impl Keeper {
    /// Closes this server's earlier connections of a session that `id` is about to resume.
    ///
    /// The leader knows which server owns a session, but not which connection. It would execute their requests
    /// after the resumption, although the client may have read since, or written through another server.
    pub(super) fn supersede_connections(&mut self, id: ConnectionId, params: SessionParams) {
        let resuming = self.resuming.insert((params.session, params.password), id);
        let attached = self.attached.get(&params.session).copied().filter(|_| self.knows_session(params));
        for earlier in resuming.into_iter().chain(attached) {
            mutant!(AbandonedConnectionWrites => (), else self.close_connection(earlier));
        }
    }

    /// Forgets a connection that no longer waits for its session.
    pub(super) fn end_resuming(&mut self, id: ConnectionId, params: SessionParams) {
        let key = (params.session, params.password);
        if self.resuming.get(&key) == Some(&id) {
            self.resuming.remove(&key);
        }
    }

    /// Whether the tree has this session, with this password.
    fn knows_session(&self, params: SessionParams) -> bool {
        self.state.tree.session(params.session).is_some_and(|known| known.password == params.password)
    }

    /// Handles the leader's decision. Transactions up to `after` may contain requests of the session.
    pub(super) fn resumed(&mut self, id: ConnectionId, params: SessionParams, is_alive: bool, after: i64) {
        let Some(connection) = self.connections.get(&id) else { return };
        if after < connection.last_zxid_seen {
            self.refuse_client_ahead(id);
        } else if is_alive {
            self.attach(id, params, after);
        } else if self.is_standalone() {
            self.verify_refusal(id, params);
        } else {
            mutant!(ExpiryReportedEarly => self.report_expired(id, params.session),
                else _ = self.request_sync(id));
        }
    }

    /// Checks the leader's refusal against an up-to-date tree. If the session still exists, the client has to
    /// ask again.
    pub(super) fn verify_refusal(&mut self, id: ConnectionId, params: SessionParams) {
        if self.knows_session(params) {
            self.close_connection(id);
        } else {
            self.report_expired(id, params.session);
        }
    }

    /// As in ZooKeeper, this is also the answer to a wrong password.
    pub(super) fn report_expired(&mut self, id: ConnectionId, session: i64) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (address, read_only) = (connection.address, connection.read_only);
        self.notices.push(Notice::SessionRefused { session, address });
        connection.connect_reply(&ConnectResponse {
            timeout_ms: 0,
            session: 0,
            password: [0; 16],
            read_only,
        });
        connection.mark(id, &mut self.dirty);
        self.close_connection(id);
    }

    fn attach(&mut self, id: ConnectionId, params: SessionParams, after: i64) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let (SessionParams { session, timeout_ms, password }, read_only) = (params, connection.read_only);
        connection.phase = Phase::Attached(session);
        connection.read_barrier = after;
        connection.connect_reply(&ConnectResponse { timeout_ms, session, password, read_only });
        connection.mark(id, &mut self.dirty);
        self.end_resuming(id, params);
        if let Some(before) = self.attached.insert(session, id) {
            self.close_connection(before);
        }
        if after > self.state.tree.last_zxid() {
            // Reads wait for that transaction, and no other event would wake this connection.
            self.waiting.entry(after).or_default().push(id);
        }
    }
}

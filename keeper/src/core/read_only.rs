//! Clients that read from a server without a leader, because they have said that they accept that.
//!
//! Their reads may be old, but never older than their earlier ones. Their sessions are known to this server
//! alone, and end when it has a leader again.

use quorumkv_mutants::mutant;

use super::connection::{Item, Phase};
use super::{ConnectionId, Keeper};
use crate::wire::{ConnectRequest, ConnectResponse, ErrorCode, Reply, Request};

impl Keeper {
    /// Whether only such clients are served now.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.settings.read_only_mode && self.has_no_quorum()
    }

    /// A client comes while there is no leader.
    pub(super) fn connect_read_only(&mut self, id: ConnectionId, request: &ConnectRequest) {
        let tree = &self.state.tree;
        let has_seen_more =
            mutant!(ReadOnlyShowsPast => false, else request.last_zxid_seen > tree.last_zxid());
        if request.read_only != Some(true) || has_seen_more {
            // Another server may have a leader, or more data.
            return self.leave(id);
        }
        let (session, password) = if request.session == 0 {
            self.next_session += 1;
            let Some(connection) = self.connections.get(&id) else { return };
            (self.next_session, connection.entropy)
        } else {
            // Whether any other session lives, only a leader can tell.
            let known = tree.session(request.session).map(|session| session.password);
            let Some(password) = known.filter(|password| request.password == password[..]) else {
                return self.leave(id);
            };
            (request.session, password)
        };
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.phase = Phase::ReadOnly;
        let timeout_ms = connection.timeout_ms;
        connection.connect_reply(&ConnectResponse { timeout_ms, session, password, read_only: Some(true) });
        connection.mark(id, &mut self.dirty);
    }

    /// The answer to a request of such a client, unless it is one that reads.
    pub(super) fn refused_read_only(&self, request: &Request) -> Option<Item> {
        match request {
            Request::Write(_) | Request::Sync { .. } => Some(self.after(Err(ErrorCode::NotReadOnly))),
            Request::CloseSession => {
                Some(Item::After { zxid: self.state.tree.last_zxid(), result: Ok(Reply::Empty), last: true })
            }
            _ => None,
        }
    }
}

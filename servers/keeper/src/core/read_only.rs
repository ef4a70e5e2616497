//! Read-only mode: a server without a leader serves reads to clients that opt in.
//!
//! Their reads may be stale, but are monotonic. Their sessions are local to this server, and end when it has
//! a leader again.

use quorumkv_mutants::mutant;

use super::connection::{Item, Phase};
use super::{ConnectionId, Keeper, MIN_LEADERLESS_MS};
use crate::wire::{ConnectRequest, ConnectResponse, ErrorCode, Reply, Request};

impl Keeper {
    /// Whether only read-only clients are served now.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.settings.read_only_mode && self.has_no_quorum()
    }

    /// Whether there has been no leader for so long that clients should fail over.
    pub(super) fn has_no_quorum(&self) -> bool {
        let is_long = |since| self.now.steady_ms.saturating_sub(since) > self.leaderless_limit_ms();
        self.is_partitioned || self.leaderless_since_ms.is_some_and(is_long)
    }

    fn leaderless_limit_ms(&self) -> u64 {
        u64::from(self.settings.tick_ms).max(MIN_LEADERLESS_MS)
    }

    /// A silent leader counts as none. The link stays open, because a partition may heal before TCP gives up.
    pub(super) fn leader_silence(&mut self, silence_ms: u64) {
        let is_partitioned =
            mutant!(CutOffKeepsClients => false, else silence_ms > self.leaderless_limit_ms());
        if std::mem::replace(&mut self.is_partitioned, is_partitioned) && self.has_leader() {
            self.leaderless_since_ms = None;
            for id in self.all_connections() {
                if self.connections.get(&id).is_some_and(|connection| connection.phase == Phase::ReadOnly) {
                    self.close_connection(id);
                }
            }
        }
    }

    /// Handles a connect request while there is no leader.
    pub(super) fn connect_read_only(&mut self, id: ConnectionId, request: &ConnectRequest) {
        let tree = &self.state.tree;
        let has_seen_more =
            mutant!(ReadOnlyShowsPast => false, else request.last_zxid_seen > tree.last_zxid());
        if request.read_only != Some(true) || has_seen_more {
            // Another server may have a leader, or newer data.
            return self.close_connection(id);
        }
        let (session, password) = if request.session == 0 {
            self.next_session += 1;
            let Some(connection) = self.connections.get(&id) else { return };
            (self.next_session, connection.entropy)
        } else {
            // Only a leader can tell whether an unknown session is alive.
            let known = tree.session(request.session).map(|session| session.password);
            let Some(password) = known.filter(|password| request.password == password[..]) else {
                return self.close_connection(id);
            };
            (request.session, password)
        };
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.phase = Phase::ReadOnly;
        let timeout_ms = connection.timeout_ms;
        connection.connect_reply(&ConnectResponse { timeout_ms, session, password, read_only: Some(true) });
        connection.mark(id, &mut self.dirty);
    }

    /// The reply to a read-only client's request, unless that is a read.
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

//! The owner's client side: feeds packets to the keeper, connection by connection, and sends its output.

use bytes::Buf;

use super::{ClientConnection, Owner};
use crate::core::{ConnectionId, Effects, Input, Notice};
use crate::server::outbox;

impl Owner {
    /// Hands a connection's packets to the keeper while it accepts them, and resumes reading when none are
    /// left. Returns whether there was progress.
    pub(super) fn feed_packets(&mut self, id: ConnectionId) -> bool {
        let resumes = self.resume(id);
        let Some(connection) = self.connections.get_mut(&id) else { return false };
        let before = connection.held.len();
        if connection.is_waiting || before == 0 {
            return resumes;
        }
        let now = self.clock.now();
        while !connection.held.is_empty() {
            if self.keeper.is_busy(id) || !connection.handle.outbox.has_capacity() {
                self.stalled.insert(id);
                return resumes || connection.held.len() < before;
            }
            if let Some(frame) = connection.held.pop_front() {
                self.status.received += 1;
                self.keeper.handle(now, Input::Frame { connection: id, frame });
            }
        }
        connection.charge = None;
        connection.handle.gate.add_permits(1);
        self.stalled.remove(&id);
        true
    }

    /// Continues the paused replies of a connection, if its outbox has capacity now.
    pub(super) fn resume(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get_mut(&id).filter(|connection| connection.is_waiting)
        else {
            return false;
        };
        if !connection.handle.outbox.has_capacity() {
            self.stalled.insert(id);
            return false;
        }
        connection.is_waiting = false;
        self.stalled.remove(&id);
        self.keeper.resume(id);
        true
    }

    /// Continues with the stalled connections. Returns whether there was progress.
    pub(super) fn advance_stalled(&mut self) -> bool {
        // Round-robin, because one turn may not suffice for all.
        let (after, upto) = (self.stalled.range(self.turn..), self.stalled.range(..self.turn));
        let stalled: Vec<_> = after.chain(upto).copied().collect();
        let Some(ConnectionId(first)) = stalled.first().copied() else { return false };
        self.turn = ConnectionId(first + 1);
        let mut progress = false;
        for id in stalled {
            progress |= self.feed_packets(id);
        }
        progress
    }

    pub(super) fn warn_of_slow_client(slow: &ClientConnection) {
        tracing::warn!(address = %slow.address, "closing connection: the client is too slow to read its replies");
    }

    pub(super) fn execute_keeper_effects(&mut self, effects: Effects) {
        let Effects { forwards, leader_replies, sends, closes, waiting, notices, .. } = effects;
        if let Some(link) = self.link.as_mut().filter(|_| !forwards.is_empty()) {
            link.send(forwards);
        }
        self.send_leader_replies(leader_replies);
        for (id, bytes) in sends {
            self.status.sent += packets(&bytes);
            let Some(connection) = self.connections.get(&id) else { continue };
            if !connection.handle.outbox.push(bytes) {
                Self::warn_of_slow_client(connection);
            }
        }
        let outboxes = self.connections.values().map(|connection| (connection, &connection.handle.outbox));
        for connection in outbox::evict(&self.outboxes, &outboxes) {
            Self::warn_of_slow_client(connection);
        }
        for id in closes {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.held.clear();
                connection.charge = None;
                connection.handle.outbox.close();
            }
            self.stalled.remove(&id);
        }
        for id in waiting {
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.is_waiting = true;
                self.stalled.insert(id);
            }
        }
        for notice in notices {
            if let Notice::SaslToken { connection, token } = notice {
                if let Some(tokens) =
                    self.connections.get(&connection).and_then(|it| it.handle.tokens.as_ref())
                {
                    // This fails only if the connection has ended.
                    let _ = tokens.try_send(token);
                }
                continue;
            }
            self.status.expired_sessions += u64::from(matches!(notice, Notice::SessionExpired { .. }));
            self.notices.log(notice);
        }
    }
}

/// Counts the packets in these bytes.
fn packets(mut bytes: &[u8]) -> u64 {
    let mut count = 0;
    while bytes.has_remaining() {
        let length = bytes.get_u32() as usize;
        bytes.advance(length);
        count += 1;
    }
    count
}

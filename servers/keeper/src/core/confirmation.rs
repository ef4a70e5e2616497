//! Keeps clients from relying on expired sessions.
//!
//! A client that receives nothing for two thirds of its session timeout considers the connection broken, and
//! stops relying on its session. Every packet renews that trust, even an event for a client that the server
//! no longer hears. So output is withheld once the session may have less time left than that, until the
//! leader confirms the session again.

use std::mem;

use bytes::Bytes;
use quorumkv_mutants::mutant;

use super::forwarding::SELF;
use super::send_buffer::SendBuffer;
use super::{ConnectionId, Keeper};

/// A connection with more withheld events is closed.
pub(super) const MAX_WITHHELD_BYTES: usize = 16 << 20;

/// While other connections have this much together, the limit is [`SPARED_BYTES`] instead.
pub(super) const MAX_ALL_WITHHELD_BYTES: usize = 256 << 20;
const SPARED_BYTES: usize = 64 << 10;

impl Keeper {
    /// Extends the session of a client that has sent a packet, or that waits for this server.
    pub(super) fn extend_session(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let Some(session) = connection.session() else { return };
        match &mut self.leader {
            Some(leader) => {
                if leader.touch(SELF, session, self.now) {
                    connection.confirmed_ms = self.now.steady_ms;
                }
            }
            // The answer to the next report confirms it.
            None => self.touch(session),
        }
    }

    /// Limits a leader's own confirmations to its lease, before it steps down. Its successor knows none of them.
    pub(super) fn revoke_confirmations_after_lease(&mut self) {
        let led_ms = mutant!(DeposedLeaderConfirms => u64::MAX, else self.led_ms());
        for connection in self.connections.values_mut() {
            connection.confirmed_ms = connection.confirmed_ms.min(led_ms);
        }
    }

    /// Takes the output that may be sent. Connections whose output is withheld stay dirty.
    pub(super) fn take_output(&mut self) -> Vec<(ConnectionId, Bytes)> {
        let mut sends = Vec::with_capacity(self.dirty.len());
        let mut all_withheld = 0;
        for id in mem::take(&mut self.dirty) {
            let is_released = self.release_output(id);
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            if is_released {
                connection.is_dirty = false;
                sends.extend(connection.out.take().map(|bytes| (id, bytes)));
                continue;
            }
            let withheld = connection.out.event_bytes();
            let limit = if all_withheld < MAX_ALL_WITHHELD_BYTES { MAX_WITHHELD_BYTES } else { SPARED_BYTES };
            if withheld > limit {
                self.close_connection(id);
            } else {
                all_withheld += withheld;
                self.dirty.push(id);
            }
        }
        if !self.dirty.is_empty() {
            self.report();
        }
        sends
    }

    /// Drops the output of a connection that is about to be closed, if it is withheld: the close may be lost.
    pub(super) fn discard_withheld_output(&mut self, id: ConnectionId) {
        if !self.is_confirmed(id)
            && let Some(connection) = self.connections.get_mut(&id)
        {
            connection.out = SendBuffer::default();
        }
    }

    /// Whether the output of a connection may be sent now.
    ///
    /// No client pings during its handshake, nor ZooKeeper's C client while it awaits a reply. So each late
    /// reply extends the session. An event does not, or a dead client's watches would keep it alive.
    fn release_output(&mut self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else { return false };
        let has_new_reply = mem::take(&mut connection.has_new_reply);
        if self.is_confirmed(id) {
            return true;
        }
        if has_new_reply {
            self.extend_session(id);
        }
        self.is_confirmed(id)
    }

    /// Whether the session is known to last for two more thirds of its timeout, or its client relies on none.
    fn is_confirmed(&self, id: ConnectionId) -> bool {
        let Some(connection) = self.connections.get(&id) else { return false };
        if connection.session().is_none()
            || connection.has_requested_close
            || mutant!(StandaloneAlwaysSpeaks => self.is_standalone(), else false)
        {
            return true;
        }
        let confirmed_ms = connection.confirmed_ms.min(self.led_ms());
        let third = u64::try_from(connection.timeout_ms / 3).unwrap_or_default();
        mutant!(SpeaksWithoutLease => true, else self.now.steady_ms.saturating_sub(confirmed_ms) <= third)
    }

    /// The time up to which confirmations count. A leader of an ensemble may have been deposed after it.
    fn led_ms(&self) -> u64 {
        if self.is_leader() && !self.is_standalone() { self.lease_ms } else { u64::MAX }
    }
}

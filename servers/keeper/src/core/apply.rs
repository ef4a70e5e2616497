//! Applies committed transactions: to the tree, then to the watchers, then to the caller.

use std::collections::btree_set;
use std::sync::Arc;

use bytes::Bytes;

use quorumkv_protocol::entry::{Body, Entry};

use super::connection::Phase;
use super::{ConnectionId, Keeper};
use crate::core::acl::permits;
use crate::core::txn::{ApplyResult, Change, LoggedTxn, Origin, Outcome, Txn, WatchEvent};
use crate::wire::{Acl, notification, permission};

/// The approximate bytes of events per flush. The rest waits for the next one.
const MAX_EVENT_BYTES_PER_TURN: usize = 4 << 20;

/// The fixed costs of applying a transaction and of notifying one watcher, in addition to the event bytes.
const APPLY_COST: usize = 1024;
const NOTIFY_COST: usize = 64;

/// An applied change whose watch events are not all delivered. No request is answered until they are, because
/// a reply could reveal the change.
#[derive(Debug)]
pub(super) struct Delivery {
    entry: Arc<Entry<LoggedTxn>>,
    /// The caller's connection, and the request's ticket.
    ticket: Option<(ConnectionId, u64)>,
    outcome: Outcome,
    /// The remaining events.
    events: std::vec::IntoIter<WatchEvent>,
    /// The current event, encoded once for all watchers, and its ACL.
    packet: Bytes,
    acl: Arc<[Acl]>,
    /// The watchers that have not been notified of it yet.
    watchers: btree_set::IntoIter<ConnectionId>,
}

impl Keeper {
    /// Applies committed entries, notifies the watchers, and replies to the callers. Work beyond one turn is
    /// deferred: see [`Self::has_backlog`].
    pub(super) fn committed(&mut self, entries: Vec<Arc<Entry<LoggedTxn>>>) {
        self.committed.extend(entries);
        while self.event_bytes < MAX_EVENT_BYTES_PER_TURN
            && let Some(mut delivery) = self.delivery.take().or_else(|| self.apply())
        {
            if self.notify_watchers(&mut delivery) {
                self.reply_to_caller(delivery);
            } else {
                self.delivery = Some(delivery);
            }
        }
        if let Some(leader) = &mut self.leader {
            leader.applied(self.state.tree.last_zxid());
        }
        self.advance_reconfig();
    }

    /// Whether committed entries remain to be applied or delivered, because they exceeded one turn. If so,
    /// call [`Self::handle`] with `Input::Committed` again (empty if there are no new entries) after
    /// executing the last turn's effects, and accept no other input until the backlog is gone.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.delivery.is_some() || !self.committed.is_empty()
    }

    /// Applies the entries up to and including the next transaction.
    fn apply(&mut self) -> Option<Delivery> {
        while let Some(entry) = self.committed.pop_front() {
            self.state.applied = entry.id;
            match &*entry.body {
                Body::Open => self.epoch_opened(entry.id.epoch),
                Body::Configure(change) => {
                    let was_alone = self.is_standalone();
                    self.state.members = change.configuration.clone();
                    let has_peers = was_alone && !self.is_standalone();
                    if let Some(leader) = self.leader.as_mut().filter(|_| has_peers) {
                        leader.joined(&self.settings, self.now);
                    }
                    self.members_changed();
                }
                Body::Write(LoggedTxn { txn, origin }) => {
                    let ApplyResult { outcome, events } = self.state.tree.apply(txn);
                    self.event_bytes += APPLY_COST;
                    let ticket = origin.and_then(|Origin { link, ticket }| {
                        Some((self.forwarder.take(entry.id.epoch, link, ticket)?, ticket))
                    });
                    return Some(Delivery {
                        ticket,
                        outcome,
                        events: events.into_iter(),
                        packet: Bytes::new(),
                        acl: Arc::default(),
                        watchers: btree_set::IntoIter::default(),
                        entry,
                    });
                }
            }
        }
        None
    }

    /// Notifies as many watchers as one turn permits. Returns whether all were notified.
    fn notify_watchers(&mut self, delivery: &mut Delivery) -> bool {
        loop {
            for watcher in &mut delivery.watchers {
                let Some(connection) = self.connections.get_mut(&watcher) else { continue };
                if connection.phase != Phase::Closing
                    && permits(&delivery.acl, permission::READ, &connection.ids)
                {
                    connection.notify(&delivery.packet);
                    connection.mark(watcher, &mut self.dirty);
                }
                self.event_bytes += delivery.packet.len() + NOTIFY_COST;
                if self.event_bytes >= MAX_EVENT_BYTES_PER_TURN {
                    return false;
                }
            }
            let Some(event) = delivery.events.next() else { return true };
            let watchers = self.watches.fire(&event);
            if !watchers.is_empty() {
                delivery.packet = notification(delivery.zxid(), event.kind, &event.path);
                delivery.acl = event.acl;
                delivery.watchers = watchers.into_iter();
            }
        }
    }

    /// Completes a delivery: replies to the caller, and to the connections that waited for the change.
    fn reply_to_caller(&mut self, Delivery { entry, ticket, outcome, .. }: Delivery) {
        let Body::Write(LoggedTxn { txn, .. }) = &*entry.body else { return };
        let ended = match txn.change {
            Change::CloseSession { .. } => {
                if let Some(leader) = &mut self.leader {
                    leader.ended(txn.session);
                }
                self.attached.remove(&txn.session)
            }
            Change::ResumeSession { .. } => return self.session_resumed(txn, ticket.map(|(id, _)| id)),
            _ => None,
        };
        if let Some((connection, ticket)) = ticket {
            self.resolve(connection, ticket, txn.zxid, outcome);
            self.drain(connection);
        }
        self.release(txn.zxid);
        // The caller's earlier requests are answered first.
        if let Some(connection) = ended
            && ticket.is_none_or(|(caller, _)| caller != connection)
        {
            self.close_connection(connection);
        }
    }
}

impl Keeper {
    /// Moves a session to the server that resumed it. `connection` is given if that is this server.
    fn session_resumed(&mut self, txn: &Txn, connection: Option<ConnectionId>) {
        if let Some(&before) = self.attached.get(&txn.session)
            && Some(before) != connection
        {
            self.close_connection(before);
        }
        let Some(id) = connection else { return };
        if let Some(Phase::Resuming(params)) = self.connections.get(&id).map(|connection| connection.phase) {
            self.resumed(id, params, true, txn.zxid);
        }
    }
}

impl Delivery {
    fn zxid(&self) -> i64 {
        match &*self.entry.body {
            Body::Write(LoggedTxn { txn, .. }) => txn.zxid,
            Body::Open | Body::Configure(_) => 0,
        }
    }
}

//! Submits the requests of this server's clients to the leader: directly if this server leads, otherwise over
//! a forwarding link.
//!
//! Epochs never decrease along a log. So once a server has applied the opening entry of a new epoch, each
//! earlier request has either been applied or never will be. The remaining ones are resubmitted in order,
//! which makes a leader change invisible to clients.

use std::collections::{BTreeSet, VecDeque};
use std::mem;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::Epoch;

use super::connection::{Decision, Item, LeaderOp, Phase};
use super::forwarding::{Forward, LOCAL_LINK, LeaderReply, Refusal, origin};
use super::leader::{Leader, LeaderContext, SessionParams};
use super::{ConnectionId, Keeper};
use crate::wire::{Request, Write};

/// The forwarding link to the leader, and the requests in flight on it.
#[derive(Debug, Default)]
pub(super) struct Forwarder {
    /// The epoch and number of the latest link. Requests sent over it may still be applied.
    link: Option<(Epoch, u32)>,
    /// Whether that link is open.
    is_open: bool,
    ticket: u64,
    /// Submitted requests that are neither applied nor refused, in order.
    in_flight: VecDeque<(u64, ConnectionId)>,
    /// Messages waiting to be sent to the leader.
    out: Vec<Forward>,
    /// Sessions that were active since the last report.
    touched: BTreeSet<i64>,
    /// Unacknowledged reports: the number and send time of each, and its sessions.
    reports: VecDeque<(u64, u64, Vec<i64>)>,
}

impl Forwarder {
    /// Whether requests reach a leader.
    pub(super) const fn is_open(&self) -> bool {
        self.is_open
    }

    /// Removes a request from those in flight on this link, and returns its connection.
    pub(super) fn take(&mut self, epoch: Epoch, link: u32, ticket: u64) -> Option<ConnectionId> {
        if self.link != Some((epoch, link)) {
            return None;
        }
        let index = self.in_flight.binary_search_by_key(&ticket, |&(ticket, _)| ticket).ok()?;
        self.in_flight.remove(index).map(|(_, connection)| connection)
    }

    pub(super) fn take_outgoing(&mut self) -> Vec<Forward> {
        mem::take(&mut self.out)
    }

    const fn next_ticket(&mut self) -> u64 {
        self.ticket += 1;
        self.ticket
    }

    fn close(&mut self) {
        self.is_open = false;
        self.out.clear();
        self.reports.clear();
    }
}

impl Keeper {
    /// The leader's context, if this server is the leader.
    pub(super) fn leader_context(&mut self) -> Option<LeaderContext<'_>> {
        let Self { leader, state, settings, now, .. } = self;
        Some(LeaderContext { leader: leader.as_mut()?, state, settings, now: *now })
    }

    /// Submits a request to the leader. `write` is the content of its packet, if already decoded.
    pub(super) fn submit(&mut self, id: ConnectionId, operation: LeaderOp, write: Option<Write>) -> Item {
        let ticket = self.forwarder.next_ticket();
        let Self { connections, leader, state, settings, now, forwarder, .. } = self;
        let Some(connection) = connections.get(&id) else {
            return Item::Submitted { ticket, operation, decision: Decision::Pending };
        };
        let session = connection.session().unwrap_or(0);
        let refused = if let Some(leader) = leader {
            let mut leader_context = LeaderContext { leader, state, settings, now: *now };
            match &operation {
                LeaderOp::Write { packet, .. } => {
                    let write = write.or_else(|| decoded(packet)).expect("the packet was decoded before");
                    leader_context.write(origin(LOCAL_LINK, ticket), session, &connection.ids, write)
                }
                LeaderOp::CreateSession(response) => {
                    leader_context.create_session(origin(LOCAL_LINK, ticket), response.into())
                }
                LeaderOp::CloseSession => {
                    leader_context.close_session(session, Some(origin(LOCAL_LINK, ticket)))
                }
            }
        } else if forwarder.is_open {
            forwarder.out.push(match &operation {
                LeaderOp::Write { packet, .. } => {
                    Forward::Write { ticket, session, ids: connection.ids.clone(), packet: packet.clone() }
                }
                LeaderOp::CreateSession(response) => Forward::CreateSession {
                    ticket,
                    session: response.session,
                    timeout_ms: response.timeout_ms,
                    password: response.password,
                },
                LeaderOp::CloseSession => Forward::CloseSession { ticket, session },
            });
            None
        } else {
            return Item::Submitted { ticket, operation, decision: Decision::Pending };
        };
        let decision = match refused {
            Some(refused) => Decision::Refused(refused),
            None => {
                forwarder.in_flight.push_back((ticket, id));
                Decision::Pending
            }
        };
        Item::Submitted { ticket, operation, decision }
    }

    /// Asks the leader to resume a client's session.
    pub(super) fn submit_resume(&mut self, id: ConnectionId, params: SessionParams) {
        let is_standalone = self.is_standalone();
        let steady_ms = self.now.steady_ms;
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.confirmed_ms = steady_ms;
        let ticket = self.forwarder.next_ticket();
        if let Some(mut leader_context) = self.leader_context() {
            // A later leader takes the timeout from the log.
            let timeout_ms = leader_context.leader.sessions().timeout_ms(params.session);
            let is_logged = !is_standalone || timeout_ms != Some(params.timeout_ms);
            let refused = leader_context.resume(origin(LOCAL_LINK, ticket), params, is_logged);
            let after = leader_context.leader.last_zxid();
            if !is_logged || refused.is_some() {
                return self.resumed(id, params, refused.is_none(), after);
            }
        } else if self.forwarder.is_open {
            let SessionParams { session, timeout_ms, password } = params;
            self.forwarder.out.push(Forward::Resume { ticket, session, timeout_ms, password });
        } else {
            return;
        }
        self.forwarder.in_flight.push_back((ticket, id));
        mutant!(ResumesInThePast => self.resumed(id, params, true, i64::MAX));
    }

    /// Handles the applied opening entry of an epoch. Earlier requests that are not applied by now never will
    /// be.
    pub(super) fn epoch_opened(&mut self, epoch: Epoch) {
        self.opened = epoch;
        if self.forwarder.link.is_some_and(|(before, _)| before < epoch) {
            self.forwarder.link = None;
            self.forwarder.in_flight.clear();
            self.forwarder.close();
            self.resign();
        }
        let last = self.state.tree.last_zxid();
        for connection in self.connections.values_mut() {
            connection.read_barrier = connection.read_barrier.min(last);
            for queued in &mut connection.queue {
                match &mut queued.item {
                    Item::After { zxid, .. } => *zxid = (*zxid).min(last),
                    Item::Submitted { decision, .. } => decision.void_refusal_after(last),
                    Item::Sync { .. } | Item::Read(_) | Item::Sasl(_) => {}
                }
            }
        }
        for id in mem::take(&mut self.waiting).into_values().flatten() {
            self.drain(id);
        }
        match (self.elected, self.accepted_link) {
            (Some(elected), _) if elected == epoch => self.become_leader(),
            (_, Some((of, link))) if of == epoch => self.use_link(link),
            _ => {}
        }
    }

    /// Handles the establishment of this server's epoch.
    pub(super) fn on_elected(&mut self, epoch: Epoch) {
        self.elected = Some(epoch);
        if self.opened == epoch {
            self.become_leader();
        }
    }

    fn become_leader(&mut self) {
        let is_standalone = self.is_standalone();
        let leader = Leader::new(&self.state.tree, &self.settings, self.now, is_standalone);
        self.leader = Some(leader);
        self.begin_formation();
        self.forwarder.link = None;
        self.use_link(LOCAL_LINK);
    }

    /// Handles the loss of leadership.
    pub(super) fn on_step_down(&mut self) {
        self.elected = None;
        self.resign();
    }

    /// Drops the leader's state, if this server has it.
    fn resign(&mut self) {
        if self.is_leader() {
            self.revoke_confirmations_after_lease();
            self.leader = None;
            self.forwarder.close();
        }
    }

    /// Handles a link that the leader of this epoch has accepted.
    pub(super) fn on_link_opened(&mut self, epoch: Epoch, link: u32) {
        // Only a leader that serves accepts links.
        self.awaits_formation = false;
        self.accepted_link = Some((epoch, link));
        if self.opened == epoch {
            self.use_link(link);
        }
    }

    /// Handles the loss of the link to the leader.
    pub(super) fn on_link_lost(&mut self) {
        self.accepted_link = None;
        if self.leader.is_none() {
            self.forwarder.close();
        }
    }

    /// Starts using a link to the leader of the last opened epoch, and resubmits all outstanding requests.
    fn use_link(&mut self, link: u32) {
        let same_leader = mutant!(LaneAskedAgain => false, else self.forwarder.link.is_some());
        if same_leader {
            // If a link broke while its leader stayed in office, the outcome of its requests is unknown.
            let in_flight = mem::take(&mut self.forwarder.in_flight);
            in_flight.into_iter().for_each(|(_, id)| self.close_connection(id));
        }
        self.forwarder.link = Some((self.opened, link));
        self.forwarder.is_open = true;
        self.leaderless_since_ms = None;
        for id in self.all_connections() {
            self.resubmit(id);
        }
    }

    /// Resubmits the outstanding requests of a connection.
    fn resubmit(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        match connection.phase {
            Phase::Resuming(params) => return self.submit_resume(id, params),
            // The client reconnects, and can then write.
            Phase::ReadOnly => return self.close_connection(id),
            Phase::New | Phase::Attached(_) | Phase::Closing => {}
        }
        // A new leader does not know yet which server owns the session, and has not confirmed it.
        self.extend_session(id);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.is_out_of_order() {
            // A refusal was lost and a later request was executed, so FIFO order cannot be preserved.
            return self.close_connection(id);
        }
        let queue = mem::take(&mut connection.queue);
        let mut requeued = VecDeque::with_capacity(queue.len());
        for mut queued in queue {
            if mutant!(NotAskedAgain => false, else true)
                && let Item::Submitted { operation, decision: Decision::Pending, .. } = queued.item
            {
                queued.item = self.submit(id, operation, None);
                if let Item::Submitted { decision: Decision::Refused(Refusal { after, .. }), .. } =
                    queued.item
                    && after > self.state.tree.last_zxid()
                {
                    self.waiting.entry(after).or_default().push(id);
                }
            }
            requeued.push_back(queued);
        }
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.queue = requeued;
        }
        self.drain(id);
    }

    /// Handles a message from the leader.
    pub(super) fn on_leader_reply(&mut self, reply: LeaderReply) {
        match reply {
            LeaderReply::Refused { ticket, refused } => self.on_refused(ticket, refused),
            LeaderReply::Touched { report, moved, age_ms } => {
                while let Some((_, sent_ms, sessions)) =
                    self.forwarder.reports.pop_front_if(|(number, ..)| *number <= report)
                {
                    let served = sessions.into_iter().filter(|session| !moved.contains(session));
                    self.confirm(served, sent_ms.saturating_sub(age_ms));
                }
            }
        }
    }

    /// Records that the leader knew these sessions to be alive at this time.
    fn confirm(&mut self, sessions: impl Iterator<Item = i64>, at_ms: u64) {
        for session in sessions {
            let connection = self.attached.get(&session).and_then(|id| self.connections.get_mut(id));
            if let Some(connection) = connection {
                connection.confirmed_ms = connection.confirmed_ms.max(at_ms);
            }
        }
    }

    pub(super) fn on_refused(&mut self, ticket: u64, refused: Refusal) {
        let Some((epoch, link)) = self.forwarder.link else { return };
        let Some(id) = self.forwarder.take(epoch, link, ticket) else { return };
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let after = refused.after;
        if let Phase::Resuming(params) = connection.phase {
            return self.resumed(id, params, false, after);
        }
        if let Some((LeaderOp::CreateSession(_), _)) = connection.submitted(ticket) {
            // The session id is taken, so the client has to request a new session.
            return self.close_connection(id);
        }
        if let Some((_, decision)) = connection.submitted(ticket) {
            *decision = Decision::Refused(refused);
        }
        if after > self.state.tree.last_zxid() {
            self.waiting.entry(after).or_default().push(id);
        }
        self.drain(id);
    }

    /// Handles a message that a follower has forwarded to this leader.
    pub(super) fn on_forward(&mut self, link: u32, forward: Forward) {
        let age_ms = self.now.steady_ms.saturating_sub(self.lease_ms);
        let now = self.now;
        let Some(mut leader_context) = self.leader_context() else { return };
        // It may arrive late, over a link that has since been closed.
        let Some(server) = leader_context.leader.server_of(link) else { return };
        let (ticket, refused) = match forward {
            Forward::Write { ticket, session, ids, packet } => {
                let Some(write) = decoded(&packet) else { return };
                (ticket, leader_context.write(origin(link, ticket), session, &ids, write))
            }
            Forward::CreateSession { ticket, session, timeout_ms, password } => (
                ticket,
                leader_context
                    .create_session(origin(link, ticket), SessionParams { session, timeout_ms, password }),
            ),
            Forward::Resume { ticket, session, timeout_ms, password } => {
                let params = SessionParams { session, timeout_ms, password };
                (ticket, leader_context.resume(origin(link, ticket), params, true))
            }
            Forward::CloseSession { ticket, session } => {
                (ticket, leader_context.close_session(session, Some(origin(link, ticket))))
            }
            Forward::Touch { report, sessions } => {
                let is_gone = |session: &i64| !leader_context.leader.touch(server, *session, now);
                let moved = sessions.into_iter().filter(is_gone).collect();
                return self.leader_replies.push((link, LeaderReply::Touched { report, moved, age_ms }));
            }
        };
        self.leader_replies.extend(refused.map(|refused| (link, LeaderReply::Refused { ticket, refused })));
    }

    /// Records activity of a session, for the next report to the leader.
    pub(super) fn touch(&mut self, session: i64) {
        self.forwarder.touched.insert(session);
    }

    /// Reports the active sessions to the leader.
    pub(super) fn report(&mut self) {
        if !self.forwarder.is_open || self.leader.is_some() || self.forwarder.touched.is_empty() {
            return;
        }
        let report = self.forwarder.next_ticket();
        let mut sessions: Vec<i64> = mem::take(&mut self.forwarder.touched).into_iter().collect();
        // The session may have moved to another server.
        sessions.retain(|session| self.attached.contains_key(session));
        self.forwarder.out.push(Forward::Touch { report, sessions: sessions.clone() });
        self.forwarder.reports.push_back((report, self.now.steady_ms, sessions));
    }
}

/// The write in a client's packet.
fn decoded(packet: &Bytes) -> Option<Write> {
    match Request::decode(packet) {
        Ok((_, Ok(Request::Write(write)))) => Some(write),
        _ => None,
    }
}

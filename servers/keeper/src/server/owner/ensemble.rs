//! The owner's peer side: the replica's effects, the forwarding link, and membership changes.

use std::collections::HashMap;
use std::time::Instant;

use quorumkv_node::host::CHANGE;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_replica::{self as replica, Reply, Task};

use super::Owner;
use crate::core::ensemble::{Roster, is_wildcard};
use crate::core::txn::LoggedTxn;
use crate::core::{Input, LeaderReply};
use crate::server::PeerEvent;
use crate::server::bootstrap;
use crate::server::discovery::JoiningServer;
use crate::server::forwarding::ForwardingLink;
use crate::server::tasks::{self, TaskResult};
use crate::storage::Identity;

impl Owner {
    /// As the leader, advances the membership towards its target.
    pub(super) fn reconcile_members(&mut self) {
        let Some(ensemble) = &self.status.settings.ensemble else { return };
        let (server, listens_at) = (ensemble.server, ensemble.servers.0[&ensemble.server].peer_address());
        let (me, members) = (self.host.peers.me, &self.keeper.state().members);
        let Some(target) = self.keeper.target_members() else { return };
        let all_respond = self.reaches_all();
        let steps = self.keeper.steps();
        let are_listed = members.members().all(|member| target.includes(member));
        if (all_respond && are_listed && target.is_reached(members) && steps.is_empty())
            || !self.discovery.is_due()
        {
            return;
        }
        self.discovery.probe(&self.host.peers, self.host.cluster, (&target, server), &self.events);
        // Peers are discovered at their new addresses. This server knows only where it listens.
        let is_there = is_wildcard(&listens_at) || target.servers.get(&server) == Some(&listens_at);
        let own = target.change_for(members, server, me).filter(|_| is_there);
        for change in steps.into_iter().chain(own) {
            self.host.change(change);
        }
    }

    /// Handles a server that the leader has discovered at a target address.
    pub(super) fn on_joining_server(&mut self, JoiningServer { server, node, list }: JoiningServer) {
        if let Some(node) = node {
            self.keeper.report_list(server, list);
            let members = &self.keeper.state().members;
            if let Some(change) =
                self.keeper.target_members().and_then(|target| target.change_for(members, server, node))
            {
                self.host.change(change);
            }
            return;
        }
        let id = self.id_of(server);
        // Only one of the two data sets may survive, and the operator has to choose. A client's `reconfig` is
        // no such choice.
        if self.keeper.is_standalone() && self.keeper.target_members().is_some_and(|target| !target.is_exact)
        {
            self.storage.fail(&bootstrap::foreign(id));
        } else if self.foreign.next(Instant::now()).is_some() {
            tracing::warn!(
                "server {id} cannot join: its --data-dir has the data of another ensemble. If it belongs there, correct --servers; to join this one, it needs an empty --data-dir"
            );
        }
    }

    /// Whether this server has links to all voters and, if it leads, all members respond.
    fn reaches_all(&self) -> bool {
        let replica = &self.host.replica;
        replica.status().reachable >= replica.configuration().voters.len()
            && replica.progress().iter().all(|peer| peer.live)
    }

    /// Probes the listed addresses while the leader or another member is unreachable.
    pub(super) fn locate_members(&mut self) {
        let Some(ensemble) = &self.status.settings.ensemble else { return };
        if !self.reaches_all() || !self.keeper.has_leader() {
            self.locator.probe((ensemble, self.host.cluster), &self.host.peers.tasks, &self.events);
        }
    }

    /// Refreshes the ensemble's status for the four-letter words and metrics.
    pub(super) fn refresh_status(&mut self) {
        self.status.reachable = self.host.replica.status().reachable;
        let (members, peers) = (&self.keeper.state().members, self.host.replica.progress());
        self.status.observers =
            peers.iter().filter(|peer| peer.live && members.is_learner(peer.node)).count();
        let is_own = |member: &Member| member.node == self.host.peers.me;
        self.status.is_standalone =
            self.keeper.is_standalone() && self.host.replica.configuration().members().all(is_own);
        self.status.is_voter = self.host.has_place(&self.keeper.state().members);
    }

    /// Passes a peer event to the replica.
    pub(super) fn on_peer(&mut self, event: PeerEvent) {
        if let PeerEvent::Message { from, envelope } = &event {
            if let PeerMessage::HeartbeatReply(reply) = &envelope.body
                && self.disks.report(*from, reply.disk_full)
                && reply.disk_full
            {
                tracing::warn!(server = self.number_of(*from), "a peer's disk is nearly full");
            }
            let calls_for_leader = matches!(envelope.body, PeerMessage::Leaderless { .. });
            if calls_for_leader && self.disks.abstains(self.host.peers.me, Instant::now()) {
                return;
            }
        }
        // Heartbeats can be delayed by a long message, or by a long step of the leader.
        if matches!(event, PeerEvent::Heard(node) if Some(node) == self.host.replica.status().leader) {
            self.silence.1 = 0;
        }
        self.host.on_peer(event);
    }

    /// Reports to the keeper how long the leader has been silent. That is counted in ticks, so that a pause
    /// of this process is not held against the leader.
    pub(super) fn measure_silence(&mut self) {
        let (status, (heard, ticks)) = (self.host.replica.status(), self.silence);
        let is_silent = status.leader.is_some() && status.leader_heard == heard;
        self.silence = (status.leader_heard, if is_silent { ticks.saturating_add(1) } else { 0 });
        let silence_ms = u64::try_from((self.tick * self.silence.1).as_millis()).unwrap_or(u64::MAX);
        self.keeper.handle(self.clock.now(), Input::LeaderSilence(silence_ms));
    }

    /// Whether this server, as the leader, refuses requests that add data.
    pub(super) fn refuses_growth(&self) -> bool {
        let (me, peers) = (self.host.peers.me, self.host.replica.progress());
        let is_live = |node| node == me || peers.iter().any(|peer| peer.node == node && peer.live);
        self.disks.refuse_growth(self.host.replica.configuration(), is_live)
    }

    pub(super) fn on_task_result(&mut self, done: TaskResult) {
        let input = match done {
            TaskResult::LogRead { read, entries } => replica::Input::LogRead { read, entries },
            TaskResult::Stored { snapshot, next } => replica::Input::ChunkWritten { snapshot, next },
            TaskResult::Rejected { snapshot } => replica::Input::ChunkRejected { snapshot },
            TaskResult::Unusable(reason) => return self.storage.fail(&reason),
            TaskResult::Installed { snapshot, state, meta } => {
                self.storage.adopt(meta);
                self.host.set_members(&state.members);
                self.keeper.replace(*state);
                replica::Input::Installed { snapshot }
            }
        };
        self.host.handle(input);
    }

    /// Returns whether the keeper received any input.
    pub(super) fn execute_replica_effects(&mut self, effects: replica::Effects<LoggedTxn>) -> bool {
        let now = self.clock.now();
        self.host.peers.routes.send_all(effects.sends);
        if effects.persist.is_some() {
            self.storage.submit(&effects.log, effects.persist, effects.when_durable);
        }
        let mut has_input = !effects.apply.is_empty();
        if has_input {
            self.keeper.handle(now, Input::Committed(effects.apply));
            self.host.set_members(&self.keeper.state().members);
            let applied = self.keeper.state().applied.version;
            self.host.handle(replica::Input::Applied(applied));
        }
        for (token, reply) in effects.replies {
            if token == CHANGE {
                tracing::debug!(?reply, "membership change answered");
            } else if matches!(reply, Reply::Ready) {
                self.keeper.handle(now, Input::Synced(token.0, true));
                has_input = true;
            } else {
                self.unsynced.push(token.0);
            }
        }
        for task in effects.tasks {
            self.start(task);
        }
        for notice in effects.notices {
            has_input |= self.on_notice(&notice);
        }
        has_input
    }

    pub(super) fn on_notice(&mut self, notice: &replica::Notice) -> bool {
        let now = self.clock.now();
        match notice {
            replica::Notice::Established { epoch, .. } => {
                tracing::info!(%epoch, "became leader");
                self.keeper.handle(now, Input::Elected(*epoch));
                true
            }
            replica::Notice::SteppedDown { epoch, reason } => {
                tracing::info!(%epoch, ?reason, "stepped down as leader");
                self.links.clear();
                self.keeper.handle(now, Input::SteppedDown);
                true
            }
            replica::Notice::Reconfigured { .. } | replica::Notice::ConfigurationCommitted { .. } => {
                self.host.reconfigured();
                self.warn_of_lone_list();
                self.keeper.handle(now, Input::MembershipChanging(self.host.is_rearranging()));
                true
            }
            // No other server could take over.
            replica::Notice::Degraded(_) if self.keeper.state().members.voters.len() == 1 => false,
            // Another leader would refuse the same requests.
            replica::Notice::Degraded(replica::Degraded::DiskFull) if self.refuses_growth() => false,
            replica::Notice::Degraded(why) => {
                match why {
                    replica::Degraded::NoQuorum { heard, needed } => {
                        tracing::warn!(heard, needed, "stepping down: too few servers respond");
                    }
                    replica::Degraded::DiskFull => {
                        tracing::warn!("stepping down: the disk is nearly full");
                        self.disks.stepped_down();
                    }
                    replica::Degraded::LogStalled(_) => {
                        tracing::warn!("stepping down: the disk is unresponsive");
                    }
                }
                self.host.handle(replica::Input::StepDown);
                true
            }
            replica::Notice::Removed { .. } => {
                self.storage.fail(
                    "this server was removed from its ensemble: to add it again, start it with an empty --data-dir",
                );
                false
            }
            replica::Notice::Following { epoch } => {
                tracing::info!(server = self.number_of(epoch.node()), %epoch, "following leader");
                false
            }
            replica::Notice::ProtocolViolation { node, what } => {
                tracing::error!(%node, "protocol violation by peer: {what}");
                false
            }
            notice => {
                tracing::debug!("{notice:?}");
                false
            }
        }
    }

    /// A list of one server bootstraps a new ensemble whenever the data directory is empty.
    fn warn_of_lone_list(&self) {
        let is_lone = self.status.settings.ensemble.as_ref().is_some_and(|list| list.servers.0.len() == 1);
        if is_lone && self.host.replica.configuration().members().count() > 1 {
            tracing::warn!(
                "--servers lists only this server, but the ensemble has others: add them, or this server will bootstrap a second ensemble if it loses its disk"
            );
        }
    }

    /// The operator's id for a server. One that started standalone has no slot in its node id, and is matched
    /// by its address.
    fn number_of(&self, node: NodeId) -> u64 {
        let listed = self.status.settings.ensemble.as_ref().zip(self.keeper.state().members.member(node));
        let slot = listed.and_then(|(list, member)| Roster::new(&list.servers, false).slot_of(member));
        slot.map_or_else(|| Identity::server_of(node), |slot| self.id_of(slot))
    }

    fn id_of(&self, slot: u8) -> u64 {
        self.status.settings.ensemble.as_ref().map_or(slot.into(), |list| list.servers.id_of(slot))
    }

    pub(super) fn start(&self, task: Task) {
        let (peers, done) = (&self.host.peers, self.done.0.clone());
        match task {
            Task::ReadLog(read) => tasks::read_log(peers, self.storage.reader(), read, done),
            Task::ServeChunk { to, correlation, epoch, resume } => {
                tasks::serve_chunk(peers, self.storage.source(), (to, correlation, epoch), resume);
            }
            Task::WriteChunk(chunk) => {
                tasks::store_chunk(peers, self.storage.incoming(), chunk, done);
            }
            Task::Install { snapshot } => {
                tasks::install(peers, self.storage.incoming(), snapshot, done);
            }
        }
    }

    /// Maintains a forwarding link to the current leader.
    pub(super) fn follow(&mut self) {
        let leader = self.host.leader();
        if self.link.as_ref().map(|link| link.leader.node) == leader.as_ref().map(|leader| leader.node) {
            return;
        }
        if self.link.take().is_some() {
            self.keeper.handle(self.clock.now(), Input::LinkLost);
        }
        if let Some(leader) = leader {
            self.link_number += 1;
            let (peers, cluster) = (&self.host.peers, self.host.cluster);
            self.link =
                Some(ForwardingLink::open(peers, cluster, leader, self.link_number, self.events.clone()));
        }
    }

    /// Sends replies over the followers' links. A link whose queue is full is closed.
    pub(super) fn send_leader_replies(&mut self, leader_replies: Vec<(u32, LeaderReply)>) {
        let mut batches: HashMap<u32, Vec<LeaderReply>> = HashMap::new();
        for (link, reply) in leader_replies {
            batches.entry(link).or_default().push(reply);
        }
        for (link, batch) in batches {
            if self.links.get(&link).is_some_and(|queue| queue.try_send(batch).is_err()) {
                self.links.remove(&link);
            }
        }
    }
}

//! The owner and the other servers: what the replica wants done, the way to the leader, and changes of the
//! members.

use std::collections::HashMap;
use std::time::Instant;

use quorumkv_node::member::CHANGE;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_replica::{self as replica, Reply, Task};

use super::super::PeerEvent;
use super::super::form;
use super::super::lanes::Lane;
use super::super::newcomers::Newcomer;
use super::super::tasks::{self, Done};
use super::Owner;
use crate::core::{Input, Tell};
use crate::ensemble::{Roster, is_wildcard};
use crate::storage::Identity;
use crate::txn::Logged;

impl Owner {
    /// Goes on with changes of the members, as the leader, until the ensemble has all servers that are
    /// wanted.
    pub(super) fn arrange_members(&mut self) {
        let Some(ensemble) = &self.facts.settings.ensemble else { return };
        let (server, listens_at) = (ensemble.server, ensemble.servers.0[&ensemble.server].of_peers());
        let (me, members) = (self.member.peers.me, &self.keeper.state().members);
        let Some(wanted) = self.keeper.wanted() else { return };
        let all_answer = self.reaches_all();
        let steps = self.keeper.steps();
        let are_listed = members.members().all(|member| wanted.includes(member));
        if (all_answer && are_listed && wanted.is_reached(members) && steps.is_empty())
            || !self.newcomers.is_due()
        {
            return;
        }
        self.newcomers.ask(&self.member.peers, self.member.cluster, (&wanted, server), &self.events);
        // Others are seen at their new addresses. This server knows only where it listens.
        let is_there = is_wildcard(&listens_at) || wanted.servers.get(&server) == Some(&listens_at);
        let own = wanted.found(members, server, me).filter(|_| is_there);
        for change in steps.into_iter().chain(own) {
            self.member.change(change);
        }
    }

    /// The leader has found a server where one is wanted.
    pub(super) fn on_newcomer(&mut self, Newcomer { server, node, list }: Newcomer) {
        if let Some(node) = node {
            self.keeper.report_list(server, list);
            let members = &self.keeper.state().members;
            if let Some(change) = self.keeper.wanted().and_then(|wanted| wanted.found(members, server, node))
            {
                self.member.change(change);
            }
            return;
        }
        let id = self.id_of(server);
        // Only one of both may go on, and somebody has to decide which. A client's `reconfig` decides
        // nothing.
        if self.keeper.is_alone() && self.keeper.wanted().is_some_and(|wanted| !wanted.is_exact) {
            self.storage.fail(&form::foreign(id));
        } else if self.foreign.next(Instant::now()).is_some() {
            tracing::warn!(
                "server {id} cannot join: its --data-dir has the data of another ensemble. If it belongs there, correct --servers; if it is to join this one, it needs an empty --data-dir"
            );
        }
    }

    /// Whether this server has links to all voters and, if it leads, is answered by all members.
    fn reaches_all(&self) -> bool {
        let replica = &self.member.replica;
        replica.status().reachable >= replica.configuration().voters.len()
            && replica.progress().iter().all(|peer| peer.live)
    }

    /// Looks for the members at the addresses of the list while the leader or another member is out of reach.
    pub(super) fn locate_members(&mut self) {
        let Some(ensemble) = &self.facts.settings.ensemble else { return };
        if !self.reaches_all() || !self.keeper.is_led() {
            self.locator.ask((ensemble, self.member.cluster), &self.member.peers.tasks, &self.events);
        }
    }

    /// Notes what reports tell of the ensemble.
    pub(super) fn look_around(&mut self) {
        self.facts.reachable = self.member.replica.status().reachable;
        let (members, peers) = (&self.keeper.state().members, self.member.replica.progress());
        self.facts.observers = peers.iter().filter(|peer| peer.live && members.is_learner(peer.node)).count();
        let is_own = |member: &Member| member.node == self.member.peers.me;
        self.facts.is_alone =
            self.keeper.is_alone() && self.member.replica.configuration().members().all(is_own);
        self.facts.has_place = self.member.has_place(&self.keeper.state().members);
    }

    /// Passes an event of another server to the replica.
    pub(super) fn on_peer(&mut self, event: PeerEvent) {
        if let PeerEvent::Message { from, envelope } = &event {
            if let PeerMessage::HeartbeatReply(reply) = &envelope.body
                && self.disks.report(*from, reply.disk_full)
                && reply.disk_full
            {
                tracing::warn!(server = self.number_of(*from), "the disk of another server is nearly full");
            }
            let calls_for_leader = matches!(envelope.body, PeerMessage::Leaderless { .. });
            if calls_for_leader && self.disks.abstains(self.member.peers.me, Instant::now()) {
                return;
            }
        }
        // Heartbeats wait behind a long message, or a long step of the leader.
        if matches!(event, PeerEvent::Heard(node) if Some(node) == self.member.replica.status().leader) {
            self.silence.1 = 0;
        }
        self.member.on_peer(event);
    }

    /// Tells the keeper how long the leader has been silent. That is counted in ticks, so that a pause of
    /// this process is not held against the leader.
    pub(super) fn measure_silence(&mut self) {
        let (status, (heard, ticks)) = (self.member.replica.status(), self.silence);
        let is_silent = status.leader.is_some() && status.leader_heard == heard;
        self.silence = (status.leader_heard, if is_silent { ticks.saturating_add(1) } else { 0 });
        let silence_ms = u64::try_from((self.tick * self.silence.1).as_millis()).unwrap_or(u64::MAX);
        self.keeper.handle(self.clock.now(), Input::LeaderSilence(silence_ms));
    }

    /// Whether this server, as the leader, refuses requests that add data.
    pub(super) fn refuses_growth(&self) -> bool {
        let (me, peers) = (self.member.peers.me, self.member.replica.progress());
        let is_live = |node| node == me || peers.iter().any(|peer| peer.node == node && peer.live);
        self.disks.refuse_growth(self.member.replica.configuration(), is_live)
    }

    pub(super) fn on_done(&mut self, done: Done) {
        let input = match done {
            Done::LogRead { read, entries } => replica::Input::LogRead { read, entries },
            Done::Stored { snapshot, next } => replica::Input::ChunkWritten { snapshot, next },
            Done::Rejected { snapshot } => replica::Input::ChunkRejected { snapshot },
            Done::Unusable(reason) => return self.storage.fail(&reason),
            Done::Installed { snapshot, state, kept } => {
                self.storage.adopt(kept);
                self.member.set_members(&state.members);
                self.keeper.replace(*state);
                replica::Input::Installed { snapshot }
            }
        };
        self.member.handle(input);
    }

    /// Returns whether the keeper was told anything.
    pub(super) fn carry_out_replicas(&mut self, effects: replica::Effects<Logged>) -> bool {
        let now = self.clock.now();
        self.member.peers.routes.send_all(effects.sends);
        if effects.persist.is_some() {
            self.storage.submit(&effects.log, effects.persist, effects.when_durable);
        }
        let mut is_told = !effects.apply.is_empty();
        if is_told {
            self.keeper.handle(now, Input::Committed(effects.apply));
            self.member.set_members(&self.keeper.state().members);
            let applied = self.keeper.state().applied.version;
            self.member.handle(replica::Input::Applied(applied));
        }
        for (token, reply) in effects.replies {
            if token == CHANGE {
                tracing::debug!(?reply, "the change of the servers was answered");
            } else if matches!(reply, Reply::Ready) {
                self.keeper.handle(now, Input::Synced(token.0, true));
                is_told = true;
            } else {
                self.unsynced.push(token.0);
            }
        }
        for task in effects.tasks {
            self.start(task);
        }
        for notice in effects.notices {
            is_told |= self.on_notice(&notice);
        }
        is_told
    }

    pub(super) fn on_notice(&mut self, notice: &replica::Notice) -> bool {
        let now = self.clock.now();
        match notice {
            replica::Notice::Established { epoch, .. } => {
                tracing::info!(%epoch, "this server leads");
                self.keeper.handle(now, Input::Elected(*epoch));
                true
            }
            replica::Notice::SteppedDown { epoch, reason } => {
                tracing::info!(%epoch, ?reason, "this server leads no more");
                self.lanes.clear();
                self.keeper.handle(now, Input::StoodDown);
                true
            }
            replica::Notice::Reconfigured { .. } | replica::Notice::ConfigurationCommitted { .. } => {
                self.member.reconfigured();
                self.warn_of_lone_list();
                self.keeper.handle(now, Input::Rearranging(self.member.is_rearranging()));
                true
            }
            // Nobody could take its place.
            replica::Notice::Degraded(_) if self.keeper.state().members.voters.len() == 1 => false,
            // Another leader would refuse the same requests.
            replica::Notice::Degraded(replica::Degraded::DiskFull) if self.refuses_growth() => false,
            replica::Notice::Degraded(why) => {
                match why {
                    replica::Degraded::NoQuorum { heard, needed } => {
                        tracing::warn!(heard, needed, "this server cannot lead: too few servers answer it");
                    }
                    replica::Degraded::DiskFull => {
                        tracing::warn!("this server steps down as the leader: its disk is nearly full");
                        self.disks.stepped_down();
                    }
                    replica::Degraded::LogStalled(_) => {
                        tracing::warn!(
                            "this server cannot lead: its disk does not answer. Another one has to"
                        );
                    }
                }
                self.member.handle(replica::Input::StepDown);
                true
            }
            replica::Notice::Removed { .. } => {
                self.storage.fail(
                    "this server was removed from its ensemble: to add it again, start it with an empty --data-dir",
                );
                false
            }
            replica::Notice::Following { epoch } => {
                tracing::info!(server = self.number_of(epoch.node()), %epoch, "follows a leader");
                false
            }
            replica::Notice::ProtocolViolation { node, what } => {
                tracing::error!(%node, "another server makes no sense: {what}");
                false
            }
            notice => {
                tracing::debug!("{notice:?}");
                false
            }
        }
    }

    /// A list of one server founds an ensemble whenever the data directory is empty.
    fn warn_of_lone_list(&self) {
        let is_lone = self.facts.settings.ensemble.as_ref().is_some_and(|list| list.servers.0.len() == 1);
        if is_lone && self.member.replica.configuration().members().count() > 1 {
            tracing::warn!(
                "--servers lists only this server, but the ensemble has others: add them, or after the loss of its disk this server founds a second ensemble"
            );
        }
    }

    /// The number of a server. One that was alone at first has none in its identity, and is known by its
    /// address.
    fn number_of(&self, node: NodeId) -> u64 {
        let listed = self.facts.settings.ensemble.as_ref().zip(self.keeper.state().members.member(node));
        let slot = listed.and_then(|(list, member)| Roster::new(&list.servers, false).slot_of(member));
        slot.map_or_else(|| Identity::server_of(node), |slot| self.id_of(slot))
    }

    fn id_of(&self, slot: u8) -> u64 {
        self.facts.settings.ensemble.as_ref().map_or(slot.into(), |list| list.servers.id_of(slot))
    }

    pub(super) fn start(&self, task: Task) {
        let (peers, done) = (&self.member.peers, self.done.0.clone());
        match task {
            Task::ReadLog(read) => tasks::read_log(peers, self.storage.reader(), read, done),
            Task::ServeChunk { to, correlation, epoch, resume } => {
                tasks::serve_piece(peers, self.storage.source(), (to, correlation, epoch), resume);
            }
            Task::WriteChunk(chunk) => {
                tasks::store_piece(peers, self.storage.incoming(), chunk, done);
            }
            Task::Install { snapshot } => {
                tasks::install(peers, self.storage.incoming(), snapshot, done);
            }
        }
    }

    /// Keeps a lane to the current leader.
    pub(super) fn follow(&mut self) {
        let leader = self.member.leader();
        if self.lane.as_ref().map(|lane| lane.leader.node) == leader.as_ref().map(|leader| leader.node) {
            return;
        }
        if self.lane.take().is_some() {
            self.keeper.handle(self.clock.now(), Input::LaneLost);
        }
        if let Some(leader) = leader {
            self.lane_number += 1;
            let (peers, cluster) = (&self.member.peers, self.member.cluster);
            self.lane = Some(Lane::open(peers, cluster, leader, self.lane_number, self.events.clone()));
        }
    }

    /// Says things over the lanes of other servers. One whose queue is full ends.
    pub(super) fn tell(&mut self, tells: Vec<(u32, Tell)>) {
        let mut batches: HashMap<u32, Vec<Tell>> = HashMap::new();
        for (lane, tell) in tells {
            batches.entry(lane).or_default().push(tell);
        }
        for (lane, batch) in batches {
            if self.lanes.get(&lane).is_some_and(|queue| queue.try_send(batch).is_err()) {
                self.lanes.remove(&lane);
            }
        }
    }
}

//! The owner's peer side: the forwarding link, and membership changes.

use std::collections::HashMap;
use std::time::Instant;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Member;
use quorumkv_replica::Formation;

use super::Owner;
use crate::core::ensemble::{Provenance, Roster, is_wildcard};
use crate::core::{Input, LeaderReply};
use crate::server::discovery::JoiningServer;
use crate::server::forwarding::ForwardingLink;
use crate::server::{PeerEvent, pods};
use crate::storage::{DirectoryError, Identity};

impl Owner {
    /// Passes a peer's event to the replica, unless it is about an election that this server has to stay out of.
    pub(super) fn on_peer(&mut self, event: PeerEvent) {
        let canvasser = event.canvasser().filter(|_| !self.has_had_leader);
        if canvasser.is_none_or(|peer| self.local.witnesses.admit(peer)) {
            self.host.on_peer(event);
        }
    }

    /// As the leader, advances the membership towards its target.
    pub(super) fn reconcile_members(&mut self) {
        let Some(ensemble) = &self.status.settings.ensemble else { return };
        let (server, listens_at) = (ensemble.server, ensemble.servers.0[&ensemble.server].peer_address());
        let (me, members) = (self.host.peers.me, &self.keeper.state().members);
        let Some(target) = self.target_members() else { return };
        let all_respond = self.reaches_all();
        let mut steps = if self.pod.is_some() { target.steps(members, me) } else { self.keeper.steps() };
        if self.keeper.is_forming() {
            let is_ready = |node| self.host.replica().is_caught_up(node);
            Formation::hold_promotions(&mut steps, members, self.keeper.wanted_voters(), is_ready);
        }
        let are_listed = members.members().all(|member| target.includes(member));
        if (all_respond && are_listed && target.is_reached(members) && steps.is_empty())
            || !self.discovery.is_due()
        {
            return;
        }
        self.discovery.probe(&self.host.peers, self.host.cluster, &target, server, &self.events);
        // Peers are discovered at their new addresses. This server knows only where it listens.
        let is_there = is_wildcard(&listens_at) || target.servers.get(&server) == Some(&listens_at);
        let own = target.change_for(members, server, me).filter(|_| is_there);
        for change in steps.into_iter().chain(own) {
            self.host.change(change);
        }
    }

    /// The target membership, if this server leads. In a StatefulSet it is the pods; while their number is
    /// unknown, it is the present members, so that a lost volume is still replaced.
    fn target_members(&self) -> Option<Roster> {
        let listed = self.keeper.target_members()?;
        let Some((pod, ensemble)) = self.pod.as_ref().zip(self.status.settings.ensemble.as_ref()) else {
            return Some(listed);
        };
        let replicas = pod.replicas();
        let ordinals: Vec<u8> = match replicas {
            Some(replicas) => (0..replicas).collect(),
            None => {
                self.keeper.state().members.members().filter_map(|it| pod.name().ordinal_of(it)).collect()
            }
        };
        Some(Roster::new(&pods::list(pod, ensemble, ordinals), replicas.is_some()))
    }

    /// Handles a server that the leader has discovered at a target address.
    pub(super) fn on_joining_server(&mut self, JoiningServer { server, node, list }: JoiningServer) {
        if let Some(node) = node {
            self.keeper.report_list(server, list);
            let members = &self.keeper.state().members;
            if let Some(change) =
                self.target_members().and_then(|target| target.change_for(members, server, node))
            {
                self.host.change(change);
            }
            return;
        }
        let id = self.id_of(server);
        if self.foreign.next(Instant::now()).is_some() {
            tracing::warn!(
                "server {id} cannot join yet: its --data-dir has the data of another ensemble. If this persists, see its log: correct --servers, or give it an empty --data-dir"
            );
        }
    }

    /// Shows this server's progress to the peer port, and to the rules of succession.
    ///
    /// Every turn does so, because a tick would be too late: a server that had voted for a write and still
    /// reported no data would not keep another from a rescue or a shrink.
    pub(super) fn publish_situation(&self) {
        let (keeper, status, members) =
            (&self.keeper, self.host.replica().status(), self.host.replica().configuration());
        // A leader takes seconds to step down after its followers have stopped.
        let is_led = keeper.has_leader() && status.reachable >= members.quorum();
        self.local.update(|situation| situation.runs(keeper.state(), status.last, members, is_led));
        self.local.set_members(&keeper.state().members);
    }

    /// Stores what the next start has to know of this server's list.
    pub(super) fn remember_list(&self) {
        if let Some(provenance) = self.local.situation().remember_list()
            && let Err(error) = self.store(provenance)
        {
            tracing::warn!("the next start may misjudge a list of one server: {error}");
        }
    }

    /// Stores whether a leader with too few voters has to wait. The first voter does so before it promotes
    /// anyone.
    pub(super) fn remember_formation(&self) {
        let (provenance, awaits_formation) =
            (self.local.situation().provenance, self.keeper.awaits_formation());
        if provenance.awaits_formation != awaits_formation
            && let Err(error) = self.store(Provenance { awaits_formation, ..provenance })
        {
            tracing::warn!("the next start may misjudge whether the ensemble has enough voters: {error}");
        }
    }

    /// Stores that an ensemble which has continued from older copies has had a leader.
    pub(super) fn remember_resumption(&self) {
        let situation = self.local.situation();
        if situation.provenance.awaits_all_voters
            && situation.has_leader()
            && self.keeper.state().applied.epoch >= self.host.replica().status().promise
            && let Err(error) = self.store(Provenance {
                awaits_all_voters: false,
                forgotten_voters: Vec::new(),
                ..situation.provenance
            })
        {
            tracing::warn!("after its next start, this server may lead only with the votes of all: {error}");
        }
    }

    /// Blocks, but only after a change of the members. A failed write is not repeated.
    fn store(&self, provenance: Provenance) -> Result<(), DirectoryError> {
        let written = self.storage.persist_provenance(&provenance);
        self.local.update(|situation| situation.provenance = provenance);
        written
    }

    /// Exits after this server's removal. If that took place before its start, it waits to be added instead.
    pub(super) fn on_removed(&self) {
        if let Some(pod) = &self.pod {
            pod.mark_removed();
        } else if let Err(error) =
            self.store(Provenance { is_removed: true, ..self.local.situation().provenance })
        {
            tracing::warn!("the next start will not know that this server was removed: {error}");
        } else if !self.has_had_leader {
            return self.local.restart.cancel();
        }
        self.storage
            .fail("this server was removed from its ensemble: if it is started again, it waits to be added");
    }

    /// Whether this server has links to all voters and, if it leads, all members respond.
    pub(super) fn reaches_all(&self) -> bool {
        let replica = &self.host.replica();
        replica.status().reachable >= replica.configuration().voters.len()
            && replica.progress().iter().all(|peer| peer.live)
    }

    /// Probes the listed addresses while the leader or another member is unreachable.
    pub(super) fn locate_members(&mut self) {
        let Some(ensemble) = &self.status.settings.ensemble else { return };
        if !self.reaches_all() || !self.keeper.has_leader() {
            self.locator.probe(
                ensemble,
                self.host.cluster,
                &self.host.peers.dialer,
                &self.host.peers.tasks,
                &self.events,
            );
        }
    }

    /// Refreshes the ensemble's status for the four-letter words and metrics.
    pub(super) fn refresh_status(&mut self) {
        self.status.reachable = self.host.replica().status().reachable;
        let (members, peers) = (&self.keeper.state().members, self.host.replica().progress());
        self.status.observers =
            peers.iter().filter(|peer| peer.live && members.is_learner(peer.node)).count();
        let is_own = |member: &Member| member.node == self.host.peers.me;
        self.status.is_standalone =
            self.keeper.is_standalone() && self.host.replica().configuration().members().all(is_own);
        self.status.is_voter = self.host.driver.is_voter(&self.keeper.state().members);
    }

    /// A list of one server bootstraps a new ensemble whenever the data directory is empty.
    pub(super) fn warn_of_lone_list(&self) {
        let is_lone = self.status.settings.ensemble.as_ref().is_some_and(|list| list.servers.0.len() == 1);
        if is_lone && self.pod.is_none() && self.host.replica().configuration().members().count() > 1 {
            tracing::warn!(
                "--servers lists only this server, but the ensemble has others: add them, or this server will bootstrap a second ensemble if it loses its disk"
            );
        }
    }

    /// The operator's id for a server. One that started standalone has no slot in its node id, and is matched
    /// by its address.
    pub(super) fn number_of(&self, node: NodeId) -> u64 {
        let listed = self.status.settings.ensemble.as_ref().zip(self.keeper.state().members.member(node));
        let slot = listed.and_then(|(list, member)| Roster::new(&list.servers, false).slot_of(member));
        slot.map_or_else(|| Identity::server_of(node), |slot| self.id_of(slot))
    }

    fn id_of(&self, slot: u8) -> u64 {
        self.status.settings.ensemble.as_ref().map_or(slot.into(), |list| list.servers.id_of(slot))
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
            if self.links.get(&link).is_some_and(|(_, queue)| queue.try_send(batch).is_err()) {
                self.links.remove(&link);
            }
        }
    }
}

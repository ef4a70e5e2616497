//! Executes the replica's effects.

use std::collections::BTreeMap;

use quorumkv_links::log::read_for_peer;
use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::hello::VERSIONS;
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::peer::SnapshotPosition;
use quorumkv_protocol::{EntryId, LogIndex, NodeId};
use quorumkv_replica::{Effects, Input, LogRead, Notice, Status, Task};

use super::Owner;
use crate::apply::Job;
use crate::fatal::die;
use crate::shared::unstarted::is_unstarted;
use crate::shared::{Configurations, Done};
use crate::shell::election::ElectionAction;

impl Owner {
    /// Executes the replica's effects, until there are no more.
    pub(super) fn execute_effects(&mut self) {
        loop {
            let effects = self.replica.flush(rand::random());
            let status = self.replica.status();
            let (applied, actions) = self.execute_batch(effects, &status);
            if let Some(what) = self.damage.broken.take().filter(|_| !status.damaged) {
                die(&format!("entries cannot be applied, and no other node could repair the state: {what}"));
            }
            if let Some(index) = applied {
                self.step_replica(Input::Applied(index));
            } else if actions.is_empty() {
                self.prefetcher.end_turn();
                self.prefetcher.load_leases(self.replica.machine().due_leases());
                return self.node.publish(status, self.now());
            }
            for action in actions {
                self.apply_election_action(Some(action));
            }
        }
    }

    /// Returns the index up to which entries were applied, and the actions of the election.
    fn execute_batch(
        &mut self,
        effects: Effects,
        status: &Status,
    ) -> (Option<LogIndex>, Vec<ElectionAction>) {
        if let Some(succession) = &self.succession {
            succession.before_logging(&effects.log, &self.node);
        }
        self.node.routes.send_all(effects.sends);
        if effects.persist.is_some() {
            self.log.submit(&effects.log, effects.persist, effects.when_durable);
        }
        if let Some(task) = effects.digest {
            self.applier.submit(Job::Digest(task));
        }
        let applied = self.applier.apply(effects.apply);
        for (token, reply) in effects.replies {
            self.pending.answer(token, reply);
        }
        for task in effects.tasks {
            self.start(task);
        }
        if status.role == NodeRole::Contender && status.last.epoch == status.promise {
            self.takeover.opened(self.now());
        }
        let mut actions = Vec::new();
        for notice in effects.notices {
            self.on_notice(&notice);
            self.on_damage_notice(&notice);
            self.report(&notice);
            if let Some(takeover) = self.takeover.on_notice(&notice, status.leader_heard, self.now()) {
                self.node.health.set_takeover(takeover);
            }
            actions.extend(self.election.on_notice(&notice, status));
        }
        for errand in self.election.take_errands() {
            errand.start(&self.node, self.election.coordinator(), &self.done);
        }
        (applied, actions)
    }

    /// Handles a notice about a membership change.
    fn on_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::Reconfigured { .. } => self.reconfigured(),
            Notice::ConfigurationCommitted { .. } | Notice::Established { .. } => {
                self.reconfigured();
                if self.replica.status().role == NodeRole::Leader {
                    self.mirror.show(self.replica.committed_configuration());
                }
            }
            Notice::Removed { since } => self.on_removed(*since),
            _ => {}
        }
    }

    /// Stops this node for good, because the configuration `since` excludes it.
    pub(super) fn on_removed(&mut self, since: EntryId) {
        if self.removed.replace(since).is_none() {
            tracing::warn!(entry = %since, "was removed from the cluster");
        }
        self.node.stopping.cancel();
    }

    /// Updates the links and the shared state after a configuration was appended or committed.
    pub(super) fn reconfigured(&mut self) {
        let latest = self.replica.configuration().clone();
        let committed = self.replica.committed_configuration().clone();
        self.node.formation.observe(&committed);
        // Links to departing members are kept, because they have to learn of their removal.
        if latest.member(self.node.id).is_some() {
            self.known_members.clear();
        }
        let members = committed.members().chain(latest.members()).chain(&self.known_members);
        let members = members.filter(|member| !is_unstarted(&member.address));
        let members: BTreeMap<NodeId, Member> = members.map(|member| (member.node, member.clone())).collect();
        for gone in self.links.reconcile(self.cluster, &members) {
            self.step_replica(Input::PeerDown(gone));
        }
        // An unstarted member holds up no upgrade. A node of an older release that claims its id stays a learner.
        for member in
            committed.members().chain(latest.members()).filter(|member| !members.contains_key(&member.node))
        {
            self.step_replica(Input::PeerProtocol { node: member.node, protocol: VERSIONS.highest });
        }
        self.node.set_configurations(Configurations { latest, committed });
    }

    fn start(&self, task: Task) {
        match task {
            Task::ReadLog(read) => self.read_log(read),
            Task::WriteChunk(chunk) => self.applier.submit(Job::WriteChunk(chunk)),
            Task::Install { snapshot } => self.applier.submit(Job::Install(snapshot)),
            Task::ReadChunk { to, resume } => self.read_chunk(to, resume),
        }
    }

    fn read_chunk(&self, to: NodeId, resume: Option<SnapshotPosition>) {
        let (snapshots, done) = (self.snapshots.clone(), self.done.clone());
        let database = self.node.state().database();
        self.node.tasks.spawn_blocking(move || {
            let chunk = snapshots.chunk(to, resume.as_ref()).inspect_err(|error| {
                tracing::warn!(%to, "cannot serve a snapshot: {error}");
                if error.is_damage() {
                    let _ = done.send(Done::StateDamaged { database, what: error.to_string() });
                }
            });
            let _ = done.send(Done::ChunkRead { to, chunk: chunk.ok() });
        });
    }

    fn read_log(&self, read: LogRead) {
        let (reader, done) = (self.log.reader(), self.done.clone());
        self.node.tasks.spawn_blocking(move || {
            let entries = read_for_peer(&reader, &read);
            let _ = done.send(Done::LogRead { read, entries });
        });
    }
}

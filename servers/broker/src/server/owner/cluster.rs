//! The owner's cluster duties: membership, leader changes, and checkpoint transfers to lagging brokers.

use std::io;
use std::sync::Arc;

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Change;
use quorumkv_replica::TargetMembers;
use quorumkv_replica::{self as replica, Task};

use super::{LEADER_SILENCE, Owner, now};
use crate::core::{Broker, Input, broker_number as number};
use crate::server::tasks::{self, TaskResult};
use crate::storage::checkpoint::Checkpoint;
use crate::storage::transfer;

impl Owner {
    /// On the leader, adds every registered broker as a member. One that has lost its disk replaces its
    /// predecessor.
    pub(super) fn reconcile_members(&mut self) {
        let Some(brokers) = self.brokers.as_ref().filter(|_| self.core.leads()) else { return };
        let (me, members) = (self.host.peers.me, &self.core.state().members);
        let found: Vec<(u8, String, NodeId)> = brokers
            .borrow()
            .values()
            .filter_map(|broker| Some((u8::try_from(broker.id).ok()?, broker.peers.clone(), broker.node()?)))
            .filter(|(_, _, node)| !self.core.was_removed(*node))
            .collect();
        let servers = found.iter().map(|(id, peers, _)| (*id, peers.clone())).collect();
        let wanted = TargetMembers { servers, is_exact: false };
        let mut changes = wanted.steps(members, me);
        changes.extend(found.iter().filter_map(|(id, _, node)| wanted.change_for(members, *id, *node)));
        changes.extend(self.core.removals().map(Change::Remove));
        changes.into_iter().for_each(|change| self.host.change(change));
    }

    /// Reports the followers' progress to a leader's core.
    pub(super) fn report_progress(&mut self) {
        if self.core.leads() {
            self.core.handle(now(self.origin), Input::Progress(self.host.replica.progress()));
        }
    }

    /// Older releases can neither open nor repair rewritten segments, so rewrites wait until every member has
    /// registered support for them.
    pub(super) fn allow_rewrites(&self) {
        let members = &self.core.state().members;
        let are_upgraded = self.brokers.as_ref().is_none_or(|brokers| {
            let brokers = brokers.borrow();
            members
                .members()
                .all(|member| brokers.values().any(|it| it.compacts && it.node() == Some(member.node)))
        });
        if are_upgraded && !members.voters.is_empty() {
            self.store.allow_rewrites();
        }
    }

    /// A follower lags from its start, and from the beginning of a restore, until it has applied what its
    /// leader had committed.
    fn report_own_lag(&mut self) {
        if self.core.leads() {
            return;
        }
        let status = self.host.replica.status();
        let is_current =
            status.leader.is_some() && (status.lag == 0 || status.fresh >= Some(status.leader_heard));
        self.has_caught_up = !status.restoring && (self.has_caught_up || is_current);
        if self.has_caught_up != self.core.lagging().is_empty() {
            let lagging = if self.has_caught_up { Vec::new() } else { vec![self.core.me().id] };
            self.core.handle(now(self.origin), Input::Lagging(lagging));
        }
    }

    /// Reports the registered brokers and the leader to the core.
    pub(super) fn report_brokers(&mut self) {
        let Some(brokers) = &self.brokers else { return };
        let registered = brokers.borrow();
        // Without a majority no successor is elected, and the replica keeps reporting the dead leader.
        let is_heard = || self.host.now().since(self.host.replica.status().leader_heard) <= LEADER_SILENCE;
        let leader = self.host.leader().map(|leader| number(leader.node));
        let leader = leader.filter(|id| registered.is_empty() || registered.contains_key(id) || is_heard());
        let brokers: Vec<Broker> =
            registered.values().map(crate::server::registry::Registration::broker).collect();
        drop(registered);
        let reported = (brokers, leader);
        if self.reported != reported {
            self.reported = reported.clone();
            self.core.handle(now(self.origin), Input::Brokers(reported.0, reported.1));
        }
        self.report_own_lag();
    }

    /// Asks the leader to create topics that clients have requested here.
    pub(super) fn forward_topic_creation(&self, missing: Vec<String>) {
        let Some(leader) = self.core.leader().filter(|_| !missing.is_empty()) else { return };
        // The advertised name may not resolve between brokers.
        let registered = self.brokers.as_ref().and_then(|brokers| brokers.borrow().get(&leader.id).cloned());
        let host = registered.and_then(|it| Some(it.peers.rsplit_once(':')?.0.to_owned()));
        let leader = Broker { host: host.unwrap_or_else(|| leader.host.clone()), ..leader.clone() };
        self.host.peers.tasks.spawn(tasks::create_topics(leader, missing));
    }

    pub(super) fn start(&self, task: Task) {
        let (data_dir, log) = (self.data_dir.path().to_owned(), self.log.reader());
        tasks::start(&self.host.peers, (data_dir, Arc::clone(&self.store)), log, task, self.done.0.clone());
    }

    pub(super) fn on_done(&mut self, done: TaskResult) -> io::Result<()> {
        let input = match done {
            TaskResult::LogRead { read, entries } => replica::Input::LogRead { read, entries },
            TaskResult::Stored { snapshot, next } => replica::Input::ChunkWritten { snapshot, next },
            TaskResult::Rejected { snapshot } => replica::Input::ChunkRejected { snapshot },
            TaskResult::Unusable(reason) => return Err(io::Error::other(reason)),
            TaskResult::Served => {
                self.checkpoints.hold();
                return Ok(());
            }
            TaskResult::NoCheckpoint => {
                self.checkpoints.request_now();
                return Ok(());
            }
            TaskResult::Complete { snapshot } => {
                self.checkpoints.adopt(snapshot);
                let store = Arc::clone(&self.store);
                let _rewrites = store.exclude_rewrites();
                transfer::adopt(self.data_dir.path())?;
                let missing = || io::Error::other("the checkpoint of another broker is missing");
                let Checkpoint { state, files } =
                    Checkpoint::read(self.data_dir.path())?.ok_or_else(missing)?;
                self.store.reopen(&state, files)?;
                self.host.set_members(&state.members);
                self.core.replace(state);
                tracing::info!(%snapshot, "installed a checkpoint from a peer");
                replica::Input::Installed { snapshot }
            }
        };
        self.host.handle(input);
        Ok(())
    }

    /// Returns whether the core or the replica received an input.
    pub(super) fn on_notice(&mut self, notice: &replica::Notice) -> bool {
        let input = match notice {
            replica::Notice::Established { epoch, .. } => {
                tracing::info!(%epoch, "became leader");
                Input::Elected(*epoch)
            }
            replica::Notice::SteppedDown { epoch, .. } => {
                tracing::info!(%epoch, "stepped down");
                Input::SteppedDown
            }
            replica::Notice::Following { epoch } => {
                tracing::info!(broker = number(epoch.node()), %epoch, "became follower");
                return false;
            }
            replica::Notice::Reconfigured { .. } | replica::Notice::ConfigurationCommitted { .. } => {
                self.host.reconfigured();
                let is_voter = self.host.has_place(&self.core.state().members);
                if is_voter && !self.is_voter {
                    tracing::info!("promoted to voter: this broker has everything that is committed");
                }
                self.is_voter = is_voter;
                return false;
            }
            replica::Notice::Degraded(_) if self.core.state().members.voters.len() == 1 => return false,
            replica::Notice::Degraded(replica::Degraded::DiskFull) => return false,
            replica::Notice::Degraded(_) => {
                tracing::warn!("stepping down: the quorum or the local disk is unresponsive");
                self.host.handle(replica::Input::StepDown);
                return true;
            }
            replica::Notice::Removed { .. } => {
                let reason = "this broker was removed from its cluster: to add it again, start it with an empty --data-dir";
                self.failure.send_replace(Some(reason.to_owned()));
                return false;
            }
            replica::Notice::ProtocolViolation { node, what } => {
                tracing::error!(%node, "protocol violation by peer: {what}");
                return false;
            }
            notice => {
                tracing::debug!("{notice:?}");
                return false;
            }
        };
        self.core.handle(now(self.origin), input);
        true
    }
}

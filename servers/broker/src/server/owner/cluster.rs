//! The owner's cluster duties: membership, and what the core knows of the other brokers.

use quorumkv_scaling::Pod;

use super::{LEADER_SILENCE, Owner, now};
use crate::core::{Broker, Input, broker_number as number};
use crate::server::client::Connector;
use crate::server::tasks;
use crate::wire::address;

impl Owner {
    /// On the leader, adds every registered broker as a member. In a StatefulSet, it adds only the pods that
    /// are to stay, and removes the others.
    pub(super) fn reconcile_members(&mut self) {
        let Some(brokers) = self.brokers.as_ref().filter(|_| self.core.leads()) else { return };
        self.report_to_pod();
        let (me, members) = (self.host.peers.me, self.host.replica().configuration());
        let replicas = self.pod.as_ref().and_then(Pod::replicas);
        let is_wanted = |id: i32| match replicas {
            Some(replicas) => id <= i32::from(replicas),
            // While the number of pods is unknown, only lost volumes are replaced.
            None => self.pod.is_none() || members.members().any(|member| number(member.node) == id),
        };
        let found = brokers
            .borrow()
            .values()
            .filter(|broker| is_wanted(broker.id))
            .filter_map(|broker| Some((u8::try_from(broker.id).ok()?, broker.peers.clone(), broker.node()?)))
            .collect();
        let mut changes = self.core.membership_changes(me, found);
        if let Some((pod, replicas)) = self.pod.as_ref().zip(replicas) {
            changes.extend(pod.name().removals(members, me, replicas));
        }
        if let Some(enrolment) = &self.enrolment {
            enrolment.hold_promotions(&mut changes, &self.host.driver);
        }
        for change in changes {
            self.host.change(change);
        }
    }

    /// Reports the replica's status to the broker's pod, if it has one.
    pub(super) fn report_to_pod(&self) {
        if let Some(pod) = &self.pod {
            pod.report(&self.host.replica().status(), self.host.replica().configuration());
        }
    }

    /// Reports the followers' progress to a leader's core.
    pub(super) fn report_progress(&mut self) {
        if self.core.leads() {
            self.core.handle(now(self.origin), Input::Progress(self.host.replica().progress()));
        }
    }

    /// A follower lags from its start, and from the beginning of a restore or a stall, until it has applied
    /// what its leader had committed.
    fn report_own_lag(&mut self) {
        if self.core.leads() {
            return;
        }
        let status = self.host.replica().status();
        let is_current =
            status.leader.is_some() && (status.lag == 0 || status.fresh >= Some(status.leader_heard));
        self.has_caught_up =
            !status.restoring && status.stall.is_none() && (self.has_caught_up || is_current);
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
        let is_heard = || self.host.now().since(self.host.replica().status().leader_heard) <= LEADER_SILENCE;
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
        let first = registered.and_then(|it| it.client_addresses().into_iter().next());
        let leader = first.unwrap_or_else(|| address(&leader.host, leader.port));
        let connector = Connector::Broker(self.access.security.clone());
        self.host.peers.tasks.spawn(tasks::create_topics(connector, leader, missing));
    }
}

//! The owner's cluster duties: membership, and what the core knows of the other brokers.

use super::{LEADER_SILENCE, Owner, now};
use crate::core::{Broker, Input, broker_number as number};
use crate::server::tasks;

impl Owner {
    /// On the leader, adds every registered broker as a member.
    pub(super) fn reconcile_members(&mut self) {
        let Some(brokers) = self.brokers.as_ref().filter(|_| self.core.leads()) else { return };
        let found = brokers
            .borrow()
            .values()
            .filter_map(|broker| Some((u8::try_from(broker.id).ok()?, broker.peers.clone(), broker.node()?)))
            .collect();
        for change in self.core.membership_changes(self.host.peers.me, found) {
            self.host.change(change);
        }
    }

    /// Reports the followers' progress to a leader's core.
    pub(super) fn report_progress(&mut self) {
        if self.core.leads() {
            self.core.handle(now(self.origin), Input::Progress(self.host.replica().progress()));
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
        let status = self.host.replica().status();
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
        let host = registered.and_then(|it| Some(it.peers.rsplit_once(':')?.0.to_owned()));
        let leader = Broker { host: host.unwrap_or_else(|| leader.host.clone()), ..leader.clone() };
        self.host.peers.tasks.spawn(tasks::create_topics(leader, missing));
    }
}

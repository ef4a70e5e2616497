//! The operator, who keeps changing the membership, by new server lists or by `reconfig`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorumkv_keeper::core::ensemble::Servers;
use quorumkv_keeper::wire::{ErrorCode, op, xid};
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Configuration;

use super::clients::packet;
use super::members::{list, number};
use super::world::{Event, World};
use crate::cluster::Cluster;

/// The super user's name and password.
pub(super) const SUPER: &str = "super:secret";

/// The numbers that servers can have.
const NUMBERS: std::ops::RangeInclusive<u8> = 1..=6;

/// The maximum size of the target membership.
const MAX_SERVERS: usize = 5;

/// The operator's target membership.
pub(super) struct Operator {
    /// The target voters.
    pub(super) target: BTreeSet<u8>,
    /// Whether they are exactly the members.
    pub(super) is_served: bool,
    /// Whether `reconfig` was ever used. From then on, server lists are ignored.
    pub(super) has_reconfigured: bool,
    /// The server that is listed as an observer, in addition to the target voters.
    pub(super) observer: Option<u8>,
    /// Removed servers that the operator may shut down.
    released: BTreeSet<NodeId>,
    /// The minimum number of voters until the target is reached.
    pub(super) min_voters: usize,
}

impl Operator {
    pub(super) fn new(target: BTreeSet<u8>) -> Self {
        let min_voters = target.len();
        Self {
            target,
            is_served: true,
            has_reconfigured: false,
            observer: None,
            released: BTreeSet::new(),
            min_voters,
        }
    }

    /// Checks a committed change of the members against the target.
    pub(super) fn check(&mut self, before: Option<&Configuration>, members: &Configuration) {
        if let Some(before) = before {
            // The removal of an unwanted learner costs no vote, even if it was about to get one.
            let is_dropped =
                |&node: &NodeId| !self.target.contains(&number(node)) && members.member(node).is_none();
            let dropped = pending_voters(before).filter(is_dropped).count();
            if dropped > 0 {
                self.min_voters = self.min_voters.min(voter_count(before) - dropped);
            }
        }
        let is_observer = |node| Some(number(node)) == self.observer;
        assert!(!members.voters.iter().any(|voter| is_observer(voter.node)), "an observer votes");
        let (voters, min) = (voter_count(members), self.min_voters);
        assert!(
            voters >= min,
            "there are {voters} voters, and the operator has never wanted fewer than {min}"
        );
    }
}

/// The new servers of replacements that are between their two steps, when neither server votes.
fn pending_voters(members: &Configuration) -> impl Iterator<Item = NodeId> {
    let between =
        members.replacements.iter().filter(|it| !members.is_voter(it.old) && !members.is_voter(it.new));
    between.map(|replacement| replacement.new)
}

/// The number of voters, including the pending ones.
fn voter_count(members: &Configuration) -> usize {
    members.voters.len() + pending_voters(members).count()
}

/// The operator's credentials.
pub(super) fn authentication() -> Bytes {
    packet(|encoder| {
        let auth = Some(SUPER.as_bytes());
        encoder.int(xid::AUTH).int(op::AUTH).int(0).string("digest").buffer(auth);
    })
}

fn numbers(members: &Configuration) -> BTreeSet<u8> {
    members.voters.iter().map(|voter| number(voter.node)).collect()
}

impl World {
    /// Takes the operator's next step. Returns whether to send a `reconfig`.
    pub(super) fn operate(&mut self) -> bool {
        if self.operator.is_served {
            if !self.healed && self.rng.u32(0..10) == 0 {
                self.change_target();
            }
            return false;
        }
        if self.operator.has_reconfigured {
            return true;
        }
        if self.is_target_reached() {
            self.operator.is_served = true;
            self.operator.min_voters = self.operator.target.len();
        }
        false
    }

    /// Whether a leader has reached the target membership, with no change in progress.
    pub(super) fn is_target_reached(&self) -> bool {
        let Some(process) = self.leader().and_then(|leader| self.servers[&leader].process.as_ref()) else {
            return false;
        };
        let members = &process.keeper.state().members;
        numbers(members) == self.operator.target
            && members.learners.iter().map(|learner| number(learner.node)).eq(self.operator.observer)
            && process.driver.replica.configuration() == members
    }

    /// The list for a server with an empty disk. Servers that knew only each other would be an ensemble of
    /// their own.
    pub(super) fn list_for_new(&self) -> Servers {
        let observer = self.operator.observer;
        let known: BTreeSet<u8> = self.ids().into_iter().map(number).chain(observer).collect();
        let mut servers = list(known.union(&self.operator.target));
        for (number, server) in &mut servers.0 {
            server.is_observer = Some(*number) == observer;
        }
        servers
    }

    fn change_target(&mut self) {
        let mut target = self.operator.target.clone();
        for _ in 0..self.rng.usize(1..4) {
            let number = self.rng.u8(NUMBERS);
            if !target.remove(&number) {
                target.insert(number);
            }
        }
        if target.is_empty() || target.len() > MAX_SERVERS || target == self.operator.target {
            return;
        }
        let is_listed = self.ids().iter().all(|id| self.servers[id].list.is_some());
        let only_grows = target.is_superset(&self.operator.target);
        let by_lists = !self.operator.has_reconfigured && only_grows && (!is_listed || self.rng.bool());
        if !by_lists && !is_listed {
            return;
        }
        self.note(|| format!("the operator wants the servers {target:?}, by lists: {by_lists}"));
        let listed = list(&target);
        if by_lists {
            // A rolling restart.
            for id in self.ids() {
                self.server(id).list = Some(listed.clone());
                let delay = self.rng.u64(1_000..2_000_000);
                self.schedule(delay, Event::Restart(id));
            }
        }
        self.operator.has_reconfigured = !by_lists;
        self.operator.min_voters = self.operator.min_voters.min(target.len());
        self.operator.released.retain(|&id| !target.contains(&number(id)));
        self.operator.is_served = false;
        self.operator.target.clone_from(&target);
        for number in target {
            if self.machine(number).is_none() {
                let list = self.list_for_new();
                self.new_machine(number, list);
            }
        }
    }

    /// The operator's `reconfig` request.
    pub(super) fn reconfiguration(&mut self, xid: i32) -> Bytes {
        let target = &self.operator.target;
        let all = list(target).to_string();
        let leaving: Vec<String> = NUMBERS
            .chain(self.machines.at.keys().copied().filter(|it| !NUMBERS.contains(it)))
            .filter(|number| !target.contains(number))
            .map(|number| number.to_string())
            .collect();
        let as_whole = self.rng.bool();
        packet(|encoder| {
            encoder.int(xid).int(op::RECONFIG);
            if as_whole {
                encoder.int(-1).int(-1).string(&all);
            } else {
                encoder.string(&all.replace('\n', ",")).string(&leaving.join(",")).int(-1);
            }
            encoder.long(-1);
        })
    }

    /// Handles the reply to the operator's `reconfig`.
    pub(super) fn reconfigured(&mut self, error: i32) {
        if error != 0 {
            let known = [
                ErrorCode::ReconfigInProgress,
                ErrorCode::NewConfigNoQuorum,
                ErrorCode::SessionExpired,
                ErrorCode::SessionMoved,
            ];
            assert!(known.iter().any(|code| code.number() == error), "the operator gets error {error}");
            return;
        }
        let members = self.history.members.as_ref().expect("they have changed, or were logged at first");
        let (mut voters, target) = (numbers(members), &self.operator.target);
        // Between the two steps of a replacement, neither may vote.
        voters.extend(members.replacements.iter().map(|replacement| number(replacement.new)));
        assert!(
            voters == *target,
            "the operator wants the servers {target:?}, is told that all is done, and has {voters:?}"
        );
        self.summary.reconfigurations += 1;
        self.operator.is_served = true;
        self.operator.min_voters = target.len();
        let unwanted = self.ids().into_iter().filter(|&id| !self.operator.target.contains(&number(id)));
        self.operator.released = unwanted.collect();
        for id in self.operator.released.clone() {
            let delay = self.rng.u64(100..3_000_000);
            self.schedule(delay, Event::SwitchOff(id));
        }
    }

    /// Shuts down a server that is no longer needed.
    pub(super) fn switch_off(&mut self, id: NodeId) {
        if self.operator.released.remove(&id) {
            self.abandon(id);
            // If it has lost its disk meanwhile, its machine runs a server with another id.
            if let Some(successor) = self.machine(number(id)) {
                self.abandon(successor);
            }
        }
    }

    /// A server has learned that it was removed from the ensemble, and exits.
    pub(super) fn removed(&mut self, id: NodeId) {
        if self.succession.is_some() {
            self.server(id).provenance.is_removed = true;
            return self.restart(id);
        }
        self.abandon(id);
        let number = number(id);
        if self.operator.target.contains(&number) {
            let list = self.list_for_new();
            self.new_machine(number, list);
        }
    }
}

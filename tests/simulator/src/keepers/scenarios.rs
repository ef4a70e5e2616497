//! After the faults of a run: one scenario, with the ensemble and the data that the faults have left.
//!
//! Random faults check safety. A scenario is one lasting condition or one procedure of an operator, and checks
//! that the ensemble gets through it in bounded time.

use std::collections::BTreeSet;

use quorumkv_keeper::core::Keeper;
use quorumkv_keeper::storage::open_rescued_epoch;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::entry::Body;

use super::members::{list, number};
use super::world::World;
use crate::cluster::Cluster;
use crate::network::Pair;

pub(super) const SECOND: u64 = 1_000_000;

/// The interval between two checks of a condition.
const STEP: u64 = SECOND / 20;

/// The time limits for an election with fast disks, and for a membership change.
const FAILOVER_WITHIN: u64 = 3 * SECOND / 2;
pub(super) const CHANGE_WITHIN: u64 = 30 * SECOND;

/// Longer than a new leader waits before it removes members.
const REMOVAL_WITHIN: u64 = 12 * SECOND;

/// The number of the observer. The operator gives it to no voter.
const OBSERVER: u8 = 7;

/// The number of scenarios.
pub(super) const SCENARIOS: usize = 7;

type Scenario = fn(&mut World);

impl World {
    /// Plays one of the scenarios that the ensemble permits.
    pub(super) fn play_scenario(&mut self) {
        let (size, lists_count) = (self.ids().len(), !self.operator.has_reconfigured);
        let all: [(bool, Scenario); SCENARIOS] = [
            (true, Self::slow_disks),
            (size > 1, Self::busy_leader),
            (size > 1, Self::cut_off_follower),
            (size > 2 && lists_count, Self::shorter_list),
            (lists_count, Self::observer),
            (size > 2, Self::empty_server_joins),
            (size > 2, Self::rescue),
        ];
        let permitted: Vec<usize> = (0..SCENARIOS).filter(|&index| all[index].0).collect();
        let chosen = permitted[self.rng.usize(0..permitted.len())];
        self.note(|| format!("scenario {chosen} begins"));
        self.summary.scenarios[chosen] += 1;
        (self.sole_victim, self.clients_are_idle) = (None, false);
        all[chosen].1(self);
        self.clients_are_idle = true;
        self.until(CHANGE_WITHIN, "the servers do not agree after the scenario", |world| {
            let states: Vec<_> = world.ids().iter().map(|&id| world.keeper(id).map(Keeper::state)).collect();
            let applied = |index: usize| states[index].map(|state| state.applied);
            world.all_have_leader() && (1..states.len()).all(|index| applied(index) == applied(0))
        });
        self.expect_one_tree();
    }

    /// Syncs suddenly take seconds, on all disks or on some, and the leader dies or all servers restart. They
    /// elect a leader and keep it. With fast disks, failover is fast again.
    fn slow_disks(&mut self) {
        let (ids, sync, all) = (self.ids(), self.rng.u64(3 * SECOND / 10..4 * SECOND), self.rng.bool());
        self.note(|| format!("syncs take {sync}"));
        for &id in &ids {
            if all || self.rng.bool() {
                self.server(id).storage.slow_sync = Some(sync);
            }
        }
        if ids.len() > 2 && self.rng.bool() {
            self.crash(self.current_leader());
        } else {
            ids.iter().for_each(|&id| self.restart(id));
        }
        self.until(5 * SECOND + 8 * sync, "there is no leader with slow disks", Self::all_have_leader);
        let is_fast = |id: &NodeId| self.servers[id].storage.slow_sync.is_none();
        if !is_fast(&self.current_leader()) && ids.iter().filter(|id| is_fast(id)).count() > ids.len() / 2 {
            // The leader may step down, since a quorum is faster without it.
            self.run_until(self.now + 3 * sync);
        } else {
            self.expect_no_election(3 * sync, "the leader changes because of slow disks");
        }
        for &id in &ids {
            self.server(id).storage.slow_sync = None;
            self.start(id);
        }
        self.run_until(self.now + 2 * sync);
        self.until(CHANGE_WITHIN, "a server does not follow after slow disks", Self::all_have_leader);
        if ids.len() > 2 {
            let leader = self.current_leader();
            self.isolate(leader);
            self.until(FAILOVER_WITHIN, "failover is slow although the disks are fast again", |world| {
                world.others(leader).iter().any(|&id| world.keeper(id).is_some_and(Keeper::is_leader))
            });
            self.reconnect(leader);
        }
    }

    /// One step of the leader takes seconds, in which the others get only its keepalives.
    fn busy_leader(&mut self) {
        self.send_clients_away();
        self.run_until(self.now + SECOND / 2);
        let step = self.rng.u64(SECOND..8 * SECOND);
        self.busy = Some((self.current_leader(), self.now + step));
        self.expect_no_election(step + 2 * SECOND, "the leader changes because it was busy");
    }

    /// Packets of a follower vanish without an error. It closes its clients' connections.
    fn cut_off_follower(&mut self) {
        let followers = self.others(self.current_leader());
        let follower = followers[self.rng.usize(0..followers.len())];
        if self.rng.bool() {
            // A follower can answer pings by itself, unless they wait behind a write.
            self.clients_are_idle = true;
            self.run_until(self.now + STEP);
        }
        self.isolate(follower);
        self.run_until(self.now + 5 * SECOND / 2);
        let is_there = |connection| {
            self.connections.get(&connection).is_some_and(|connection| connection.server == follower)
        };
        let has_clients = self.clients.iter().any(|it| it.may_write() && it.connection.is_some_and(is_there));
        assert!(
            !has_clients && !self.keeper(follower).is_some_and(Keeper::has_leader),
            "{follower} serves clients although it is cut off"
        );
        self.reconnect(follower);
    }

    /// A majority is restarted with a list of its own, one by one. The others are removed after the last of
    /// these restarts: `committed` checks that none is before.
    fn shorter_list(&mut self) {
        let mut staying = self.ids();
        self.rng.shuffle(&mut staying);
        let leaving = staying.split_off(staying.len() / 2 + 1);
        let target: BTreeSet<u8> = staying.iter().copied().map(number).collect();
        for (index, &id) in staying.iter().enumerate() {
            if index + 1 == staying.len() {
                self.let_one_lead(&staying[..index]);
                self.operator.min_voters = target.len();
                self.operator.target.clone_from(&target);
            }
            self.server(id).list = Some(list(&target));
            self.restart(id);
            self.until(CHANGE_WITHIN, "a server with a shorter list does not follow", Self::all_have_leader);
        }
        for id in leaving {
            self.abandon(id);
        }
        self.until(CHANGE_WITHIN, "a shorter list removes nobody", Self::is_target_reached);
    }

    /// Tries to get one of these servers elected, and lets it lead for long enough to remove members.
    fn let_one_lead(&mut self, servers: &[NodeId]) {
        for _ in 0..3 {
            let leader = self.current_leader();
            if servers.contains(&leader) {
                return self.run_until(self.now + REMOVAL_WITHIN);
            }
            self.crash(leader);
            self.until(CHANGE_WITHIN, "the leader has no successor", Self::all_have_leader);
            self.start(leader);
            self.until(CHANGE_WITHIN, "the former leader does not follow", Self::all_have_leader);
        }
    }

    /// An observer is added to all lists, and then loses its disk. `committed` checks that it never votes.
    fn observer(&mut self) {
        self.operator.observer = Some(OBSERVER);
        let list = self.list_for_new();
        for id in self.ids() {
            self.server(id).list = Some(list.clone());
            self.restart(id);
            self.until(
                CHANGE_WITHIN,
                "a server with an observer in its list does not follow",
                Self::all_have_leader,
            );
        }
        for _ in 0..2 {
            if let Some(lost) = self.machine(OBSERVER) {
                self.abandon(lost);
            }
            self.new_machine(OBSERVER, list.clone());
            self.until(CHANGE_WITHIN, "the observer does not join", Self::is_complete);
            self.run_until(self.now + SECOND);
        }
    }

    /// All servers stop, and one loses its disk. It starts among the first, before there is a leader, and
    /// learns the members from a snapshot that may be outdated.
    fn empty_server_joins(&mut self) {
        let mut ids = self.ids();
        self.rng.shuffle(&mut ids);
        ids.iter().for_each(|&id| self.crash(id));
        self.abandon(ids[0]);
        self.start(ids[1]);
        self.new_machine(number(ids[0]), self.list_for_new());
        for &id in &ids[2..] {
            self.run_until(self.now + SECOND / 2);
            self.start(id);
        }
        self.until(CHANGE_WITHIN, "the empty server does not join", Self::is_complete);
    }

    /// All disks are lost but that of a server which has missed an election. It begins a new ensemble, and
    /// the others join one by one.
    fn rescue(&mut self) {
        let survivor = self.others(self.current_leader())[0];
        self.crash(survivor);
        self.restart(self.current_leader());
        self.run_until(self.now + 2 * SECOND);
        // Acknowledged writes are lost now, so what these clients have seen no longer holds.
        self.send_clients_away();
        self.ids().into_iter().for_each(|id| self.abandon(id));
        let server = self.server(survivor);
        let mut state = server.storage.saved[1].clone();
        for entry in server.storage.disk.recover(state.applied).unapplied {
            if let Body::Write(logged) = &*entry.body {
                state.tree.apply(&logged.txn);
            }
            state.applied = entry.id;
        }
        // A clock that is far behind is the worst case.
        open_rescued_epoch(&mut state, 0);
        self.history.rescued(state.tree.last_zxid());
        (self.operator.has_reconfigured, self.operator.min_voters) = (false, 1);
        self.new_rescued(number(survivor), state);
        for number in self.operator.target.clone() {
            if self.machine(number).is_none() {
                self.run_until(self.now + SECOND / 2);
                self.new_machine(number, self.list_for_new());
            }
        }
        self.until(CHANGE_WITHIN, "the rescued ensemble does not get its servers", Self::is_complete);
    }

    pub(super) fn until(&mut self, limit: u64, failure: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.now + limit;
        while !holds(self) {
            assert!(self.now < end, "{failure}");
            self.run_until(self.now + STEP);
        }
    }

    fn expect_no_election(&mut self, time: u64, failure: &str) {
        let before = (self.leader(), self.summary.leaders);
        self.run_until(self.now + time);
        assert!((self.leader(), self.summary.leaders) == before, "{failure}");
    }

    pub(super) fn keeper(&self, id: NodeId) -> Option<&Keeper> {
        self.servers[&id].process.as_ref().map(|process| &process.keeper)
    }

    fn current_leader(&self) -> NodeId {
        self.leader().expect("without faults there is a leader")
    }

    /// Whether all servers that run follow one leader.
    fn all_have_leader(&self) -> bool {
        let follows = |&id: &NodeId| {
            let server = &self.servers[&id];
            let process = server.process.as_ref();
            server.bootstrap.is_none()
                && process.is_none_or(|it| {
                    it.keeper.has_leader() && it.driver.replica.status().leader == self.leader()
                })
        };
        self.leader().is_some() && self.ids().iter().all(follows)
    }

    /// Whether the target servers are the members with their current disks, and follow one leader.
    fn is_complete(&self) -> bool {
        let is_member =
            |id: &NodeId| self.history.members.as_ref().is_some_and(|it| it.member(*id).is_some());
        self.is_target_reached() && self.all_have_leader() && self.ids().iter().all(is_member)
    }

    pub(super) fn restart(&mut self, id: NodeId) {
        self.crash(id);
        self.start(id);
    }

    pub(super) fn send_clients_away(&mut self) {
        self.clients_are_away = true;
        (0..self.clients.len()).for_each(|client| self.client_leaves(client));
    }

    /// Drops all packets between a server and the others. Its link does not notice that.
    fn isolate(&mut self, id: NodeId) {
        let pairs: Vec<Pair> = self.others(id).into_iter().flat_map(|it| [(id, it), (it, id)]).collect();
        self.network.blocked.extend(pairs);
        self.links_fail_silently = true;
    }

    fn reconnect(&mut self, id: NodeId) {
        self.links_fail_silently = false;
        self.break_links(id);
        self.network.blocked.clear();
    }
}

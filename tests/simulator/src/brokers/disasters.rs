//! The end of a run: a disaster strikes, and an operator follows docs/brokerd/recovery.md.
//!
//! The brokers run the real registry on a model of ZooKeeper. The [ledger](super::ledger) writes throughout,
//! and states the invariants. After the documented step, all brokers have to be voters and serve again.

use quorumkv_broker::core::log::Change;
use quorumkv_broker::core::state::State;
use quorumkv_broker::server::records::{Records, RescueVerdict};
use quorumkv_broker::server::registry::SESSION_TIMEOUT;
use quorumkv_broker::storage::data_dir::Rescue;
use quorumkv_broker::storage::rescue::take_over;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};

use super::history::append;
use super::servers::Checkpoint;
use super::startup::{Identity, micros};
use super::world::{Event, World};
use super::zookeeper::finish;
use crate::cluster::{Cluster, Storage};
use crate::model::disk::Image;

/// The number of disasters.
pub(super) const DISASTERS: usize = 6;

/// Long enough for brokers to read the registry, and to elect a leader if they will.
const PAUSE: u64 = 1_500_000;

/// How long a recovery may take. It can include the expiry of a killed broker's session.
const RECOVER_WITHIN: u64 = 20_000_000;

/// How often the operator checks the cluster.
const STEP: u64 = 50_000;

/// A copy of a stopped broker's data directory.
struct Backup {
    node: NodeId,
    identity: Identity,
    saved: [Checkpoint; 2],
    log: Image<Change>,
}

impl World {
    /// Restarts the cluster that the run has left with a registry and at least three brokers, and plays one
    /// disaster.
    pub(super) fn play_disaster(&mut self) {
        let all: [fn(&mut Self, &[u8]); DISASTERS] = [
            Self::all_brokers_move,
            Self::one_broker_survives,
            Self::all_disks_are_lost,
            Self::older_copy_meets_stale_brokers,
            Self::older_copy_meets_a_leader,
            Self::all_brokers_are_restored,
        ];
        // The counters show the coverage of the random faults, so the disaster does not add to them.
        let mut summary = self.summary;
        let first = (ClusterId::new(self.rng.u64(..)), self.first.clone());
        for id in self.ids() {
            self.crash(id);
            self.server(id).identity.first = Some(first.clone());
        }
        // A cluster that grows to three brokers serves meanwhile.
        self.ledger.min_disks = self.machines.len() / 2 + 1;
        self.is_in_disaster = true;
        for number in 1..=3 {
            if !self.machines.contains_key(&number) {
                self.new_disk(number);
            }
        }
        let mut numbers: Vec<u8> = self.machines.keys().copied().collect();
        self.site.size = numbers.len();
        self.schedule(0, Event::Write);
        self.launch(&numbers);
        self.expect_cluster();
        self.ledger.min_disks = numbers.len() / 2 + 1;
        self.pause();
        self.rng.shuffle(&mut numbers);
        let chosen = self.rng.usize(0..DISASTERS);
        self.note(|| format!("disaster {chosen} begins, with the brokers {numbers:?}"));
        summary.disasters[chosen] += 1;
        all[chosen](self, &numbers);
        self.expect_cluster();
        self.ledger.is_stopped = true;
        self.until("the brokers do not agree after a disaster", |world| {
            let state = |id: &NodeId| world.servers[id].process.as_ref().map(|it| it.core.state());
            world.ids().windows(2).all(|pair| state(&pair[0]) == state(&pair[1]))
        });
        self.ids().into_iter().for_each(|id| self.expect_acknowledged(id));
        self.summary = summary;
    }

    fn all_brokers_move(&mut self, numbers: &[u8]) {
        self.bring_down(numbers);
        self.site.moved = numbers.iter().map(|&number| (number, format!("moved{number}:2"))).collect();
        self.launch(numbers);
    }

    /// The survivor is rescued, and the others return: first with their old data, and then empty and not all
    /// at once.
    fn one_broker_survives(&mut self, numbers: &[u8]) {
        let (survivor, others) = (numbers[0], &numbers[1..]);
        let source = self.machines[&survivor];
        self.bring_down(&[survivor]);
        assert_eq!(self.judge_rescue(source), RescueVerdict::HasQuorum, "a rescue beside a quorum");
        self.wait_up_to(PAUSE);
        self.bring_down(others);
        let old: Vec<_> = others.iter().map(|&number| (number, self.machines[&number])).collect();
        self.wipe(others);
        self.write_off_destroyed_records();
        self.rescue(survivor);
        self.launch(&[survivor]);
        self.pause();
        if self.rng.bool() {
            self.machines.extend(old);
            self.launch(others);
            self.until("a broker of the replaced cluster keeps running", |world| {
                others.iter().all(|number| !world.site.runs(world.machines[number]))
            });
            self.wipe(others);
        }
        // Half of four or five brokers could elect a leader, if they were promoted.
        let count = if self.rng.bool() { numbers.len() / 2 } else { self.rng.usize(0..others.len()) };
        let (early, late) = others.split_at(count);
        if !early.is_empty() {
            self.permit_fewer_disks_during_promotions(1 + early.len());
            self.launch(early);
            self.pause();
            self.wait_up_to(4 * PAUSE);
            self.bring_down(&[survivor]);
            self.pause();
            self.launch(&[survivor]);
        }
        self.permit_fewer_disks_during_promotions(numbers.len());
        self.launch(late);
    }

    /// Once enough brokers run, they are promoted one by one. If another than the rescued one is elected
    /// before the last promotion, it serves with a quorum of the voters so far, which has at least two disks.
    fn permit_fewer_disks_during_promotions(&mut self, running: usize) {
        if running / 2 >= self.site.size / 2 {
            self.ledger.min_disks = 2;
        }
    }

    /// The emptied brokers wait for the last one, even if they are enough for a new cluster. Then that is
    /// emptied too.
    fn all_disks_are_lost(&mut self, numbers: &[u8]) {
        let (last, others) = numbers.split_at(1);
        self.bring_down(numbers);
        self.wipe(others);
        self.write_off_destroyed_records();
        self.site.size = others.len();
        self.launch(others);
        self.pause();
        self.site.size = numbers.len();
        if self.rng.bool() {
            self.launch(last);
            self.pause();
            self.pause();
            assert!(self.site.runs(self.machines[&last[0]]), "the last broker with data was superseded");
            self.bring_down(last);
        }
        self.wipe(last);
        self.write_off_destroyed_records();
        self.launch(last);
    }

    /// A disk is rolled back to before some records. The brokers that have missed those must not win with its
    /// vote.
    fn older_copy_meets_stale_brokers(&mut self, numbers: &[u8]) {
        let (early, informed) = numbers.split_at(numbers.len().div_ceil(2));
        let backup = self.back_up_one(early[0]);
        self.bring_down(&early[1..]);
        self.expect_write();
        self.bring_down(numbers);
        self.ledger.older_copy = Some((backup.node, backup.log.promise));
        self.roll_back(backup);
        self.perhaps_lose_zookeeper();
        self.launch(early);
        self.pause();
        self.pause();
        self.ledger.older_copy = None;
        self.launch(informed);
    }

    /// Without a verdict, the copy follows the leader until ZooKeeper exposes it.
    fn older_copy_meets_a_leader(&mut self, numbers: &[u8]) {
        let backup = self.back_up_one(numbers[0]);
        let copy = backup.node;
        self.bring_down(&numbers[..1]);
        self.roll_back(backup);
        self.perhaps_lose_zookeeper();
        self.launch(&numbers[..1]);
        self.until("an older copy stays a member", |world| world.machines[&numbers[0]] != copy);
    }

    /// All return with older copies. The one with the latest is killed as soon as the others may continue.
    fn all_brokers_are_restored(&mut self, numbers: &[u8]) {
        let (latest, others) = numbers.split_at(1);
        self.shut_down(numbers);
        let mut backups: Vec<_> = others.iter().map(|&number| self.back_up(number)).collect();
        self.launch(numbers);
        self.expect_cluster();
        backups.push(self.back_up_one(latest[0]));
        self.shut_down(numbers);
        backups.into_iter().for_each(|backup| self.roll_back(backup));
        self.write_off_destroyed_records();
        self.launch(others);
        let id = self.machines[&latest[0]];
        self.start(id);
        self.until("the latest copy does not start", |world| world.incarnation(id).is_some());
        self.crash(id);
        self.pause();
        self.launch(latest);
    }

    /// What `--rescue` does, once the registry permits it.
    fn rescue(&mut self, number: u8) {
        let (source, deadline) = (self.machines[&number], self.now + 2 * micros(SESSION_TIMEOUT));
        let replaces = loop {
            if let RescueVerdict::Replaces(cluster) = self.judge_rescue(source) {
                break cluster.map(ClusterId::get);
            }
            assert!(self.now < deadline, "a rescue is refused although no broker runs");
            self.run_until(self.now + STEP);
        };
        let storage = self.storage(source);
        let Checkpoint { mut state, mut records } = storage.saved[1].clone();
        let recovered = storage.disk.recover(state.applied);
        let (node, cluster) = (self.new_disk(number), ClusterId::new(self.rng.u64(..)));
        let members = Configuration::first(vec![Member { node, address: "localhost:0".to_owned() }]);
        let store = |change: &Change, _: &State| {
            if let Change::Append(parts) = change {
                append(&mut records, parts);
            }
            Ok(())
        };
        let epoch =
            take_over(&mut state, &recovered, node, members.clone(), store).expect("the model has space");
        let server = self.server(node);
        server.storage = Storage::new(Checkpoint { state, records });
        server.storage.disk.synced.promise = epoch;
        server.storage.disk.written.promise = epoch;
        server.identity =
            Identity { first: Some((cluster, members)), rescue: Some(Rescue { replaces }), starts: 0 };
    }

    fn judge_rescue(&self, survivor: NodeId) -> RescueVerdict {
        let session = self.site.zookeeper.connect();
        finish(Records { session: &session, root: "" }.judge_rescue(survivor))
            .expect("the model refuses nothing")
    }

    /// Stops a broker, copies its directory, and lets it run again until the copy is outdated.
    fn back_up_one(&mut self, number: u8) -> Backup {
        self.shut_down(&[number]);
        let backup = self.back_up(number);
        self.launch(&[number]);
        self.expect_cluster();
        self.pause();
        backup
    }

    fn back_up(&self, number: u8) -> Backup {
        let node = self.machines[&number];
        let server = &self.servers[&node];
        let (saved, log) = (server.storage.saved.clone(), server.storage.disk.synced.clone());
        Backup { node, identity: server.identity.clone(), saved, log }
    }

    fn roll_back(&mut self, Backup { node, identity, saved, log }: Backup) {
        self.note(|| format!("{node} is rolled back"));
        let server = self.server(node);
        (server.identity, server.storage.saved) = (identity, saved);
        (server.storage.disk.written, server.storage.disk.synced) = (log.clone(), log);
    }

    /// The outage is shorter than the time after which a broker votes without a verdict.
    fn perhaps_lose_zookeeper(&mut self) {
        if self.rng.bool() {
            let end = self.now + self.rng.u64(PAUSE..3 * PAUSE);
            self.note(|| format!("ZooKeeper is down until {end}"));
            self.site.zookeeper.down_until.set(end);
        }
    }

    /// Starts these brokers in any order. Some are killed and restarted soon afterwards.
    fn launch(&mut self, numbers: &[u8]) {
        let mut numbers = numbers.to_vec();
        self.rng.shuffle(&mut numbers);
        for number in numbers {
            self.start(self.machines[&number]);
            self.wait_up_to(300_000);
            if self.rng.u32(0..4) == 0 {
                let id = self.machines[&number];
                self.crash(id);
                self.start(id);
            }
        }
    }

    /// Stops these brokers by SIGTERM, or kills them.
    fn bring_down(&mut self, numbers: &[u8]) {
        if self.rng.u32(0..3) > 0 {
            return self.shut_down(numbers);
        }
        numbers.iter().for_each(|number| self.crash(self.machines[number]));
    }

    fn shut_down(&mut self, numbers: &[u8]) {
        numbers.iter().for_each(|number| self.stop(self.machines[number]));
    }

    fn wipe(&mut self, numbers: &[u8]) {
        for &number in numbers {
            self.new_disk(number);
        }
    }

    /// Waits until all brokers are ready, know each other as the only voters at their present addresses, and
    /// acknowledge a record.
    fn expect_cluster(&mut self) {
        self.until("the brokers form no cluster", |world| {
            let is_complete = |members: &Configuration| {
                let is_voter = |(&number, &node): (&u8, &NodeId)| {
                    members.voters.contains(&Member { node, address: world.site.address(number) })
                };
                members.members().count() == world.machines.len() && world.machines.iter().all(is_voter)
            };
            world.machines.values().all(|&id| {
                let process = world.servers[&id].process.as_ref();
                world.site.is_ready(id) && process.is_some_and(|it| is_complete(&it.core.state().members))
            })
        });
        self.expect_write();
    }

    fn expect_write(&mut self) {
        let since = self.now;
        self.until("no record is acknowledged", |world| world.ledger.served > since);
    }

    fn until(&mut self, failure: &str, holds: impl Fn(&Self) -> bool) {
        let end = self.now + RECOVER_WITHIN;
        while !holds(self) {
            assert!(self.now < end, "{failure}");
            self.run_until(self.now + STEP);
        }
    }

    fn pause(&mut self) {
        self.run_until(self.now + PAUSE);
    }

    fn wait_up_to(&mut self, longest: u64) {
        let end = self.now + self.rng.u64(0..longest);
        self.run_until(end);
    }
}

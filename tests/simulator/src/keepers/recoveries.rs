//! The end of a run: an operator shrinks, rescues or empties the ensemble, and old disks return.
//!
//! Throughout, no server may lead without an acknowledged write, unless all that know better are stopped.

use quorumkv_keeper::core::ensemble::Provenance;
use quorumkv_keeper::core::{ConnectionId, Keeper};
use quorumkv_protocol::NodeId;

use super::clients::{PERSISTENT, create, packet};
use super::members::{list, number};
use super::operator::authentication;
use super::scenarios::{CHANGE_WITHIN, SECOND};
use super::succession::Succession;
use super::world::World;
use crate::cluster::Cluster;

/// The number of recoveries.
pub(super) const RECOVERIES: usize = 10;

/// Long enough for servers to probe each other, and to elect a leader if they will.
const PAUSE: u64 = 2 * SECOND;

/// The name under which the operator writes, which no other client has.
const WRITER: usize = 99;

/// The numbers of the three servers that run when a recovery begins.
type Trio = [u8; 3];

impl World {
    /// Shrinks the ensemble that the run has left to one server, grows it to three, and plays one recovery.
    pub(super) fn play_recovery(&mut self) {
        let all: [fn(&mut Self, Trio); RECOVERIES] = [
            Self::resize_repeatedly,
            Self::resize_by_reconfig,
            Self::stale_majority_starts_first,
            Self::stale_server_runs_alone,
            Self::writes_diverge,
            Self::leftover_rescue,
            Self::rescue_without_lineage,
            Self::all_disks_are_lost,
            Self::older_copy_returns,
            Self::sole_voter_awaits_its_list,
        ];
        self.send_clients_away();
        self.pause();
        let observer = self.operator.observer.take();
        let mut numbers: Vec<u8> =
            self.ids().into_iter().map(number).filter(|&it| Some(it) != observer).collect();
        self.rng.shuffle(&mut numbers);
        numbers.extend([8, 9]);
        let trio = [numbers[0], numbers[1], numbers[2]];
        for id in self.ids() {
            if trio.contains(&number(id)) { self.crash(id) } else { self.abandon(id) }
        }
        let ensemble = self.ensemble_of(self.at(trio[0])).expect("it has begun");
        let histories = [(ensemble, std::mem::take(&mut self.history))].into();
        self.succession = Some(Succession { histories, ..Succession::default() });
        self.launch(&trio[..1], &[]);
        self.expect_ensemble(&trio[..1]);
        self.resize(&trio);
        let chosen = self.rng.usize(0..RECOVERIES);
        self.note(|| format!("recovery {chosen} begins"));
        self.summary.recoveries[chosen] += 1;
        all[chosen](self, trio);
    }

    /// Two servers sleep through two shrinks. The second list of one is given while the others still run.
    fn resize_repeatedly(&mut self, trio @ [a, b, c]: Trio) {
        let five = [a, b, c, 10, 11];
        self.resize(&five);
        self.resize(&[a]);
        self.resize(&trio);
        self.launch(&[b], &[b]);
        self.pause();
        self.expect_ensemble(&trio);
        self.stop(&[a, c]);
        self.expect_ensemble(&[b]);
        self.resize(&[b, a, c, 10, 11]);
    }

    /// Removed servers wait to be added. The list of one with which that is done shrinks nothing later.
    fn resize_by_reconfig(&mut self, trio @ [a, b, c]: Trio) {
        self.launch(&[a], &[a]);
        self.reconfigure(&[a]);
        self.pause();
        self.reconfigure(&trio);
        self.stop(&[a]);
        self.write(b);
        self.stop(&[b, c]);
        self.launch(&[a], &[a]);
        self.pause();
        self.launch(&[b, c], &trio);
        self.expect_ensemble(&trio);
    }

    /// The others elect a leader while the survivor is down, and give way when it returns without a list.
    fn stale_majority_starts_first(&mut self, trio @ [a, b, c]: Trio) {
        self.resize(&[a]);
        self.stop(&[a]);
        self.uninformed(|world| {
            world.launch(&[b, c], &trio);
            world.pause();
            world.launch(&[a], &[]);
        });
        self.pause();
        self.resize(&trio);
    }

    /// A server that has missed a write is started alone by mistake. It stops when the others return, even if
    /// they go down again, and rejoins them when it gets their list.
    fn stale_server_runs_alone(&mut self, trio: Trio) {
        self.uninformed(|world| {
            world.start_stale_server(trio);
            world.launch(&trio[1..], &trio);
        });
        self.stop(&trio[1..]);
        self.pause();
        self.launch(&trio, &trio);
        self.expect_ensemble(&trio);
    }

    /// The stale server takes a write too. Nobody serves until the operator has chosen.
    fn writes_diverge(&mut self, trio @ [a, ..]: Trio) {
        self.uninformed(|world| {
            world.start_stale_server(trio);
            world.write(a);
            world.launch(&trio, &trio);
        });
        self.pause();
        self.stop(&[a]);
        self.pause();
        self.known().written.pop();
        self.wipe(&[a]);
        self.resize(&trio);
    }

    /// The rescued server loses its new disk. Its old one returns, and then an empty one with the flag.
    fn leftover_rescue(&mut self, trio @ [a, b, c]: Trio) {
        let source = self.at(a);
        self.stop(&[a]);
        assert!(self.try_rescue(source).is_none(), "a server is rescued while a quorum runs");
        self.stop(&[b, c]);
        self.try_rescue(source).expect("no quorum runs");
        self.resize(&[a, b]);
        self.stop(&trio);
        self.machines.at.insert(a, source);
        self.launch(&[a, c], &trio);
        self.pause();
        self.wipe(&[a, c]);
        let empty = self.add_machine(a, list(&trio));
        self.server(empty).has_spent_rescue = true;
        self.launch(&[a, c], &[a, c]);
        self.pause();
        self.resize(&[b]);
        self.resize(&[b, a, c]);
    }

    /// A restore, or a rescue from before 0.3.0, does not name the ensemble that it replaces.
    fn rescue_without_lineage(&mut self, trio @ [a, b, c]: Trio) {
        self.stop(&trio);
        let successor = self.try_rescue(self.at(a)).expect("no quorum runs");
        self.server(successor).provenance = Provenance::default();
        self.resize(&[a]);
        self.launch(&trio, &trio);
        self.pause();
        self.wipe(&[b, c]);
        self.resize(&trio);
    }

    /// Two servers return empty, and wait for the third even if it is not listed. Then that is emptied too.
    fn all_disks_are_lost(&mut self, trio @ [a, b, c]: Trio) {
        self.stop(&trio);
        self.wipe(&[b, c]);
        self.launch(&trio, &trio);
        self.pause();
        self.stop(&[a]);
        self.launch(&[b, c], &[b, c]);
        self.pause();
        self.launch(&[b, c], &trio);
        self.known().written.clear();
        self.wipe(&[a]);
        self.launch(&[a], &trio);
        self.expect_ensemble(&trio);
    }

    /// A disk is rolled back to before a write. The server that has missed that write must not win with its vote.
    fn older_copy_returns(&mut self, trio @ [a, b, c]: Trio) {
        self.stop(&[b]);
        let server = self.server(self.at(b));
        let copy = (server.storage.saved.clone(), server.storage.disk.synced.clone(), server.ledger.clone());
        self.launch(&[b], &trio);
        self.expect_ensemble(&trio);
        self.stop(&[c]);
        self.write(a);
        self.stop(&[a, b]);
        let server = self.server(self.at(b));
        (server.storage.saved, server.storage.disk.synced, server.ledger) = copy;
        server.storage.disk.written = server.storage.disk.synced.clone();
        let mut order = [b, c];
        self.rng.shuffle(&mut order);
        for number in order {
            self.launch(&[number], &trio);
            self.pause();
        }
        self.launch(&[a], &trio);
        self.expect_ensemble(&trio);
    }

    /// A rescued server with a list of three takes no write while the others are down.
    fn sole_voter_awaits_its_list(&mut self, trio @ [a, b, c]: Trio) {
        self.stop(&trio);
        self.wipe(&[b, c]);
        self.try_rescue(self.at(a)).expect("no quorum runs");
        self.launch(&[a], &trio);
        self.pause();
        let zxid = |world: &Self| world.keeper(world.at(a)).map(|keeper| keeper.tree().last_zxid());
        let before = zxid(self);
        self.connect_client(a);
        self.pause();
        assert!(zxid(self) == before, "a write is acknowledged on one of three disks");
        self.launch(&[b, c], &trio);
        self.expect_ensemble(&trio);
    }

    fn start_stale_server(&mut self, [a, b, c]: Trio) {
        self.stop(&[a]);
        self.write(b);
        self.stop(&[b, c]);
        self.launch(&[a], &[]);
        self.pause();
    }

    /// Stops all servers, and starts these with a list of their own. Those after the first crash meanwhile.
    fn resize(&mut self, numbers: &[u8]) {
        self.ids().into_iter().for_each(|id| self.crash(id));
        self.launch(numbers, numbers);
        for &number in &numbers[1..] {
            let delay = self.rng.u64(0..SECOND / 2);
            self.run_until(self.now + delay);
            self.restart(self.at(number));
        }
        self.expect_ensemble(numbers);
    }

    fn reconfigure(&mut self, numbers: &[u8]) {
        self.operator.target = numbers.iter().copied().collect();
        let (id, connection) = self.open_session(numbers[0]);
        for frame in [authentication(), self.reconfiguration(1)] {
            self.client_packet(id, connection, frame);
        }
        self.expect_ensemble(numbers);
    }

    /// Waits until these servers are the voters of one ensemble, which takes a write.
    fn expect_ensemble(&mut self, numbers: &[u8]) {
        self.until(CHANGE_WITHIN, &format!("the servers {numbers:?} form no ensemble"), |world| {
            let has_all = |keeper: &Keeper| {
                let members = &keeper.state().members;
                members.members().count() == numbers.len()
                    && numbers.iter().all(|&it| members.is_voter(world.at(it)))
            };
            numbers
                .iter()
                .all(|&it| world.keeper(world.at(it)).is_some_and(|it| it.has_leader() && has_all(it)))
        });
        self.write(numbers[0]);
    }

    /// Creates a znode, and waits until every member that runs has synced it.
    fn write(&mut self, number: u8) {
        let (id, connection) = self.open_session(number);
        let path = format!("/{WRITER}-{}-0000000000", connection.0);
        self.client_packet(id, connection, create(1, &path, "", PERSISTENT));
        self.until(CHANGE_WITHIN, "a write is not executed after a recovery", |world| {
            world.keeper(id).is_some_and(|keeper| keeper.tree().get(&path).is_some())
        });
        self.run_until(self.now + SECOND / 2);
        self.known().written.push(path);
    }

    /// Opens a session whose replies nobody reads.
    fn open_session(&mut self, number: u8) -> (NodeId, ConnectionId) {
        self.until(CHANGE_WITHIN, "there is no leader after a recovery", |world| {
            world.keeper(world.at(number)).is_some_and(|keeper| keeper.has_leader() && !keeper.is_forming())
        });
        self.connect_client(number)
    }

    fn connect_client(&mut self, number: u8) -> (NodeId, ConnectionId) {
        self.connection_names += 1;
        let (id, connection) = (self.at(number), ConnectionId(self.connection_names));
        self.client_opens(id, connection);
        let hello = packet(|encoder| {
            encoder.int(0).long(0).int(i32::MAX).long(0).buffer(Some(&[0; 16])).boolean(false);
        });
        self.client_packet(id, connection, hello);
        (id, connection)
    }

    /// Starts or restarts servers with this list, or with none if it is empty.
    fn launch(&mut self, numbers: &[u8], listed: &[u8]) {
        for &number in numbers {
            let id = self.machine(number).unwrap_or_else(|| self.add_machine(number, list(listed)));
            self.server(id).list = (!listed.is_empty()).then(|| list(listed));
            self.restart(id);
        }
    }

    fn stop(&mut self, numbers: &[u8]) {
        numbers.iter().for_each(|&number| self.crash(self.at(number)));
    }

    fn wipe(&mut self, numbers: &[u8]) {
        numbers.iter().for_each(|&number| self.abandon(self.at(number)));
    }

    /// Takes steps during which stale servers may serve, and gives them time to learn better.
    fn uninformed(&mut self, steps: impl FnOnce(&mut Self)) {
        self.known().is_uninformed = true;
        steps(self);
        self.pause();
        self.known().is_uninformed = false;
    }

    fn pause(&mut self) {
        self.run_until(self.now + PAUSE);
    }

    fn at(&self, number: u8) -> NodeId {
        self.machine(number).expect("the server has a disk")
    }

    fn known(&mut self) -> &mut Succession {
        self.succession.as_mut().expect("the recovery has begun")
    }
}

//! What the keeper and broker simulations share: the driver's host, with a model disk, and the faults.

mod wires;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use fastrand::Rng;
use quorumkv_driver::{Driver, Host, Payload, ReplicaInput, StateMachine};
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::membership::Change;
use quorumkv_protocol::peer::{PeerEnvelope, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, LogIndex, NodeId};
use quorumkv_replica::{Input, LogRecord, Notice, Outgoing, PersistId, Task, Timestamp};

use crate::model::disk::Disk;
use crate::network::{Network, Pair};
use crate::requests::Requests;
use wires::{Wire, Wires};

/// A scheduled event.
pub(crate) enum ClusterEvent<S: StateMachine> {
    Start(NodeId),
    Wire(Wire<S::Payload>),
    /// The first server finds the port of the second closed.
    Refused(NodeId, NodeId),
    /// Work of this incarnation of a server is done. It is discarded if the server has crashed since.
    Done(NodeId, u64, Work<S>),
    Unblock(Vec<Pair>),
    Save,
}

pub(crate) enum Work<S: StateMachine> {
    Sync(PersistId),
    Task(Box<ReplicaInput<S>>),
    Install(EntryId),
}

/// Checks an entry that a server has committed against those that any server has. Returns whether it is new.
pub(crate) fn record_committed<P: PartialEq>(
    entries: &mut BTreeMap<LogIndex, Arc<Entry<P>>>,
    id: NodeId,
    entry: &Arc<Entry<P>>,
) -> bool {
    let index = entry.id.index;
    if let Some(before) = entries.get(&index) {
        assert!(before.id == entry.id && before.body == entry.body, "{id} has committed another {index:?}");
        return false;
    }
    if let Some((last, _)) = entries.last_key_value() {
        assert!(index == last.next(), "{id} has committed {index:?} after {last:?}");
    }
    entries.insert(index, Arc::clone(entry));
    true
}

/// What survives the crashes of a server.
pub(crate) struct Storage<S: StateMachine, T> {
    pub(crate) disk: Disk<S::Payload>,
    /// Its snapshots, older first.
    pub(crate) saved: [T; 2],
    /// When the last sync that was begun or queued ends.
    last_sync: u64,
    /// How long each sync takes while the disk is slow.
    pub(crate) slow_sync: Option<u64>,
}

impl<S: StateMachine, T: Clone> Storage<S, T> {
    pub(crate) fn new(first: T) -> Self {
        Self { disk: Disk::new(), saved: [first.clone(), first], last_sync: 0, slow_sync: None }
    }
}

/// A world of servers that each run a driver.
pub(crate) trait Cluster: Sized {
    type Machine: StateMachine;
    type Snapshot: Clone;

    fn network(&mut self) -> &mut Network;
    fn rng(&mut self) -> &mut Rng;
    fn now(&self) -> u64;
    fn is_traced(&self) -> bool;
    fn later(&mut self, delay: u64, event: ClusterEvent<Self::Machine>);
    /// The snapshots that were offered to peers.
    fn offered(&mut self) -> &mut BTreeMap<EntryId, Self::Snapshot>;
    /// The existing servers.
    fn ids(&self) -> Vec<NodeId>;
    fn clock(&self, id: NodeId) -> <Self::Machine as StateMachine>::Now;
    fn storage(&mut self, id: NodeId) -> &mut Storage<Self::Machine, Self::Snapshot>;
    /// `None` if the server is down, as for the next three.
    fn incarnation(&self, id: NodeId) -> Option<u64>;
    fn parts(&mut self, id: NodeId) -> Option<(&mut Driver<Self::Machine>, &mut Self::Machine)>;
    fn requests(&mut self, id: NodeId) -> Option<&mut Requests>;
    fn snapshot(&self, id: NodeId) -> Option<Self::Snapshot>;
    /// The last entry that a snapshot covers.
    fn covered(snapshot: &Self::Snapshot) -> EntryId;
    /// Replaces a server's state with a peer's snapshot.
    fn restore(&mut self, id: NodeId, snapshot: Self::Snapshot);
    /// Starts a server from its storage.
    fn start(&mut self, id: NodeId);
    /// Ends a server's process. Returns whether it had one.
    fn kill(&mut self, id: NodeId) -> bool;
    /// Calls [`Self::drive`], with what the real server does around it.
    fn execute_effects(&mut self, id: NodeId);
    /// Executes the state machine's effects. Returns whether that gave it new input.
    fn execute(&mut self, id: NodeId, effects: <Self::Machine as StateMachine>::Effects) -> bool;
    fn before_apply(&mut self, id: NodeId, entries: &[Arc<Entry<Payload<Self::Machine>>>]);
    fn on_notice(&mut self, id: NodeId, notice: &Notice);
    fn on_removed(&mut self, id: NodeId);

    /// Whether the first server knows the address of the second, and passes its handshake.
    fn can_dial(&self, _: Pair) -> bool {
        true
    }

    /// Hands a peer's message to a server.
    fn receive(&mut self, id: NodeId, from: NodeId, envelope: PeerEnvelope<Payload<Self::Machine>>) {
        self.tell_replica(id, Input::Message { from, envelope });
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp::from_micros(self.now())
    }

    fn note(&self, line: impl FnOnce() -> String) {
        if self.is_traced() {
            // The reader may have closed the pipe.
            let _ = writeln!(std::io::stdout(), "{:>9} {}", self.now(), line());
        }
    }

    fn lives(&self, id: NodeId, incarnation: u64) -> bool {
        self.incarnation(id) == Some(incarnation)
    }

    fn others(&self, id: NodeId) -> Vec<NodeId> {
        self.ids().into_iter().filter(|&other| other != id).collect()
    }

    fn any_server(&mut self) -> NodeId {
        let ids = self.ids();
        ids[self.rng().usize(0..ids.len())]
    }

    /// Runs a server's driver. Returns whether its state machine needs another run.
    fn drive(&mut self, id: NodeId) -> bool {
        let Some(incarnation) = self.incarnation(id) else { return false };
        let mut turn = Turn { world: self, id, incarnation, has_input: false, is_removed: false };
        let Ok(()) = quorumkv_driver::run(&mut turn);
        if turn.is_removed {
            turn.world.on_removed(id);
        }
        turn.has_input
    }

    fn tell_replica(&mut self, id: NodeId, input: ReplicaInput<Self::Machine>) {
        self.with_driver(id, |driver, _, at| driver.handle(at, input));
    }

    fn change(&mut self, id: NodeId, change: Change) {
        let entropy = self.rng().u64(..);
        self.with_driver(id, |driver, _, at| driver.change(at, change, entropy));
    }

    /// Gives input to a server, if it runs, and executes the effects.
    fn with_driver(
        &mut self,
        id: NodeId,
        input: impl FnOnce(&mut Driver<Self::Machine>, &mut Self::Machine, Timestamp),
    ) {
        let at = self.timestamp();
        if let Some((driver, machine)) = self.parts(id) {
            input(driver, machine, at);
            self.execute_effects(id);
        }
    }

    fn on_cluster_event(&mut self, event: ClusterEvent<Self::Machine>) {
        match event {
            ClusterEvent::Start(id) if self.ids().contains(&id) => self.start(id),
            ClusterEvent::Wire(wire) => self.wire(wire),
            ClusterEvent::Refused(who, node) if self.incarnation(node).is_none() => {
                self.tell_replica(who, Input::PeerRefused(node));
            }
            ClusterEvent::Done(id, incarnation, work) if self.lives(id, incarnation) => {
                self.on_done(id, work);
            }
            ClusterEvent::Unblock(pairs) => self.network().blocked.retain(|pair| !pairs.contains(pair)),
            ClusterEvent::Save => {
                let id = self.any_server();
                self.save(id);
                let next = self.rng().u64(20_000..400_000);
                self.later(next, ClusterEvent::Save);
            }
            ClusterEvent::Start(_) | ClusterEvent::Refused(..) | ClusterEvent::Done(..) => {}
        }
    }

    fn on_done(&mut self, id: NodeId, work: Work<Self::Machine>) {
        match work {
            Work::Sync(upto) => {
                while let Some((batch, messages)) = self.storage(id).disk.sync() {
                    self.tell_replica(id, Input::Persisted(batch));
                    messages.into_iter().for_each(|message| self.send(id, message));
                    if batch == upto {
                        break;
                    }
                }
            }
            Work::Task(input) => self.tell_replica(id, *input),
            Work::Install(snapshot) => {
                let saved = self.offered()[&snapshot].clone();
                self.storage(id).saved = [saved.clone(), saved.clone()];
                self.restore(id, saved);
                self.with_driver(id, |driver, machine, at| driver.report_installed(at, snapshot, machine));
            }
        }
    }

    /// Takes a snapshot, and trims the log up to the previous one.
    fn save(&mut self, id: NodeId) {
        let Some(snapshot) = self.snapshot(id) else { return };
        let (applied, storage) = (Self::covered(&snapshot), self.storage(id));
        let base = Self::covered(&storage.saved[1]);
        if !storage.disk.synced.holds(applied) || applied == base {
            return;
        }
        storage.saved.rotate_left(1);
        storage.saved[1] = snapshot;
        if base.index > LogIndex::ZERO && storage.disk.trim(base) {
            self.tell_replica(id, Input::Trimmed(base));
        }
    }

    /// Connects a server that has started to its peers.
    fn connect_all(&mut self, id: NodeId) {
        self.note(|| format!("{id} starts"));
        for pair in self.others(id).into_iter().flat_map(|other| [(id, other), (other, id)]) {
            let delay = self.rng().u64(100..20_000);
            self.later(delay, ClusterEvent::Wire(Wire::Connect(pair)));
        }
    }

    /// Kills a server, which loses some of its unsynced writes.
    fn crash(&mut self, id: NodeId) {
        let survivors = self.rng().usize(0..4);
        if !self.kill(id) {
            return;
        }
        self.storage(id).disk.crash(survivors);
        self.storage(id).last_sync = 0;
        self.note(|| format!("{id} is killed"));
        for other in self.others(id) {
            self.sever((id, other));
            self.sever((other, id));
            let delay = self.rng().u64(500..30_000);
            self.later(delay, ClusterEvent::Refused(other, id));
        }
    }

    fn kill_for_a_while(&mut self, id: NodeId) {
        self.crash(id);
        let back = self.rng().u64(10_000..3_000_000);
        self.later(back, ClusterEvent::Start(id));
    }

    /// Partitions a server from some others, in one direction or both. Clients still reach it.
    fn cut_off(&mut self, id: NodeId, duration: impl FnOnce(&mut Rng) -> u64) {
        let (mut pairs, both) = (Vec::new(), self.rng().bool());
        for other in self.others(id) {
            if self.rng().u32(0..4) > 0 {
                pairs.push((id, other));
                pairs.extend(both.then_some((other, id)));
            }
        }
        self.note(|| format!("links are cut: {pairs:?}"));
        self.network().blocked.extend(pairs.iter().copied());
        let end = duration(self.rng());
        self.later(end, ClusterEvent::Unblock(pairs));
    }

    fn sever_any(&mut self) {
        let pairs = self.network().pairs();
        if !pairs.is_empty() {
            let pair = pairs[self.rng().usize(0..pairs.len())];
            self.sever(pair);
        }
    }

    fn heal(&mut self) {
        self.note(|| "faults end".to_owned());
        self.network().blocked.clear();
        self.ids().into_iter().for_each(|id| self.start(id));
    }
}

/// One run of a server's driver.
struct Turn<'a, W> {
    world: &'a mut W,
    id: NodeId,
    incarnation: u64,
    has_input: bool,
    /// As in the real server, the process ends only after the run.
    is_removed: bool,
}

impl<S: StateMachine, W: Cluster<Machine = S>> Host<S> for Turn<'_, W> {
    type Error = Infallible;

    fn parts(&mut self) -> (&mut Driver<S>, &mut S) {
        self.world.parts(self.id).expect("no server crashes within a turn")
    }

    fn timestamp(&self) -> Timestamp {
        self.world.timestamp()
    }

    fn now(&mut self) -> S::Now {
        self.world.clock(self.id)
    }

    fn entropy(&mut self) -> u64 {
        self.world.rng().u64(..)
    }

    fn execute(&mut self, effects: S::Effects, _: &[S::Payload]) {
        self.has_input = self.world.execute(self.id, effects);
    }

    fn send(&mut self, messages: Vec<Outgoing<S::Payload>>) {
        messages.into_iter().for_each(|message| self.world.send(self.id, message));
    }

    fn persist(
        &mut self,
        batch: Option<PersistId>,
        log: Vec<LogRecord<S::Payload>>,
        held: Vec<Outgoing<S::Payload>>,
    ) {
        let Some(batch) = batch else { return };
        let (pause, now) = (self.world.rng().u64(50..4_000), self.world.now());
        let storage = self.world.storage(self.id);
        storage.last_sync = match storage.slow_sync.filter(|_| !log.is_empty()) {
            // The batch joins a group that is queued, or waits for the sync in progress.
            Some(sync) if storage.last_sync > now + sync => storage.last_sync,
            Some(sync) => storage.last_sync.max(now) + sync,
            None => storage.last_sync.max(now + pause),
        };
        storage.disk.write(batch, log, held);
        let delay = storage.last_sync - now;
        self.world.later(delay, ClusterEvent::Done(self.id, self.incarnation, Work::Sync(batch)));
    }

    fn before_apply(&mut self, entries: &[Arc<Entry<S::Payload>>]) -> Result<(), Infallible> {
        self.world.before_apply(self.id, entries);
        Ok(())
    }

    fn start(&mut self, task: Task) {
        let delay = self.world.rng().u64(100..10_000);
        let storage = self.world.storage(self.id);
        let work = match task {
            Task::ReadLog(read) => {
                let entries = storage.disk.written.read(read.from, read.max_bytes);
                Work::Task(Box::new(Input::LogRead { read, entries }))
            }
            Task::ReadChunk { to, .. } => {
                let saved = storage.saved[1].clone();
                let snapshot = W::covered(&saved);
                let chunk = (snapshot != EntryId::ZERO).then(|| {
                    self.world.offered().insert(snapshot, saved);
                    let position = SnapshotPosition { snapshot, cursor: Bytes::new() };
                    SnapshotChunk { position, next: None, data: Bytes::new(), checksum: 0 }
                });
                Work::Task(Box::new(Input::ChunkRead { to, chunk }))
            }
            Task::WriteChunk(SnapshotChunk { position, next, .. }) => {
                Work::Task(Box::new(Input::ChunkWritten { snapshot: position.snapshot, next }))
            }
            Task::Install { snapshot } => Work::Install(snapshot),
        };
        self.world.later(delay, ClusterEvent::Done(self.id, self.incarnation, work));
    }

    fn on_notice(&mut self, notice: &Notice) {
        let id = self.id;
        self.world.note(|| format!("{id}: {notice:?}"));
        match notice {
            Notice::Removed { .. } => self.is_removed = true,
            Notice::ProtocolViolation { node, what } => panic!("{id} says of {node}: {what}"),
            _ => self.world.on_notice(id, notice),
        }
    }
}

//! The brokers: what survives their crashes, and the glue between replica and core, as in the real server.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorumkv_broker::core::log::Change;
use quorumkv_broker::core::state::{Group, State};
use quorumkv_broker::core::{
    Answer, Broker, ClientRequest, Core, FetchPlan, Input, Now, RequestId, Settings,
};
use quorumkv_broker::wire::{Request, Response};
use quorumkv_protocol::entry::Body;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::{PeerEnvelope, PropagateReply, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, NodeId, Version};
use quorumkv_replica::{
    self as replica, Election, Log, Machine, Outgoing, PersistId, Replica, Reply, Task, Timestamp, Token,
    Unreadable,
};

use super::clients::Call;
use super::history::{Records, append};
use super::members::GROUP;
use super::world::{Event, World};
use crate::links::Requests;
use crate::model::disk::Disk;
use crate::wires::{Wire, Wires};

/// The token of membership changes, as in the real server.
pub(super) const CHANGE: Token = Token(u64::MAX);

/// The replica's view of a broker.
pub(super) struct BrokerMachine(Arc<Mutex<Configuration>>);

impl Machine for BrokerMachine {
    type Payload = Change;
    type Request = Infallible;

    fn configuration(&self) -> Configuration {
        self.0.lock().expect("nobody panics").clone()
    }

    fn evaluate(
        &mut self,
        request: Infallible,
        _: &Log<Change>,
        _: Timestamp,
        _: &quorumkv_replica::Settings,
    ) -> Result<Change, Unreadable> {
        match request {}
    }
}

/// A checkpoint.
#[derive(Clone)]
pub(super) struct Checkpoint {
    state: State,
    records: Records,
}

/// One broker.
pub(super) struct Server {
    pub(super) number: u8,
    disk: Disk<Change>,
    /// Its checkpoints, older first.
    saved: [Checkpoint; 2],
    pub(super) process: Option<Process>,
    pub(super) incarnation: u64,
    last_sync: u64,
}

/// A running broker.
pub(super) struct Process {
    pub(super) replica: Replica<BrokerMachine>,
    members: Arc<Mutex<Configuration>>,
    pub(super) core: Core,
    pub(super) records: Records,
    /// Pending requests from peers.
    pub(super) requests: Requests,
    /// Pending requests from clients.
    calls: BTreeMap<RequestId, Call>,
    last_request_id: u64,
    /// The brokers and the leader, as last reported to the core.
    reported: (Vec<Broker>, Option<i32>),
    /// When it was last elected, and the note of the group then.
    pub(super) elected: Option<(u64, String)>,
}

impl Server {
    pub(super) fn new(number: u8, first: Configuration) -> Self {
        let saved = Checkpoint { state: State::new(first), records: Records::new() };
        let saved = [saved.clone(), saved];
        Self { number, disk: Disk::new(), saved, process: None, incarnation: 0, last_sync: 0 }
    }

    /// Whether it has a committed entry, or had it when its disk was lost.
    pub(super) fn holds(&self, entry: EntryId) -> bool {
        let applied =
            self.process.as_ref().map_or(&self.saved[1].state, |process| process.core.state()).applied;
        applied.version >= entry.version || self.disk.synced.holds(entry)
    }
}

/// A broker as clients see it.
fn broker(number: u8) -> Broker {
    Broker { id: i32::from(number), host: format!("h{number}"), port: 9092, rack: None }
}

impl World {
    fn clock(&self) -> Now {
        Now {
            monotonic_ms: self.now / 1000,
            wall_ms: i64::try_from(self.now / 1000).expect("runs are short"),
        }
    }

    pub(super) const fn timestamp(&self) -> Timestamp {
        Timestamp::from_micros(self.now)
    }

    /// Starts a broker from its disk.
    pub(super) fn start(&mut self, id: NodeId) {
        let now = self.clock();
        let server = self.server(id);
        if server.process.is_some() {
            return;
        }
        server.incarnation += 1;
        let incarnation = server.incarnation;
        let Checkpoint { state, records } = server.saved[1].clone();
        let recovered = server.disk.recover(state.applied);
        let members = Arc::new(Mutex::new(state.members.clone()));
        let settings = replica::Settings {
            election: Election::BuiltIn,
            compare: Duration::from_secs(1_000_000),
            ..replica::Settings::default()
        };
        let me = broker(server.number);
        let core = Settings {
            me,
            cluster: "c".to_owned(),
            auto_create: false,
            partitions: 1,
            group_delay_ms: 0,
            offsets_retention_ms: u64::MAX,
            min_session_ms: 6_000,
        };
        server.process = Some(Process {
            replica: Replica::new(id, &recovered, BrokerMachine(Arc::clone(&members)), settings),
            members,
            core: Core::new(state, core, now),
            records,
            requests: Requests::default(),
            calls: BTreeMap::new(),
            last_request_id: 0,
            reported: (Vec::new(), None),
            elected: None,
        });
        self.note(|| format!("{id} starts"));
        self.schedule(0, Event::Tick(id, incarnation));
        self.schedule(0, Event::Reconcile(id, incarnation));
        for other in self.others(id) {
            for pair in [(id, other), (other, id)] {
                let delay = self.rng.u64(100..20_000);
                self.later(delay, Wire::Connect(pair));
            }
        }
    }

    /// Kills a broker.
    pub(super) fn crash(&mut self, id: NodeId) {
        let survivors = self.rng.usize(0..4);
        let server = self.server(id);
        if server.process.take().is_none() {
            return;
        }
        server.disk.crash(survivors);
        server.last_sync = 0;
        self.note(|| format!("{id} is killed"));
        self.summary.crashes += 1;
        for other in self.others(id) {
            self.sever((id, other));
            self.sever((other, id));
            let delay = self.rng.u64(500..30_000);
            self.schedule(delay, Event::Refused(other, id));
        }
    }

    pub(super) fn input_core(&mut self, id: NodeId, input: Input) {
        let now = self.clock();
        if let Some(process) = &mut self.server(id).process {
            process.core.handle(now, input);
            self.execute_effects(id);
        }
    }

    /// Delivers a client's request.
    pub(super) fn on_request(&mut self, id: NodeId, call: Call, version: i16, request: Request) {
        let entropy = self.rng.u128(..);
        let Some(process) = &mut self.server(id).process else { return };
        process.last_request_id += 1;
        let request_id = RequestId(process.last_request_id);
        process.calls.insert(request_id, call);
        let (client, host) = ("client".into(), IpAddr::V4(Ipv4Addr::LOCALHOST));
        let incoming = ClientRequest { id: request_id, version, client, host, entropy, request };
        self.input_core(id, Input::Request(Box::new(incoming)));
    }

    /// Executes the effects of the core and the replica until neither produces more.
    pub(super) fn execute_effects(&mut self, id: NodeId) {
        let at = self.timestamp();
        loop {
            let entropy = self.rng.u64(..);
            let Some(process) = &mut self.server(id).process else { return };
            let effects = process.core.flush();
            for change in effects.log {
                // A deposed leader drops the proposal.
                let _ = process.replica.propose(at, change);
            }
            if let Some(number) = effects.read_index {
                let (token, deadline) = (Token(number), at + Duration::from_secs(2));
                process.replica.handle(at, replica::Input::Barrier { token, deadline });
            }
            let replica = process.replica.flush(entropy);
            let mut has_new_input = false;
            for (request, answer) in effects.answers {
                has_new_input |= self.deliver_answer(id, request, answer);
            }
            has_new_input |= self.execute_replica_effects(id, replica);
            if !has_new_input {
                break;
            }
        }
        self.report_brokers(id);
    }

    /// Returns whether the core received an input.
    fn deliver_answer(&mut self, id: NodeId, request: RequestId, answer: Answer) -> bool {
        let now = self.clock();
        let Some(process) = &mut self.server(id).process else { return false };
        let call = process.calls.remove(&request).expect("a request is answered once");
        let response = match answer {
            Answer::Message(response) => Some(response),
            Answer::Close(_) => None,
            // Forwarding is not simulated: the client gets the fallback, and finds the leader itself.
            Answer::Forward(forwarding) => Some(forwarding.fallback),
            Answer::Fetch(plan) => {
                let FetchPlan { mut response, reads, delayed, .. } = *plan;
                let mut bytes = 0;
                for read in reads {
                    let all = process.records.get(&read.partition).map_or(&[][..], Vec::as_slice);
                    let first = usize::try_from(read.offset).expect("it was checked");
                    let mut found = BytesMut::new();
                    for record in &all[first..] {
                        if !found.is_empty() && found.len() + record.len() > read.max_bytes {
                            break;
                        }
                        found.extend_from_slice(record);
                    }
                    bytes += found.len();
                    let (topic, partition) = read.at;
                    response.responses[topic].partitions[partition].records = Some(found.freeze());
                }
                if let Some((_, incoming)) = delayed.filter(|(least, _)| bytes < *least) {
                    process.last_request_id += 1;
                    let again = RequestId(process.last_request_id);
                    process.calls.insert(again, call);
                    process
                        .core
                        .handle(now, Input::DelayedFetch(Box::new(ClientRequest { id: again, ..*incoming })));
                    return true;
                }
                Some(Response::Fetch(response))
            }
            answer => panic!("no client here asks for {answer:?}"),
        };
        if let Some(Response::Produce(response)) = &response {
            self.expect_replicas(response);
        }
        self.answer(call, response);
        false
    }

    fn execute_replica_effects(&mut self, id: NodeId, effects: replica::Effects<Change>) -> bool {
        let (now, at) = (self.clock(), self.timestamp());
        let incarnation = self.server(id).incarnation;
        for message in effects.sends {
            self.send(id, message);
        }
        if let Some(batch) = effects.persist {
            let (pause, time) = (self.rng.u64(50..4_000), self.now);
            let server = self.server(id);
            server.disk.write(batch, effects.log, effects.when_durable);
            server.last_sync = server.last_sync.max(time + pause);
            let delay = server.last_sync - time;
            self.schedule(delay, Event::Durable(id, incarnation, batch));
        }
        let mut has_new_input = !effects.apply.is_empty();
        for entry in effects.apply {
            self.history.committed(id, &entry, now.wall_ms);
            let Some(process) = &mut self.server(id).process else { return false };
            if let Body::Write(Change::Append(parts)) = &*entry.body {
                append(&mut process.records, parts);
            }
            let version = entry.id.version;
            process.core.handle(now, Input::Committed(vec![entry]));
            process.members.lock().expect("nobody panics").clone_from(&process.core.state().members);
            process.replica.handle(at, replica::Input::Applied(version));
        }
        for (token, reply) in effects.replies {
            let Some(process) = &mut self.server(id).process else { return false };
            if token != CHANGE {
                process.core.handle(now, Input::ReadIndexResult(token.0, matches!(reply, Reply::Ready)));
                has_new_input = true;
            }
        }
        for task in effects.tasks {
            self.perform(id, task);
        }
        for notice in effects.notices {
            self.note(|| format!("{id}: {notice:?}"));
            let Some(process) = &mut self.server(id).process else { return false };
            match notice {
                replica::Notice::Established { epoch, .. } => {
                    let note = process.core.state().groups.get(GROUP).map_or("", Group::note);
                    process.elected = Some((now.monotonic_ms * 1000 + 1000, note.to_owned()));
                    process.core.handle(now, Input::Elected(epoch));
                    self.summary.leaders += 1;
                    has_new_input = true;
                }
                replica::Notice::SteppedDown { .. } => {
                    process.core.handle(now, Input::SteppedDown);
                    has_new_input = true;
                }
                replica::Notice::Degraded(_) => {
                    process.replica.handle(at, replica::Input::StepDown);
                    has_new_input = true;
                }
                replica::Notice::Removed { .. } => panic!("{id} was removed, and nobody wanted that"),
                replica::Notice::ProtocolViolation { node, what } => panic!("{id} says of {node}: {what}"),
                _ => {}
            }
        }
        has_new_input
    }

    /// Reports the registered brokers and the leader to the core.
    fn report_brokers(&mut self, id: NodeId) {
        let brokers = self.registered().into_iter().map(|(number, _)| broker(number)).collect();
        let Some(process) = &mut self.server(id).process else { return };
        let leader = process.replica.status().leader.filter(|&leader| leader != id);
        let reported = (brokers, leader.map(|leader| i32::from(super::world::number(leader))));
        if process.reported != reported {
            process.reported = reported.clone();
            self.input_core(id, Input::Brokers(reported.0, reported.1));
        }
    }

    pub(super) fn durable(&mut self, id: NodeId, upto: PersistId) {
        while let Some((batch, messages)) = self.server(id).disk.sync() {
            self.tell_replica(id, replica::Input::Persisted(batch));
            for message in messages {
                self.send(id, message);
            }
            if batch == upto {
                break;
            }
        }
    }

    fn perform(&mut self, id: NodeId, task: Task) {
        let incarnation = self.server(id).incarnation;
        let delay = self.rng.u64(100..10_000);
        let input = match task {
            Task::ReadLog(read) => {
                let entries = self.server(id).disk.written.read(read.from, read.max_bytes);
                replica::Input::LogRead { read, entries }
            }
            Task::ServeChunk { to, correlation, epoch, .. } => {
                let saved = self.server(id).saved[1].clone();
                let body = if saved.state.applied == EntryId::ZERO {
                    PropagateReply::Unavailable { epoch }
                } else {
                    let snapshot = saved.state.applied;
                    self.snapshots.insert(snapshot, saved);
                    let position = SnapshotPosition { snapshot, cursor: Bytes::new() };
                    let chunk = SnapshotChunk { position, next: None, data: Bytes::new(), checksum: 0 };
                    PropagateReply::Chunk { epoch, chunk }
                };
                let envelope = PeerEnvelope { correlation, body: body.into() };
                return self.send(id, Outgoing { to, envelope });
            }
            Task::WriteChunk(chunk) => {
                replica::Input::ChunkWritten { snapshot: chunk.position.snapshot, next: chunk.next }
            }
            Task::Install { snapshot } => {
                return self.schedule(delay, Event::Install(id, incarnation, snapshot));
            }
        };
        self.schedule(delay, Event::Report(id, incarnation, Box::new(input)));
    }

    /// Installs a peer's checkpoint.
    pub(super) fn install(&mut self, id: NodeId, snapshot: EntryId) {
        let saved = self.snapshots[&snapshot].clone();
        self.summary.snapshots += 1;
        let server = self.server(id);
        server.saved = [saved.clone(), saved.clone()];
        if let Some(process) = &mut server.process {
            process.members.lock().expect("nobody panics").clone_from(&saved.state.members);
            process.records = saved.records;
            process.core.replace(saved.state);
        }
        self.tell_replica(id, replica::Input::Installed { snapshot });
    }

    /// Writes a checkpoint, and trims the log up to the previous one.
    pub(super) fn save(&mut self, id: NodeId) {
        let server = self.server(id);
        let Some(process) = &server.process else { return };
        let state = process.core.state().clone();
        if !server.disk.synced.holds(state.applied) || state.applied == server.saved[1].state.applied {
            return;
        }
        let records = process.records.clone();
        server.saved.rotate_left(1);
        server.saved[1] = Checkpoint { state, records };
        let base = server.saved[0].state.applied;
        if base.version > Version::ZERO && server.disk.trim(base) {
            self.tell_replica(id, replica::Input::Trimmed(base));
        }
    }
}

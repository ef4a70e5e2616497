//! The brokers: what survives their crashes, and the IO around the driver and the core.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::BytesMut;
use fastrand::Rng;
use quorumkv_broker::core::log::Change;
use quorumkv_broker::core::state::{Group, State};
use quorumkv_broker::core::{
    Answer, Broker, ClientRequest, Core, Effects, FetchPlan, Input, Now, Principal, RequestId,
    SecuritySettings, Settings,
};
use quorumkv_broker::wire::{Request, Response};
use quorumkv_driver::Driver;
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::PeerEnvelope;
use quorumkv_protocol::{EntryId, NodeId};
use quorumkv_replica as replica;

use super::clients::Call;
use super::history::{Records, append};
use super::members::GROUP;
use super::startup::Identity;
use super::world::{Event, World, number};
use crate::cluster::{Cluster, ClusterEvent, Storage};
use crate::network::{Network, Pair};
use crate::requests::Requests;

/// A checkpoint.
#[derive(Clone)]
pub(super) struct Checkpoint {
    pub(super) state: State,
    pub(super) records: Records,
}

/// One broker.
pub(super) struct Server {
    pub(super) number: u8,
    pub(super) storage: Storage<Core, Checkpoint>,
    pub(super) identity: Identity,
    pub(super) process: Option<Process>,
    pub(super) incarnation: u64,
}

/// A running broker.
pub(super) struct Process {
    pub(super) driver: Driver<Core>,
    pub(super) core: Core,
    pub(super) records: Records,
    /// Pending requests from peers.
    pub(super) requests: Requests,
    /// Pending requests from clients.
    calls: BTreeMap<RequestId, Call>,
    last_request_id: u64,
    /// The brokers and the leader, as last reported to the core.
    reported: (Vec<u8>, Option<i32>),
    /// When it was last elected, and the note of the group then.
    pub(super) elected: Option<(u64, String)>,
}

impl Server {
    pub(super) fn new(number: u8, first: Configuration) -> Self {
        let storage = Storage::new(Checkpoint { state: State::new(first), records: Records::new() });
        Self { number, storage, identity: Identity::default(), process: None, incarnation: 0 }
    }

    /// Whether it has a committed entry, or had it when its disk was lost.
    pub(super) fn holds(&self, entry: EntryId) -> bool {
        let applied = self
            .process
            .as_ref()
            .map_or(&self.storage.saved[1].state, |process| process.core.state())
            .applied;
        applied.index >= entry.index || self.storage.disk.synced.holds(entry)
    }
}

/// A broker as clients see it.
pub(super) fn broker(number: u8) -> Broker {
    Broker { id: i32::from(number), host: format!("h{number}"), port: 9092, rack: None }
}

impl World {
    /// Starts the replica and the core of a broker from its storage.
    pub(super) fn open(&mut self, id: NodeId) {
        let now = self.clock(id);
        let server = self.server(id);
        if server.process.is_some() {
            return;
        }
        server.incarnation += 1;
        let incarnation = server.incarnation;
        let Checkpoint { state, records } = server.storage.saved[1].clone();
        let recovered = server.storage.disk.recover(state.applied);
        let driver = Driver::new(id, &recovered, state.members.clone());
        let me = broker(server.number);
        let core = Settings {
            me,
            cluster: "c".to_owned(),
            auto_create: false,
            partitions: 1,
            group_delay_ms: 0,
            offsets_retention_ms: u64::MAX,
            min_session_ms: 6_000,
            security: SecuritySettings::default(),
        };
        server.process = Some(Process {
            driver,
            core: Core::new(state, core, now),
            records,
            requests: Requests::default(),
            calls: BTreeMap::new(),
            last_request_id: 0,
            reported: (Vec::new(), None),
            elected: None,
        });
        self.schedule(0, Event::Tick(id, incarnation));
        self.schedule(0, Event::Reconcile(id, incarnation));
        if self.is_compacted && !self.is_in_disaster {
            self.schedule(0, Event::Compact(id, incarnation));
        }
        self.connect_all(id);
    }

    pub(super) fn input_core(&mut self, id: NodeId, input: Input) {
        let now = self.clock(id);
        self.with_driver(id, |_, core, _| core.handle(now, input));
    }

    /// Delivers a client's request.
    pub(super) fn on_request(&mut self, id: NodeId, call: Call, version: i16, request: Request) {
        let entropy = self.rng.u128(..);
        let Some(process) = &mut self.server(id).process else { return };
        process.last_request_id += 1;
        let request_id = RequestId(process.last_request_id);
        process.calls.insert(request_id, call);
        let (client, host) = ("client".into(), IpAddr::V4(Ipv4Addr::LOCALHOST));
        let principal = Principal::Unchecked;
        let incoming = ClientRequest { id: request_id, version, client, host, principal, entropy, request };
        self.input_core(id, Input::Request(Box::new(incoming)));
    }

    /// Returns whether the core received an input.
    fn deliver_answer(&mut self, id: NodeId, request: RequestId, answer: Answer) -> bool {
        let now = self.clock(id);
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
                    let all = process.records.get(&read.partition).into_iter();
                    let mut found = BytesMut::new();
                    for (_, record) in all.flat_map(|log| log.batches.range(read.offset..)) {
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
        if self.is_in_disaster {
            self.on_written(call.number, response);
            return false;
        }
        if let Some(Response::Produce(response)) = &response {
            self.expect_replicas(response);
        }
        self.answer(call, response);
        false
    }

    /// Reports the registered brokers and the leader to the core.
    fn report_brokers(&mut self, id: NodeId) {
        let Some(process) = &self.servers[&id].process else { return };
        let numbers = || self.registered().map(|(number, _)| number);
        let leader = process.driver.leader().map(|leader| i32::from(number(leader)));
        if process.reported.1 != leader || !numbers().eq(process.reported.0.iter().copied()) {
            let (reported, brokers) = (numbers().collect(), numbers().map(broker).collect());
            self.server(id).process.as_mut().expect("it runs").reported = (reported, leader);
            self.input_core(id, Input::Brokers(brokers, leader));
        }
    }
}

impl Cluster for World {
    type Machine = Core;
    type Snapshot = Checkpoint;

    fn network(&mut self) -> &mut Network {
        &mut self.network
    }

    fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }

    fn now(&self) -> u64 {
        self.now
    }

    fn is_traced(&self) -> bool {
        self.trace
    }

    fn later(&mut self, delay: u64, event: ClusterEvent<Core>) {
        self.schedule(delay, Event::Cluster(event));
    }

    fn offered(&mut self) -> &mut BTreeMap<EntryId, Checkpoint> {
        &mut self.snapshots
    }

    fn storage(&mut self, id: NodeId) -> &mut Storage<Core, Checkpoint> {
        &mut self.server(id).storage
    }

    fn incarnation(&self, id: NodeId) -> Option<u64> {
        let server = &self.servers[&id];
        server.process.as_ref().map(|_| server.incarnation)
    }

    fn parts(&mut self, id: NodeId) -> Option<(&mut Driver<Core>, &mut Core)> {
        self.server(id).process.as_mut().map(|process| (&mut process.driver, &mut process.core))
    }

    fn requests(&mut self, id: NodeId) -> Option<&mut Requests> {
        self.server(id).process.as_mut().map(|process| &mut process.requests)
    }

    fn ids(&self) -> Vec<NodeId> {
        self.machines.values().copied().collect()
    }

    fn clock(&self, _: NodeId) -> Now {
        Now {
            monotonic_ms: self.now / 1000,
            wall_ms: i64::try_from(self.now / 1000).expect("runs are short"),
        }
    }

    fn start(&mut self, id: NodeId) {
        if self.is_in_disaster { self.begin_attempt(id) } else { self.open(id) }
    }

    fn can_dial(&self, pair: Pair) -> bool {
        !self.is_in_disaster || self.finds(pair)
    }

    fn receive(&mut self, id: NodeId, from: NodeId, envelope: PeerEnvelope<Change>) {
        if let Some(envelope) = self.admit(id, from, envelope) {
            self.tell_replica(id, replica::Input::Message { from, envelope });
        }
    }

    fn snapshot(&self, id: NodeId) -> Option<Checkpoint> {
        let process = self.servers[&id].process.as_ref()?;
        Some(Checkpoint { state: process.core.state().clone(), records: process.records.clone() })
    }

    fn covered(checkpoint: &Checkpoint) -> EntryId {
        checkpoint.state.applied
    }

    fn restore(&mut self, id: NodeId, checkpoint: Checkpoint) {
        self.summary.snapshots += 1;
        let process = self.server(id).process.as_mut().expect("it runs");
        process.records = checkpoint.records;
        process.core.replace(checkpoint.state);
    }

    fn kill(&mut self, id: NodeId) -> bool {
        self.abandon_attempt(id);
        let ran = self.server(id).process.take().is_some();
        self.summary.crashes += u64::from(ran);
        ran
    }

    fn execute_effects(&mut self, id: NodeId) {
        while self.drive(id) {}
        self.report_brokers(id);
    }

    fn execute(&mut self, id: NodeId, effects: Effects) -> bool {
        let answers = effects.answers.into_iter();
        answers
            .fold(false, |has_input, (request, answer)| self.deliver_answer(id, request, answer) | has_input)
    }

    fn before_apply(&mut self, id: NodeId, entries: &[Arc<Entry<Change>>]) {
        for entry in entries {
            if !self.is_in_disaster {
                self.history.committed(id, entry, self.clock(id).wall_ms);
            }
            if let (Body::Write(Change::Append(parts)), Some(process)) =
                (&*entry.body, &mut self.server(id).process)
            {
                append(&mut process.records, parts);
            }
        }
    }

    fn on_notice(&mut self, id: NodeId, notice: &replica::Notice) {
        let now = self.clock(id);
        if let (replica::Notice::Established { .. }, Some(process)) = (notice, &mut self.server(id).process) {
            let note = process.core.state().groups.get(GROUP).map_or("", Group::note);
            process.elected = Some((now.monotonic_ms * 1000 + 1000, note.to_owned()));
            self.summary.leaders += 1;
            self.expect_acknowledged(id);
        }
    }

    fn on_removed(&mut self, id: NodeId) {
        assert!(!self.history.admitted.contains(&id), "{id} was removed without a request");
        // Its addition was dropped, which a later change makes look like a removal (docs/design/membership.md).
        // The operator follows the advice of the error.
        self.crash(id);
        self.new_broker(number(id));
    }
}

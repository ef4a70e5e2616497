//! The connections of all clients.

use std::collections::BTreeMap;

use quorumkv_broker::wire::{Request, Response};
use quorumkv_protocol::NodeId;

use super::consumers::{Consumer, Query};
use super::members::Member;
use super::producers::Producer;
use super::world::{Event, World};
use crate::cluster::Cluster;

/// How long a client waits for a response before it reconnects.
const ANSWER_TIMEOUT: u64 = 1_500_000;

/// After faults have ended, a client must be served within this time.
const SERVED_WITHIN: u64 = 4_000_000;

/// The role of a client.
pub(super) enum Role {
    Producer(Producer),
    Consumer(Consumer),
    Member(Member),
    /// With the setting that it changes.
    Admin(&'static str),
}

/// A connection to a broker.
pub(super) struct Connection {
    pub(super) broker: NodeId,
    incarnation: u64,
    name: u64,
    /// The arrival time of the last request, which the next cannot overtake.
    arrival: u64,
}

/// The subject of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject {
    /// The creation of the topic.
    Topic,
    /// The record with this sequence number.
    Record(i32),
    Query(Query),
    /// Group membership.
    Group,
    /// A change of a setting to this value.
    Setting(&'static str, u64),
}

/// Identifies a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Call {
    client: usize,
    connection: u64,
    pub(super) number: u64,
}

impl Call {
    /// A request of the [ledger](super::ledger), which has no connection.
    pub(super) const fn of_ledger(number: u64) -> Self {
        Self { client: usize::MAX, connection: 0, number }
    }
}

pub(super) struct Client {
    pub(super) name: usize,
    pub(super) role: Role,
    pub(super) connection: Option<Connection>,
    /// The requests in flight, with their send times.
    pub(super) in_flight: BTreeMap<u64, (Subject, u64)>,
    served: u64,
}

impl Client {
    pub(super) const fn new(name: usize, role: Role) -> Self {
        Self { name, role, connection: None, in_flight: BTreeMap::new(), served: 0 }
    }

    pub(super) fn expect_service(&self, now: u64) {
        assert!(self.served + SERVED_WITHIN > now, "client {} is not served without faults", self.name);
    }

    /// Closes the connection. The outcome of the requests in flight is unknown.
    pub(super) fn disconnect(&mut self) {
        self.connection = None;
        self.in_flight.clear();
        if let Role::Producer(producer) = &mut self.role {
            producer.retry_pending();
        }
    }
}

impl World {
    pub(super) fn client_step(&mut self, name: usize) {
        let (now, next) = (self.now, self.rng.u64(1_000..40_000));
        self.schedule(next, Event::ClientStep(name));
        let client = &self.clients[name];
        let is_over = |connection: &Connection| !self.lives(connection.broker, connection.incarnation);
        let waits_long = client.in_flight.values().any(|(_, since)| since + ANSWER_TIMEOUT < now);
        if waits_long || client.connection.as_ref().is_some_and(is_over) {
            self.clients[name].disconnect();
        }
        match &self.clients[name].role {
            Role::Producer(_) => self.produce(name),
            Role::Consumer(_) => self.consume(name),
            Role::Member(_) => self.step_member(name),
            Role::Admin(setting) => self.administer(name, setting),
        }
    }

    /// The leader, according to a random broker.
    pub(super) fn known_leader(&mut self) -> Option<NodeId> {
        let node = self.any_server();
        let number = self.servers[&node].process.as_ref()?.core.leader()?.id;
        self.machines.get(&u8::try_from(number).ok()?).copied()
    }

    /// Connects a client to this broker, unless it already is. False if the broker is down.
    pub(super) fn connect(&mut self, name: usize, broker: NodeId) -> bool {
        if self.clients[name].connection.as_ref().is_some_and(|connection| connection.broker == broker) {
            return true;
        }
        self.clients[name].disconnect();
        let server = &self.servers[&broker];
        if server.process.is_none() {
            return false;
        }
        self.names += 1;
        let (incarnation, arrival) = (server.incarnation, 0);
        self.clients[name].connection = Some(Connection { broker, incarnation, name: self.names, arrival });
        true
    }

    pub(super) fn send_request(&mut self, name: usize, subject: Subject, version: i16, request: Request) {
        self.names += 1;
        let stalls = if !self.healed && self.rng.u32(0..200) == 0 { self.rng.u64(0..2_000_000) } else { 0 };
        let (now, delay) = (self.now, self.rng.u64(50..2_000) + stalls);
        let number = self.names;
        let client = &mut self.clients[name];
        let Some(connection) = &mut client.connection else { return };
        client.in_flight.insert(number, (subject, now));
        connection.arrival = (now + delay).max(connection.arrival + 1);
        let (broker, incarnation, delay) =
            (connection.broker, connection.incarnation, connection.arrival - now);
        let call = Call { client: name, connection: connection.name, number };
        self.schedule(delay, Event::ToBroker(broker, incarnation, call, version, Box::new(request)));
    }

    /// Whether a request still reaches its broker. A producer's last requests may arrive after it has
    /// disconnected.
    pub(super) fn arrives(&self, call: Call) -> bool {
        let client = &self.clients[call.client];
        let is_there =
            client.connection.as_ref().is_some_and(|connection| connection.name == call.connection);
        is_there || matches!(client.role, Role::Producer(_))
    }

    /// Sends a response; `None` closes the connection.
    pub(super) fn answer(&mut self, call: Call, response: Option<Response>) {
        let delay = self.rng.u64(50..2_000);
        self.schedule(delay, Event::ToClient(call, response.map(Box::new)));
    }

    pub(super) fn on_response(&mut self, call: Call, response: Option<Response>) {
        let client = &mut self.clients[call.client];
        if client.connection.as_ref().is_none_or(|connection| connection.name != call.connection) {
            return;
        }
        let Some(response) = response else { return client.disconnect() };
        let (subject, _) = client.in_flight.remove(&call.number).expect("each request is answered once");
        let is_served = match subject {
            Subject::Topic => true,
            Subject::Record(number) => self.on_produce_response(call.client, number, response),
            Subject::Query(query) => self.on_query_response(call.client, query, response),
            Subject::Group => self.on_group_response(call.client, response),
            Subject::Setting(setting, value) => self.on_alter_response(setting, value, &response),
        };
        if is_served {
            self.clients[call.client].served = self.now;
        }
    }
}

//! Clients that write, read and retry.

use std::collections::BTreeMap;

use quorumkv_sequel::core::request::{Request, Work};
use quorumkv_sequel::core::{Answer, Done, Input, Outcome, Reply, Ticket};
use quorumkv_sequel::sql::Statement;

use super::changes::inspect;
use super::content::COUNTERS;
use super::database::FAULT;
use super::servers::Scope;
use super::world::{Aim, Event, World};

/// How long a client waits before it tries another server.
const ANSWER_TIMEOUT: u64 = 1_500_000;

/// After faults have ended, a client has to be served within this time.
const SERVED_WITHIN: u64 = 1_000_000;

/// A client's request.
#[derive(Clone, Debug)]
pub(super) enum Operation {
    /// A write with this id. A named one is retried until it has a result.
    Write { id: u64, sql: String, name: Option<String> },
    /// A transaction that is held open. Its writes have the ids from this one on.
    Transaction { id: u64, writes: u64, commits: bool },
    /// A linearizable read, which must see everything before this position.
    ReadLatest(u64),
    /// A local read.
    Read,
}

/// A pending client request.
#[derive(Clone, Debug)]
pub(super) struct Call {
    client: usize,
    number: u64,
    pub(super) operation: Operation,
}

pub(super) struct Client {
    server: usize,
    /// The unanswered requests, and since when they wait.
    asked: BTreeMap<u64, (Call, u64)>,
    /// The requests that have to be sent again.
    retries: Vec<Operation>,
    served: u64,
}

impl Client {
    pub(super) const fn new(server: usize) -> Self {
        Self { server, asked: BTreeMap::new(), retries: Vec::new(), served: 0 }
    }

    pub(super) fn expect_service(&self, name: usize, now: u64) {
        let waiting = self.asked.values().next();
        let oldest = waiting.map_or(now, |(_, since)| *since);
        assert!(
            self.served + SERVED_WITHIN > now && oldest + SERVED_WITHIN > now,
            "client {name} is not served by server {} without faults: {waiting:?}",
            self.server
        );
    }
}

impl World {
    pub(super) fn client_step(&mut self, name: usize) {
        let next = self.rng.u64(1_000..200_000);
        self.schedule(next, Event::ClientStep(name));
        let now = self.now;
        let client = &mut self.clients[name];
        if client.asked.values().any(|(_, since)| since + ANSWER_TIMEOUT < now) {
            let asked = std::mem::take(&mut client.asked);
            client.retries.extend(asked.into_values().map(|(call, _)| call.operation).filter(is_named));
            client.server = self.rng.usize(0..self.servers.len());
        }
        if !self.clients[name].asked.is_empty() || self.clients_stopped {
            return;
        }
        if self.rng.u32(0..50) == 0 {
            self.clients[name].server = self.rng.usize(0..self.servers.len());
        }
        for _ in 0..self.rng.u32(1..6) {
            let operation = self.clients[name].retries.pop().unwrap_or_else(|| self.operation());
            self.send_request(name, operation);
        }
    }

    fn operation(&mut self) -> Operation {
        let id = self.name();
        if self.has_turns && self.rng.u32(0..8) == 0 {
            let writes = self.rng.u64(1..4);
            (1..writes).for_each(|_| _ = self.name());
            return Operation::Transaction { id, writes, commits: self.rng.u32(0..5) > 0 };
        }
        let sql = match self.rng.u32(0..12) {
            0 => return Operation::ReadLatest(self.history.seen),
            1..=3 => return Operation::Read,
            4 | 5 => format!("fail {id}"),
            6..=8 => format!("insert {id}"),
            _ => format!("add {id} {} {}", self.rng.usize(0..COUNTERS), self.rng.u32(1..10)),
        };
        let name = (self.rng.u32(0..8) == 0).then(|| format!("n{id}"));
        Operation::Write { id, sql, name }
    }

    fn send_request(&mut self, name: usize, operation: Operation) {
        let (number, delay, now) = (self.name(), self.rng.u64(50..1_000), self.now);
        let call = Call { client: name, number, operation };
        let client = &mut self.clients[name];
        client.asked.insert(number, (call.clone(), now));
        let server = client.server;
        self.schedule(delay, Event::Ask(server, call));
    }

    /// A server gets a request.
    pub(super) fn asked(&mut self, id: usize, call: Call) {
        // Connections for reading break with the one for writing, and others are refused until clients are
        // served again.
        let can_read = self.servers[id].can_be_read() || !matches!(call.operation, Operation::Read);
        let process = self.servers[id].process.as_mut();
        let Some(process) = process.filter(|process| process.core.is_serving() && can_read) else {
            if let Operation::Write { id, name: None, .. } = &call.operation {
                self.history.refused(*id);
            }
            return self.respond(call, false);
        };
        let request = match &call.operation {
            Operation::Read => {
                self.observe(id, self.servers[id].shown);
                return self.respond(call, true);
            }
            Operation::ReadLatest(_) => Request::barrier(),
            Operation::Transaction { id, .. } => {
                Request { work: Work::Turn(id.to_string()), ..Request::default() }
            }
            Operation::Write { sql, name, .. } => {
                let statement = Statement { sql: sql.clone(), ..Statement::default() };
                let work = if self.rng.u32(0..4) < self.older_share {
                    Work::Statements(vec![statement])
                } else {
                    Work::Write { statements: vec![statement], definitions: 0 }
                };
                Request { name: name.clone(), work, ..Request::default() }
            }
        };
        process.asked += 1;
        let ticket = process.asked;
        let may_leave = matches!(request.work, Work::Turn(_) | Work::Write { .. });
        process.calls.insert(ticket, call);
        let is_aimed_at = self.aim == Aim::CrashBeforeTurn && matches!(request.work, Work::Turn(_));
        self.feed_core(id, Input::Order(ticket, request));
        if is_aimed_at && !self.healed && self.rng.u32(0..8) == 0 {
            self.servers[id].database.sync();
            self.crash_database(id);
            (self.servers[id].database.is_up, self.servers[id].full_until) = (true, self.now + 50_000);
        }
        if may_leave && self.rng.u32(0..15) == 0 {
            // The client leaves, at any step.
            let (delay, scope) = (self.rng.u64(0..30_000), Scope::Process(self.servers[id].incarnation));
            self.schedule(delay, Event::Tell(id, scope, Box::new(Input::Withdraw(ticket))));
        }
    }

    /// A client reads this server's database, which must have reached the expected position.
    ///
    /// A read that has waited for its barrier may see less than concurrent reads, if the database has lost
    /// commits meanwhile. That is linearizable.
    fn observe(&mut self, id: usize, expected: u64) {
        let server = &mut self.servers[id];
        let end = server.database.content.end;
        assert!(expected <= end, "server {id} shows position {end}, after a client has seen {expected}");
        server.shown = server.shown.max(end);
        self.history.seen = self.history.seen.max(end);
        self.summary.reads += 1;
    }

    /// Notes what an input tells the core about a write: that it is cancelled in time, or that it is too late.
    pub(super) fn observe_input(&mut self, id: usize, input: &Input) {
        match input {
            Input::Withdraw(ticket) => {
                let call = self.servers[id].process.as_ref().and_then(|process| process.calls.get(ticket));
                if let Some(&Call { operation: Operation::Write { id, name: None, .. }, .. }) = call
                    && !self.history.collected.contains(&id)
                {
                    self.history.refused(id);
                    self.summary.cancelled += 1;
                }
            }
            Input::Ran(Outcome { results, failure: None, .. }) => {
                if let Some(Done::Collected(collected)) = results.last() {
                    self.history.collected.extend(inspect(&collected.request).0);
                }
            }
            _ => {}
        }
    }

    /// The core answers.
    pub(super) fn answer(&mut self, id: usize, ticket: Ticket, answer: &Answer) {
        let process = self.servers[id].process.as_mut().expect("it runs");
        let call = process.calls.remove(&ticket).expect("each request is answered once");
        match (&call.operation, answer) {
            (&Operation::ReadLatest(seen), Answer::Reply(_)) if self.servers[id].can_be_read() => {
                self.observe(id, seen);
            }
            (Operation::Write { id: request, name, .. }, Answer::Reply(reply)) if reply.frames == [FAULT] => {
                name.is_none().then(|| self.history.refused(*request));
            }
            (Operation::Write { id: request, .. }, Answer::Reply(reply)) => {
                self.history.acknowledged(*request, reply);
                let server = &mut self.servers[id];
                server.shown = server.shown.max(server.database.content.end);
                self.summary.acknowledged += 1;
            }
            (Operation::Write { id: request, name: None, .. }, Answer::NotOrdered(_)) => {
                self.history.refused(*request);
            }
            (Operation::Write { id: request, .. }, Answer::ResultLost) => self.history.expect(*request),
            (&Operation::Transaction { id: first, writes, commits }, answer) => match answer {
                Answer::Reply(Reply { failed: false, .. }) | Answer::ResultLost if commits => {
                    (first..first + writes).for_each(|write| self.history.committed_in_turn(write));
                    self.summary.turns += 1;
                }
                Answer::Unknown(_) if commits => {}
                _ => (first..first + writes).for_each(|write| self.history.refused(write)),
            },
            _ => {}
        }
        self.respond(call, matches!(answer, Answer::Reply(_)));
    }

    fn respond(&mut self, call: Call, is_served: bool) {
        let delay = self.rng.u64(50..1_000);
        self.schedule(delay, Event::Told(call, is_served));
    }

    pub(super) fn on_response(&mut self, call: Call, is_served: bool) {
        let (now, other) = (self.now, self.rng.usize(0..self.servers.len()));
        let client = &mut self.clients[call.client];
        if client.asked.remove(&call.number).is_none() {
            return;
        }
        if is_served {
            client.served = now;
            return;
        }
        client.server = other;
        if is_named(&call.operation) {
            client.retries.push(call.operation);
            self.summary.repeated += 1;
        }
    }
}

const fn is_named(operation: &Operation) -> bool {
    matches!(operation, Operation::Write { name: Some(_), .. })
}

//! The servers: executes the outputs of their cores, as `sequeld` does.

use std::collections::BTreeMap;

use quorumkv_sequel::core::ballot::Absentees;
use quorumkv_sequel::core::numbering::{Attempt, Numbering};
use quorumkv_sequel::core::request::Work;
use quorumkv_sequel::core::{Core, Failure, Input, Outcome, Output, Step, Ticket};

use super::clients::Call;
use super::database::{Database, Mishap};
use super::log::{Node, Session, number};
use super::numbering::Append;
use super::turns::Turn;
use super::world::{Event, World};

/// How long a server waits before it connects to ZooKeeper again, at most.
const RECONNECT: u64 = 800_000;

/// One server with its database.
pub(super) struct Server {
    pub(super) database: Database,
    pub(super) process: Option<Process>,
    pub(super) incarnation: u64,
    /// The offset of its clock, which may change while the server runs.
    pub(super) ahead: i64,
    /// Until when its disk is full.
    pub(super) full_until: u64,
    /// Until when its database gives some writes other outcomes.
    pub(super) deviates_until: u64,
    /// The durable position that it has published.
    pub(super) durable: u64,
    /// The highest position that it has published.
    pub(super) reached: u64,
    /// After the last request of which clients have seen the effect here.
    pub(super) shown: u64,
}

/// A running server.
pub(super) struct Process {
    pub(super) core: Core,
    session: Option<Session>,
    pub(super) numbering: Numbering,
    pub(super) absentees: Absentees,
    /// The connection to the database.
    connection: Option<u64>,
    /// Whether the last submitted step commits an executed transaction.
    is_committing: bool,
    pub(super) calls: BTreeMap<Ticket, Call>,
    pub(super) asked: Ticket,
    /// The sessions that wait for the permission to commit.
    pub(super) proposed: BTreeMap<Ticket, Turn>,
    /// Whether the core has yet to learn that the connection is lost.
    misses_loss: bool,
    /// The arrival times of the last create and the last response. A connection preserves their order.
    last_create: u64,
    last_answer: u64,
    /// When the core learns of the session. It receives nothing from it earlier.
    heard: u64,
}

/// The recipient of an input, which is dropped if the recipient is gone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    Process(u64),
    Session(Session),
    Connection(u64),
}

impl Process {
    pub(super) const fn is_connected(&self) -> bool {
        self.session.is_some()
    }
}

impl Server {
    pub(super) fn new(first: u64, ahead: i64) -> Self {
        let (database, process) = (Database::new(first), None);
        Self {
            database,
            process,
            incarnation: 0,
            ahead,
            full_until: 0,
            deviates_until: 0,
            durable: first,
            reached: first,
            shown: first,
        }
    }

    /// Whether clients can read here.
    pub(super) fn can_be_read(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.connection.is_some())
    }

    pub(super) fn has(&self, scope: Scope) -> bool {
        self.process.as_ref().is_some_and(|process| match scope {
            Scope::Process(incarnation) => self.incarnation == incarnation,
            Scope::Session(session) => process.session == Some(session),
            Scope::Connection(connection) => process.connection == Some(connection),
        })
    }
}

impl World {
    pub(super) fn start(&mut self, id: usize) {
        if self.servers[id].process.is_some() {
            return;
        }
        let sender = self.rng.u64(..);
        let server = &mut self.servers[id];
        server.incarnation += 1;
        server.process = Some(Process {
            core: Core::new(sender),
            session: None,
            numbering: Numbering::new(self.log.counter_end),
            absentees: Absentees::default(),
            connection: None,
            is_committing: false,
            calls: BTreeMap::new(),
            asked: 0,
            proposed: BTreeMap::new(),
            misses_loss: false,
            last_create: 0,
            last_answer: 0,
            heard: 0,
        });
        let incarnation = server.incarnation;
        self.note(|| format!("server {id} starts, as sender {sender}"));
        self.schedule(0, Event::Tick(id, incarnation));
        let delay = self.rng.u64(0..50_000);
        self.schedule(delay, Event::Connect(id, incarnation));
    }

    pub(super) fn kill(&mut self, id: usize) {
        let Some(process) = self.servers[id].process.take() else { return };
        self.note(|| format!("server {id} is killed"));
        self.summary.kills += 1;
        let commit_in_flight = self.rng.bool() && process.is_committing;
        self.servers[id].database.disconnect(commit_in_flight);
        self.end_orphan_later(id);
    }

    /// A server reaches ZooKeeper.
    pub(super) fn connect(&mut self, id: usize) {
        let session = Session { server: id, number: self.name() };
        let (now, delay) = (self.now, self.rng.u64(0..10_000));
        let scope = Scope::Process(self.servers[id].incarnation);
        let process = self.servers[id].process.as_mut().expect("it runs");
        process.session = Some(session);
        process.numbering = Numbering::new(self.log.counter_end);
        (process.last_create, process.last_answer, process.heard) = (0, 0, now + delay);
        if std::mem::take(&mut process.misses_loss) {
            self.schedule(delay, Event::Tell(id, scope, Box::new(Input::LogLost)));
        }
        self.schedule(delay, Event::Tell(id, scope, Box::new(Input::LogConnected)));
    }

    /// Delivers an input over a server's ZooKeeper connection.
    pub(super) fn deliver(&mut self, session: Session, delay: u64, input: Input) {
        let now = self.now;
        if let Some(process) = &self.servers[session.server].process {
            let delay = (now + delay).max(process.heard) - now;
            self.schedule(delay, Event::Tell(session.server, Scope::Session(session), Box::new(input)));
        }
    }

    /// Breaks a server's ZooKeeper connection. Its core may learn of that only after a reconnect.
    pub(super) fn cut_off(&mut self, id: usize) {
        let (now, is_late) = (self.now, self.rng.bool());
        let incarnation = self.servers[id].incarnation;
        let Some(process) = &mut self.servers[id].process else { return };
        if process.session.is_some() && process.heard < now {
            process.session = None;
            process.misses_loss = is_late;
            self.summary.cuts += 1;
            if !is_late {
                self.feed_core(id, Input::LogLost);
            }
            let delay = self.rng.u64(1_000..RECONNECT);
            self.schedule(delay, Event::Connect(id, incarnation));
        }
    }

    pub(super) fn crash_database(&mut self, id: usize) {
        if self.servers[id].database.is_up {
            self.servers[id].database.crash(&mut self.rng);
            self.database_is_down(id);
            self.lose_database(id);
        }
    }

    fn database_is_down(&mut self, id: usize) {
        self.note(|| format!("the database of server {id} has crashed"));
        self.summary.crashes += 1;
        let delay = self.rng.u64(1_000..1_500_000);
        self.schedule(delay, Event::DatabaseUp(id));
    }

    /// A server's connection to its database is gone, whatever it was for.
    fn lose_database(&mut self, id: usize) {
        let scope = Scope::Process(self.servers[id].incarnation);
        let Some(process) = &mut self.servers[id].process else { return };
        if process.connection.take().is_some() {
            let failure = Some(Failure::Lost("the connection is closed".to_owned()));
            let input = Input::Ran(Outcome { steps: 0, results: Vec::new(), failure });
            self.schedule(100, Event::Tell(id, scope, Box::new(input)));
        }
    }

    fn end_orphan_later(&mut self, id: usize) {
        let delay = self.rng.u64(0..200_000);
        self.schedule(delay, Event::EndOrphan(id));
    }

    pub(super) fn end_orphan(&mut self, id: usize) {
        let (server, commits) = (&mut self.servers[id], self.rng.bool());
        if let Some(changes) = server.database.end_orphan(commits) {
            self.history.committed(id, &server.database.content, &changes);
            self.note(|| format!("the database of server {id} commits what a connection has left"));
        }
    }

    pub(super) fn feed_core(&mut self, id: usize, input: Input) {
        self.observe_input(id, &input);
        let server = &mut self.servers[id];
        let Some(process) = &mut server.process else { return };
        let now = i64::try_from(self.now).expect("runs are short") + server.ahead;
        let text = if self.is_told { short(&input) } else { String::new() };
        let diverged = process.core.diverged();
        let outputs = process.core.handle(now, input);
        if let Some(position) = process.core.diverged() {
            self.summary.divergences += u64::from(diverged != Some(position));
            assert!(process.core.position() <= position, "server {id} has passed a write that diverges");
        }
        if self.is_told && (!outputs.is_empty() || text != "Tick") {
            let outputs: Vec<String> = outputs.iter().map(short).collect();
            self.note(|| format!("{id}: {text} -> {}", outputs.join("; ")));
        }
        if !outputs.is_empty() {
            self.aim_at_holder(id);
        }
        for output in outputs {
            self.dispatch(id, output);
        }
        let server = &self.servers[id];
        let serves = server.process.as_ref().is_some_and(|process| process.core.is_serving());
        if serves && server.can_be_read() {
            let (shown, end) = (server.shown, server.database.content.end);
            assert!(shown <= end, "server {id} would show position {end}, and has shown {shown}");
        }
    }

    fn dispatch(&mut self, id: usize, output: Output) {
        let now = self.now;
        let delay = self.rng.u64(100..3_000);
        let incarnation = self.servers[id].incarnation;
        let process = self.servers[id].process.as_mut().expect("it runs");
        match output {
            Output::Append { batch, end, data } => {
                // The core retries a request that was sent on a lost connection.
                let Some(session) = process.session else { return };
                process.last_create = process.last_create.max(now + delay);
                let delay = process.last_create - now;
                let attempt = process.numbering.first(end);
                self.schedule(
                    delay,
                    Event::Create(Append { session, incarnation, batch, end, data }, attempt),
                );
            }
            Output::ReadRecord(position) => {
                self.call(id, delay, |session| Event::ReadRecord(session, position));
            }
            Output::CancelRecordReads(position) => {
                let records = self.log.record_watches.range_mut(..position);
                for (_, watches) in records.chain(self.log.decision_watches.range_mut(..position)) {
                    watches.retain(|session| Some(*session) != process.session);
                }
            }
            Output::Propose(proposal) => self.call(id, delay, |session| Event::Propose(session, proposal)),
            Output::Read(number) => {
                let position = self.log.position(number);
                self.call(id, delay, |session| Event::Look(session, position));
            }
            Output::Explain(number) => {
                let position = self.log.position(number);
                self.call(id, delay, |session| Event::Explain(session, position));
            }
            Output::Grant(ticket, grant) => self.granted(id, ticket, grant),
            Output::Commit(ticket) => {
                let turn = process.proposed.remove(&ticket).expect("its session waits");
                // The applier may evict the session first.
                let delay = if !self.healed && self.rng.u32(0..200) == 0 { delay * 3_000 } else { delay };
                self.schedule(delay, Event::CommitTurn(Box::new(turn)));
            }
            Output::ReadDecision(position) => {
                self.call(id, delay, |session| Event::ReadDecision(session, position));
            }
            Output::Decide { position, decision, record } => {
                // A large script takes long to store.
                let delay = if !self.healed && self.rng.u32(0..20) == 0 { delay * 300 } else { delay };
                self.call(id, delay, |session| Event::Decide(session, position, decision, record));
            }
            Output::Inquire { position, sender } => {
                self.call(id, delay, |session| Event::Inquire { session, position, sender });
            }
            Output::Open => self.schedule(delay, Event::Open(id, incarnation)),
            Output::Run(steps) => {
                process.is_committing = steps == [Step::Commit];
                // A lost connection is about to be reported.
                if let Some(connection) = process.connection {
                    self.schedule(delay, Event::Run(id, connection, steps));
                }
            }
            Output::Answer(ticket, answer) => self.answer(id, ticket, &answer),
            Output::Consult(subject) => {
                if let Some(connection) = process.connection {
                    self.schedule(delay, Event::Consult { id, connection, subject, looks: 0 });
                }
            }
            // Steps take no time here, so an interruption always comes too late.
            Output::Serve(_) | Output::Interrupt => {}
            Output::Stop(reason) => panic!("server {id} stops for no reason: {reason}"),
        }
    }

    /// Sends an operation to ZooKeeper, if the server is connected.
    fn call(&mut self, id: usize, delay: u64, operation: impl FnOnce(Session) -> Event) {
        if let Some(session) = self.servers[id].process.as_ref().and_then(|process| process.session) {
            self.schedule(delay, operation(session));
        }
    }

    /// A batch reaches ZooKeeper, maybe after the connection has broken.
    pub(super) fn create(&mut self, append: Append, attempt: Attempt) {
        let Append { session, incarnation, batch, .. } = append;
        let is_current = self.servers[session.server].has(Scope::Session(session));
        if !is_current && self.rng.u32(0..3) > 0 {
            if self.rng.bool() {
                let delay = self.rng.u64(0..RECONNECT);
                self.schedule(delay, Event::Create(append, attempt));
            }
            return;
        }
        let input = if !self.healed && self.rng.u32(0..400) == 0 {
            Input::AppendRefused { batch, reason: "for a test".to_owned() }
        } else {
            let last = self.last_batches.entry((session.server, incarnation)).or_default();
            assert!(batch <= *last + 1, "batch {batch} of server {} is out of order", session.server);
            *last = batch.max(*last);
            let position = self.append(Node::Request(append.data));
            if attempt == Attempt::At(position) {
                self.numbered(session, position);
            }
            Input::Appended { batch, number: number(position) }
        };
        let (now, delay) = (self.now, self.rng.u64(100..5_000));
        if is_current && let Some(process) = &mut self.servers[session.server].process {
            process.last_answer = process.last_answer.max(now + delay);
            let delay = process.last_answer - now;
            self.deliver(session, delay, input);
        }
    }

    /// Creates a znode, and notifies its watchers.
    pub(super) fn append(&mut self, node: Node) -> u64 {
        let (position, watches) = self.log.create(node);
        for session in watches {
            let delay = self.rng.u64(100..3_000);
            self.schedule(delay, Event::Look(session, position));
        }
        position
    }

    pub(super) fn read(&mut self, session: Session, position: u64) {
        if let Some(data) = self.log.read(position, session) {
            let delay = self.rng.u64(100..3_000);
            self.deliver(session, delay, Input::Found { number: number(position), data });
        }
    }

    pub(super) fn explain(&mut self, session: Session, position: u64) {
        match self.log.explain(position) {
            Some(foreign) => {
                self.deliver(session, 500, Input::Explained { number: number(position), foreign });
            }
            None => self.read(session, position),
        }
    }

    pub(super) fn open(&mut self, id: usize) {
        self.feed_core(id, Input::Hold(self.hold));
        let has_older_servers = self.older_share > 0 && self.rng.bool();
        self.feed_core(id, Input::OlderServers(has_older_servers));
        let connection = self.name();
        let server = &mut self.servers[id];
        let input = if server.database.is_up {
            // A connection that the server has given up is closed.
            server.database.disconnect(false);
            server.process.as_mut().expect("it runs").connection = Some(connection);
            Input::Opened(server.database.content.progress.clone())
        } else {
            Input::Unopened("it is down".to_owned())
        };
        self.feed_core(id, input);
    }

    fn mishap(&mut self, id: usize, steps: &[Step]) -> Option<Mishap> {
        let at = self.rng.usize(0..steps.len());
        if self.now < self.servers[id].full_until && !steps.contains(&Step::Rollback) {
            return Some(Mishap::Error(at, "53100"));
        }
        if let Step::Execute { request, moment, .. } = &steps[at]
            && matches!(request.work, Work::Changes(_))
            && moment.position.is_multiple_of(5)
            && self.now < self.servers[id].deviates_until
        {
            return Some(Mishap::Error(at, "23505"));
        }
        match self.rng.u32(0..600) {
            0 | 1 if !self.healed => Some(Mishap::Crash(at)),
            2 | 3 if !self.healed => Some(Mishap::Cut(at)),
            4 | 5 if !self.healed => Some(Mishap::Error(at, "40P01")),
            6 | 7 if !self.healed => Some(Mishap::Unheard),
            8..40 if !self.healed => {
                let Step::Execute { moment, request, .. } = &steps[at] else { return None };
                let is_own = matches!(request.work, Work::Statements(_))
                    && self.another_has_passed(id, moment.position)
                    && !self.ballots.contains_key(&(moment.position, moment.time));
                is_own.then_some(Mishap::Error(at, "42501"))
            }
            _ => None,
        }
    }

    /// A database executes steps.
    pub(super) fn execute(&mut self, id: usize, connection: u64, steps: Vec<Step>) {
        let mishap = self.mishap(id, &steps);
        self.servers[id].database.deviations = self.deviations(id, &steps);
        if let Some(mishap) = mishap {
            self.note(|| format!("{id}: {mishap:?} in {steps:?}"));
        }
        let (server, history, commits) =
            (&mut self.servers[id], &mut self.history, &mut self.summary.commits);
        let outcome = server.database.run(steps, mishap, &mut self.rng, |content, changes| {
            *commits += 1;
            history.committed(id, content, changes);
        });
        let mut scope = Scope::Connection(connection);
        if matches!(outcome.failure, Some(Failure::Lost(_))) {
            scope = Scope::Process(server.incarnation);
            server.process.as_mut().expect("it runs").connection = None;
            if server.database.is_up {
                self.end_orphan_later(id);
            } else {
                self.database_is_down(id);
            }
        }
        let delay = self.rng.u64(100..2_000);
        self.schedule(delay, Event::Tell(id, scope, Box::new(Input::Ran(outcome))));
    }
}

/// Describes an event, without the bytes.
fn short(thing: &impl std::fmt::Debug) -> String {
    let text = format!("{thing:?}");
    match text.split_once("data: [") {
        Some((before, _)) => before.to_owned(),
        None => text,
    }
}

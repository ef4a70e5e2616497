//! Transactions that clients hold open: their sessions, and ZooKeeper's decisions.
//!
//! A session draws from the same sequence as its server's applier. It may pause, and continue to draw or commit after
//! its turn has ended or its server has died.

use quorumkv_sequel::core::outcomes::Record;
use quorumkv_sequel::core::request::Work;
use quorumkv_sequel::core::turn::{Decision, Grant, Holder};
use quorumkv_sequel::core::{Core, Input, Moment, Ticket};

use super::changes::{collect, inspect};
use super::clients::Operation;
use super::content::{Changes, Ran};
use super::log::Session;
use super::servers::Scope;
use super::world::{Aim, Event, World};

/// How long a client may pause in its turn.
const IDLE_LIMIT: u64 = 400_000;

/// A client's session during its turn.
pub(super) struct Turn {
    server: usize,
    incarnation: u64,
    /// The start of the database to which it is connected.
    epoch: u64,
    ticket: Ticket,
    grant: Grant,
    /// The id of its first write. The others follow.
    id: u64,
    remaining: u64,
    commits: bool,
    /// The numbers that its client has seen.
    values: Vec<i64>,
}

impl Turn {
    fn changes(&self) -> Changes {
        let moment =
            Moment { position: self.grant.progress.position - 1, time: self.grant.progress.time, seed: 0 };
        let written = (self.id..).zip(&self.values).filter(|_| self.commits);
        Changes {
            ran: written.map(|(id, &value)| Ran { id, moment, value, failed: false }).collect(),
            ..Changes::default()
        }
    }
}

impl World {
    pub(super) fn granted(&mut self, server: usize, ticket: Ticket, grant: Grant) {
        let (incarnation, epoch) = (self.servers[server].incarnation, self.servers[server].database.epoch);
        let is_restored = self.servers[server].database.is_restored() || !self.servers[server].can_be_read();
        assert!(is_restored, "server {server} grants a turn while its sequence is not the committed one");
        let process = self.servers[server].process.as_mut().expect("it runs");
        let Some(&Operation::Transaction { id, writes, commits }) =
            process.calls.get(&ticket).map(|call| &call.operation)
        else {
            panic!("server {server} grants a turn that nobody waits for");
        };
        assert!(self.history.granted.insert(id), "transaction {id} is granted two turns");
        let turn = Turn {
            server,
            incarnation,
            epoch,
            ticket,
            grant,
            id,
            remaining: writes,
            commits,
            values: Vec::new(),
        };
        self.pause(turn);
    }

    fn pause(&mut self, turn: Turn) {
        let delay = match self.rng.u32(0..40) {
            0 if !self.healed => {
                // The front end gives up, and the statement reaches the database anyway.
                let withdrawal = Box::new(Input::Withdraw(turn.ticket));
                self.schedule(
                    IDLE_LIMIT,
                    Event::Tell(turn.server, Scope::Process(turn.incarnation), withdrawal),
                );
                IDLE_LIMIT + self.rng.u64(0..20_000)
            }
            1..4 if !self.healed => self.rng.u64(0..IDLE_LIMIT),
            _ => self.rng.u64(100..2_000),
        };
        self.schedule(delay, Event::Turn(Box::new(turn)));
    }

    /// Whether a session is still connected, and may write.
    fn holds(&mut self, turn: &Turn) -> bool {
        let database = &mut self.servers[turn.server].database;
        database.epoch == turn.epoch && database.fence(turn.id, turn.grant.fence, turn.values.is_empty())
    }

    fn tell(&mut self, turn: &Turn, input: Input) {
        let delay = self.rng.u64(50..1_000);
        self.schedule(delay, Event::Tell(turn.server, Scope::Process(turn.incarnation), Box::new(input)));
        self.aim_at_holder(turn.server);
    }

    /// A session executes its next statement.
    pub(super) fn turn_step(&mut self, mut turn: Turn) {
        let server = &self.servers[turn.server];
        let is_left = turn.values.is_empty() && !server.has(Scope::Process(turn.incarnation));
        let has_restarted = server.process.as_ref().is_some_and(|process| process.core.durable() > 0);
        if self.aim == Aim::Stragglers && is_left && !has_restarted {
            return self.schedule(500, Event::Turn(Box::new(turn)));
        }
        if !self.holds(&turn) {
            return self.tell(&turn, Input::Withdraw(turn.ticket));
        }
        let server = &mut self.servers[turn.server];
        if turn.remaining > 0 {
            let number = server.database.draw();
            self.history.drawn.insert(turn.grant.progress.position - 1, number);
            turn.values.push(number);
            turn.remaining -= 1;
            return self.pause(turn);
        }
        // A session of SQLite leaves its commit to the applier.
        let is_open = turn.commits && self.rng.u32(0..4) > 0;
        if !is_open {
            server.database.end_session();
        }
        let (changes, last) = (turn.changes(), *turn.values.last().expect("it has written"));
        self.history.shown.extend(changes.ran.iter().map(|ran| (ran.id, ran.value)));
        let changes = Box::new(collect(&changes, &[], last, turn.grant.for_older_servers));
        self.tell(&turn, Input::Fill { ticket: turn.ticket, changes, is_open });
        let server = &mut self.servers[turn.server];
        if let Some(process) =
            server.process.as_mut().filter(|_| is_open && server.incarnation == turn.incarnation)
        {
            process.proposed.insert(turn.ticket, turn);
        }
    }

    /// The commit of a session reaches its database.
    pub(super) fn commit_turn(&mut self, turn: &Turn) {
        if !self.holds(turn) {
            return self.tell(turn, Input::Withdraw(turn.ticket));
        }
        let database = &mut self.servers[turn.server].database;
        let changes = database.commit_session(turn.changes(), turn.grant.progress.clone());
        self.history.committed(turn.server, &database.content, &changes);
        let is_heard = self.healed || self.rng.u32(0..50) > 0;
        self.tell(turn, if is_heard { Input::Committed(turn.ticket) } else { Input::Withdraw(turn.ticket) });
    }

    /// Sometimes kills a server before or just after the next step of its turn.
    pub(super) fn aim_at_holder(&mut self, id: usize) {
        let server = &self.servers[id];
        let holds = |core: &Core| core.open_turn().is_some_and(|turn| turn.sender == core.sender());
        if server.process.as_ref().is_some_and(|process| holds(&process.core)) && self.rng.u32(0..400) == 0 {
            let (delay, incarnation) = (self.rng.u64(0..3_000), server.incarnation);
            self.schedule(delay, Event::KillHolder(id, incarnation));
        }
    }

    /// A server gets the decision of a turn, or a watch for it.
    pub(super) fn read_decision(&mut self, session: Session, position: u64) {
        match self.log.decisions.get(&position) {
            Some(decision) => {
                let (input, delay) = (Input::Decided(position, decision.clone()), self.rng.u64(100..3_000));
                self.deliver(session, delay, input);
            }
            None => self.log.decision_watches.entry(position).or_default().push(session),
        }
    }

    /// A proposed decision reaches ZooKeeper, maybe after the connection has broken.
    pub(super) fn decide(
        &mut self,
        session: Session,
        position: u64,
        decision: Decision,
        record: Option<Record>,
    ) {
        let is_lost = !self.servers[session.server].has(Scope::Session(session)) && self.rng.bool();
        if is_lost || position < self.log.trimmed {
            return;
        }
        if !self.healed && self.rng.u32(0..200) == 0 {
            return self.deliver(session, 500, Input::DecisionRefused(position));
        }
        if !self.log.decisions.contains_key(&position) {
            self.note(|| format!("the turn at {position} ends with {decision:?}"));
            let request = if let Decision::Commit(request) = &decision { Some(request) } else { None };
            let is_for_older_servers = request.is_some_and(|request| matches!(request.work, Work::Script(_)));
            assert_eq!(record.is_some(), is_for_older_servers, "only 0.3.0 needs a record");
            if let Some((request, drawn)) = request.zip(self.history.drawn.get(&position)) {
                assert!(inspect(request).1 >= *drawn, "the number {drawn} will be given again");
            }
            self.summary.aborted_turns += u64::from(decision == Decision::Abort);
            self.log.decisions.insert(position, decision);
            record.into_iter().for_each(|record| self.store_record(position, record));
            for waiting in self.log.decision_watches.remove(&position).unwrap_or_default() {
                let delay = self.rng.u64(100..3_000);
                self.schedule(delay, Event::ReadDecision(waiting, position));
            }
        }
        self.read_decision(session, position);
    }

    /// A server looks up the holder of a turn. A server without a connection may have lost its session.
    pub(super) fn inquire(&mut self, session: Session, position: u64, sender: u64) {
        let mut processes = self.servers.iter().filter_map(|server| server.process.as_ref());
        let holder = match processes.find(|process| process.core.sender() == sender) {
            None => Holder::Gone,
            Some(process) if !process.is_connected() && self.rng.bool() => Holder::Gone,
            // The published state is stale.
            Some(_) if !self.healed && self.rng.u32(0..4) == 0 => Holder::Gone,
            Some(process) if process.core.position() > position => Holder::Active,
            Some(process) if process.core.open_turn().is_some_and(|turn| turn.position == position) => {
                Holder::Active
            }
            Some(_) => Holder::Behind,
        };
        let delay = self.rng.u64(100..3_000);
        self.deliver(session, delay, Input::Inquired(position, holder));
    }
}

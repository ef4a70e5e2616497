//! Transactions that clients hold open: their sessions, and ZooKeeper's decisions.
//!
//! A session draws from the same sequence as its server's applier. It may pause, see a result that nobody
//! reproduces, and continue to draw after its turn has ended or its server has died.

use bytes::BytesMut;
use quorumkv_sequel::core::outcomes::Record;
use quorumkv_sequel::core::request::{Request, Work};
use quorumkv_sequel::core::turn::{Decision, Digest, Grant, Holder, Script, TurnScript};
use quorumkv_sequel::core::{Input, Ticket};
use quorumkv_sequel::sql::Statement;
use quorumkv_sequel::wire::{Frame, command_complete};

use super::clients::Operation;
use super::database::tag;
use super::log::Session;
use super::servers::Scope;
use super::world::{Event, World};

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

impl World {
    pub(super) fn granted(&mut self, server: usize, ticket: Ticket, grant: Grant) {
        let (incarnation, epoch) = (self.servers[server].incarnation, self.servers[server].database.epoch);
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

    /// A session executes its next statement.
    pub(super) fn turn_step(&mut self, mut turn: Turn) {
        let scope = Scope::Process(turn.incarnation);
        let database = &mut self.servers[turn.server].database;
        let holds =
            database.epoch == turn.epoch && database.fence(turn.id, turn.grant.fence, turn.values.is_empty());
        let input = if !holds {
            Input::Withdraw(turn.ticket)
        } else if turn.remaining > 0 {
            turn.values.push(database.draw());
            turn.remaining -= 1;
            return self.pause(turn);
        } else {
            database.end_session();
            Input::Fill(turn.ticket, self.fill(&mut turn))
        };
        let delay = self.rng.u64(50..1_000);
        self.schedule(delay, Event::Tell(turn.server, scope, Box::new(input)));
    }

    fn fill(&mut self, turn: &mut Turn) -> TurnScript {
        let statement = |sql| Statement { sql, ..Statement::default() };
        let (mut statements, mut results) = (Vec::new(), Vec::new());
        if turn.commits {
            if !self.healed && self.rng.u32(0..30) == 0 {
                self.history.nondeterministic.insert(turn.id);
                turn.values[0] += 1_000_000;
            }
            for (id, value) in (turn.id..).zip(&turn.values) {
                let (mut digest, mut out) = (Digest::new(false), BytesMut::new());
                command_complete(&mut out, &tag(id, true, *value));
                let complete = Frame::take(&mut out).expect("a frame").expect("all of it");
                digest.add(complete.tag(), complete.body());
                statements.push(statement(format!("insert {id}")));
                results.push(Some(digest));
                self.history.shown.insert(id, *value);
            }
        } else {
            // Its numbers are not given again.
            let last = turn.values.last().expect("it has written");
            statements.push(statement(format!("set {} {last}", self.name())));
            results.push(None);
        }
        let request =
            Request { work: Work::Script(Script { statements, ..Script::default() }), ..Request::default() };
        TurnScript { request, results, sequences: vec![1] }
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
            assert_eq!(
                record.is_some(),
                decision != Decision::Abort,
                "only a commit has an outcome, and each has"
            );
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

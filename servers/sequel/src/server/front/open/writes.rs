//! The writes of an open transaction. The session executes exactly the statements that it records.

use bytes::{Bytes, BytesMut};

use super::clock::{pin_copy, prepare_copy};
use super::exchange::{Exchange, Role, Value};
use super::reads::held_cursor;
use super::unit::Execution;
use super::{Block, Stage, Steps};
use crate::core::Answer;
use crate::core::turn::{Context, Digest, Grant, MAX_SCRIPT};
use crate::server::front::session::{Session, State};
use crate::server::front::settings::sent_value;
use crate::server::front::statements::Bound;
use crate::server::front::turns::Command;
use crate::sql::{
    Counters, Dialect, FIRST_USER_OID, SideEffects, Statement, Tokens, begins_with, check_boundaries,
    check_escaped_quotes,
};
use crate::storage::postgres::seed_text;
use crate::wire::Message;

/// The turn of a session.
#[derive(Debug)]
pub(super) struct HeldTurn {
    pub(super) grant: Grant,
    /// The number of seeds that were derived from the grant's.
    seeds: u64,
    /// Whether the last statement was a write, so that the next one needs no new context.
    pub(super) is_writing: bool,
    /// Whether a write was sent to the database.
    pub(super) has_written: bool,
    /// Whether the database has accepted the fence.
    is_fenced: bool,
    /// What SQLite's counters can refer to.
    counters: Counters,
    /// Whether the settings may differ from those of the journal's last context.
    has_new_settings: bool,
    /// Whether sequences may have advanced in writes that the journal lacks.
    pub(super) has_lost_draws: bool,
    /// Whether the catalog may be outdated, because the transaction has changed definitions, or functions.
    has_redefined: bool,
    has_new_functions: bool,
    pub(super) effects: SideEffects,
}

impl HeldTurn {
    /// Handles a rollback to a savepoint.
    pub(super) fn on_rollback(&mut self) {
        self.counters = Counters::default();
        (self.is_writing, self.has_new_settings, self.has_lost_draws) = (false, true, self.has_written);
    }
}

/// A write in its deterministic form.
#[derive(Debug)]
pub(super) struct CheckedWrite {
    pub(super) statement: Statement,
    pub(super) effects: SideEffects,
    /// Whether its columns may have changed since they were described to the client.
    pub(super) is_stale: bool,
}

/// A write in flight.
#[derive(Debug)]
pub(super) struct PendingWrite {
    statement: Statement,
    effects: SideEffects,
    context: Option<Context>,
    /// The data so far, if it is a `COPY`.
    pub(super) input: Option<BytesMut>,
    /// Whether the database waits for more of that, and whether it has got the `Sync` that follows.
    pub(super) is_copying: bool,
    pub(super) is_synced: bool,
    pub(super) is_too_large: bool,
}

pub(super) fn too_large() -> Message {
    Message::error("54000", format!("the writes of this transaction exceed {} MiB", MAX_SCRIPT >> 20)).hint(
        "Split them into several transactions. A large database can also be the starting point of a new log.",
    )
}

/// The statement that advances sequences to these states.
pub(super) fn set_sequences(states: String) -> Statement {
    let sql = "SELECT sequel.set_sequences($1)".to_owned();
    Statement { sql, values: vec![Some(states.into_bytes())], ..Statement::default() }
}

impl Session {
    pub(super) fn has_new_functions(&self) -> bool {
        self.open.turn.as_ref().is_some_and(|turn| turn.has_new_functions)
    }

    pub(super) fn request_turn(&mut self, steps: &mut Steps) {
        if self.open.has_held_cursor {
            return self.refuse(steps, &held_cursor());
        }
        (self.takes_turn_early, self.locks.has_new_turn) = (false, true);
        self.turn_command = Some(Command::Take);
        steps.stage = Some(Stage::Turn);
    }

    /// Whether the session waits for its turn, and for nothing else.
    pub(in crate::server::front) fn awaits_turn(&self) -> bool {
        matches!(&self.state, State::Stepping(steps) if matches!(steps.stage, Some(Stage::Turn)))
    }

    /// Whether a write waits for [`Self::on_catalog`].
    pub(in crate::server::front) fn write_awaits_catalog(&self) -> bool {
        matches!(&self.state, State::Stepping(steps) if matches!(steps.stage, Some(Stage::Catalog)))
    }

    /// Ends the wait of the first unit, and continues.
    pub(super) fn resume_steps(&mut self, handle: impl FnOnce(&mut Self, &mut Steps, Option<Stage>)) {
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Stepping(mut steps) => {
                let stage = steps.stage.take();
                handle(self, &mut steps, stage);
                self.drive(steps);
            }
            other => self.state = other,
        }
    }

    /// Continues a write that has waited for the catalog.
    pub(in crate::server::front) fn on_write_catalog(&mut self) {
        self.resume_steps(|_, _, _| {});
    }

    pub(in crate::server::front) fn on_grant(&mut self, grant: Grant) {
        self.open.turn = Some(HeldTurn {
            grant,
            seeds: 0,
            is_writing: false,
            has_written: false,
            is_fenced: false,
            counters: Counters::default(),
            has_new_settings: true,
            has_lost_draws: false,
            has_redefined: false,
            has_new_functions: false,
            effects: SideEffects::default(),
        });
        self.keep_earlier_reads();
        // Nobody else changes definitions during the turn, and this session's locks could block a later reload.
        self.resume_steps(|session, steps, _| {
            steps.stage = session.catalog.is_some().then_some(Stage::Catalog);
        });
    }

    /// Fails the statement that has waited for a turn.
    pub(in crate::server::front) fn on_no_turn(&mut self, answer: Answer) {
        let error: Bytes = match answer {
            Answer::Reply(reply) => reply.frames.concat().into(),
            Answer::NotOrdered(reason) | Answer::Unknown(reason) => {
                Message::error("57P03", format!("the transaction has not got its turn to write: {reason}"))
                    .bytes()
            }
            Answer::ResultLost => Message::error("57P03", "the database has restarted").bytes(),
        };
        self.resume_steps(|session, steps, _| {
            session.fail_block();
            session.fail_steps(steps, &error);
        });
    }

    /// Asks the database whether an earlier write waits for this session, which waits for its turn.
    pub(in crate::server::front) fn check_deadlock(&mut self) {
        if (self.open.has_read || self.locks.holds_any) && self.dialect == Dialect::Postgres {
            self.resume_steps(|session, steps, _| {
                let mut exchange = session.exchange();
                exchange.own("SELECT sequel.check_deadlock()");
                session.send(steps, exchange, Stage::Probe);
            });
        }
    }

    /// Queries the settings that the next context needs, unless they are known. Returns whether it has.
    pub(super) fn query_settings(&mut self, steps: &mut Steps) -> bool {
        if self.settings.non_default.is_some() || self.dialect == Dialect::Sqlite {
            return false;
        }
        let mut exchange = self.exchange();
        self.pause(&mut exchange);
        exchange.query(&self.settings.settings_query(false), &[], Role::Value(Value::Settings));
        self.open.turn.iter_mut().for_each(|turn| turn.has_new_settings = true);
        self.send(steps, exchange, Stage::Preparation);
        true
    }

    pub(super) fn write(&mut self, steps: &mut Steps, execution: &Execution) {
        let bound = &execution.bound;
        if !self.open.has_turn() {
            return self.request_turn(steps);
        }
        let catalog = self.catalog.clone().unwrap_or_default();
        if self.dialect == Dialect::Postgres {
            self.learn_settings(std::slice::from_ref(bound), &catalog);
        }
        if self.query_settings(steps) {
            return;
        }
        let is_stale = steps.units[0].messages.iter().all(|(message, _)| message.tag() != b'P')
            && self.catalog.is_some()
            && self.statements.stale(&bound.statement, &catalog).is_some();
        let (statement, effects) = match self.check_write(bound) {
            Ok(checked) => checked,
            Err(error) => return self.refuse(steps, &error),
        };
        let write = CheckedWrite { statement, effects, is_stale };
        match self.dialect {
            Dialect::Postgres => self.pin_times(steps, write),
            Dialect::Sqlite => self.send_write(steps, write),
        }
    }

    /// Executes the first unit as this write.
    pub(super) fn send_write(&mut self, steps: &mut Steps, write: CheckedWrite) {
        let Some(Execution { bound, notices, .. }) = &steps.units[0].execution else { return };
        let CheckedWrite { statement, effects, is_stale } = write;
        let mut exchange = self.exchange();
        self.prepare_to_yield(&mut exchange, bound.statement.copies_in);
        let context = self.resume(&mut exchange);
        exchange.known_notices = *notices;
        if is_stale {
            exchange.revalidate(&bound.statement.name);
        }
        exchange.digest = Some(Digest::new(true));
        exchange.holds_tag = true;
        let input = bound.statement.copies_in.then(BytesMut::new);
        if input.is_some() {
            prepare_copy(&mut exchange, &statement.sql);
        }
        self.watch(&mut exchange, self.reach(bound), Some(bound), false);
        exchange.substitute(&steps.units[0], &statement);
        if input.is_none() {
            exchange.unwatch();
            self.check_locks(&mut exchange);
        }
        let write = PendingWrite {
            statement,
            effects,
            context,
            input,
            is_copying: false,
            is_synced: false,
            is_too_large: false,
        };
        self.send(steps, exchange, Stage::Write(Box::new(write)));
    }

    /// The deterministic form of a write, and its side effects.
    fn check_write(&mut self, bound: &Bound) -> Result<(Statement, SideEffects), Message> {
        let catalog = self.catalog.clone().unwrap_or_default();
        let (mut statement, effects) = self.check_statement(bound, &catalog)?;
        if self.open.journal.size() + statement.size() > MAX_SCRIPT {
            return Err(too_large());
        }
        if self.dialect == Dialect::Sqlite {
            let tokens = bound.statement.tokens();
            self.open.turn.iter_mut().try_for_each(|turn| turn.counters.check(&tokens))?;
            return Ok((statement, effects));
        }
        self.check_reach(&self.reach(bound))?;
        let tokens = Tokens::of(&statement.sql);
        if (0..tokens.len())
            .any(|at| tokens.is(at, "current") && tokens.follows(at, &["where"]) && tokens.is(at + 1, "of"))
        {
            let error = Message::error(
                "0A000",
                "WHERE CURRENT OF is not supported, because only one server has the cursor",
            );
            return Err(error.hint("Identify the row by its key."));
        }
        // A type that this transaction has created gets another OID at the commit, so the database infers it.
        statement.types.iter_mut().filter(|oid| **oid >= FIRST_USER_OID).for_each(|oid| *oid = 0);
        let settings = self.settings.non_default.as_deref().unwrap_or_default();
        if sent_value(settings, "standard_conforming_strings") == "off" {
            check_escaped_quotes(&statement.sql)?;
        }
        let mut checked = effects.clone();
        if self.open.turn.as_ref().is_some_and(|turn| turn.has_redefined) {
            // The names may be those of new tables. The checks at the commit cover them.
            checked.targets.clear();
        }
        check_boundaries(
            &checked,
            std::slice::from_ref(&statement),
            &catalog,
            &sent_value(settings, "search_path"),
        )?;
        Ok((statement, effects))
    }

    /// Prepares the session for a write, unless it has just executed one. Returns the context for the journal.
    pub(super) fn resume(&mut self, exchange: &mut Exchange) -> Option<Context> {
        let turn = self.open.turn.as_mut().filter(|turn| !turn.is_writing)?;
        (turn.is_writing, turn.has_written, turn.seeds) = (true, true, turn.seeds + 1);
        let seed = turn.grant.seed.wrapping_add(turn.seeds.wrapping_mul(0xd134_2543_de82_ef95));
        let name = self.settings.request.as_deref().filter(|_| !turn.is_fenced);
        let (fence, time) = (turn.grant.fence.to_string(), Role::Value(Value::Time));
        if self.dialect == Dialect::Sqlite {
            let name = name.map(|name| format!(" '{}'", name.replace('\'', "''"))).unwrap_or_default();
            exchange.query(&format!("SEQUEL RESUME '{fence}' '{seed}'{name}"), &[], time);
            return Some(self.sqlite.context(seed));
        }
        let is_first = if turn.is_fenced { "f" } else { "t" };
        let values = [Some(fence.as_str()), Some(&seed_text(seed)), Some(is_first), name];
        exchange.query("SELECT sequel.resume($1, $2, $3, $4)", &values, time);
        if turn.has_lost_draws {
            exchange.query(
                "SELECT sequel.set_sequences(sequel.drawn(false))",
                &[],
                Role::Value(Value::Sequences),
            );
        }
        Some(Context { seed, settings: self.settings.non_default.clone().filter(|_| turn.has_new_settings) })
    }

    /// Records what [`Self::resume`] has done.
    pub(super) fn on_resumed(&mut self, context: Option<Context>, exchange: &Exchange) {
        let (Some(turn), Some(context)) = (&mut self.open.turn, context) else { return };
        (turn.is_fenced, turn.has_new_settings, turn.has_lost_draws) = (true, false, false);
        let journal = &mut self.open.journal;
        journal.script.time =
            exchange.texts(Value::Time).find_map(|time| time.parse().ok()).unwrap_or_default();
        journal.enter(context);
        exchange.texts(Value::Sequences).for_each(|states| journal.push(set_sequences(states), None, None));
    }

    /// Undoes [`Self::resume`] before a statement that is no write.
    pub(super) fn pause(&mut self, exchange: &mut Exchange) {
        let was_writing = self.open.turn.as_mut().is_some_and(|turn| std::mem::take(&mut turn.is_writing));
        if was_writing {
            exchange.own(if self.dialect == Dialect::Sqlite {
                "SEQUEL PAUSE"
            } else {
                "SELECT sequel.pause()"
            });
        }
    }

    pub(super) fn on_written(&mut self, steps: &mut Steps, write: PendingWrite, exchange: Exchange) {
        let PendingWrite { statement, effects, context, input, .. } = write;
        let input = match input.map(|data| pin_copy(&exchange, &statement.sql, data)).transpose() {
            Ok(Some(data)) if self.open.journal.size() + data.len() > MAX_SCRIPT => {
                return self.refuse(steps, &too_large());
            }
            Ok(input) => input,
            Err(error) => return self.refuse(steps, &error),
        };
        steps.units.pop_front();
        self.on_resumed(context, &exchange);
        self.journal_locks();
        if self.open.block == Block::Implicit && steps.units.is_empty() {
            steps.tag = exchange.tag;
        } else if let Some(tag) = exchange.tag {
            self.to_client.extend_from_slice(tag.bytes());
        }
        self.catalog.iter().for_each(|catalog| catalog.define(&statement.sql, &mut self.open.definitions));
        if let Some(turn) = &mut self.open.turn {
            turn.effects.add(&effects);
            turn.has_redefined |= statement.redefines();
            turn.has_new_functions |= begins_with(&statement.sql, &["create", "do"])
                && statement.sql.to_ascii_lowercase().contains("function");
        }
        // In SQLite, a description chooses the types of the rows that the commit compares.
        let describe = statement.describe && self.dialect == Dialect::Sqlite;
        let statement = Statement { describe, ..statement };
        self.open.journal.push(statement, input, exchange.digest);
    }
}

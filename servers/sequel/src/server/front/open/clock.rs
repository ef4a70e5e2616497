//! Replaces the clock words of a write (`sql::ClockWord`) by the time of its transaction.
//!
//! Only the database knows which values are times. So the write is tried with misspelt words, within a savepoint:
//! a word is a time if its misspelling is an invalid one. A trial that fails for several words is bisected.

use bytes::{Bytes, BytesMut};

use super::exchange::{Exchange, Role, Value};
use super::writes::CheckedWrite;
use super::{Stage, Steps};
use crate::core::turn::Context;
use crate::server::front::session::Session;
use crate::sql::{ClockWord, CopyFormat, Statement, Tokens, begins_with};
use crate::wire::{Frame, Message, error_field};

/// The number of trials for one write that only bind it, and of those that execute it.
const MAX_BINDINGS: usize = 2_000;
const MAX_EXECUTIONS: usize = 64;

/// The SQLSTATE for an invalid time.
const INVALID_TIME: &str = "22007";

/// The search for the times among the clock words of a write.
#[derive(Debug)]
pub(super) struct Trials {
    write: CheckedWrite,
    /// Each with whether it is known to be a time.
    words: Vec<(ClockWord, bool)>,
    /// The sets of words to try, and the one in flight.
    waiting: Vec<Vec<usize>>,
    current: Vec<usize>,
    /// Whether trials execute the write, which finds the conversions that its functions and triggers make.
    executes: bool,
    left: usize,
    context: Option<Context>,
    clock: Vec<String>,
    /// The states of sequences before the trials.
    sequences: Option<String>,
}

fn refusal(message: &str) -> Message {
    Message::error("0A000", message).hint("Write now() or CURRENT_DATE, or send the time itself.")
}

impl Trials {
    /// The write with its known times, and with the current words misspelt.
    fn statement(&self) -> Statement {
        let mut statement = self.write.statement.clone();
        for (at, (word, is_time)) in self.words.iter().enumerate().rev() {
            if *is_time {
                word.replace(&mut statement, word.meaning(&self.clock));
            } else if self.current.binary_search(&at).is_ok() {
                word.replace(&mut statement, word.misspelling());
            }
        }
        statement
    }

    /// Handles the error of the current trial.
    fn on_failure(&mut self, error: &Frame) -> Result<(), Message> {
        let field = |field| error_field(error.body(), field);
        let is_time = field(b'C') == Some(INVALID_TIME);
        let [word] = self.current[..] else {
            // Any other error in an execution may come from a constraint on the text, for each of many rows.
            if is_time || !self.executes || self.current.len() * 2 < self.left {
                let second = self.current.split_off(self.current.len() / 2);
                self.waiting.extend([second, std::mem::take(&mut self.current)]);
            }
            return Ok(());
        };
        let misspelling = self.words[word].0.misspelling();
        if !is_time || !field(b'M').is_some_and(|message| message.contains(misspelling)) {
            return Ok(());
        }
        // A value that is converted during the execution may also be stored as a text.
        let sql = &self.write.statement.sql;
        let is_literal = begins_with(sql, &["do"]) && field(b'p').is_some()
            || begins_with(sql, &["alter", "create"]) && !Tokens::of(sql).have(&["select"]);
        if self.executes && !is_literal {
            return Err(refusal(
                "this write converts a text such as 'now' to a time, by the clock of each server",
            ));
        }
        self.words[word].1 = true;
        Ok(())
    }

    /// Selects the next words to try; none if the search has ended.
    fn advance(&mut self) -> Result<(), Message> {
        // An execution would change the sequence to which `lastval()` refers.
        if self.waiting.is_empty()
            && !self.executes
            && !self.write.statement.sql.to_ascii_lowercase().contains("lastval")
        {
            self.waiting.push((0..self.words.len()).filter(|&at| !self.words[at].1).collect());
            (self.executes, self.left) = (true, MAX_EXECUTIONS);
        }
        self.current = self.waiting.pop().unwrap_or_default();
        self.left = self
            .left
            .checked_sub(1)
            .ok_or_else(|| refusal("this write has too many values such as 'now'"))?;
        Ok(())
    }
}

impl Session {
    /// Sends a write of PostgreSQL, once it has no clock word that is a time.
    pub(super) fn pin_times(&mut self, steps: &mut Steps, write: CheckedWrite) {
        let words = ClockWord::all(&write.statement);
        let is_copy = begins_with(&write.statement.sql, &["copy"]);
        if words.is_empty() || is_copy && !Tokens::of(&write.statement.sql).have(&["where"]) {
            return self.send_write(steps, write);
        }
        if is_copy {
            return self
                .refuse(steps, &refusal("the condition of a COPY cannot have a literal such as 'now'"));
        }
        // The trials take the fence, so the write cannot give its turn back.
        self.locks.has_new_turn = false;
        let mut exchange = self.exchange();
        let context = self.resume(&mut exchange);
        exchange.query("SELECT sequel.clock_words()", &[], Role::Value(Value::Clock));
        exchange.query("SELECT sequel.drawn(false)", &[], Role::Value(Value::Drawn));
        exchange.own("SAVEPOINT sequel_trial");
        let trials = Trials {
            write,
            waiting: vec![(0..words.len()).collect()],
            words: words.into_iter().map(|word| (word, false)).collect(),
            current: Vec::new(),
            executes: false,
            left: MAX_BINDINGS,
            context,
            clock: Vec::new(),
            sequences: None,
        };
        self.send(steps, exchange, Stage::Trial(Box::new(trials)));
    }

    /// Handles the end of a trial, or of the preparation for the first.
    pub(super) fn on_trial(&mut self, steps: &mut Steps, mut trials: Box<Trials>, ended: &Exchange) {
        let has_executed = trials.executes;
        let judged = match &ended.error {
            Some((error, Some(Value::Trial))) if error_field(error.body(), b'C') != Some("57014") => {
                trials.on_failure(error)
            }
            Some((error, _)) => return self.fail_steps(steps, error.bytes()),
            None => Ok(()),
        };
        if let Err(refusal) = judged.and_then(|()| trials.advance()) {
            return self.refuse(steps, &refusal);
        }
        self.on_resumed(trials.context.take(), ended);
        trials.clock.extend(ended.texts(Value::Clock));
        trials.sequences = trials.sequences.take().or_else(|| ended.texts(Value::Drawn).next());
        let mut exchange = self.exchange();
        exchange.own("ROLLBACK TO sequel_trial");
        if has_executed {
            self.undo_locks(&mut exchange);
            exchange.query("SELECT sequel.undraw($1)", &[trials.sequences.as_deref()], Role::Own);
            self.open.turn.iter_mut().for_each(|turn| turn.has_lost_draws = true);
        }
        let statement = trials.statement();
        if trials.current.is_empty() {
            exchange.own("RELEASE sequel_trial");
            // The write gets a new seed, since the trials have drawn random values.
            self.pause(&mut exchange);
            return self.send(
                steps,
                exchange,
                Stage::Tried(Box::new(CheckedWrite { statement, ..trials.write })),
            );
        }
        self.locks.calls.clear();
        exchange.trial(&statement, trials.executes);
        self.send(steps, exchange, Stage::Trial(trials));
    }
}

/// Asks for what [`pin_copy`] needs, before a `COPY … FROM STDIN`.
pub(super) fn prepare_copy(exchange: &mut Exchange, sql: &str) {
    let Some(CopyFormat { table, columns, .. }) = CopyFormat::of(sql) else { return };
    let columns = serde_json::Value::from(columns).to_string();
    exchange.query(
        "SELECT sequel.time_columns($1, $2)",
        &[Some(&table), Some(&columns)],
        Role::Value(Value::Columns),
    );
    exchange.query("SELECT sequel.clock_words()", &[], Role::Value(Value::Clock));
}

/// The data of a `COPY` for the journal, with the times that the session has stored.
pub(super) fn pin_copy(exchange: &Exchange, sql: &str, data: BytesMut) -> Result<Bytes, Message> {
    let Some(format) = CopyFormat::of(sql) else { return Ok(data.freeze()) };
    let [types, clock] =
        [Value::Columns, Value::Clock].map(|purpose| Vec::from_iter(exchange.texts(purpose)));
    Ok(format.pin(&data, &types, &clock)?.map_or_else(|| data.freeze(), Bytes::from))
}

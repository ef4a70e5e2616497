//! A statement that may change definitions. The database tells whether it has (`changes/definitions.sql`), and then
//! the other servers execute it too.

use super::exchange::{Exchange, Role, Value};
use super::unit::Execution;
use crate::core::turn::Context;
use crate::server::front::session::Session;
use crate::server::front::statements::Bound;
use crate::sql::{Reach, Tokens, begins_with, is_pure};
use crate::storage::postgres::{Definition, array, seed_text};
use crate::wire::{Body, Message};

/// What 0.3.0 replaces in a definition, so that the writes which it orders have one result.
const VARYING: &[&str] = &[
    "clock_timestamp",
    "current_date",
    "current_time",
    "current_timestamp",
    "gen_random_uuid",
    "localtime",
    "localtimestamp",
    "now",
    "statement_timestamp",
    "timeofday",
    "transaction_timestamp",
];

/// Such a statement in flight.
#[derive(Debug)]
pub(super) struct PendingDefinition {
    seed: u64,
    is_dynamic: bool,
    /// The arguments of `sequel.after_definition()`.
    arguments: [String; 4],
}

impl PendingDefinition {
    /// Adds what follows the statement.
    pub(super) fn end(&self, exchange: &mut Exchange) {
        let values = self.arguments.each_ref().map(|argument| Some(argument.as_str()));
        exchange.query(
            "SELECT sequel.after_definition($1, $2, $3, $4)",
            &values,
            Role::Value(Value::Redefined),
        );
    }
}

impl Session {
    /// Adds what precedes a statement, if that may change definitions.
    pub(super) fn before_definition(
        &self,
        exchange: &mut Exchange,
        execution: &Execution,
        reach: &Reach,
    ) -> Option<PendingDefinition> {
        let statement = &execution.bound.statement;
        // Only this server has the cursor.
        let is_cursor =
            execution.is_resumed || begins_with(&statement.sql, &["close", "declare", "fetch", "move"]);
        let turn = self.open.turn.as_ref().filter(|_| (reach.defines || reach.is_dynamic) && !is_cursor)?;
        let (carried, read) = (
            array(self.settings.names_for_definitions()),
            array(reach.read_settings.iter().map(String::as_str)),
        );
        let values = [Some(carried.as_str()), Some(read.as_str())];
        exchange.binary_query("SELECT sequel.before_definition($1, $2)", &values, Value::Settings);
        // A name may be made of `random()`.
        let seed = rand::random();
        if !statement.is_definition && !self.settings.is_seeded {
            exchange.query("SELECT pg_catalog.setseed($1)", &[Some(&seed_text(seed))], Role::Own);
        }
        let arguments = [
            turn.definitions.len().to_string(),
            statement.executed_sql().to_owned(),
            (!statement.is_definition).to_string(),
            is_pure(&statement.executed_tokens()).to_string(),
        ];
        Some(PendingDefinition { seed, is_dynamic: reach.is_dynamic, arguments })
    }

    /// Keeps the statement if it has changed definitions, and returns whether it has.
    pub(super) fn after_definition(
        &mut self,
        pending: &PendingDefinition,
        bound: &Bound,
        exchange: &Exchange,
    ) -> Result<bool, Message> {
        if exchange.value(Value::Redefined) != Some(b"t") {
            return Ok(false);
        }
        check(
            &bound.statement.tokens(),
            self.open.turn.as_ref().is_some_and(|turn| turn.grant.for_older_servers),
        )?;
        let settings =
            serde_json::from_slice(exchange.value(Value::Settings).unwrap_or_default()).map_err(|error| {
                Message::error("XX000", format!("cannot read the settings of the session: {error}"))
            })?;
        let mut tag = exchange.tag.as_ref().and_then(|tag| Body(tag.body()).text().ok()).unwrap_or_default();
        let mut statement = bound.statement(&self.catalog.clone().unwrap_or_default())?;
        statement.results.clear();
        if let Some(sql) = without_data(&statement.sql).filter(|_| !pending.is_dynamic) {
            (statement.sql, tag) = (sql, "CREATE TABLE AS");
        }
        let definition = Definition {
            statement,
            tag: tag.to_owned(),
            context: Context { seed: pending.seed, settings: Some(settings) },
            locks: self.locks.calls.record(),
        };
        self.open.turn.iter_mut().for_each(|turn| turn.definitions.push(definition.clone()));
        Ok(true)
    }
}

/// Refuses a definition that the other servers could not repeat.
fn check(tokens: &Tokens<'_>, for_older_servers: bool) -> Result<(), Message> {
    let words =
        || (0..tokens.len()).flat_map(|at| tokens.text(at).split(|c: char| !c.is_alphanumeric() && c != '_'));
    let (message, hint) = if tokens.is(0, "copy") {
        ("the triggers of a COPY cannot change definitions", "Change the definitions first, or use INSERT.")
    } else if (1..tokens.len()).any(|at| tokens.is(at, "execute") && tokens.follows(at, &["as"])) {
        ("the other servers lack the prepared statements of this session", "Write the query itself after AS.")
    } else if for_older_servers
        && words().any(|word| VARYING.iter().any(|own| word.eq_ignore_ascii_case(own)))
    {
        (
            "a definition cannot use the clock or UUIDs while a server of 0.3.0 is registered",
            "Send it to such a server, or finish the upgrade first.",
        )
    } else {
        return Ok(());
    };
    Err(Message::error("0A000", message).hint(hint))
}

/// A `CREATE TABLE AS` that does not run its query. The rows follow it anyway.
fn without_data(sql: &str) -> Option<String> {
    let tokens = Tokens::of(sql);
    let mut depth = 0_i32;
    let has_query = (2..tokens.len()).any(|at| {
        depth += i32::from(tokens.text(at) == "(") - i32::from(tokens.text(at) == ")");
        depth == 0 && tokens.is(at, "as")
    });
    let last = (0..tokens.len()).rfind(|&at| tokens.text(at) != ";")?;
    let has_clause = tokens.is(last, "data") && tokens.follows(last, &["no", "with"]);
    (tokens.is(0, "create") && tokens.is(1, "table") && has_query && !has_clause)
        .then(|| format!("{} WITH NO DATA", &sql[..tokens.range(last).end]))
}

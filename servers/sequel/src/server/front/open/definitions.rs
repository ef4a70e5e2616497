//! A statement that may change definitions. The database tells whether it has (`changes/definitions.sql`), and then
//! the other servers execute it too.

use super::exchange::{Exchange, Role, Value};
use super::unit::Execution;
use crate::core::turn::Context;
use crate::server::front::session::Session;
use crate::server::front::statements::Bound;
use crate::sql::{Reach, begins_with, is_pure};
use crate::storage::postgres::{Definition, array, seed_text};
use crate::wire::{Body, Message};

/// Such a statement in flight.
#[derive(Debug)]
pub(super) struct PendingDefinition {
    seed: u64,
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
        Some(PendingDefinition { seed, arguments })
    }

    /// Keeps the statement if it has changed definitions, and returns whether it has.
    pub(super) fn after_definition(
        &mut self,
        pending: PendingDefinition,
        bound: &Bound,
        exchange: &Exchange,
    ) -> Result<bool, Message> {
        if exchange.value(Value::Redefined) != Some(b"t") {
            return Ok(false);
        }
        if begins_with(&bound.statement.sql, &["copy"]) {
            let error = Message::error("0A000", "the triggers of a COPY cannot change definitions");
            return Err(error.hint("Change the definitions first, or use INSERT."));
        }
        let settings =
            serde_json::from_slice(exchange.value(Value::Settings).unwrap_or_default()).map_err(|error| {
                Message::error("XX000", format!("cannot read the settings of the session: {error}"))
            })?;
        let tag = exchange.tag.as_ref().and_then(|tag| Body(tag.body()).text().ok()).unwrap_or_default();
        let mut statement = bound.statement(&self.catalog.clone().unwrap_or_default())?;
        statement.results.clear();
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

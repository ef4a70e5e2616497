//! Turns the pieces that `collect.sql` returns into the statements that the other servers execute.

mod table;

use serde::Deserialize;

use super::values::{array, hex, literal};
use crate::core::changes::{Changes, ChangesBuilder, MAX_CHANGES};
use crate::core::turn::Context;
use crate::core::{DEDUPLICATION_WINDOW, Named};
use crate::sql::Statement;
use crate::storage::remember;
use crate::wire::{Body, Message};
use table::{Actor, Row, Table};

/// The query whose rows, in binary form, are the pieces.
pub(crate) const COLLECT: &str = "SELECT * FROM sequel.collect()";

/// The setting with which the triggers note the rows that a session changes.
pub(crate) const CAPTURES: &str = "sequel.captures";

/// The settings under which a row has the same text on all servers, and is read back exactly.
const PINNED: &[(&str, &str)] = &[
    ("search_path", "pg_catalog"),
    ("DateStyle", "ISO, MDY"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("extra_float_digits", "1"),
    ("bytea_output", "hex"),
    ("lc_monetary", "C"),
    ("quote_all_identifiers", "off"),
];

/// The further settings with which rows are applied. A stale estimate must not make a plan ignore the key.
const APPLYING: &[(&str, &str)] = &[("session_replication_role", "replica"), ("enable_seqscan", "off")];

/// The functions of this module.
pub(super) fn functions() -> String {
    let clause = |(name, value): &(&str, &str)| match *name {
        // Otherwise temporary tables would come first.
        "search_path" => format!("SET {name} = {value}, pg_temp "),
        _ => format!("SET {name} = '{value}' "),
    };
    concat!(include_str!("capture.sql"), include_str!("collect.sql"), include_str!("definitions.sql"))
        .replace("$PINNED", &PINNED.iter().map(clause).collect::<String>())
        .replace("$MAX_CHANGES", &MAX_CHANGES.to_string())
}

/// A statement of a client that has changed definitions, as the other servers execute it.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    pub(crate) statement: Statement,
    pub(crate) tag: String,
    /// The settings and the seed with which it began.
    pub(crate) context: Context,
    /// The statement that supplies the results of its lock functions.
    pub(crate) locks: Option<Statement>,
}

/// What the other servers have to find after a [`Definition`].
#[derive(Deserialize)]
struct Effects {
    labels: String,
    touched: String,
    has_rows: bool,
}

/// Reads the pieces of one transaction.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    builder: ChangesBuilder,
    definitions: Vec<Definition>,
    table: Option<Table>,
    /// That of the last statement.
    actor: Actor,
    error: Option<Message>,
    /// Whether the session has temporary objects.
    pub(crate) has_temporaries: bool,
}

fn statement(sql: &str, values: impl IntoIterator<Item = String>) -> Statement {
    let values = values.into_iter().map(|value| Some(value.into_bytes())).collect();
    Statement { sql: sql.to_owned(), values, ..Statement::default() }
}

fn actor(role: &str) -> Actor {
    Actor { role: role.to_owned(), path: None }
}

fn row_settings() -> Vec<(String, String)> {
    PINNED.iter().chain(APPLYING).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// The statement that executes commands of sequeld's own, with its tag. A `DO` counts as a change of definitions.
fn block(commands: &str, for_older_servers: bool) -> (Statement, &'static str) {
    if for_older_servers {
        (
            statement(&format!("DO {}", literal(&format!("BEGIN EXECUTE {}; END", literal(commands)))), []),
            "DO",
        )
    } else {
        (statement("SELECT sequel.execute($1)", [commands.to_owned()]), "SELECT 1")
    }
}

/// The statement that stores the result of a named request.
pub(crate) fn keep(Named { name, position, reply }: &Named) -> Statement {
    let since = position.saturating_sub(DEDUPLICATION_WINDOW);
    let values = [name.clone(), position.to_string(), hex(&remember(reply)), since.to_string()];
    statement("SELECT sequel.name($1, $2, $3, $4)", values)
}

impl Collector {
    /// `definitions` are the statements to which pieces refer by their index.
    pub(crate) fn new(for_older_servers: bool, definitions: Vec<Definition>) -> Self {
        Self {
            builder: ChangesBuilder::new(for_older_servers),
            definitions,
            actor: actor("none"),
            ..Self::default()
        }
    }

    /// Handles the body of a `DataRow`.
    pub(crate) fn take(&mut self, row: &[u8]) {
        if self.error.is_none() {
            let unreadable =
                || Message::error("XX000", "sequeld cannot read the changes of this transaction");
            let pending = self.piece(row).map(|()| self.table.as_ref().map_or(0, Table::size));
            self.error = pending.ok_or_else(unreadable).and_then(|size| self.builder.check_size(size)).err();
        }
    }

    fn piece(&mut self, row: &[u8]) -> Option<()> {
        let [kind, body, count, hash] = Body(row).list(Body::value).ok()?[..] else { return None };
        let number = |bytes: Option<&[u8]>| bytes?.try_into().ok().map(i64::from_be_bytes);
        let (text, count) = (std::str::from_utf8(body.unwrap_or_default()).ok()?, number(count)?);
        match (kind?, &mut self.table) {
            (b"r", Some(table)) => table.take(Row::new(text, number(hash)?, count)),
            (b"e", Some(table)) => table.empty(count > 0),
            (b"s", Some(table)) => table.execute(text),
            (kind, _) => {
                self.end_table();
                match kind {
                    b"t" => self.table = Some(Table::new(text, self.builder.for_older_servers)?),
                    b"o" => self.act_as(&actor(text)),
                    b"s" => self.execute(text),
                    b"q" if text.is_empty() => {}
                    b"q" => {
                        self.act_as(&actor("none"));
                        self.builder.push(
                            statement("SELECT sequel.set_sequences($1)", [text.to_owned()]),
                            "SELECT 1",
                        );
                    }
                    b"d" => self.define(usize::try_from(count).ok()?, serde_json::from_str(text).ok()?)?,
                    b"n" => (self.builder.time, self.has_temporaries) = (count, number(hash)? != 0),
                    _ => return None,
                }
            }
        }
        Some(())
    }

    fn execute(&mut self, commands: &str) {
        let (statement, tag) = block(commands, self.builder.for_older_servers);
        self.builder.push(statement, tag);
    }

    /// Gives the next statement this actor, and the settings for rows.
    fn act_as(&mut self, actor: &Actor) {
        if self.actor != *actor {
            self.enter(actor.clone());
        }
    }

    fn enter(&mut self, actor: Actor) {
        let mut settings = row_settings();
        settings.extend(actor.path.clone().map(|path| ("search_path".to_owned(), path)));
        settings.push(("role".to_owned(), actor.role.clone()));
        self.builder.enter(Context { seed: 0, settings: Some(settings) });
        self.actor = actor;
    }

    fn end_table(&mut self) {
        let Some((actor, statements)) = self.table.take().map(Table::finish) else { return };
        for (statement, tag) in statements {
            self.act_as(&actor);
            self.builder.push(statement, tag);
        }
    }

    fn define(&mut self, index: usize, effects: Effects) -> Option<()> {
        let Definition { statement: own, tag, mut context, locks } = self.definitions.get(index)?.clone();
        // 0.3.0 has neither the triggers nor the functions for the check.
        let is_checked = !self.builder.for_older_servers;
        if is_checked {
            self.act_as(&actor("none"));
            self.builder.push(statement("SELECT sequel.remember_definitions()", []), "SELECT 1");
            context.settings.get_or_insert_default().push((CAPTURES.to_owned(), "on".to_owned()));
        }
        self.builder.enter(context);
        locks.into_iter().for_each(|locks| self.builder.push(locks, "SELECT 1"));
        self.builder.push(own, &tag);
        if effects.has_rows {
            self.execute("SET CONSTRAINTS ALL IMMEDIATE; SELECT sequel.defer()");
        }
        self.enter(actor("none"));
        if is_checked {
            let check =
                statement("SELECT sequel.expect_definitions($1, $2)", [effects.labels, effects.touched]);
            self.builder.push(check, "SELECT 1");
        }
        Some(())
    }

    /// The changes, with these results of named requests and these notifications.
    pub(crate) fn finish(
        mut self,
        named: &[Named],
        notifications: &[(String, String)],
    ) -> Result<Changes, Message> {
        self.error.take().map_or(Ok(()), Err)?;
        self.end_table();
        for named in named {
            self.act_as(&actor("none"));
            self.builder.push(keep(named), "SELECT 1");
        }
        if !notifications.is_empty() {
            // With a context they get a transaction of their own, in which none is merged with a later one.
            self.enter(actor("none"));
            let channels = array(notifications.iter().map(|(channel, _)| channel.as_str()));
            let payloads = array(notifications.iter().map(|(_, payload)| payload.as_str()));
            let sql = "SELECT count(pg_notify(channel, payload)) FROM unnest($1::text[], $2::text[]) own (channel, payload)";
            self.builder.push(statement(sql, [channels, payloads]), "SELECT 1");
        }
        let mut settings = row_settings();
        // The locks that a definition takes were held by the session that has executed it first.
        settings.push(("sequel.locks".to_owned(), "replay".to_owned()));
        self.builder.finish(settings)
    }
}

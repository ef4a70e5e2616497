//! Collects the changes of a transaction, as the statements that the other servers execute.
//!
//! Triggers report the keys of the rows that may have changed. Their new values are read at the end, and their old
//! ones from a second connection, which still sees the last commit. So a rollback needs no bookkeeping, and neither
//! does the order in which triggers and foreign keys act.

mod cell;
mod layout;
mod rows;
mod shadows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::Connection;
use rusqlite::config::DbConfig;

use super::functions::VOLATILE;
use super::pragmas::{FOREIGN_KEYS, Pragmas};
use super::writer::CREATE_SCRATCH;
use crate::core::changes::{Changes, ChangesBuilder};
use crate::core::request::Work;
use crate::core::turn::Context;
use crate::core::{DEDUPLICATION_WINDOW, Named};
use crate::sql::{Dialect, Statement, Tokens, begins_with};
use crate::storage::remember;
use crate::wire::Message;
pub(super) use cell::add_hash;
use cell::{Cell, arguments, cells};
use layout::{Layout, TOUCH, layouts, quoted};
pub(super) use rows::apply;
use rows::{add_changes, push, put_row};
pub(super) use shadows::Shadows;

/// The keys of the rows that may have changed, by table.
type Touched = BTreeMap<String, BTreeSet<Vec<Cell>>>;

/// The state of one connection that executes writes. No method may be called while its guard is on.
#[derive(Debug, Default)]
pub(super) struct Capture {
    touched: Arc<Mutex<Touched>>,
    shadows: Shadows,
    layouts: BTreeMap<String, Layout>,
    /// The version of the schema for which the connection has its triggers, unless it has changed that itself.
    version: Option<i64>,
    builder: ChangesBuilder,
    /// For each definition, the number of statements before it and the keys that it has taken.
    sealed: Vec<(usize, Touched)>,
}

/// Whether a statement that writes is executed by every server.
pub(super) fn is_definition(sql: &str) -> bool {
    begins_with(sql, &["alter", "analyze", "create", "drop", "pragma", "reindex"])
}

/// The pragmas with which rows are applied.
pub(super) fn row_pragmas() -> Pragmas {
    Pragmas::default().with(FOREIGN_KEYS, false)
}

pub(super) fn schema_version(connection: &Connection) -> rusqlite::Result<i64> {
    connection.pragma_query_value(None, "schema_version", |row| row.get(0))
}

impl Capture {
    /// Adds the function that the triggers call.
    pub(super) fn install(&mut self, connection: &Connection, shadows: &Shadows) -> rusqlite::Result<()> {
        self.shadows = shadows.clone();
        let touched = Arc::clone(&self.touched);
        connection.create_scalar_function(TOUCH, -1, VOLATILE, move |context| {
            if context.len() > 1 {
                touched.lock().entry(context.get(0)?).or_default().insert(arguments(context, 1));
            }
            Ok(true)
        })
    }

    /// Precedes a transaction.
    pub(super) fn begin(&mut self, connection: &Connection, for_older_servers: bool) -> rusqlite::Result<()> {
        (self.builder, self.sealed) = (ChangesBuilder::new(for_older_servers), Vec::new());
        self.touched.lock().clear();
        self.shadows.watch(&self.layouts);
        let version = schema_version(connection)?;
        if self.version.take() != Some(version) {
            // A trigger whose table another connection has dropped cannot be dropped. This discards all of them.
            connection.execute_batch(&format!("PRAGMA temp_store = FILE; {CREATE_SCRATCH}"))?;
            self.attach(connection)?;
        }
        self.version = Some(version);
        Ok(())
    }

    /// Gives all tables their triggers.
    fn attach(&mut self, connection: &Connection) -> rusqlite::Result<()> {
        self.layouts = layouts(connection)?;
        self.shadows.watch(&self.layouts);
        let mut wanted: BTreeMap<_, _> =
            self.layouts.iter().flat_map(|(table, own)| own.triggers(table)).collect();
        let mut existing =
            connection.prepare("SELECT name, sql FROM sqlite_temp_schema WHERE type = 'trigger'")?;
        let mut commands = String::new();
        for trigger in existing.query_map([], |row| <(String, String)>::try_from(row))? {
            let (name, sql) = trigger?;
            if wanted.get(&name).map(String::as_str) == sql.strip_prefix("CREATE ") {
                wanted.remove(&name);
            } else {
                commands += &format!("DROP TRIGGER temp.{};", quoted(&name));
            }
        }
        commands.extend(wanted.values().map(|definition| format!("CREATE TEMP {definition};")));
        // That mode forbids triggers on the tables behind virtual ones.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, false)?;
        let created = connection.execute_batch(&commands);
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true).and(created)
    }

    /// Whether a server of 0.3.0 has to follow. It cannot apply rows, and so executes all statements.
    pub(super) const fn is_for_older_servers(&self) -> bool {
        self.builder.for_older_servers
    }

    /// Adds a statement that the other servers execute, with this seed and these pragmas.
    pub(super) fn push(&mut self, statement: Statement, tag: &str, seed: u64, pragmas: Pragmas) {
        self.builder.enter(Context { seed, settings: Some(Vec::from_iter(pragmas.setting())) });
        self.builder.push(statement, tag);
    }

    /// Adds the changes to the rows that were touched so far, and returns their keys.
    fn take_rows(&mut self, connection: &Connection, committed: &Connection) -> Result<Touched, Message> {
        // A virtual table writes what it has buffered.
        connection.execute_batch("SAVEPOINT _sequel_flush; RELEASE _sequel_flush")?;
        let committed = self.sealed.is_empty().then_some(committed);
        for Layout { name, .. } in
            self.shadows.take(&mut self.touched.lock(), &self.layouts, connection, committed)?
        {
            let mut once = Vec::new();
            put_row(&mut once, &[]);
            push(&mut self.builder, format!("DELETE FROM main.{name}"), once);
        }
        let touched = std::mem::take(&mut *self.touched.lock());
        let mut tables = touched.iter().filter_map(|(table, keys)| Some((self.layouts.get(table)?, keys)));
        let added = tables.try_for_each(|(layout, keys)| {
            add_changes(&mut self.builder, layout, keys, connection, committed)
        });
        added.inspect_err(|_| self.touched.lock().clone_from(&touched)).map(|()| touched)
    }

    /// Precedes a definition that alters these tables.
    pub(super) fn before_definition<'a>(
        &mut self,
        connection: &Connection,
        committed: &Connection,
        altered: impl Iterator<Item = &'a String>,
    ) -> Result<(), Message> {
        let count = self.builder.count();
        let touched = self.take_rows(connection, committed).inspect_err(|_| self.builder.truncate(count))?;
        self.sealed.push((count, touched));
        self.version = None;
        // SQLite refuses to drop a column that a trigger names.
        for (table, layout) in altered.filter_map(|table| self.layouts.get_key_value(table)) {
            for (trigger, _) in layout.triggers(table) {
                connection.execute_batch(&format!("DROP TRIGGER IF EXISTS temp.{}", quoted(&trigger)))?;
            }
        }
        Ok(())
    }

    /// Follows a definition. The rows that it has changed follow it on the other servers.
    pub(super) fn after_definition(
        &mut self,
        connection: &Connection,
        sql: &str,
        pragmas: Pragmas,
    ) -> rusqlite::Result<()> {
        let before = std::mem::take(&mut self.layouts);
        self.attach(connection)?;
        let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
        let first = (0..tokens.len()).find(|&at| tokens.is(at, "as") || tokens.text(at) == "(");
        let is_query =
            tokens.is(0, "create") && tokens.is(1, "table") && first.is_some_and(|at| tokens.is(at, "as"));
        let mut texts = Vec::from_iter((!is_query).then(|| sql.to_owned()));
        for (table, layout) in
            self.layouts.iter().filter(|(table, _)| is_query && !before.contains_key(*table))
        {
            texts.push(connection.query_row(
                "SELECT sql FROM main.sqlite_schema WHERE name = ? AND type = 'table'",
                [table],
                |row| row.get(0),
            )?);
            let key = layout.key.first().map_or("NULL", String::as_str);
            connection.query_row(
                &format!("SELECT count({TOUCH}(?, {key})) FROM main.{}", layout.name),
                [table],
                |_| Ok(()),
            )?;
        }
        // A `DROP TABLE` must not cascade there.
        let pragmas = if tokens.is(0, "alter") { pragmas } else { row_pragmas() };
        texts
            .into_iter()
            .for_each(|sql| self.push(Statement { sql, ..Statement::default() }, "", 0, pragmas));
        Ok(())
    }

    /// The state for [`Self::roll_back_to`].
    pub(super) const fn mark(&self) -> Mark {
        Mark { statements: self.builder.count(), sealed: self.sealed.len() }
    }

    /// Follows a rollback to a savepoint.
    pub(super) fn roll_back_to(&mut self, connection: &Connection, mark: Mark) -> rusqlite::Result<()> {
        self.builder.truncate(mark.statements);
        if let Some((_, touched)) = self.sealed.drain(mark.sealed..).next() {
            *self.touched.lock() = touched;
            self.layouts = layouts(connection)?;
            self.shadows.watch(&self.layouts);
        }
        Ok(())
    }

    /// The changes of the transaction, which began at this time and ends with these pragmas.
    pub(super) fn collect(
        &mut self,
        connection: &Connection,
        committed: &Connection,
        time: i64,
        pragmas: Pragmas,
    ) -> Result<Changes, Message> {
        self.builder.time = time;
        if self.is_for_older_servers() {
            // They decide which foreign keys the commit checks.
            self.builder.enter(Context { seed: 0, settings: Some(Vec::from_iter(pragmas.setting())) });
        } else {
            let touched = self.take_rows(connection, committed)?;
            if self.version.is_some_and(|version| schema_version(connection) != Ok(version)) {
                let message = "a virtual table has created a table, which the other servers would lack";
                return Err(Message::error("0A000", message).hint("Use FTS4 or FTS5."));
            }
            self.add_counters(connection, committed, &touched)?;
        }
        std::mem::take(&mut self.builder).finish(Vec::new())
    }

    /// Adds the changes to the counters of `AUTOINCREMENT`, whose table has no triggers.
    fn add_counters(
        &mut self,
        connection: &Connection,
        committed: &Connection,
        touched: &Touched,
    ) -> rusqlite::Result<()> {
        if !connection.table_exists(Some("main"), "sqlite_sequence")? {
            return Ok(());
        }
        let counters = |connection: &Connection| -> rusqlite::Result<BTreeSet<Vec<Cell>>> {
            if !connection.table_exists(Some("main"), "sqlite_sequence")? {
                return Ok(BTreeSet::new());
            }
            let mut query = connection.prepare("SELECT name, rowid, seq FROM main.sqlite_sequence")?;
            query.query_map([], |row| Ok(cells(row)))?.collect()
        };
        let (old, new) = (counters(committed)?, counters(connection)?);
        // Applying rows moves a counter in its own way, and a table that was created again has lost its counter.
        let tables = self.sealed.iter().map(|(_, earlier)| earlier).chain([touched]).flat_map(Touched::keys);
        let mut names: BTreeSet<Cell> = tables.map(|table| Cell::Text(table.clone().into_bytes())).collect();
        let all = new.iter().filter(|_| !self.sealed.is_empty());
        names.extend(old.symmetric_difference(&new).chain(all).map(|row| row[0].clone()));
        let (mut deleted, mut inserted) = (Vec::new(), Vec::new());
        names.iter().for_each(|name| put_row(&mut deleted, std::slice::from_ref(name)));
        new.iter().filter(|row| names.contains(&row[0])).for_each(|row| put_row(&mut inserted, row));
        push(&mut self.builder, "DELETE FROM main.sqlite_sequence WHERE name = ?".to_owned(), deleted);
        let insert = "INSERT OR REPLACE INTO main.sqlite_sequence (name, rowid, seq) VALUES (?, ?, ?)";
        push(&mut self.builder, insert.to_owned(), inserted);
        Ok(())
    }
}

/// How much a transaction had collected at a savepoint.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Mark {
    statements: usize,
    sealed: usize,
}

/// Has the other servers store the result of a named request.
pub(super) fn keep(changes: &mut Changes, Named { name, position, reply }: &Named) {
    let Work::Changes(script) = &mut changes.request.work else {
        return changes.request.name = Some(name.clone());
    };
    let number = |position: u64| Cell::Integer(position.cast_signed());
    for (sql, row) in [
        (
            "DELETE FROM _sequel_named WHERE position < ?",
            vec![number(position.saturating_sub(DEDUPLICATION_WINDOW))],
        ),
        (
            "INSERT INTO _sequel_named (name, position, reply) VALUES (?, ?, ?)",
            vec![Cell::Text(name.clone().into_bytes()), number(*position), Cell::Blob(remember(reply))],
        ),
    ] {
        let mut input = Vec::new();
        put_row(&mut input, &row);
        script.inputs.insert(script.statements.len(), input.into());
        script.statements.push(Statement { sql: sql.to_owned(), ..Statement::default() });
    }
}

/// Reads the result of the command `SEQUEL COLLECT`, and adds the result of a named request.
///
/// # Errors
///
/// It is malformed.
pub fn changes(collected: &[u8], named: Option<&Named>) -> Result<Changes, Message> {
    let mut changes = postcard::from_bytes(collected).map_err(|error| {
        Message::error("XX000", format!("cannot read the changes of this transaction: {error}"))
    })?;
    named.into_iter().for_each(|named| keep(&mut changes, named));
    Ok(changes)
}

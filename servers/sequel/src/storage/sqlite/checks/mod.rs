//! Fails a statement whose result would differ from that of one plain SQLite.
//!
//! SQLite's authorizer and update hook tell what the statement has done, also in triggers and views. For a request
//! of 0.3.0, every server has to reach the verdict of that release.

mod counters;
mod purity;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rusqlite::hooks::{Action, AuthAction, AuthContext};
use rusqlite::{Connection, ErrorCode};

use super::changes::Shadows;
use super::functions::RequestContext;
use super::tags::Tag;
use crate::sql::{COUNTERS, Dialect, Tokens};
use crate::wire::Message;

/// Once a table has the largest rowid, SQLite draws new ones from 1 to 2^62. All but one in 2^34 are in this range,
/// so rows with small explicit rowids can still be inserted.
const RANDOM_ROWIDS: std::ops::RangeInclusive<i64> = 1 << 28..=1 << 62;

/// What a statement may do, according to the authorizer.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    /// The calls of [`COUNTERS`], each with the trigger or view that contains it.
    counters: BTreeSet<(&'static str, Option<String>)>,
    /// The tables whose rows it changes or indexes.
    tables: BTreeSet<String>,
    /// The tables into which the statement inserts.
    targets: BTreeSet<String>,
}

impl Usage {
    /// The tables that an `ALTER` changes.
    pub(super) fn altered(&self, sql: &str) -> impl Iterator<Item = &String> {
        let is_alter = crate::sql::begins_with(sql, &["alter"]);
        self.tables.iter().filter(move |_| is_alter)
    }

    pub(super) fn note(&mut self, context: &AuthContext<'_>) {
        match context.action {
            AuthAction::Function { function_name } => {
                let counter = COUNTERS.iter().find(|name| name.eq_ignore_ascii_case(function_name));
                self.counters.extend(counter.map(|name| (*name, context.accessor.map(str::to_owned))));
            }
            AuthAction::Insert { table_name } => {
                self.tables.insert(table_name.to_owned());
                self.targets.insert(table_name.to_owned());
            }
            AuthAction::Update { table_name, .. }
            | AuthAction::Delete { table_name }
            | AuthAction::CreateIndex { table_name, .. }
            | AuthAction::AlterTable { table_name, .. } => {
                self.tables.insert(table_name.to_owned());
            }
            _ => {}
        }
    }
}

/// The rowids that a statement has touched in one table.
#[derive(Clone, Copy, Debug)]
struct Rowids {
    lowest: i64,
    highest: i64,
    may_be_random: bool,
}

#[derive(Debug, Default)]
struct State {
    rowids: BTreeMap<String, Rowids>,
    /// The tables that had the largest rowid before the statement. `REPLACE` deletes without calling the hook.
    had_largest: Vec<String>,
    /// The connection's `total_changes()` before the statement.
    changed_before: u64,
    /// Whether `changes()` refers to a statement of this client.
    has_changes: bool,
    /// The tables that have got the largest rowid in this transaction.
    exhausted: BTreeSet<String>,
}

/// The checks of one connection that writes.
#[derive(Clone, Debug)]
pub(super) struct Checks {
    state: Arc<Mutex<State>>,
    present: RequestContext,
    /// A connection has only one update hook, so this gets its calls too.
    pub(super) shadows: Shadows,
}

impl Checks {
    pub(super) fn new(present: &RequestContext) -> Self {
        Self { state: Arc::default(), present: present.clone(), shadows: Shadows::default() }
    }

    pub(super) fn install(&self, connection: &mut Connection) -> rusqlite::Result<()> {
        let checks = self.clone();
        connection.update_hook(Some(move |action: Action, _: &str, table: &str, rowid: i64| {
            checks.shadows.note(table, rowid);
            let may_be_random = action == Action::SQLITE_INSERT && RANDOM_ROWIDS.contains(&rowid);
            let mut state = checks.state.lock();
            state.exhausted.extend((rowid == i64::MAX).then(|| table.to_owned()));
            if let Some(rowids) = state.rowids.get_mut(table) {
                (rowids.lowest, rowids.highest) = (rowids.lowest.min(rowid), rowids.highest.max(rowid));
                rowids.may_be_random |= may_be_random;
            } else {
                state
                    .rowids
                    .insert(table.to_owned(), Rowids { lowest: rowid, highest: rowid, may_be_random });
            }
        }))
    }

    /// Handles a reset of the connection's counters.
    pub(super) fn reset(&self) {
        self.state.lock().has_changes = false;
    }

    /// Handles the start of a transaction of the applier.
    pub(super) fn begin(&self) {
        self.state.lock().exhausted.clear();
    }

    /// Checks a statement that is about to run.
    pub(super) fn before(&self, connection: &Connection, sql: &str, usage: &Usage) -> Result<(), Message> {
        self.present.lock().has_read_now = false;
        let mut had_largest = Vec::new();
        let is_replayed = self.present.is_replayed();
        for table in usage.targets.iter().filter(|_| is_replayed) {
            had_largest.extend(has_largest_rowid(connection, table)?.then(|| table.clone()));
        }
        let mut state = self.state.lock();
        state.had_largest = had_largest;
        state.rowids.clear();
        state.changed_before = connection.total_changes();
        counters::check(connection, sql, usage, state.has_changes, is_replayed)
    }

    /// Checks a statement that has succeeded.
    pub(super) fn after(&self, connection: &Connection, tag: &Tag, usage: &Usage) -> Result<(), Message> {
        self.state.lock().has_changes |= matches!(tag, Tag::Changes(_));
        let rowids = std::mem::take(&mut self.state.lock().rowids);
        for (table, rowids) in
            rowids.iter().filter(|(_, rowids)| rowids.may_be_random && self.present.is_replayed())
        {
            let had_largest = rowids.highest == i64::MAX || self.state.lock().had_largest.contains(table);
            // The authorizer does not name the tables behind a virtual one.
            if had_largest || has_largest_rowid(connection, table)? {
                let message = format!(
                    "{table} has the largest rowid, so each server would choose another one for a new row"
                );
                return Err(Message::error("0A000", message).hint(format!(
                    "Give the new row a rowid below {}, or change the rowid {}.",
                    RANDOM_ROWIDS.start(),
                    i64::MAX
                )));
            }
        }
        if self.present.lock().has_read_now {
            for table in &usage.tables {
                let is_definition = matches!(tag, Tag::Definition(_));
                purity::check(connection, &self.present, table, rowids.get(table), is_definition)?;
            }
        }
        Ok(())
    }

    /// Checks a statement that has failed. `FAIL` keeps the changes before a conflict, but a request is atomic.
    pub(super) fn after_failure(
        &self,
        connection: &Connection,
        sql: &str,
        usage: &Usage,
        error: &rusqlite::Error,
    ) -> Result<(), Message> {
        if error.sqlite_error_code() == Some(ErrorCode::DiskFull) {
            return usage.tables.iter().try_for_each(|table| self.check_sequence(connection, table));
        }
        let is_conflict = error.sqlite_error_code() == Some(ErrorCode::ConstraintViolation);
        if !is_conflict || connection.is_autocommit() || self.total_changes(connection) == 0 {
            return Ok(());
        }
        // SQLite counts the changes of triggers even if it has undone them.
        let mut may_keep_changes = has_fail_clause(sql);
        for table in &usage.tables {
            may_keep_changes |= definitions(connection, table)?.iter().any(|sql| has_fail_clause(sql));
        }
        if may_keep_changes {
            let message =
                format!("FAIL cannot keep the changes before a conflict; nothing was written: {error}");
            return Err(
                Message::error("0A000", message).hint("Use ABORT or IGNORE, or write one row at a time.")
            );
        }
        Ok(())
    }

    /// The number of rows that the last statement has changed, with those of triggers and foreign keys.
    pub(super) fn total_changes(&self, connection: &Connection) -> u64 {
        connection.total_changes() - self.state.lock().changed_before
    }

    /// SQLite reports the end of an `AUTOINCREMENT` as a full disk, for which every server would wait forever.
    fn check_sequence(&self, connection: &Connection, table: &str) -> Result<(), Message> {
        let has_sequence = |sql: &String| Tokens::in_dialect(Dialect::Sqlite, sql).have(&["autoincrement"]);
        let query = "SELECT 1 FROM sqlite_sequence WHERE name = ? AND seq = ?";
        // The error may have rolled back the transaction that has reached the end, or created the table.
        let (is_known, definitions) =
            (self.state.lock().exhausted.contains(table), definitions(connection, table)?);
        let is_exhausted = if definitions.iter().any(has_sequence) {
            is_known || connection.prepare(query)?.exists((table, i64::MAX))?
        } else {
            is_known && definitions.is_empty()
        };
        if is_exhausted {
            return Err(Message::error(
                "2200H",
                format!("the AUTOINCREMENT of {table} has reached its maximum"),
            ));
        }
        Ok(())
    }
}

fn has_largest_rowid(connection: &Connection, table: &str) -> rusqlite::Result<bool> {
    let query = format!("SELECT 1 FROM {} WHERE _rowid_ = ?", quoted(table));
    match connection.prepare(&query).and_then(|mut query| query.exists([i64::MAX])) {
        // A view has no rowids, nor does a table WITHOUT ROWID.
        Err(error) if is_invalid_query(&error) => Ok(false),
        found => found,
    }
}

/// Whether an error is due to the text of a query, and so is the same on every server.
fn is_invalid_query(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code().is_none_or(|code| code == ErrorCode::Unknown)
}

fn has_fail_clause(sql: &str) -> bool {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let is_clause = |at: usize| tokens.follows(at, &["or", "conflict"]) || tokens.follows(at - 1, &["raise"]);
    (1..tokens.len()).any(|at| tokens.is(at, "fail") && is_clause(at))
}

/// The statements that have created a table, its indexes and its triggers.
fn definitions(connection: &Connection, table: &str) -> rusqlite::Result<Vec<String>> {
    let query = "SELECT sql FROM sqlite_schema WHERE tbl_name = ? COLLATE NOCASE AND sql IS NOT NULL";
    connection.prepare(query)?.query_map([table], |row| row.get(0))?.collect()
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

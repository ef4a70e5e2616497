//! Executes the statements of clients, and encodes their results.

use bytes::{Bytes, BytesMut};
use rusqlite::Statement;

use super::Writer;
use crate::sql;
use crate::storage::sqlite::casts;
use crate::storage::sqlite::checks::Usage;
use crate::storage::sqlite::guard::check_pragma;
use crate::storage::sqlite::parameters::Parameters;
use crate::storage::sqlite::rows::{self, Columns, Known, MAX_RESULT_BYTES, values};
use crate::storage::sqlite::tags::Tag;
use crate::wire::{Message, command_complete, empty};

/// The capacity of the statement cache.
const MAX_PREPARED: usize = 256;

/// A cached client statement.
pub(super) struct Prepared<'c> {
    /// The text translated for SQLite.
    sql: String,
    statement: Statement<'c>,
    /// The types that the client specified, and the resolved parameters.
    named: Vec<u32>,
    parameters: Parameters,
    known: Known,
    tag: Tag,
    usage: Usage,
}

impl<'c> Writer<'c> {
    /// Executes a statement of a client.
    pub(super) fn statement(
        &mut self,
        statement: &sql::Statement,
        keep: bool,
        is_checked: bool,
    ) -> Result<Bytes, Message> {
        self.guard.watch(true);
        let mut out = BytesMut::new();
        let Some(mut prepared) = self.prepare(statement)? else {
            empty(&mut out, b'I');
            return Ok(out.freeze());
        };
        prepared.parameters.bind(&mut prepared.statement, &statement.formats, &statement.values)?;
        let is_definition = self.before_statement(&prepared.statement, &prepared.sql, &prepared.usage)?;
        let changed = self.connection.total_changes();
        let (kept, rows) = if is_checked {
            self.checked_rows(&mut prepared, keep)?
        } else {
            rows(&mut prepared.statement, keep).map_err(|error| self.guard.explain(&error))?
        };
        let is_change = self.connection.total_changes() > changed;
        let changes = if is_change { self.connection.changes() } else { 0 };
        if keep {
            self.answer(&mut out, &prepared, statement, kept);
        }
        command_complete(&mut out, &prepared.tag.text(rows, changes));
        if is_definition {
            self.after_definition(&prepared.sql)?;
        }
        if let Tag::Definition(_) = prepared.tag {
            self.redefined = true;
            drop(prepared);
            self.refresh_schema()?;
        } else if !self.redefined {
            if self.prepared.len() >= MAX_PREPARED {
                self.prepared.clear();
            }
            self.prepared.insert(statement.sql.clone(), prepared);
        }
        Ok(out.freeze())
    }

    fn checked_rows(&self, prepared: &mut Prepared<'_>, keep: bool) -> Result<(CapturedRows, u64), Message> {
        let Prepared { sql, statement, tag, usage, .. } = prepared;
        self.checks.before(self.connection, sql, usage)?;
        let result = rows(statement, keep);
        match &result {
            Ok(_) => self.checks.after(self.connection, tag, usage)?,
            Err(error) => self.checks.after_failure(self.connection, sql, usage, error)?,
        }
        result.map_err(|error| self.guard.explain(&error))
    }

    /// Prepares a statement, unless it is prepared already. There is none in a text without words.
    fn prepare(&mut self, statement: &sql::Statement) -> Result<Option<Prepared<'c>>, Message> {
        if let Some(prepared) = self.prepared.remove(&statement.sql)
            && prepared.named == statement.types
        {
            return Ok(Some(prepared));
        }
        check_pragma(&statement.sql)?;
        let sql = casts::translate(&statement.sql);
        let (prepared, usage) = match self.guard.prepare(self.connection, &sql) {
            Err(rusqlite::Error::Empty) => return Ok(None),
            prepared => prepared.map_err(|error| self.guard.explain(&error))?,
        };
        let named = statement.types.clone();
        let parameters = Parameters::of(self.connection, &prepared, &sql, &named)?;
        Ok(Some(Prepared {
            statement: prepared,
            named,
            parameters,
            known: Known::default(),
            tag: Tag::of(&sql),
            usage,
            sql: sql.into_owned(),
        }))
    }

    /// Writes what comes before `CommandComplete`. The statement is done even if its rows cannot be written.
    fn answer(
        &self,
        out: &mut BytesMut,
        prepared: &Prepared<'_>,
        statement: &sql::Statement,
        kept: CapturedRows,
    ) {
        let Some(rows) = kept else {
            let message = "the statement was executed, but its rows exceed 64 MiB";
            Message::error("54000", message).hint("SELECT them.").put(out);
            return;
        };
        // A client that requests no description now has received the declared types earlier.
        let known = prepared.known.of(self.connection, &prepared.statement, &prepared.sql);
        let columns = Columns::of(&prepared.statement, known, statement.describe.then_some(&rows[..]));
        if statement.describe {
            columns.describe(out, &statement.results);
        }
        let start = out.len();
        for row in &rows {
            if let Err(message) = columns.put(out, &statement.results, row.iter().map(Into::into)) {
                out.truncate(start);
                let message = Message { detail: Some("The statement was executed.".to_owned()), ..message };
                message.put(out);
                return;
            }
        }
    }
}

/// The rows for a client; `None` if they exceed the limit.
type CapturedRows = Option<Vec<Vec<rusqlite::types::Value>>>;

/// Executes a statement to its end. Returns its rows, and how many there were.
fn rows(statement: &mut Statement<'_>, keep: bool) -> rusqlite::Result<(CapturedRows, u64)> {
    let (mut kept, mut size, mut count) = (Some(Vec::new()), 0, 0);
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        count += 1;
        if !keep {
            continue;
        }
        if let Some(rows) = &mut kept {
            let row = values(row);
            size += row.iter().map(rows::size).sum::<usize>();
            rows.push(row);
        }
        if size > MAX_RESULT_BYTES {
            kept = None;
        }
    }
    Ok((kept, count))
}

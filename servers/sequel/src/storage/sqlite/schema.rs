//! The tables that a statement names, and the types of their columns.

use std::collections::HashMap;

use rusqlite::Connection;
use squawk_lexer::TokenKind;

use super::types::PgType;
use crate::sql::Tokens;

/// Keywords after which a table is named.
const BEFORE_TABLE: &[&str] = &["from", "join", "into", "update"];

/// Keywords that are no table's name, and end a list of tables.
const AFTER_TABLES: &[&str] =
    &["where", "set", "on", "using", "values", "select", "group", "order", "limit", "returning"];

/// The columns of the tables that a statement names.
#[derive(Debug, Default)]
pub(super) struct Schema {
    /// The types of all columns. A name whose type differs between tables has none.
    kinds: HashMap<String, Option<PgType>>,
    /// The columns of the first table, in their order.
    pub(super) first: Vec<String>,
}

/// Normalizes a name for comparison.
pub(super) fn name(tokens: &Tokens<'_>, at: usize) -> String {
    tokens.text(at).trim_matches(['"', '`']).to_ascii_lowercase()
}

impl Schema {
    /// The columns of the tables in this statement.
    pub(super) fn of(connection: &Connection, tokens: &Tokens<'_>) -> Self {
        let mut schema = Self::default();
        for table in tables(tokens) {
            // A table that is not known gives no types, and the statement itself reports the error.
            let _ = schema.add(connection, &table);
        }
        schema
    }

    fn add(&mut self, connection: &Connection, table: &str) -> rusqlite::Result<()> {
        let mut columns = connection.prepare("SELECT lower(name), type FROM pragma_table_info(?)")?;
        let mut rows = columns.query([table])?;
        let mut names = Vec::new();
        while let Some(row) = rows.next()? {
            let (name, declared) = (row.get::<_, String>(0)?, row.get::<_, String>(1)?);
            let kind = Some(declared)
                .filter(|declared| !declared.is_empty())
                .map(|declared| PgType::declared(&declared));
            let known = self.kinds.entry(name.clone()).or_insert(kind);
            if *known != kind {
                *known = None;
            }
            names.push(name);
        }
        if self.first.is_empty() {
            self.first = names;
        }
        Ok(())
    }

    /// The type of a column.
    pub(super) fn kind(&self, column: &str) -> Option<PgType> {
        self.kinds.get(column).copied().flatten()
    }
}

/// The table names. A false match yields no columns.
fn tables(tokens: &Tokens<'_>) -> Vec<String> {
    let mut tables = Vec::new();
    let mut named = false;
    for at in 0..tokens.len() {
        if tokens.is_one_of(at, BEFORE_TABLE) {
            named = true;
        } else if tokens.is_one_of(at, AFTER_TABLES) {
            named = false;
        } else if named {
            let is_schema = tokens.kind(at + 1) == TokenKind::Dot;
            let follows = at > 0
                && (tokens.is_one_of(at - 1, BEFORE_TABLE) || matches!(tokens.text(at - 1), "," | "."));
            if follows && !is_schema && !matches!(tokens.text(at), "." | "," | "(") {
                tables.push(name(tokens, at));
            }
        }
    }
    tables
}

//! Refuses `'now'` in indexes, `CHECK` constraints and generated columns, as SQLite's own date functions do.
//!
//! A replacement of those functions is not told who calls it. So after a statement that has used `'now'`, the calls
//! in those places are evaluated again for the rows that it has changed.

use rusqlite::Connection;

use super::{Rowids, definitions, is_invalid_query, quoted};
use crate::sql::{Dialect, Tokens};
use crate::storage::sqlite::clock::is_date_function;
use crate::storage::sqlite::functions::RequestContext;
use crate::wire::Message;

pub(super) fn check(
    connection: &Connection,
    present: &RequestContext,
    table: &str,
    rowids: Option<&Rowids>,
    is_definition: bool,
) -> Result<(), Message> {
    let definitions = definitions(connection, table)?;
    let calls: Vec<&str> = definitions.iter().flat_map(|sql| pure_calls(sql)).collect();
    if calls.is_empty() {
        return Ok(());
    }
    let without_rowid = "SELECT 1 FROM pragma_table_list(?) WHERE wr";
    let rows = match rowids {
        Some(Rowids { lowest, highest, .. }) => format!("_rowid_ BETWEEN {lowest} AND {highest}"),
        // The update hook does not report these rows.
        None if is_definition || connection.prepare(without_rowid)?.exists([table])? => "1".to_owned(),
        None => return Ok(()),
    };
    for call in calls {
        // An index would supply the value without a call.
        let query = format!("SELECT count({call}) FROM {} NOT INDEXED WHERE {rows}", quoted(table));
        let (result, has_read_now) =
            present.probe(|| connection.query_row(&query, [], |row| row.get::<_, i64>(0)));
        match result {
            Ok(1..) if has_read_now => {
                let message = format!(
                    "non-deterministic use of {call} in an index, a CHECK constraint or a generated column of {table}"
                );
                return Err(Message::error("42P17", message).hint("Use a trigger, or store the time itself."));
            }
            Err(error) if !is_invalid_query(&error) => {
                return Err(error.into());
            }
            // A call may be valid only in its definition, such as one with a string in double quotes.
            _ => {}
        }
    }
    Ok(())
}

/// The calls of date functions in a definition that SQLite requires to be pure.
fn pure_calls(sql: &str) -> Vec<&str> {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let is_index = tokens.is_one_of(1, &["index", "unique"]);
    // The index of each open parenthesis, and whether its content has to be pure.
    let (mut open, mut calls, mut is_outside_pure) = (Vec::<(usize, bool)>::new(), Vec::new(), false);
    for at in (1..tokens.len()).filter(|_| is_index || tokens.is(1, "table")) {
        if tokens.text(at) == "(" {
            let is_nested = open.last().is_some_and(|(_, is_pure)| *is_pure);
            open.push((at, is_outside_pure || is_nested || tokens.follows(at, &["check", "as"])));
            // Everything after the name of an index's table is an expression.
            is_outside_pure = is_index;
        } else if tokens.text(at) == ")"
            && let Some((start, true)) = open.pop()
            && is_date_function(tokens.unquoted(start - 1))
        {
            calls.push(&sql[tokens.range(start - 1).start..tokens.range(at).end]);
        }
    }
    calls
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_types_and_triggers_may_use_the_time() {
        let table =
            "CREATE TABLE date (a time(3) DEFAULT (date()), b AS (Time(a)), CHECK ((a < date('now'))))";
        assert_eq!(pure_calls(table), ["Time(a)", "date('now')"]);
        assert_eq!(pure_calls("CREATE INDEX i ON date (time(a)) WHERE a < date()"), ["time(a)", "date()"]);
        assert!(pure_calls("CREATE VIEW v AS WITH a AS (SELECT date()) SELECT * FROM a").is_empty());
    }
}

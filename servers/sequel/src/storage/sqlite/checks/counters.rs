//! Refuses `last_insert_rowid()` and its relatives where they would refer to an earlier transaction of the client.

use rusqlite::{Connection, OptionalExtension as _};

use super::Usage;
use crate::sql::{Dialect, Tokens, unknown_counter};
use crate::wire::Message;

const LAST_ROWID: &str = "last_insert_rowid";

pub(super) fn check(
    connection: &Connection,
    sql: &str,
    usage: &Usage,
    has_changes: bool,
    is_replayed: bool,
) -> Result<(), Message> {
    for (counter, caller) in &usage.counters {
        let is_known = match (*counter, caller) {
            ("total_changes", _) => false,
            ("changes", _) if has_changes => true,
            (LAST_ROWID, _) if connection.last_insert_rowid() != 0 => true,
            (LAST_ROWID, _) if !is_replayed && !all_have_rowids(connection, usage)? => false,
            (_, None) => *counter == LAST_ROWID && is_set_by_statement(sql),
            (_, Some(caller)) => {
                let query = "SELECT sql FROM sqlite_schema WHERE type = 'trigger' AND name = ?";
                let trigger: Option<String> =
                    connection.query_row(query, [caller], |row| row.get(0)).optional()?;
                trigger.is_some_and(|trigger| is_set_by_trigger(&trigger, counter))
            }
        };
        if !is_known {
            return Err(unknown_counter(counter));
        }
    }
    Ok(())
}

/// An insert into a table `WITHOUT ROWID` does not set the rowid.
fn all_have_rowids(connection: &Connection, usage: &Usage) -> rusqlite::Result<bool> {
    let mut query = connection.prepare("SELECT 1 FROM pragma_table_list(?) WHERE wr")?;
    usage.targets.iter().try_fold(true, |all, table| Ok(all && !query.exists([table])?))
}

fn first_call(tokens: &Tokens<'_>, counter: &str) -> usize {
    let is_call =
        |at: &usize| tokens.unquoted(*at).eq_ignore_ascii_case(counter) && tokens.text(at + 2) == ")";
    (0..tokens.len()).find(is_call).unwrap_or_default()
}

/// Whether only the `RETURNING` of an insert asks for the rowid. An upsert may insert nothing.
fn is_set_by_statement(sql: &str) -> bool {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    tokens.have(&["into"])
        && !tokens.have(&["update"])
        && (0..first_call(&tokens, LAST_ROWID)).any(|at| tokens.is(at, "returning"))
}

/// Whether the event of a trigger, or an earlier statement of its body, sets the counter.
fn is_set_by_trigger(sql: &str, counter: &str) -> bool {
    let tokens = Tokens::in_dialect(Dialect::Sqlite, sql);
    let body = (0..tokens.len()).find(|&at| tokens.is(at, "begin")).unwrap_or_default();
    let end = (0..first_call(&tokens, counter)).rfind(|&at| tokens.text(at) == ";").unwrap_or_default();
    let precedes = |words: &[&str]| (body..end).any(|at| tokens.is_one_of(at, words));
    if counter == LAST_ROWID {
        (0..body).any(|at| tokens.is(at, "after") && tokens.is(at + 1, "insert"))
            || precedes(&["into"]) && !precedes(&["ignore", "conflict"])
    } else {
        precedes(&["into", "update", "delete"])
    }
}

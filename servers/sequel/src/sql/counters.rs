//! SQLite's functions that report on earlier writes of a connection. Another connection executes the writes,
//! so these functions know only those of their own message.

use super::Tokens;
use crate::wire::Message;

/// The names of these functions.
pub const COUNTERS: &[&str] = &["last_insert_rowid", "changes", "total_changes"];

/// The error for a call that would not see the write that it refers to.
#[must_use]
pub fn unknown_counter(function: &str) -> Message {
    let message = format!("{function}() does not know the writes of earlier messages: use RETURNING");
    Message::error("55000", message).hint(
        "Another connection writes for all clients. Use RETURNING or the row count. last_insert_rowid() and \
         changes() work after a write in the same transaction.",
    )
}

/// Checks that each call in the statements of one write comes after a statement that it can report on.
///
/// # Errors
/// A call would return 0 whatever the session has written before.
pub fn check_counters<'a>(mut statements: impl Iterator<Item = Tokens<'a>>) -> Result<(), Message> {
    let mut counters = Counters::default();
    statements.try_for_each(|tokens| counters.check(&tokens))
}

/// What the statements so far have done that the functions can report on.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    has_inserted: bool,
    has_changed: bool,
}

impl Counters {
    fn knows(&self, counter: &str) -> bool {
        match counter {
            "last_insert_rowid" => self.has_inserted,
            "changes" => self.has_changed,
            // `total_changes()` refers to all writes of the session.
            _ => false,
        }
    }

    /// Checks the next statement.
    pub(crate) fn check(&mut self, tokens: &Tokens<'_>) -> Result<(), Message> {
        // A trigger or a view calls its functions later. A default does so before its own row is inserted.
        if tokens.is(0, "create") && !tokens.is(1, "table") {
            return Ok(());
        }
        let inserts = (0..tokens.len()).any(|at| tokens.is(at, "into"));
        for at in 0..tokens.len() {
            self.has_inserted |= inserts && tokens.is(at, "returning");
            // SQLite ignores the case of a name in quotes, too.
            let is_called =
                |name: &&&str| tokens.text(at + 1) == "(" && tokens.unquoted(at).eq_ignore_ascii_case(name);
            if let Some(name) = COUNTERS.iter().find(is_called)
                && tokens.text(at + 2) == ")"
                && !self.knows(name)
            {
                return Err(unknown_counter(name));
            }
        }
        self.has_inserted |= inserts;
        self.has_changed |= inserts || tokens.have(&["update", "delete"]);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::{Dialect, split};

    #[test]
    fn a_counter_needs_a_write_before_it_in_its_message() {
        for (sql, is_accepted) in [
            ("INSERT INTO line VALUES (last_insert_rowid())", false),
            ("DELETE FROM t; INSERT INTO line VALUES (\"last_insert_rowid\"())", false),
            ("UPDATE t SET n = Changes()", false),
            ("UPDATE t SET n = \"CHANGES\"()", false),
            ("CREATE TABLE line (cart DEFAULT (last_insert_rowid()))", false),
            ("DELETE FROM t; SELECT total_changes()", false),
            ("SELECT total_changes(); DELETE FROM t", false),
            ("INSERT INTO cart DEFAULT VALUES; INSERT INTO line VALUES (last_insert_rowid())", true),
            ("INSERT INTO cart DEFAULT VALUES RETURNING last_insert_rowid()", true),
            ("DELETE FROM t; SELECT changes()", true),
            ("INSERT INTO changes (n) VALUES (1)", true),
            ("CREATE TRIGGER a AFTER INSERT ON t BEGIN SELECT last_insert_rowid(); END", true),
        ] {
            let statements = split(Dialect::Sqlite, sql).into_iter().map(Tokens::of);
            assert_eq!(check_counters(statements).is_ok(), is_accepted, "{sql}");
        }
    }
}

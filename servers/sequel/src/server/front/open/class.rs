//! Classifies a statement by what it does to an open transaction.

use crate::sql::{Kind, Tokens, name};

/// PostgreSQL truncates longer identifiers.
const MAX_NAME_BYTES: usize = 63;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::server::front) enum Class {
    Begin,
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    /// It sets a mode of the transaction.
    Mode,
    /// It changes the session.
    Session,
    /// It runs read-only, and becomes a write if the database reports one.
    Read,
    /// It locks rows or tables, which a read-only transaction cannot. It takes the turn.
    Lock,
    Write,
}

impl Class {
    pub(in crate::server::front) fn of(kind: &Kind, sets_mode: bool, tokens: &Tokens<'_>) -> Self {
        let savepoint = || {
            let last = (0..tokens.len()).rfind(|&at| tokens.text(at) != ";");
            let mut name = name(tokens.text(last.unwrap_or_default()));
            name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
            name
        };
        let is_local = tokens.is(1, "local");
        match kind {
            Kind::Begin => Self::Begin,
            Kind::Commit => Self::Commit,
            Kind::Rollback => Self::Rollback,
            Kind::Write | Kind::Refused(_) => Self::Write,
            // It may fire deferred triggers, and decides when later writes do.
            Kind::Setting if tokens.is(1, "constraints") => Self::Write,
            Kind::Setting if sets_mode || tokens.is_one_of(1 + usize::from(is_local), MODES) => Self::Mode,
            // It writes to the catalogs.
            Kind::Session if tokens.is(0, "discard") && tokens.is_one_of(1, &["temp", "temporary"]) => {
                Self::Write
            }
            Kind::Setting | Kind::Session => Self::Session,
            Kind::Read if tokens.is(0, "savepoint") => Self::Savepoint(savepoint()),
            Kind::Read if tokens.is(0, "release") => Self::Release(savepoint()),
            Kind::Read if tokens.is_one_of(0, &["rollback", "abort"]) => Self::RollbackTo(savepoint()),
            Kind::Read | Kind::Copy if locks(tokens) => Self::Lock,
            Kind::Read | Kind::Copy => Self::Read,
        }
    }
}

const MODES: &[&str] = &["transaction", "transaction_deferrable", "transaction_isolation"];

fn locks(tokens: &Tokens<'_>) -> bool {
    if tokens.is(0, "lock") {
        // Every read takes that lock, and pg_dump takes it explicitly.
        return !(0..tokens.len()).any(|at| tokens.is(at, "access") && tokens.is(at + 1, "share"));
    }
    let is_clause = |at| tokens.follows(at, &["for", "key"]) && tokens.is_one_of(at, &["update", "share"]);
    !tokens.is(0, "explain") && (0..tokens.len()).any(is_clause)
}

/// Whether the isolation level that a statement sets, if any, keeps one snapshot.
pub(in crate::server::front) fn is_repeatable(tokens: &Tokens<'_>) -> Option<bool> {
    let level = (0..tokens.len()).rfind(|&at| tokens.follows(at, &["level"]))?;
    Some(!tokens.is(level, "read"))
}

/// Whether a statement declares a cursor that outlasts its transaction.
pub(super) fn declares_held_cursor(tokens: &Tokens<'_>) -> bool {
    tokens.is(0, "declare")
        && (0..tokens.len()).any(|at| tokens.is(at, "hold") && tokens.follows(at, &["with"]))
}

/// Whether a statement only exports its snapshot. PostgreSQL refuses that within a savepoint, and so within a guard.
pub(super) fn exports_snapshot(tokens: &Tokens<'_>) -> bool {
    let name = if tokens.is(1, "pg_catalog") { 3 } else { 1 };
    tokens.is(0, "select")
        && tokens.is_call(name, &["pg_export_snapshot"])
        && tokens.text(name + 2) == ")"
        && (name + 3..tokens.len()).all(|at| tokens.text(at) == ";")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sql::{Dialect, kind};

    #[test]
    fn statements_are_classified_by_their_effect_on_the_transaction() {
        let named = |name: &str| name.to_owned();
        for (sql, expected) in [
            ("SAVEPOINT \"A\"", Class::Savepoint(named("A"))),
            ("release SAVEPOINT A;", Class::Release(named("a"))),
            (&format!("ROLLBACK TO {}", "a".repeat(70)), Class::RollbackTo("a".repeat(63))),
            ("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", Class::Mode),
            ("SET CONSTRAINTS ALL DEFERRED", Class::Write),
            ("SET TimeZone = 'UTC'", Class::Session),
            ("SET LOCAL TimeZone = 'UTC'", Class::Session),
            ("LISTEN a", Class::Session),
            ("DEALLOCATE ALL", Class::Session),
            ("SELECT * FROM t FOR NO KEY UPDATE", Class::Lock),
            ("SELECT 'FOR UPDATE'", Class::Read),
            ("LOCK t", Class::Lock),
            ("LOCK t IN ACCESS SHARE MODE", Class::Read),
            ("SELECT pg_advisory_xact_lock(1)", Class::Read),
            ("SELECT pg_try_advisory_xact_lock(1)", Class::Read),
            ("COPY t FROM STDIN", Class::Write),
        ] {
            let tokens = Tokens::of(sql);
            assert_eq!(Class::of(&kind(Dialect::Postgres, &tokens), false, &tokens), expected, "{sql}");
        }
    }
}

//! SQLite's errors with SQLSTATEs.

use rusqlite::ErrorCode;
use rusqlite::ffi::{
    SQLITE_CONSTRAINT_CHECK, SQLITE_CONSTRAINT_DATATYPE, SQLITE_CONSTRAINT_FOREIGNKEY,
    SQLITE_CONSTRAINT_NOTNULL, SQLITE_CONSTRAINT_PRIMARYKEY, SQLITE_CONSTRAINT_ROWID,
    SQLITE_CONSTRAINT_TRIGGER, SQLITE_CONSTRAINT_UNIQUE,
};

use crate::wire::Message;

/// SQLite's messages that have no code of their own, and SQLSTATEs for them.
const TEXTS: &[(&str, &str)] = &[
    ("syntax error", "42601"),
    ("incomplete input", "42601"),
    ("unrecognized token", "42601"),
    ("no such table", "42P01"),
    ("no such view", "42P01"),
    ("no such column", "42703"),
    ("has no column named", "42703"),
    ("ambiguous column name", "42702"),
    ("no such function", "42883"),
    ("wrong number of arguments to function", "42883"),
    ("already exists", "42P07"),
    ("no such index", "42704"),
    ("no such trigger", "42704"),
    ("integer overflow", "22003"),
    ("too big", "54000"),
    ("too many", "54000"),
];

impl From<rusqlite::Error> for Message {
    fn from(error: rusqlite::Error) -> Self {
        message(&error)
    }
}

/// An error as clients of PostgreSQL know it.
pub(super) fn message(error: &rusqlite::Error) -> Message {
    let (failure, text) = match error {
        rusqlite::Error::SqliteFailure(failure, text) => (failure, text.clone()),
        rusqlite::Error::SqlInputError { error, msg, .. } => (error, Some(msg.clone())),
        rusqlite::Error::NulError(_) | rusqlite::Error::Utf8Error(..) => {
            return Message::error("22021", "string contains a null byte or invalid UTF-8");
        }
        rusqlite::Error::MultipleStatement => {
            return Message::error("42601", "cannot insert multiple commands into a prepared statement");
        }
        other => return Message::error("42000", other.to_string()),
    };
    if failure.code == ErrorCode::OperationInterrupted {
        return Message::error("57014", "canceling statement due to user request");
    }
    let text = text.unwrap_or_else(|| failure.to_string());
    let code = code(failure.code, failure.extended_code.get(), &text);
    Message::error(code, text)
}

fn code(code: ErrorCode, extended: i32, text: &str) -> &'static str {
    match code {
        ErrorCode::ConstraintViolation => constraint(extended),
        ErrorCode::TypeMismatch => "42804",
        ErrorCode::TooBig => "54000",
        ErrorCode::ParameterOutOfRange => "42P02",
        ErrorCode::AuthorizationForStatementDenied => "42501",
        ErrorCode::DiskFull => "53100",
        ErrorCode::OutOfMemory => "53200",
        ErrorCode::SystemIoFailure => "58030",
        ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked => "55P03",
        ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase => "XX001",
        ErrorCode::ReadOnly => "25006",
        ErrorCode::CannotOpen => "58030",
        ErrorCode::Unknown => {
            TEXTS.iter().find(|(part, _)| text.contains(part)).map_or("42000", |(_, code)| code)
        }
        // The remaining errors concern this process or file, not the statement.
        _ => "58000",
    }
}

fn constraint(extended: i32) -> &'static str {
    match extended {
        SQLITE_CONSTRAINT_UNIQUE | SQLITE_CONSTRAINT_PRIMARYKEY | SQLITE_CONSTRAINT_ROWID => "23505",
        SQLITE_CONSTRAINT_NOTNULL => "23502",
        SQLITE_CONSTRAINT_FOREIGNKEY => "23503",
        SQLITE_CONSTRAINT_CHECK => "23514",
        SQLITE_CONSTRAINT_DATATYPE => "42804",
        // RAISE in a trigger.
        SQLITE_CONSTRAINT_TRIGGER => "P0001",
        _ => "23000",
    }
}

#[cfg(test)]
mod tests {
    use rusqlite::ffi;

    use super::*;
    use crate::core::errors::is_result;

    #[test]
    fn file_and_machine_errors_are_not_results() {
        let code = |code| message(&rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)).code;
        for (sqlite, postgres) in [
            (ffi::SQLITE_FULL, "53100"),
            (ffi::SQLITE_NOMEM, "53200"),
            (ffi::SQLITE_IOERR, "58030"),
            (ffi::SQLITE_IOERR_FSYNC, "58030"),
            (ffi::SQLITE_BUSY, "55P03"),
            (ffi::SQLITE_BUSY_SNAPSHOT, "55P03"),
            (ffi::SQLITE_LOCKED, "55P03"),
            (ffi::SQLITE_CORRUPT, "XX001"),
            (ffi::SQLITE_NOTADB, "XX001"),
            (ffi::SQLITE_READONLY, "25006"),
            (ffi::SQLITE_CANTOPEN, "58030"),
            (ffi::SQLITE_INTERRUPT, "57014"),
            (ffi::SQLITE_INTERNAL, "58000"),
            (ffi::SQLITE_PROTOCOL, "58000"),
        ] {
            assert_eq!(code(sqlite), postgres);
            assert!(!is_result(postgres), "{postgres}");
        }
        for (sqlite, postgres) in [
            (SQLITE_CONSTRAINT_UNIQUE, "23505"),
            (SQLITE_CONSTRAINT_NOTNULL, "23502"),
            (SQLITE_CONSTRAINT_FOREIGNKEY, "23503"),
            (SQLITE_CONSTRAINT_CHECK, "23514"),
            (ffi::SQLITE_MISMATCH, "42804"),
            (ffi::SQLITE_TOOBIG, "54000"),
            (ffi::SQLITE_ERROR, "42000"),
        ] {
            assert_eq!(code(sqlite), postgres);
            assert!(is_result(postgres), "{postgres}");
        }
    }

    #[test]
    fn statement_errors_have_distinct_codes() {
        let connection = rusqlite::Connection::open_in_memory().expect("memory");
        for (sql, code) in [
            ("SELEC 1", "42601"),
            ("SELECT 'a", "42601"),
            ("SELECT 1 FROM t", "42P01"),
            ("SELECT a", "42703"),
            ("SELECT f()", "42883"),
            ("SELECT abs(-9223372036854775808)", "22003"),
        ] {
            let error = connection.query_row(sql, [], |_| Ok(())).expect_err(sql);
            assert_eq!(message(&error).code, code, "{sql}: {error}");
        }
    }
}

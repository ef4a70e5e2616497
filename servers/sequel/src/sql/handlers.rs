//! Keeps the exception handlers of PL/pgSQL from catching errors that belong to one server.
//!
//! A query is tried in a read-only transaction, and ordered if PostgreSQL refuses its write. A handler that
//! catches this refusal loses the write. One that catches a lock timeout or a full disk skips it on one server.

use super::Tokens;

/// The handler that is put before all others of a block. It has no line break, so line numbers stay.
pub(super) const RERAISE: &str = " WHEN read_only_sql_transaction OR lock_not_available OR deadlock_detected OR \
    insufficient_resources OR io_error OR data_corrupted OR index_corrupted THEN RAISE;";

/// Conditions that match one of those errors.
const MATCHING: &[&str] = &[
    "data_corrupted",
    "deadlock_detected",
    "disk_full",
    "index_corrupted",
    "insufficient_resources",
    "internal_error",
    "invalid_transaction_state",
    "io_error",
    "lock_not_available",
    "object_not_in_prerequisite_state",
    "others",
    "out_of_memory",
    "read_only_sql_transaction",
    "sqlstate",
    "system_error",
    "transaction_rollback",
];

/// The indexes of the tokens `EXCEPTION` in a body whose handlers may catch such an error.
pub(super) fn unguarded(tokens: &Tokens<'_>) -> Vec<usize> {
    if !(0..tokens.len()).any(|at| tokens.follows(at, &["when", "or"]) && tokens.is_named(at, MATCHING)) {
        return Vec::new();
    }
    let begins_handlers = |at: usize| {
        tokens.is(at, "exception")
            && tokens.is(at + 1, "when")
            && (tokens.text(at - 1) == ";" || tokens.follows(at, &["begin"]))
    };
    let is_guarded = |at: usize| {
        tokens.is(at + 2, "read_only_sql_transaction")
            && tokens.is(at + 16, "raise")
            && tokens.text(at + 17) == ";"
    };
    (1..tokens.len()).filter(|&at| begins_handlers(at) && !is_guarded(at)).collect()
}

/// Whether a body creates an extension and may catch the error for a missing package. That error cannot be
/// raised again, since a block that tolerates it is correct where all servers lack the package.
pub(super) fn catches_missing_extension(tokens: &Tokens<'_>) -> bool {
    let conditions = ["feature_not_supported", "others", "undefined_file"];
    (0..tokens.len()).any(|at| tokens.is(at, "extension") && tokens.follows(at, &["create"]))
        && (0..tokens.len()).any(|at| tokens.follows(at, &["when", "or"]) && tokens.is_named(at, &conditions))
}

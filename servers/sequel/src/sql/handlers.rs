//! Finds the exception handlers of PL/pgSQL that would hide a write.
//!
//! A query is tried in a read-only transaction, and becomes a write if PostgreSQL refuses that. A handler that catches
//! this refusal would lose the write.

use super::Tokens;

/// Conditions that match the refusal.
const MATCHING: &[&str] = &["invalid_transaction_state", "others", "read_only_sql_transaction", "sqlstate"];

/// Whether a body has such a handler. Releases up to 0.3.0 have put one before it that raises the refusal again.
pub(super) fn catches_refusal(tokens: &Tokens<'_>) -> bool {
    let begins_handlers = |at: usize| tokens.is(at, "exception") && tokens.is(at + 1, "when");
    let is_guarded =
        |at: usize| tokens.is(at + 2, "read_only_sql_transaction") && tokens.is(at + 16, "raise");
    (0..tokens.len()).any(|at| tokens.follows(at, &["when", "or"]) && tokens.is_named(at, MATCHING))
        && (1..tokens.len()).any(|at| begins_handlers(at) && !is_guarded(at))
}

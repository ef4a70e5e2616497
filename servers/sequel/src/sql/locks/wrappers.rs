//! Directs calls of the advisory lock functions to their wrappers (`storage/postgres/advisory.sql`).

use std::borrow::Cow;

use crate::sql::Tokens;
use crate::sql::bodies::{MAX_BODY_DEPTH, bodies};
use crate::sql::rewrites::edited;

const FUNCTIONS: &[&str] = &[
    "pg_advisory_lock",
    "pg_advisory_lock_shared",
    "pg_advisory_unlock",
    "pg_advisory_unlock_all",
    "pg_advisory_unlock_shared",
    "pg_advisory_xact_lock",
    "pg_advisory_xact_lock_shared",
    "pg_try_advisory_lock",
    "pg_try_advisory_lock_shared",
    "pg_try_advisory_xact_lock",
    "pg_try_advisory_xact_lock_shared",
];

/// A statement that calls the wrappers, also in its body.
#[must_use]
pub(crate) fn with_lock_wrappers(sql: &str) -> Cow<'_, str> {
    if ["dvisory_", "DVISORY_"].iter().any(|part| sql.contains(part)) {
        rewritten(sql, 0).into()
    } else {
        sql.into()
    }
}

/// Whether this token is the name in a call of a wrapper.
pub(in crate::sql) fn is_wrapper(tokens: &Tokens<'_>, at: usize) -> bool {
    tokens.is_call(at, FUNCTIONS) && tokens.is_named(tokens.qualified(at), &["sequel"])
}

fn rewritten(sql: &str, depth: usize) -> String {
    let (tokens, mut edits) = (Tokens::of(sql), Vec::new());
    for at in (0..tokens.len()).filter(|&at| tokens.is_call(at, FUNCTIONS)) {
        let first = tokens.qualified(at);
        let schema = tokens.range(first).start..tokens.range(at).start;
        let is_call = !tokens.follows(first, &["exists", "function", "routine"]);
        if is_call && (first == at || tokens.is_named(first, &["pg_catalog"])) {
            edits.push((schema, "sequel.".to_owned()));
        } else if !is_call && is_wrapper(&tokens, at) {
            edits.push((schema, "pg_catalog.".to_owned()));
        }
    }
    for (at, body) in bodies(&tokens).into_iter().filter(|_| depth < MAX_BODY_DEPTH) {
        edits.extend(body.map(|body| (tokens.range(at), body.quoted(&rewritten(&body.text, depth + 1)))));
    }
    edited(sql, edits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_are_wrapped() {
        let block =
            |schema| format!("DO 'BEGIN PERFORM {schema}pg_advisory_lock(1), ''pg_advisory_lock(2)''; END'");
        for (schema, wrapped) in
            [("", "sequel."), ("pg_catalog.", "sequel."), ("sequel.", "sequel."), ("other.", "other.")]
        {
            assert_eq!(with_lock_wrappers(&block(schema)), block(wrapped));
        }
    }
}

//! Gives `RESET` in a write the values of the client's session.
//!
//! The session that executes writes began with other values, and `RESET ALL` would clear the request's time.

use super::settings::{literal, setting};
use crate::sql::Tokens;

const ALL: &str = "all";

/// The setting that a statement resets, in lower case, or `all`.
pub(super) fn target(tokens: &Tokens<'_>) -> Option<String> {
    let first = if tokens.is_one_of(1, &["session", "local"]) { 2 } else { 1 };
    let (name, end) = if tokens.is(first, "time") && tokens.is(first + 1, "zone") {
        ("timezone".to_owned(), first + 1)
    } else {
        setting(tokens, first)
    };
    let is_default = tokens.is(end + 1, "default") || tokens.is(end, "zone") && tokens.is(end + 1, "local");
    (tokens.is(0, "reset") || tokens.is(0, "set") && is_default).then(|| name.to_ascii_lowercase())
}

/// The query that takes the place of the statement, unless its setting is none of those in `values`.
pub(super) fn replacement(target: &str, values: &[(String, String)]) -> Option<String> {
    let is_reset =
        |name: &str| if target == ALL { name != "role" } else { name.eq_ignore_ascii_case(target) };
    let reset = values.iter().filter(|(name, _)| is_reset(name));
    let rows: Vec<String> =
        reset.map(|(name, value)| format!("({}, {})", literal(name), literal(value))).collect();
    // An ordinary role may not set some of them, even to their current value.
    (!rows.is_empty()).then(|| {
        format!(
            "SELECT pg_catalog.set_config(name, value, true) FROM (VALUES {}) reset (name, value) \
             WHERE coalesce(pg_catalog.current_setting(name, true), '') <> value",
            rows.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reset_is_found_in_every_spelling() {
        for (sql, expected) in [
            ("RESET ALL", Some("all")),
            ("reset App.\"Who\"", Some("app.who")),
            ("RESET TIME ZONE", Some("timezone")),
            ("SET LOCAL TIME ZONE LOCAL", Some("timezone")),
            ("SET SESSION search_path TO DEFAULT", Some("search_path")),
            ("SET search_path = 'default'", None),
            ("SET app.mode = local", None),
        ] {
            assert_eq!(target(&Tokens::of(sql)).as_deref(), expected, "{sql}");
        }
    }
}

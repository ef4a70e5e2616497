//! Recognizes the words with which a text writes rows or changes definitions.

use super::Tokens;

/// The first words of statements that write to the catalogs.
pub(super) const DEFINES: &[&str] = &[
    "alter", "cluster", "comment", "create", "discard", "drop", "grant", "import", "reassign", "refresh",
    "reindex", "revoke", "security", "truncate",
];

/// The index of the name of the table, if a write of rows begins at this token.
pub(super) fn written_table(tokens: &Tokens<'_>, at: usize) -> Option<usize> {
    if at == 0 && tokens.is(0, "copy") && tokens.is_name(1) && tokens.have(&["from"]) {
        return Some(tokens.last_part(1 + usize::from(tokens.is(1, "binary"))));
    }
    let verbs =
        [("insert", Some("into")), ("update", None), ("delete", Some("from")), ("merge", Some("into"))];
    let (_, next) = verbs.into_iter().find(|(word, _)| tokens.is(at, word))?;
    // Triggers, rules, policies, grants, foreign keys and locks name a verb without executing it.
    let named = ["after", "before", "do", "for", "grant", "key", "of", "on", "or", "revoke"];
    let is_named = next.is_none()
        && (tokens.follows(at, &named)
            || tokens.is_one_of(at + 1, &["on", "set"])
            || !tokens.is_name(at + 1));
    if is_named || next.is_some_and(|next| !tokens.is(at + 1, next)) {
        return None;
    }
    let table = at + 1 + usize::from(next.is_some());
    Some(tokens.last_part(table + usize::from(tokens.is(table, "only"))))
}

/// Whether a statement whose tag is `SELECT` stores its rows, or has a `WITH` that writes. Recorded outcomes
/// depend on this, so the answer must be the same in all versions.
#[must_use]
pub fn stores_rows(tokens: &Tokens<'_>) -> bool {
    tokens.is(0, "create")
        || (0..tokens.len()).any(|at| tokens.is(at, "into") || written_table(tokens, at).is_some())
}

/// Whether a statement changes definitions by itself, and calls no code that writes.
#[must_use]
pub fn is_definition(tokens: &Tokens<'_>) -> bool {
    let is_query =
        (1..4).any(|at| tokens.is_one_of(at, &["materialized", "table"])) && tokens.have(&["select"]);
    tokens.is_one_of(0, DEFINES)
        && !tokens.is_one_of(0, &["refresh", "truncate"])
        && !(tokens.is(0, "create") && is_query)
}

/// Whether an `ALTER` computes the same values on every server, because its expressions call no function.
#[must_use]
pub fn is_pure(tokens: &Tokens<'_>) -> bool {
    let first =
        (0..tokens.len()).find(|&at| tokens.is_one_of(at, &["default", "using"])).unwrap_or(tokens.len());
    let is_call = |at: usize| {
        tokens.text(at + 1) == "("
            && tokens.is_name(at)
            && tokens.text(at - 1) != ":"
            && !tokens.is(at, "cast")
    };
    let reads_clock =
        |at| has_clock_word(tokens.text(at)) || tokens.begins_with_one_of(at, &["current_", "localtime"]);
    tokens.is(0, "alter") && !(first + 1..tokens.len()).any(|at| is_call(at) || reads_clock(at))
}

/// Whether a text may have a literal that PostgreSQL converts to a time by its clock.
#[must_use]
pub fn has_clock_word(sql: &str) -> bool {
    let mut words =
        sql.split('\'').skip(1).step_by(2).flat_map(|literal| literal.split(|c: char| !c.is_alphabetic()));
    words.any(|word| {
        ["now", "today", "tomorrow", "yesterday"].iter().any(|own| word.eq_ignore_ascii_case(own))
    })
}

//! The few edits that a client's statement gets before its database sees it.

use std::borrow::Cow;
use std::ops::Range;

use super::{Tokens, begins_with, unescaped, with_lock_wrappers};

/// A statement of PostgreSQL as its session executes it.
#[must_use]
pub fn rewritten(sql: &str) -> Cow<'_, str> {
    [unescaped, with_lock_wrappers, as_in_a_turn].into_iter().fold(sql.into(), |sql, edit| match edit(&sql) {
        Cow::Owned(edited) => edited.into(),
        Cow::Borrowed(_) => sql,
    })
}

/// An index is built in a transaction, for which other writes wait anyway. A dump has the triggers that its
/// tables have got already.
fn as_in_a_turn(sql: &str) -> Cow<'_, str> {
    if !begins_with(sql, &["create", "drop"]) {
        return sql.into();
    }
    let tokens = Tokens::of(sql);
    let edit = match (2..4).find(|&at| tokens.is(at, "concurrently") && tokens.follows(at, &["index"])) {
        Some(at) => (tokens.range(at), " ".repeat(tokens.text(at).len())),
        None if tokens.is(0, "create")
            && tokens.is(1, "trigger")
            && tokens.is_named(2, &["sequel_rows", "sequel_truncate"]) =>
        {
            (tokens.range(0), "CREATE OR REPLACE".to_owned())
        }
        None => return sql.into(),
    };
    edited(sql, vec![edit]).into()
}

/// Applies edits to a text. An edit that overlaps an earlier one is ignored.
pub(super) fn edited(sql: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    edits.sort_by_key(|(place, _)| place.start);
    let (mut changed, mut copied) = (String::with_capacity(sql.len()), 0);
    for (place, new) in edits {
        if place.start >= copied {
            changed.push_str(&sql[copied..place.start]);
            changed.push_str(&new);
            copied = place.end;
        }
    }
    changed + &sql[copied..]
}

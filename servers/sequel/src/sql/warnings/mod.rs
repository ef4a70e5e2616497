//! Warns about writes that may be non-deterministic. Such a write is still executed, unless the session is
//! strict.
//!
//! Rows have no inherent order in PostgreSQL, and their physical order differs between servers. The checks
//! use tokens and the catalog, without parsing. So there are false positives, and table comparisons detect
//! the false negatives.

mod context;
mod level;
mod rows;
#[cfg(test)]
mod tests;

use squawk_lexer::TokenKind;

use super::catalog::Catalog;
use super::{ClockWord, Tokens, name};
use context::Context;
pub(super) use context::Text;
use level::Level;

/// The prefixes of PostgreSQL's views that describe one server.
const SERVER_VIEW_PREFIXES: &[&str] = &[
    "pg_available_",
    "pg_config",
    "pg_cursors",
    "pg_locks",
    "pg_prepared_",
    "pg_replication_",
    "pg_settings",
    "pg_stat",
];

/// Each open parenthesis takes memory. PostgreSQL's own parser gives up at about this depth.
const MAX_DEPTH: usize = 10_000;

const TIME_WARNING: &str =
    "a text such as 'now' is non-deterministic if it is cast to a time: write now() or CURRENT_DATE";

/// The warning for a statement, or for the body of a function.
pub(super) fn warning(tokens: &Tokens<'_>, catalog: &Catalog, text: Text) -> Option<String> {
    let context = Context::new(tokens, catalog, text);
    let (mut outer, mut level) = (Vec::new(), Level::default());
    // The token after the last one ends the statement.
    for at in 0..=tokens.len() {
        let found = match tokens.kind(at) {
            TokenKind::OpenParen if outer.len() == MAX_DEPTH => Some(format!(
                "more than {MAX_DEPTH} nested parentheses cannot be checked, and may differ between servers"
            )),
            TokenKind::OpenParen => {
                let inner = level.open(&context, at);
                outer.push(std::mem::replace(&mut level, inner));
                None
            }
            TokenKind::CloseParen => {
                let inner = std::mem::replace(&mut level, outer.pop()?);
                let found = inner.warning(&context, false);
                level.merge_nested(&context, at, inner);
                found
            }
            TokenKind::Semi | TokenKind::Eof => {
                std::mem::take(&mut level).warning(&context, at + 1 >= tokens.len())
            }
            TokenKind::Ident if context.is_body() && outer.is_empty() && tokens.is(at, "loop") => {
                std::mem::take(&mut level).warning(&context, false)
            }
            kind => {
                level.note(&context, at);
                match kind {
                    // The literals of a statement itself are pinned when it is executed.
                    TokenKind::Literal { .. } if !matches!(text, Text::Statement) => {
                        let words = ClockWord::in_value(tokens.text(at).trim_matches('\'').as_bytes());
                        (!words.is_empty()).then(|| TIME_WARNING.to_owned())
                    }
                    _ if tokens.is_name(at) => name_warning(&context, at),
                    _ => None,
                }
            }
        };
        if found.is_some() {
            return found;
        }
    }
    None
}

/// The warning for a token in any context.
fn name_warning(context: &Context<'_>, at: usize) -> Option<String> {
    let (tokens, word) = (context.tokens, context.tokens.text(at));
    if tokens.kind(at + 1) == TokenKind::OpenParen
        && let Some(found) = call_warning(context, at)
    {
        return Some(found);
    }
    Some(
        if tokens.follows(tokens.qualified(at), &["from", "join"])
            && tokens.begins_with_one_of(at, SERVER_VIEW_PREFIXES)
        {
            format!(
                "{word} has different rows on each server: read it first, and send the values with the write"
            )
        } else if tokens.is(at, "query_canceled") {
            "query_canceled happens on one server only, which would continue without the statement: do not catch it".to_owned()
        } else if tokens.is(at, "rule")
            && tokens.is(0, "create")
            && tokens.follows(at, &["create", "replace"])
        {
            "a rule's effect on later writes cannot be checked, and may differ between servers: write a trigger".to_owned()
        } else if tokens.is(at, "tablesample") {
            "TABLESAMPLE selects different rows on each server: select them by their keys".to_owned()
        } else if context.is_body()
            && tokens.is(at, "execute")
            && !tokens.is_one_of(at + 1, &["function", "on", "procedure"])
        {
            "EXECUTE runs a text that cannot be checked, and may differ between servers: keep \
             CURRENT_TIMESTAMP and rows without an order out of it"
                .to_owned()
        } else {
            return None;
        },
    )
}

fn call_warning(context: &Context<'_>, at: usize) -> Option<String> {
    let (tokens, word) = (context.tokens, context.tokens.text(at));
    if tokens.is(at, "current_database") {
        return Some(
            "current_database() differs unless the databases of all servers have one name".to_owned(),
        );
    }
    let setting = tokens.text(at + 2).trim_matches('\'');
    if tokens.is(at, "current_setting")
        && tokens.is_constant(at + 2)
        && !setting.contains(['.', '$'])
        && !crate::sql::DEFAULT_SETTINGS.iter().any(|(default, _)| default.eq_ignore_ascii_case(setting))
    {
        return Some(format!(
            "current_setting('{setting}') is a setting of each server, and may differ between them"
        ));
    }
    let differs = context.called(at)?.differs.as_ref()?;
    Some(format!("{}() uses {differs}, which is non-deterministic: call it in reads only", name(word)))
}

//! The bodies of functions and of `DO`, as far as they are SQL or PL/pgSQL.

use std::borrow::Cow;

use squawk_lexer::{LiteralKind, TokenKind};

use super::{Tokens, name};

/// The maximum nesting of bodies, which bounds the recursion.
pub(super) const MAX_BODY_DEPTH: usize = 8;

/// A body without its quotes.
pub(super) struct Body<'a> {
    quote: &'a str,
    pub(super) text: Cow<'a, str>,
}

impl Body<'_> {
    /// Quotes a text in the same way as this body.
    pub(super) fn quoted(&self, text: &str) -> String {
        let quote = self.quote;
        if quote == "'" { format!("'{}'", text.replace('\'', "''")) } else { format!("{quote}{text}{quote}") }
    }
}

/// The bodies of a statement, each with the index of its token. One that has escapes, or is made of several
/// literals, is `None`.
pub(super) fn bodies<'a>(tokens: &Tokens<'a>) -> Vec<(usize, Option<Body<'a>>)> {
    let is_function =
        tokens.is(0, "create") && (1..4).any(|at| tokens.is_one_of(at, &["function", "procedure"]));
    if !is_function && !tokens.is(0, "do") {
        return Vec::new();
    }
    // A parameter may be called `language`, and precedes the clause.
    let clause = (0..tokens.len()).rev().find(|&at| tokens.is(at, "language"));
    let language = clause.map(|at| name(tokens.text(at + 1).trim_matches('\'')));
    if language.is_some_and(|language| language != "sql" && language != "plpgsql") {
        return Vec::new();
    }
    let is_literal = |at| matches!(tokens.kind(at), TokenKind::Literal { .. });
    let is_body = |&at: &usize| {
        is_literal(at)
            && if is_function {
                tokens.follows(at, &["as"])
            } else {
                !tokens.follows(at, &["language", "uescape"]) && !is_literal(at - 1)
                    || tokens.follows(at - 1, &["language"])
            }
    };
    (0..tokens.len())
        .filter(is_body)
        .map(|at| (at, body(tokens, at).filter(|_| !is_literal(at + 1))))
        .collect()
}

/// The body of a `DO`, unless it has escapes or a different language.
#[must_use]
pub fn block_body<'a>(tokens: &Tokens<'a>) -> Option<Cow<'a, str>> {
    bodies(tokens).into_iter().find_map(|(_, body)| Some(body?.text))
}

/// The text of the literal at this token, unless it has escapes.
pub(super) fn body<'a>(tokens: &Tokens<'a>, at: usize) -> Option<Body<'a>> {
    let whole = tokens.text(at);
    let quote = match tokens.kind(at) {
        TokenKind::Literal { kind: LiteralKind::DollarQuotedString { terminated: true } } => {
            &whole[..whole[1..].find('$')? + 2]
        }
        TokenKind::Literal { kind: LiteralKind::Str { terminated: true } } => "'",
        _ => return None,
    };
    let text = whole.get(quote.len()..whole.len() - quote.len())?;
    Some(Body { quote, text: if quote == "'" { text.replace("''", "'").into() } else { text.into() } })
}

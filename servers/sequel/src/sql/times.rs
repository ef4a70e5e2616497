//! Replaces PostgreSQL's time keywords, such as `CURRENT_DATE`, with the time of the request.
//!
//! A keyword gives its name to a column, and may follow `FROM`. An expression does neither by itself.

use std::ops::Range;

use squawk_lexer::TokenKind;

use super::Tokens;

/// Keywords that end a list of columns or of tables.
const CLAUSES: &[&str] = &[
    "except",
    "fetch",
    "for",
    "group",
    "having",
    "intersect",
    "into",
    "limit",
    "offset",
    "on",
    "order",
    "returning",
    "union",
    "using",
    "where",
    "window",
];

const JOINS: &[&str] = &["cross", "full", "inner", "join", "left", "natural", "right"];

/// Keywords of SQL and PL/pgSQL that an expression may follow.
const BEFORE_EXPRESSION: &[&str] = &[
    "all",
    "and",
    "asymmetric",
    "between",
    "by",
    "case",
    "default",
    "distinct",
    "else",
    "elsif",
    "from",
    "having",
    "ilike",
    "in",
    "like",
    "not",
    "on",
    "or",
    "return",
    "returning",
    "select",
    "symmetric",
    "then",
    "to",
    "using",
    "when",
    "where",
];

/// The longest list of `DISTINCT ON` that is recognized.
const MAX_LIST_TOKENS: usize = 256;

/// The parentheses around a keyword through which its name is followed.
const MAX_DEPTH: usize = 8;

/// The clause that contains a token.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Clause {
    /// No query, so `FROM` belongs to a function such as `EXTRACT`.
    Expression,
    Columns,
    Tables,
    Other,
}

/// Whether this token is a time keyword.
pub(super) fn is_time_keyword(tokens: &Tokens<'_>, at: usize) -> bool {
    type_of(tokens, at).is_some()
}

/// Whether this token may be the last of an expression, so that the next one does not begin another.
pub(super) fn ends_expression(tokens: &Tokens<'_>, at: usize) -> bool {
    match tokens.kind(at) {
        TokenKind::CloseParen => {
            let mut depth = 0;
            let open = (0..=at).rev().take(MAX_LIST_TOKENS).find(|&at| {
                depth += i32::from(tokens.text(at) == ")") - i32::from(tokens.text(at) == "(");
                depth == 0
            });
            open.is_some_and(|open| !tokens.follows(open, &["on", "operator"]))
        }
        // Elsewhere, these are ordinary names.
        TokenKind::Ident if tokens.is(at, "next") => !tokens.follows(at, &["return"]),
        TokenKind::Ident if tokens.is_one_of(at, &["assert", "if", "perform", "while"]) => {
            !tokens.begins_statement(at)
        }
        TokenKind::Ident => !tokens.is_one_of(at, BEFORE_EXPRESSION) || tokens.qualified(at) < at,
        TokenKind::CloseBracket
        | TokenKind::Literal { .. }
        | TokenKind::PositionalParam { .. }
        | TokenKind::QuotedIdent { .. } => true,
        _ => false,
    }
}

/// The ranges to replace, each with its new text.
pub(super) fn edits(tokens: &Tokens<'_>) -> Vec<(Range<usize>, String)> {
    let (mut edits, mut outer, mut clause) = (Vec::new(), Vec::new(), Clause::Expression);
    for at in 0..tokens.len() {
        match tokens.kind(at) {
            TokenKind::OpenParen | TokenKind::OpenBracket => {
                outer.push(std::mem::replace(&mut clause, Clause::Expression));
            }
            TokenKind::CloseParen | TokenKind::CloseBracket => clause = outer.pop().unwrap_or(clause),
            TokenKind::Semi => clause = Clause::Expression,
            TokenKind::Ident => match type_of(tokens, at) {
                // A label needs no `AS`.
                Some(_)
                    if clause == Clause::Columns
                        && ends_expression(tokens, at - 1)
                        && (ends_item(tokens, at + 1) || tokens.is(at + 1, "from")) => {}
                Some(kind) => {
                    let around =
                        outer.iter().rev().take(MAX_DEPTH).find(|clause| **clause != Clause::Expression);
                    let is_in_column = clause == Clause::Columns
                        || clause == Clause::Expression && around == Some(&Clause::Columns);
                    replace(tokens, at, kind, clause, is_in_column, &mut edits);
                }
                None => clause = clause.after(tokens, at),
            },
            _ => {}
        }
    }
    edits
}

impl Clause {
    fn after(self, tokens: &Tokens<'_>, at: usize) -> Self {
        if tokens.follows(at, &["as", "distinct"]) && !tokens.is(at, "select") || tokens.qualified(at) < at {
            self
        } else if tokens.is_one_of(at, &["returning", "select"]) {
            Self::Columns
        } else if tokens.is(at, "join") || tokens.is(at, "from") && self != Self::Expression {
            Self::Tables
        } else if tokens.is_one_of(at, CLAUSES) || tokens.is_one_of(at, &["delete", "update"]) {
            Self::Other
        } else {
            self
        }
    }
}

/// The digits after `CURRENT_TIMESTAMP(3)` stay, as those of the type.
fn replace(
    tokens: &Tokens<'_>,
    at: usize,
    kind: &str,
    clause: Clause,
    is_in_column: bool,
    edits: &mut Vec<(Range<usize>, String)>,
) {
    let alias = format!(" AS \"{}\"", tokens.text(at).to_ascii_lowercase());
    let behind = |next: usize| tokens.range(next - 1).end..tokens.range(next - 1).end;
    let begins = |before: &[&str]| tokens.follows(at, before) || tokens.text(at.wrapping_sub(1)) == ",";
    let mut next = after_precision(tokens, at + 1);
    let is_table = clause == Clause::Tables && !tokens.follows(at.wrapping_sub(1), &["distinct"]);
    if is_table && begins(&["from", "join", "lateral"]) {
        let is_unnamed = ends_item(tokens, next) || tokens.is_one_of(next, JOINS);
        edits.push((tokens.range(at), format!("CAST(sequel.now() AS {kind}")));
        edits.push((behind(next), if is_unnamed { format!("){alias}") } else { ")".to_owned() }));
        return;
    }
    let end = behind(next);
    // A cast keeps the name.
    while (tokens.text(next), tokens.text(next + 1)) == (":", ":") && tokens.is_name(next + 2) {
        next = after_precision(tokens, next + 3);
    }
    let is_column = clause == Clause::Columns && begins(&["all", "distinct", "returning", "select"]);
    if is_column && (ends_item(tokens, next) || tokens.is(next, "from")) {
        edits.extend([(tokens.range(at), format!("sequel.now()::{kind}")), (behind(next), alias)]);
    } else if is_in_column && may_name_column(tokens, at) {
        // A subquery passes its name on as the keyword does.
        edits.extend([
            (tokens.range(at), format!("(SELECT sequel.now()::{kind}")),
            (end, format!("{alias})")),
        ]);
    } else {
        edits.push((tokens.range(at), format!("sequel.now()::{kind}")));
    }
}

/// Whether the keyword is in plain parentheses, in a cast, after `ELSE` or after `DISTINCT ON (…)`.
fn may_name_column(tokens: &Tokens<'_>, at: usize) -> bool {
    let before = at.wrapping_sub(1);
    let is_argument = tokens.is_name(before.wrapping_sub(1))
        && !tokens.follows(before, &["cast", "distinct", "else", "returning", "select"]);
    let next = after_precision(tokens, at + 1);
    let is_operand = !tokens.is_name(next) && !matches!(tokens.text(next), "" | "," | ")" | ";" | ":");
    !is_operand
        && (tokens.text(before) == "(" && !is_argument
            || tokens.text(before) == ")"
            || tokens.is(before, "else")
            || tokens.text(next) == ":" && tokens.is_name(next + 3) && !tokens.is(next + 3, "as"))
}

fn after_precision(tokens: &Tokens<'_>, at: usize) -> usize {
    if (tokens.text(at), tokens.text(at + 2)) == ("(", ")") { at + 3 } else { at }
}

fn ends_item(tokens: &Tokens<'_>, at: usize) -> bool {
    matches!(tokens.text(at), "" | "," | ")" | ";")
        || tokens.is_one_of(at, CLAUSES)
        || tokens.is(at, "with") && tokens.is_one_of(at + 1, &["data", "no"])
}

fn type_of(tokens: &Tokens<'_>, at: usize) -> Option<&'static str> {
    let types = [
        ("current_timestamp", "timestamptz"),
        ("current_date", "date"),
        ("current_time", "timetz"),
        ("localtime", "time"),
        ("localtimestamp", "timestamp"),
    ];
    let (_, kind) = types.into_iter().find(|(keyword, _)| tokens.is(at, keyword))?;
    // After `AS` or a dot, a keyword is a name.
    (!tokens.follows(at, &["as"]) && tokens.qualified(at) == at).then_some(kind)
}

//! Finds the effects in the text of a function or a default that can make databases differ.

use std::collections::BTreeSet;

use serde::Deserialize;
use squawk_lexer::TokenKind;

use super::times::is_time_keyword;
use super::writes::{REQUEST_FUNCTIONS, non_deterministic};
use super::{SideEffects, Tokens, name};

/// Functions that return the next value of a series, so that the order of rows matters.
pub(super) const DRAWS: &[&str] = &["gen_random_uuid", "nextval", "random", "random_normal"];

/// How a statement writes rows.
#[derive(Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(super) enum Verb {
    Insert,
    Update,
    Delete,
    Merge,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Effects {
    /// Whether the order of calls affects the data: they use sequences or random values, the first or last
    /// one wins, or one reads another's writes.
    pub(super) has_order: bool,
    /// A non-deterministic feature that it uses, if any.
    pub(super) differs: Option<String>,
    /// The tables in which it sees what the statement that calls it has written so far.
    pub(super) reads: BTreeSet<String>,
    pub(super) side: SideEffects,
}

/// The facts about a text that need no other definitions.
#[derive(Deserialize, PartialEq, Eq, Debug, Default)]
#[serde(from = "Source")]
pub(super) struct Code {
    pub(super) effects: Effects,
    pub(super) calls: Vec<String>,
    pub(super) writes: Vec<(Verb, String)>,
    /// Columns that it increments. The order matters if they are floating-point.
    pub(super) adds: Vec<String>,
    /// Whether it calls the built-in `current_setting()`, which reveals whether the session ever had a
    /// setting.
    pub(super) sees_history: bool,
}

#[derive(Deserialize)]
struct Source {
    text: String,
    /// Whether an unqualified `now()` resolves to the built-in here, instead of the request's time.
    has_own_path: bool,
}

impl Verb {
    /// The write that begins at this token, and the index of its table's name.
    pub(super) fn at(tokens: &Tokens<'_>, at: usize) -> Option<(Self, usize)> {
        if at == 0 && copies_in(tokens) {
            return Some((Self::Insert, tokens.last_part(1 + usize::from(tokens.is(1, "binary")))));
        }
        let verbs = [
            (Self::Insert, "insert", Some("into")),
            (Self::Update, "update", None),
            (Self::Delete, "delete", Some("from")),
            (Self::Merge, "merge", Some("into")),
        ];
        let (verb, _, next) = verbs.into_iter().find(|(_, word, _)| tokens.is(at, word))?;
        // Triggers, rules, policies, grants, foreign keys and locks name a verb without executing it.
        let named = ["after", "before", "do", "for", "grant", "key", "of", "on", "or", "revoke"];
        let is_named = next.is_none()
            && (tokens.follows(at, &named)
                || tokens.is_one_of(at + 1, &["on", "set"])
                || !tokens.is_name(at + 1));
        if is_named || next.is_some_and(|next| !tokens.is(at + 1, next)) {
            return None;
        }
        Some((verb, tokens.last_part(at + 1 + usize::from(next.is_some()))))
    }
}

/// Whether the statement is a `COPY … FROM STDIN`.
pub(super) fn copies_in(tokens: &Tokens<'_>) -> bool {
    tokens.is(0, "copy")
        && tokens.is_name(1)
        && (2..tokens.len()).any(|at| tokens.is(at, "from") && tokens.is(at + 1, "stdin"))
}

/// Whether a statement whose tag is `SELECT` stores its rows, or has a `WITH` that writes. Recorded outcomes
/// depend on this, so the answer must be the same in all versions.
#[must_use]
pub fn stores_rows(tokens: &Tokens<'_>) -> bool {
    tokens.is(0, "create")
        || (0..tokens.len()).any(|at| tokens.is(at, "into") || Verb::at(tokens, at).is_some())
}

impl Effects {
    /// Merges other effects. Returns whether any was new.
    pub(super) fn add(&mut self, other: &Self) -> bool {
        let is_new = other.has_order && !self.has_order || other.differs.is_some() && self.differs.is_none();
        let is_new = is_new || !other.reads.is_subset(&self.reads);
        self.reads.extend(other.reads.iter().cloned());
        self.has_order |= other.has_order;
        self.differs = self.differs.take().or_else(|| other.differs.clone());
        self.side.add(&other.side) || is_new
    }
}

impl From<Source> for Code {
    fn from(Source { text, has_own_path }: Source) -> Self {
        Self::of(&Tokens::of(&text), has_own_path)
    }
}

impl Code {
    pub(super) fn of(tokens: &Tokens<'_>, has_own_path: bool) -> Self {
        let effects = Effects {
            differs: non_deterministic(tokens),
            side: SideEffects::of(tokens),
            ..Effects::default()
        };
        let mut code = Self { effects, ..Self::default() };
        let (mut assigns, mut depth) = (false, 0_usize);
        for at in 0..tokens.len() {
            let is_call = tokens.is_name(at) && tokens.kind(at + 1) == TokenKind::OpenParen;
            let schema = if tokens.qualified(at) < at { tokens.unquoted(tokens.qualified(at)) } else { "" };
            let is_own = schema.eq_ignore_ascii_case("pg_catalog") || schema.is_empty() && has_own_path;
            if is_call && is_own && tokens.is_named(at, REQUEST_FUNCTIONS) {
                code.effects.differs = Some(format!("pg_catalog.{}()", tokens.unquoted(at)));
            } else if tokens.is_call(at, &["gen_random_uuid"]) && !matches!(schema, "" | "sequel") {
                code.effects.differs = Some(format!("{schema}.gen_random_uuid()"));
            } else if is_time_keyword(tokens, at) {
                code.effects.differs = Some(tokens.text(at).to_owned());
            }
            if is_call {
                code.effects.has_order |= tokens.is_named(at, DRAWS);
                code.calls.push(name(tokens.text(at)));
            }
            code.writes.extend(Verb::at(tokens, at).map(|(verb, table)| (verb, name(tokens.text(table)))));
            if tokens.is(at, "update")
                && tokens.follows(at, &["do"])
                && let Some((_, table)) = code.writes.last()
            {
                code.writes.push((Verb::Update, table.clone()));
            }
            code.sees_history |= is_own && tokens.is_call(at, &["current_setting"]);
            if tokens.follows(at, &["from", "join"]) && !tokens.follows(at - 1, &["delete", "distinct"]) {
                code.effects.reads.insert(name(tokens.text(tokens.last_part(at))));
            }
            // The first row wins, or a counter returns its current value.
            code.effects.has_order |= tokens.is(at, "nothing") && tokens.follows(at, &["do"])
                || tokens.is(at, "returning") && !code.adds.is_empty();
            match tokens.kind(at) {
                TokenKind::OpenParen => depth += usize::from(assigns),
                TokenKind::CloseParen if depth > 0 => depth -= 1,
                TokenKind::CloseParen | TokenKind::Semi => (assigns, depth) = (false, 0),
                _ if depth > 0 => {}
                _ if tokens.is(at, "set") => assigns = !code.writes.is_empty(),
                _ if tokens.is_one_of(at, &["from", "returning", "where"]) => assigns = false,
                TokenKind::Eq if assigns && adds(tokens, at) => code.adds.push(name(tokens.text(at - 1))),
                TokenKind::Eq if assigns => code.effects.has_order |= !tokens.is_constant(at + 1),
                _ => {}
            }
        }
        code
    }
}

/// Whether the assignment at this `=` increments or decrements its column.
fn adds(tokens: &Tokens<'_>, at: usize) -> bool {
    let value = tokens.last_part(at + 1);
    name(tokens.text(value)) == name(tokens.text(at - 1)) && matches!(tokens.text(value + 1), "+" | "-")
}

//! Finds `now`, `today`, `tomorrow` and `yesterday` in the values of a write. PostgreSQL reads its own clock if
//! it converts such a *clock word* to a time, and only PostgreSQL knows which values it converts.

use std::ops::Range;

use squawk_lexer::{LiteralKind, TokenKind};

use super::bodies::bodies;
use super::escapes::literal;
use super::{Statement, Tokens};

/// In the order of `sequel.clock_words()`.
const WORDS: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];

/// For each word, one of the same length that is no time.
const MISSPELLINGS: [&str; 4] = ["nqw", "tqday", "tqmorrow", "yqsterday"];

/// Words that may accompany them in a time, besides a time zone.
const MODIFIERS: &[&str] = &["ad", "allballs", "am", "at", "bc", "dst", "on", "pm", "t"];

/// The longest name of a time zone that has no slash.
const MAX_ZONE_LETTERS: usize = 9;

/// A clock word in a statement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClockWord {
    /// The index of its parameter; `None` if it is in the text.
    pub parameter: Option<usize>,
    start: usize,
    word: usize,
}

impl ClockWord {
    /// The clock words of a statement, in their order.
    #[must_use]
    pub fn all(statement: &Statement) -> Vec<Self> {
        let mut found = Vec::new();
        if mentions_clock(statement.sql.as_bytes()) {
            in_text(&Tokens::of(&statement.sql), None, &mut found);
        }
        for (parameter, value) in statement.values.iter().enumerate() {
            let words = Self::in_value(value.as_deref().unwrap_or_default());
            found.extend(words.into_iter().map(|word| Self { parameter: Some(parameter), ..word }));
        }
        found
    }

    /// Those in a value that looks like a time, or like an array, a range, a row or JSON with one.
    #[must_use]
    pub fn in_value(value: &[u8]) -> Vec<Self> {
        // Binary arrays begin with 0, and binary `jsonb` with 1.
        in_items(value, matches!(value.trim_ascii_start().first(), Some(b'{' | b'[' | b'(' | 0 | 1)))
    }

    /// A text of the same length that no time type accepts.
    #[must_use]
    pub const fn misspelling(&self) -> &'static str {
        MISSPELLINGS[self.word]
    }

    /// Its value among the rows of `sequel.clock_words()`.
    #[must_use]
    pub fn meaning<'a>(&self, clock: &'a [String]) -> &'a str {
        clock.get(self.word).map_or(self.misspelling(), String::as_str)
    }

    /// Replaces it in its statement, which may move the later words.
    pub fn replace(&self, statement: &mut Statement, text: &str) {
        match self.parameter.and_then(|at| statement.values[at].as_mut()) {
            Some(value) => drop(value.splice(self.range(), text.bytes())),
            None => statement.sql.replace_range(self.range(), text),
        }
    }

    pub(super) const fn range(&self) -> Range<usize> {
        self.start..self.start + WORDS[self.word].len()
    }
}

/// Whether a statement, as its client has written it, has a literal with a clock word.
#[must_use]
pub fn has_clock_word(sql: &str) -> bool {
    if !sql.contains('\\') && !mentions_clock(sql.as_bytes()) {
        return false;
    }
    let (tokens, mut found) = (Tokens::of(sql), Vec::new());
    in_text(&tokens, None, &mut found);
    !found.is_empty() || !plain_literals(sql, &tokens).is_empty()
}

/// Whether a clock word occurs anywhere, which is fast to find out.
fn mentions_clock(text: &[u8]) -> bool {
    words(text).any(|(_, word)| index(word).is_some())
}

/// The edits that remove escapes and continuations from the literals whose values have clock words.
pub(super) fn plain_literals(sql: &str, tokens: &Tokens<'_>) -> Vec<(Range<usize>, String)> {
    let is_literal = |at| matches!(tokens.kind(at), TokenKind::Literal { .. });
    let is_encoded = |&at: &usize| {
        is_literal(at)
            && !is_literal(at.wrapping_sub(1))
            && (is_literal(at + 1) || tokens.text(at).starts_with(['e', 'E', 'u', 'U']))
    };
    let edit = |at| {
        let (text, last) = literal(sql, tokens, at)?;
        (!ClockWord::in_value(text.as_bytes()).is_empty() && !text.contains("$clock"))
            .then(|| (tokens.range(at).start..tokens.range(last).end, format!(" $clock${text}$clock$")))
    };
    (0..tokens.len()).filter(is_encoded).filter_map(edit).collect()
}

/// `block` is the offset of the tokens in their statement, if they are the body of a `DO`.
fn in_text(tokens: &Tokens<'_>, block: Option<usize>, found: &mut Vec<ClockWord>) {
    let bodies: Vec<usize> = bodies(tokens).into_iter().map(|(at, _)| at).collect();
    for at in 0..tokens.len() {
        let text = tokens.text(at);
        let quote = match tokens.kind(at) {
            TokenKind::Literal { kind: LiteralKind::Str { terminated: true } } => 1,
            TokenKind::Literal { kind: LiteralKind::DollarQuotedString { terminated: true } } => {
                text[1..].find('$').map_or(0, |end| end + 2)
            }
            _ => continue,
        };
        let inner = text.get(quote..text.len() - quote).unwrap_or_default();
        let offset = block.unwrap_or(0) + tokens.range(at).start + quote;
        if bodies.binary_search(&at).is_err() {
            let mut words = ClockWord::in_value(inner.as_bytes());
            if words.is_empty() && block.is_some() {
                // A literal of a block may be a statement, with literals and with calls of `now()`.
                words = in_items(inner.as_bytes(), true);
                words.retain(|word| !inner[word.range().end..].starts_with('('));
            }
            found.extend(words.into_iter().map(|word| ClockWord { start: offset + word.start, ..word }));
        } else if tokens.is(0, "do") && block.is_none() {
            // The space keeps all offsets.
            let code = if quote == 1 { inner.replace("''", "' ") } else { inner.to_owned() };
            in_text(&Tokens::of(&code), Some(offset), found);
        }
    }
}

fn in_items(value: &[u8], has_items: bool) -> Vec<ClockWord> {
    let (mut found, mut offset) = (Vec::new(), 0);
    for item in value.split(|byte| has_items && b"{}[](),\"'\0".contains(byte)) {
        let end = offset + item.len();
        let is_key = value[end..].starts_with(b"\":");
        if let Some((start, word)) = in_time(item).filter(|_| !is_key) {
            found.push(ClockWord { parameter: None, start: offset + start, word });
        }
        offset = end + 1;
    }
    found
}

/// The position and the index of the clock word in a text that may be a time. Prose has too many other words.
fn in_time(text: &[u8]) -> Option<(usize, usize)> {
    let (mut found, mut others) = (None, 0);
    let is_zone_path = |start: usize| {
        let field = text[..start].rsplit(u8::is_ascii_whitespace).next().unwrap_or_default();
        field.iter().any(|byte| *byte == b'/' || byte.is_ascii_digit()) && field[0].is_ascii_alphabetic()
    };
    // PostgreSQL accepts at most 25 fields.
    for (count, (start, word)) in words(text).enumerate() {
        let is_modifier = || MODIFIERS.iter().any(|own| word.eq_ignore_ascii_case(own.as_bytes()));
        match index(word) {
            _ if count > 25 => return None,
            Some(index) if found.is_none() => found = Some((start, index)),
            None if is_modifier() || is_zone_path(start) => {}
            None if others == 0 && (word.len() <= MAX_ZONE_LETTERS || text.contains(&b'/')) => others += 1,
            _ => return None,
        }
    }
    found
}

fn index(word: &[u8]) -> Option<usize> {
    WORDS.iter().position(|own| word.eq_ignore_ascii_case(own.as_bytes()))
}

/// The runs of letters, with their positions.
fn words(text: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut next = 0;
    text.split(|byte| !byte.is_ascii_alphabetic()).filter_map(move |word| {
        let start = next;
        next += word.len() + 1;
        (!word.is_empty()).then_some((start, word))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_found_in_values_that_may_be_times() {
        for (sql, expected) in [
            (
                "SELECT ' Now ', 'now()', now(), $a$[today,tomorrow)$a$",
                "SELECT ' X ', 'X()', now(), $a$[X,X)$a$",
            ),
            ("SELECT 'today at 8:00 pm America/New_York'", "SELECT 'X at 8:00 pm America/New_York'"),
            (r#"SELECT '{"now": "now"}'"#, r#"SELECT '{"now": "X"}'"#),
            ("DO 'BEGIN today := ''today''; END'", "DO 'BEGIN today := ''X''; END'"),
            ("SELECT 'today is fine', 'unknown'", "SELECT 'today is fine', 'unknown'"),
            ("CREATE FUNCTION f(date = 'now') AS 'now'", "CREATE FUNCTION f(date = 'X') AS 'now'"),
        ] {
            let mut statement = Statement { sql: sql.to_owned(), ..Statement::default() };
            ClockWord::all(&statement).iter().rev().for_each(|word| word.replace(&mut statement, "X"));
            assert_eq!(statement.sql, expected);
        }
    }
}

//! The words of a text, without spaces and comments.

use std::ops::Range;

use squawk_lexer::{TokenKind, tokenize};

/// The words of a text.
#[derive(Clone, Debug)]
pub struct Words<'a> {
    sql: &'a str,
    tokens: Vec<(TokenKind, Range<usize>)>,
}

impl<'a> Words<'a> {
    /// Those of this text.
    #[must_use]
    pub fn of(sql: &'a str) -> Self {
        let mut end = 0;
        let mut tokens = Vec::with_capacity(sql.len() / 4);
        for token in tokenize(sql) {
            let start = end;
            end += token.len as usize;
            if !is_space(token.kind) && token.len > 0 {
                tokens.push((token.kind, start..end));
            }
        }
        Self { sql, tokens }
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tokens.len()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    /// What this one is; [`TokenKind::Eof`] after the last.
    #[must_use]
    pub fn kind(&self, at: usize) -> TokenKind {
        self.tokens.get(at).map_or(TokenKind::Eof, |(kind, _)| *kind)
    }

    /// Where it stands in the text.
    ///
    /// # Panics
    /// There is none.
    #[must_use]
    pub fn range(&self, at: usize) -> Range<usize> {
        self.tokens[at].1.clone()
    }

    /// Its text; empty after the last.
    #[must_use]
    pub fn text(&self, at: usize) -> &'a str {
        self.tokens.get(at).map_or("", |(_, range)| &self.sql[range.clone()])
    }

    /// Whether it is this keyword or name, which is given in lower case.
    #[must_use]
    pub fn is(&self, at: usize, word: &str) -> bool {
        self.kind(at) == TokenKind::Ident && self.text(at).eq_ignore_ascii_case(word)
    }

    /// Whether it is one of these.
    #[must_use]
    pub fn is_one_of(&self, at: usize, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(at, word))
    }

    /// Whether one of these stands anywhere.
    #[must_use]
    pub fn have(&self, words: &[&str]) -> bool {
        (0..self.len()).any(|at| self.is_one_of(at, words))
    }

    /// Whether a function with one of these names is called.
    #[must_use]
    pub fn call(&self, functions: &[&str]) -> Option<&'a str> {
        (0..self.len())
            .find(|&at| self.kind(at + 1) == TokenKind::OpenParen && self.is_one_of(at, functions))
            .map(|at| self.text(at))
    }
}

/// Whether a statement begins with one of these words. The rest of it is not read.
#[must_use]
pub fn begins_with(sql: &str, words: &[&str]) -> bool {
    let mut start = 0;
    for token in tokenize(sql) {
        let end = start + token.len as usize;
        if !is_space(token.kind) {
            return words.iter().any(|word| sql[start..end].eq_ignore_ascii_case(word));
        }
        start = end;
    }
    false
}

const fn is_space(kind: TokenKind) -> bool {
    matches!(kind, TokenKind::Whitespace | TokenKind::LineComment | TokenKind::BlockComment { .. })
}

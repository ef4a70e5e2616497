//! A token sequence without whitespace and comments.

use std::ops::Range;

use squawk_lexer::{TokenKind, tokenize};

use super::{Dialect, lexer};

/// The significant tokens of a text.
#[derive(Clone, Debug)]
pub struct Tokens<'a> {
    sql: &'a str,
    lex: Vec<(TokenKind, Range<usize>)>,
}

impl<'a> Tokens<'a> {
    /// Tokenizes a text in PostgreSQL's dialect.
    #[must_use]
    pub fn of(sql: &'a str) -> Self {
        Self::in_dialect(Dialect::Postgres, sql)
    }

    /// Tokenizes a text in this dialect.
    #[must_use]
    pub fn in_dialect(dialect: Dialect, sql: &'a str) -> Self {
        let mut lex = Vec::with_capacity(sql.len() / 4);
        lex.extend(lexer::lex(dialect, sql).filter(|(kind, range)| !is_space(*kind) && !range.is_empty()));
        Self { sql, lex }
    }

    /// The number of tokens.
    #[must_use]
    pub fn len(&self) -> usize {
        self.lex.len()
    }

    /// Whether there are no tokens.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lex.is_empty()
    }

    /// The kind of this token; [`TokenKind::Eof`] after the last.
    #[must_use]
    pub fn kind(&self, at: usize) -> TokenKind {
        self.lex.get(at).map_or(TokenKind::Eof, |(kind, _)| *kind)
    }

    /// The byte range of a token.
    ///
    /// # Panics
    ///
    /// The index is out of bounds.
    #[must_use]
    pub fn range(&self, at: usize) -> Range<usize> {
        self.lex[at].1.clone()
    }

    /// Its text; empty after the last.
    #[must_use]
    pub fn text(&self, at: usize) -> &'a str {
        self.lex.get(at).map_or("", |(_, range)| &self.sql[range.clone()])
    }

    /// Whether it is this keyword or name, which is given in lower case.
    #[must_use]
    pub fn is(&self, at: usize, word: &str) -> bool {
        self.kind(at) == TokenKind::Ident && self.text(at).eq_ignore_ascii_case(word)
    }

    /// Whether the token is one of these keywords or names.
    #[must_use]
    pub fn is_one_of(&self, at: usize, keywords: &[&str]) -> bool {
        keywords.iter().any(|word| self.is(at, word))
    }

    /// Whether it is a name that begins with one of these.
    #[must_use]
    pub fn begins_with_one_of(&self, at: usize, starts: &[&str]) -> bool {
        let begins = |start: &&str| {
            self.unquoted(at).get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start))
        };
        self.is_name(at) && starts.iter().any(begins)
    }

    /// Whether the token before it is one of these.
    #[must_use]
    pub fn follows(&self, at: usize, keywords: &[&str]) -> bool {
        self.is_one_of(at.wrapping_sub(1), keywords)
    }

    /// Whether it may be the first token of a statement, also in PL/pgSQL.
    #[must_use]
    pub fn begins_statement(&self, at: usize) -> bool {
        at == 0
            || self.kind(at - 1) == TokenKind::Semi
            || self.follows(at, &["atomic", "begin", "else", "loop", "then"])
    }

    /// Whether it is a keyword or a name, in quotes or not.
    #[must_use]
    pub fn is_name(&self, at: usize) -> bool {
        matches!(self.kind(at), TokenKind::Ident | TokenKind::QuotedIdent { .. })
    }

    /// The last part of the name that begins at this token, after `ONLY` and what qualifies it.
    #[must_use]
    pub fn last_part(&self, first: usize) -> usize {
        let first = first + usize::from(self.is(first, "only"));
        // A database, a schema and a table may qualify a column.
        (first..first + 6).step_by(2).find(|&at| self.kind(at + 1) != TokenKind::Dot).unwrap_or(first + 6)
    }

    /// Where the name at this token begins, with its schema.
    #[must_use]
    pub fn qualified(&self, at: usize) -> usize {
        if at >= 2 && self.kind(at - 1) == TokenKind::Dot { at - 2 } else { at }
    }

    /// Whether any of these keywords occurs.
    #[must_use]
    pub fn have(&self, keywords: &[&str]) -> bool {
        (0..self.len()).any(|at| self.is_one_of(at, keywords))
    }

    /// The text of a name without its quotes.
    #[must_use]
    pub fn unquoted(&self, at: usize) -> &'a str {
        let text = self.text(at);
        match self.kind(at) {
            TokenKind::QuotedIdent { terminated: true, uescape: false } => &text[1..text.len() - 1],
            _ => text,
        }
    }

    /// Whether it is one of these names, in quotes or not.
    #[must_use]
    pub fn is_named(&self, at: usize, names: &[&str]) -> bool {
        self.is_one_of(at, names) || self.is_name(at) && names.contains(&self.unquoted(at))
    }

    /// Whether it is a call of one of these functions.
    #[must_use]
    pub fn is_call(&self, at: usize, functions: &[&str]) -> bool {
        self.kind(at + 1) == TokenKind::OpenParen && self.is_named(at, functions)
    }

    /// Whether a function with one of these names is called.
    #[must_use]
    pub fn call(&self, functions: &[&str]) -> Option<&'a str> {
        (0..self.len()).find(|&at| self.is_call(at, functions)).map(|at| self.unquoted(at))
    }
}

/// Whether a statement begins with one of these words. The rest of it is not read.
#[must_use]
pub fn begins_with(sql: &str, keywords: &[&str]) -> bool {
    let mut start = 0;
    for token in tokenize(sql) {
        let end = start + token.len as usize;
        if !is_space(token.kind) {
            return keywords.iter().any(|word| sql[start..end].eq_ignore_ascii_case(word));
        }
        start = end;
    }
    false
}

const fn is_space(kind: TokenKind) -> bool {
    matches!(kind, TokenKind::Whitespace | TokenKind::LineComment | TokenKind::BlockComment { .. })
}

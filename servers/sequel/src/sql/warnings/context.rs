//! The text that is searched for warnings, with the definitions that it refers to.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;

use squawk_lexer::TokenKind;

use super::rows::MAX_NOTED;
use crate::sql::catalog::Catalog;
use crate::sql::effects::{Effects, Verb};
use crate::sql::{Tokens, name};

/// The kind of a text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::sql) enum Text {
    Statement,
    /// The body of a function or of a `DO`.
    Body,
    /// The body of a function that returns the first row of its last query.
    Scalar,
}

pub(super) struct Context<'a> {
    pub(super) tokens: &'a Tokens<'a>,
    pub(super) catalog: &'a Catalog,
    pub(super) text: Text,
    /// All tables that it names. Aggregates need them, since they precede their `FROM`.
    named: OnceCell<BTreeSet<String>>,
    /// The tables that it writes.
    written: OnceCell<BTreeSet<String>>,
    /// The queries of `WITH` so far whose rows have the same order everywhere.
    ordered: RefCell<BTreeSet<String>>,
}

impl<'a> Context<'a> {
    pub(super) const fn new(tokens: &'a Tokens<'a>, catalog: &'a Catalog, text: Text) -> Self {
        Self {
            tokens,
            catalog,
            text,
            named: OnceCell::new(),
            written: OnceCell::new(),
            ordered: RefCell::new(BTreeSet::new()),
        }
    }

    pub(super) fn is_body(&self) -> bool {
        self.text != Text::Statement
    }

    pub(super) fn note_ordered(&self, at: usize) {
        self.ordered.borrow_mut().insert(name(self.tokens.text(at)));
    }

    pub(super) fn is_ordered(&self, at: usize) -> bool {
        self.ordered.borrow().contains(&name(self.tokens.text(at)))
    }

    /// Whether a function sees the rows that this text has written before it calls the function.
    pub(super) fn sees_own_write(&self, called: &Effects) -> bool {
        let written = self.written.get_or_init(|| {
            let writes = (0..self.tokens.len()).filter_map(|at| Verb::at(self.tokens, at));
            writes.map(|(_, table)| name(self.tokens.text(table))).collect()
        });
        !called.reads.is_disjoint(written)
    }

    /// The effects of the function at this token, unless it is only named there.
    pub(super) fn called(&self, at: usize) -> Option<&'a Effects> {
        let tokens = self.tokens;
        let is_named = tokens
            .follows(tokens.qualified(at), &["exists", "function", "into", "procedure", "routine", "table"]);
        if tokens.kind(at + 1) != TokenKind::OpenParen || is_named || tokens.is(0, "drop") {
            return None;
        }
        self.catalog.function(&name(tokens.text(at)))
    }

    fn named(&self) -> &BTreeSet<String> {
        self.named.get_or_init(|| {
            let names = (0..self.tokens.len())
                .filter(|&at| self.tokens.is_name(at))
                .map(|at| name(self.tokens.text(at)));
            let tables: BTreeSet<String> = names.filter(|name| self.catalog.table(name).is_some()).collect();
            tables.into_iter().take(MAX_NOTED).collect()
        })
    }

    /// Whether one of the tables has floating-point numbers in a column of this name.
    pub(super) fn is_float(&self, column: &String) -> bool {
        self.named()
            .iter()
            .filter_map(|name| self.catalog.table(name))
            .any(|table| table.floats.contains(column))
    }

    /// Whether the query that begins at this token is that of `FOR name IN`, or of a cursor.
    pub(super) fn is_loop(&self, at: usize) -> bool {
        let tokens = self.tokens;
        let is_for = tokens.follows(at, &["in"])
            && (tokens.is(at.wrapping_sub(3), "for")
                || tokens.text(at.wrapping_sub(3)) == "," && tokens.is(at.wrapping_sub(5), "for"));
        self.is_body() && (is_for || tokens.follows(at, &["for"]))
    }
}

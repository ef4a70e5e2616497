//! Determines whether a query has at most one row, or a total order.

use squawk_lexer::TokenKind;

use crate::sql::catalog::Catalog;
use crate::sql::{Tokens, name};

/// The maximum number of tracked tables and columns per clause, which bounds the work for a long statement.
pub(super) const MAX_NOTED: usize = 64;

/// Keywords that follow a table which has no alias.
const AFTER_TABLE: &[&str] = &[
    "cross",
    "except",
    "fetch",
    "for",
    "full",
    "group",
    "having",
    "inner",
    "intersect",
    "into",
    "join",
    "left",
    "limit",
    "loop",
    "natural",
    "offset",
    "on",
    "order",
    "returning",
    "right",
    "set",
    "union",
    "using",
    "where",
    "window",
];

/// A table or a subquery that rows come from.
#[derive(Debug)]
pub(super) struct Source {
    /// Empty for a subquery.
    table: String,
    /// The name that qualifies its columns.
    alias: String,
    /// The columns by which a subquery is grouped, which are a key of its rows.
    grouped: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Column {
    qualifier: String,
    name: String,
}

/// The facts that the clauses of one query give about its rows.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// The table that is updated or deleted from comes first.
    pub(super) sources: Vec<Source>,
    /// Columns that equal a value (`None`), or another column.
    equalities: Vec<(Column, Option<Column>)>,
    pub(super) ordered: Vec<Column>,
    pub(super) grouped: Vec<Column>,
    /// With an `OR` or a `UNION`, no equality holds for all rows.
    pub(super) has_or: bool,
    pub(super) unites: bool,
    pub(super) aggregates: bool,
}

pub(super) fn push<T>(noted: &mut Vec<T>, one: T) {
    if noted.len() < MAX_NOTED {
        noted.push(one);
    }
}

impl Column {
    /// The column that begins at this token, and the index of the token after it.
    pub(super) fn at(tokens: &Tokens<'_>, first: usize) -> (Self, usize) {
        let at = tokens.last_part(first);
        let qualifier = if at > first { name(tokens.text(at - 2)) } else { String::new() };
        (Self { qualifier, name: name(tokens.text(at)) }, at + 1)
    }

    fn may_be_of(&self, source: &Source) -> bool {
        self.qualifier.is_empty() || self.qualifier == source.alias
    }
}

impl Source {
    /// The table whose name is this token. An alias hides that name.
    pub(super) fn at(tokens: &Tokens<'_>, at: usize) -> Self {
        let table = name(tokens.text(at));
        Self { alias: alias(tokens, at + 1).unwrap_or_else(|| table.clone()), table, grouped: Vec::new() }
    }

    /// The subquery whose parentheses close at this token.
    pub(super) fn subquery(tokens: &Tokens<'_>, at: usize, inner: Rows) -> Self {
        let grouped = inner.grouped.into_iter().filter(|_| !inner.unites).map(|column| column.name).collect();
        Self { table: String::new(), alias: alias(tokens, at + 1).unwrap_or_default(), grouped }
    }

    /// Whether these columns make a key. Nulls are equal in an order, so a column that has them counts only
    /// among the `equal` ones.
    fn has_key(&self, catalog: &Catalog, equal: &[&Column], ordered: &[Column]) -> bool {
        let is = |one: &Column, wanted: &str| one.name == wanted && one.may_be_of(self);
        let is_equal = |wanted: &str| equal.iter().any(|one| is(one, wanted));
        let is_ordered = |wanted: &str| ordered.iter().any(|one| is(one, wanted));
        let Some(table) = catalog.table(&self.table) else {
            let mut all = equal.iter().copied().chain(ordered);
            return all.any(|one| one.may_be_of(self) && looks_like_key(&one.name, &self.table))
                || !self.grouped.is_empty()
                    && self.grouped.iter().all(|one| is_equal(one) || is_ordered(one));
        };
        let is_known = |one: &String| is_equal(one) || is_ordered(one) && !table.nullable.contains(one);
        table.keys.iter().any(|key| key.iter().all(is_known))
    }
}

impl Rows {
    /// Merges a parenthesized condition.
    pub(super) fn merge_nested(&mut self, inner: Self) {
        if !inner.has_or {
            inner.equalities.into_iter().for_each(|equality| push(&mut self.equalities, equality));
        }
    }

    /// Records the condition that begins at this token, if it is an equality. In a body, a bare name on the
    /// right is assumed to be a variable.
    pub(super) fn note_condition(&mut self, tokens: &Tokens<'_>, at: usize, is_body: bool) {
        let (left, next) = Column::at(tokens, at);
        if tokens.is(next, "in") && tokens.is_constant(next + 2) && tokens.text(next + 3) == ")" {
            push(&mut self.equalities, (left, None));
        } else if tokens.kind(next) == TokenKind::Eq && !tokens.is_one_of(next + 1, &["all", "any", "some"]) {
            let (right, end) = Column::at(tokens, next + 1);
            let is_variable = is_body && right.qualifier.is_empty();
            if !tokens.is_name(at) {
                push(&mut self.equalities, (right, None));
            } else if !tokens.is_name(next + 1)
                || tokens.is_constant(next + 1)
                || is_variable
                || tokens.text(end) == "("
            {
                push(&mut self.equalities, (left, None));
            } else {
                push(&mut self.equalities, (right.clone(), Some(left.clone())));
                push(&mut self.equalities, (left, Some(right)));
            }
        }
    }

    /// Which sources have at most one row for each value of the sort key, given that the leading ones do.
    fn determined(&self, catalog: &Catalog, ordered: &[Column], given: usize) -> Vec<bool> {
        let mut known: Vec<bool> = (0..self.sources.len()).map(|at| at < given).collect();
        loop {
            // The column of an outer query, or of a record, is of no source here. A bare name may be of any.
            let has_value = |other: &Column| {
                let mut owners =
                    self.sources.iter().zip(&known).filter(|(source, _)| other.may_be_of(source));
                if other.qualifier.is_empty() {
                    owners.any(|(_, known)| *known)
                } else {
                    owners.all(|(_, known)| *known)
                }
            };
            let holding = self.equalities.iter().filter(|_| !self.has_or && !self.unites);
            let equal: Vec<&Column> = holding
                .filter(|(_, other)| other.as_ref().is_none_or(has_value))
                .map(|(column, _)| column)
                .collect();
            let mut sources = self.sources.iter().zip(&known);
            match sources.position(|(source, known)| !known && source.has_key(catalog, &equal, ordered)) {
                Some(at) => known[at] = true,
                None => return known,
            }
        }
    }

    /// Whether one row at most of the first source is changed.
    pub(super) fn changes_one(&self, catalog: &Catalog) -> bool {
        self.determined(catalog, &[], 0).first() == Some(&true)
    }

    /// Whether each row of the first source has one match at most in the others.
    pub(super) fn matches_one(&self, catalog: &Catalog) -> bool {
        !self.determined(catalog, &[], 1).contains(&false)
    }

    /// Whether the order of its rows may differ between servers.
    pub(super) fn is_unordered(&self, catalog: &Catalog) -> bool {
        self.ties(catalog, &self.ordered)
    }

    /// Whether two of its rows may be equal in this order.
    pub(super) fn ties(&self, catalog: &Catalog, order: &[Column]) -> bool {
        let is_ordered = |column: &Column| order.iter().any(|ordered| ordered.name == column.name);
        let is_grouped = self.aggregates || !self.grouped.is_empty();
        if is_grouped && !self.unites && self.grouped.iter().all(is_ordered) {
            return false;
        }
        self.determined(catalog, order, 0).contains(&false)
    }

    /// The same for the rows that one call of an aggregate gets.
    pub(super) fn ties_in_group(&self, catalog: &Catalog, order: &[Column]) -> bool {
        self.determined(catalog, &[order, &self.grouped].concat(), 0).contains(&false)
    }
}

fn alias(tokens: &Tokens<'_>, at: usize) -> Option<String> {
    let at = at + usize::from(tokens.is(at, "as"));
    (tokens.is_name(at) && !tokens.is_one_of(at, AFTER_TABLE)).then(|| name(tokens.text(at)))
}

/// Whether a column of a table that is not known has the name of a key. `order_id` is one in `orders`, and in
/// other tables it refers to one.
fn looks_like_key(column: &str, table: &str) -> bool {
    let plural = column.strip_suffix("_id").and_then(|stem| table.strip_prefix(stem));
    matches!(column, "id" | "uuid") || matches!(plural, Some("" | "s" | "es"))
}

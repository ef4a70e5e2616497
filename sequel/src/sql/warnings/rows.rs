//! Whether a query has one row at most, or an order in which no two rows are equal.

use squawk_lexer::TokenKind;

use crate::sql::catalog::Catalog;
use crate::sql::{Words, name};

/// So many tables and columns of a clause are noted, which bounds the work for a long statement. Forgotten columns only add warnings.
const MAX_NOTED: usize = 64;

/// A table or a subquery that rows come from.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    /// Empty for a subquery.
    pub(super) table: String,
    pub(super) alias: String,
    /// What a subquery is grouped by, which is a key of its rows.
    pub(super) grouped: Vec<String>,
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    qualifier: String,
    pub(super) name: String,
}

/// What the clauses of one query say of its rows.
#[derive(Debug, Default)]
pub(super) struct Rows {
    /// The table that is updated or deleted from comes first.
    pub(super) sources: Vec<Source>,
    /// Columns that equal a value.
    fixed: Vec<Column>,
    /// Columns that equal a column of another source.
    matched: Vec<Column>,
    pub(super) ordered: Vec<Column>,
    pub(super) grouped: Vec<Column>,
    /// Whether there is an `OR` or a `UNION`, so that no equality holds for all rows.
    pub(super) has_alternatives: bool,
    pub(super) aggregates: bool,
}

pub(super) fn push<T>(noted: &mut Vec<T>, one: T) {
    if noted.len() < MAX_NOTED {
        noted.push(one);
    }
}

impl Column {
    /// The column that begins at this word, and the index of the word after it.
    pub(super) fn at(words: &Words<'_>, first: usize) -> (Self, usize) {
        let at = words.last_part(first);
        let qualifier = if at > first { name(words.text(at - 2)) } else { String::new() };
        (Self { qualifier, name: name(words.text(at)) }, at + 1)
    }

    fn is_of(&self, source: &Source) -> bool {
        self.qualifier.is_empty() || self.qualifier == source.table || self.qualifier == source.alias
    }
}

impl Source {
    /// The table whose name is this word. A keyword that is taken for its alias does no harm, since no column is qualified by it.
    pub(super) fn at(words: &Words<'_>, at: usize) -> Self {
        Self { table: name(words.text(at)), ..Self::before(words, at + 1) }
    }

    /// A subquery whose alias begins at this word.
    pub(super) fn before(words: &Words<'_>, at: usize) -> Self {
        Self { alias: name(words.text(at + usize::from(words.is(at, "as")))), ..Self::default() }
    }

    /// Whether these columns make a key. Nulls are equal in an order, so a column that has them counts only among the `equal` ones.
    fn has_key(&self, catalog: &Catalog, equal: &[&[Column]], ordered: &[Column]) -> bool {
        let has = |columns: &[Column], wanted: &str| {
            columns.iter().any(|one| one.name == wanted && one.is_of(self))
        };
        let is_equal = |wanted: &str| equal.iter().any(|columns| has(columns, wanted));
        let Some(table) = catalog.table(&self.table) else {
            let mut all = equal.iter().copied().flatten().chain(ordered);
            return all.any(|one| one.is_of(self) && looks_like_key(&one.name, &self.table))
                || !self.grouped.is_empty()
                    && self.grouped.iter().all(|one| is_equal(one) || has(ordered, one));
        };
        let is_known = |one: &String| is_equal(one) || has(ordered, one) && !table.nullable.contains(one);
        table.keys.iter().any(|key| key.iter().all(is_known))
    }
}

impl Rows {
    /// Those of a condition in parentheses.
    pub(super) fn within(&self) -> Self {
        Self { sources: self.sources.clone(), ..Self::default() }
    }

    /// Takes in a condition in parentheses.
    pub(super) fn take_in(&mut self, inner: Self) {
        if !inner.has_alternatives {
            inner.fixed.into_iter().for_each(|column| push(&mut self.fixed, column));
            inner.matched.into_iter().for_each(|column| push(&mut self.matched, column));
        }
    }

    /// Notes the condition that begins at this word, if it is an equality.
    pub(super) fn note_condition(&mut self, words: &Words<'_>, at: usize) {
        let (left, next) = Column::at(words, at);
        if words.kind(next) != TokenKind::Eq || words.is_one_of(next + 1, &["all", "any", "some"]) {
            return;
        }
        let (right, _) = Column::at(words, next + 1);
        // Beside one source, the other side is a variable or a column of an outer query.
        let is_value = self.sources.len() == 1 || words.is_constant(next + 1);
        let noted = if is_value { &mut self.fixed } else { &mut self.matched };
        push(noted, left);
        if !right.qualifier.is_empty() {
            push(noted, right);
        }
    }

    fn equalities(&self) -> [&[Column]; 2] {
        if self.has_alternatives { [&[], &[]] } else { [&self.fixed, &self.matched] }
    }

    /// Whether one row at most of the first source is changed.
    pub(super) fn changes_one(&self, catalog: &Catalog) -> bool {
        self.sources.first().is_some_and(|target| target.has_key(catalog, &self.equalities()[..1], &[]))
    }

    /// Whether each row of the first source has one match at most in the others.
    pub(super) fn matches_one(&self, catalog: &Catalog) -> bool {
        self.sources.iter().skip(1).all(|source| source.has_key(catalog, &self.equalities(), &[]))
    }

    /// Whether the order of a window has a key of this table, whatever alias its columns have.
    pub(super) fn orders(&self, catalog: &Catalog, table: &str) -> bool {
        let bare = |column: &Column| Column { qualifier: String::new(), name: column.name.clone() };
        let ordered: Vec<Column> = self.ordered.iter().map(bare).collect();
        Source { table: table.to_owned(), ..Source::default() }.has_key(catalog, &[], &ordered)
    }

    /// Whether its rows may come in another order on another server.
    pub(super) fn is_unordered(&self, catalog: &Catalog) -> bool {
        if self.sources.is_empty() || self.aggregates && self.grouped.is_empty() {
            return false;
        }
        let is_ordered = |column: &Column| self.ordered.iter().any(|ordered| ordered.name == column.name);
        if !self.grouped.is_empty() && self.grouped.iter().all(is_ordered) {
            return false;
        }
        let has_key = |source: &Source, equal| source.has_key(catalog, equal, &self.ordered);
        let equal = self.equalities();
        // One source gives the order, and each of the others has one row for a place in it.
        !(self.sources.iter().any(|source| has_key(source, &equal[..1]))
            && self.sources.iter().all(|source| has_key(source, &equal)))
    }
}

/// Whether a column of a table that is not known has the name of a key. `order_id` is one in `orders`, and in other tables it refers to one.
fn looks_like_key(column: &str, table: &str) -> bool {
    let plural = column.strip_suffix("_id").and_then(|stem| table.strip_prefix(stem));
    matches!(column, "id" | "uuid") || matches!(plural, Some("" | "s" | "es"))
}

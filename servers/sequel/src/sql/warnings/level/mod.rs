//! Gathers the facts of one level: a statement, or one pair of its parentheses. `findings` turns them into a
//! warning.

mod findings;

use squawk_lexer::TokenKind;

use super::context::Context;
use super::rows::{Column, Rows, Source, push};
use crate::sql::effects::{DRAWS, Verb};
use crate::sql::{Tokens, name};

/// Keywords with which a new column numbers the existing rows.
const SERIALS: &[&str] = &["bigserial", "identity", "serial", "smallserial"];

/// Aggregates whose result depends on the order of their rows.
const LISTS: &[&str] =
    &["array_agg", "json_agg", "json_object_agg", "jsonb_agg", "jsonb_object_agg", "string_agg", "xmlagg"];

/// Aggregates whose floating-point rounding depends on the order of their rows.
const SUMS: &[&str] =
    &["avg", "corr", "stddev", "stddev_pop", "stddev_samp", "sum", "var_pop", "var_samp", "variance"];

const OTHER_AGGREGATES: &[&str] = &["bool_and", "bool_or", "count", "every", "max", "min"];

/// Types of floating-point numbers, and functions that return one.
const FLOATS: &[&str] =
    &["date_part", "double", "exp", "float", "float4", "float8", "ln", "log", "pow", "power", "real", "sqrt"];

/// Window functions whose result depends on the position of a row.
const POSITIONAL_FUNCTIONS: &[&str] =
    &["first_value", "lag", "last_value", "lead", "nth_value", "ntile", "row_number"];

/// Functions that return their rows in the same order everywhere.
const SERIES: &[&str] = &[
    "generate_series",
    "json_array_elements",
    "json_each",
    "json_each_text",
    "json_populate_recordset",
    "json_to_recordset",
    "jsonb_array_elements",
    "jsonb_array_elements_text",
    "jsonb_each",
    "jsonb_each_text",
    "jsonb_populate_recordset",
    "jsonb_to_recordset",
    "unnest",
];

/// The construct to which a pair of parentheses belongs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Owner {
    #[default]
    Other,
    List,
    Sum,
    OtherAggregate,
    /// `ARRAY(SELECT …)`.
    Array,
    /// A window, with whether its function depends on the position of a row.
    Window(bool),
    /// A `WITH` query, with the index of its name.
    Named(usize),
    /// `FROM`, `JOIN` or `USING`.
    Source,
    /// `EXISTS`, for which one row is as good as another.
    Exists,
    /// The `FILTER` of an aggregate, which precedes its `OVER`.
    Filter,
    /// The arguments of a function that uses `FROM` as a separator.
    Arguments,
    /// The columns of an `INSERT`, or those that an `UPDATE` sets together.
    Columns,
    /// A part of a condition.
    Condition,
    /// A loop or a cursor of a function.
    Loop,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Clause {
    #[default]
    Other,
    Set,
    From,
    /// `WHERE`, or the `ON` of a join.
    Condition,
    GroupBy,
    OrderBy,
    Windows,
    /// `VALUES`, `HAVING`, `LIMIT` or `RETURNING`.
    Rest,
    /// `ON CONFLICT`, and all that follows it.
    Conflict,
}

/// A statement or one pair of its parentheses, without those within.
#[derive(Debug, Default)]
pub(super) struct Level {
    owner: Owner,
    clause: Clause,
    /// How it writes, and the index of the table's name.
    write: Option<(Verb, usize)>,
    /// Whether it is an `ALTER` that assigns values to existing rows.
    alters: bool,
    rows: Rows,
    /// Columns that an `INSERT` has values for, or that an `UPDATE` computes.
    columns: Vec<String>,
    /// Whether one of its values is `DEFAULT`.
    has_default: bool,
    selects: bool,
    /// Whether it selects a subset of its rows.
    chooses: bool,
    /// Whether it takes its first row into a variable.
    takes_first: bool,
    /// Whether it uses sequences or random values, or calls an order-dependent function.
    draws: bool,
    /// Whether the next window belongs to a positional function.
    places: bool,
    /// Whether it is within the parentheses of one of `SUMS`.
    is_summed: bool,
    has_floats: bool,
    /// Whether it is a list with a deterministic order: of distinct values, or of its own sort column.
    is_sorted: bool,
    /// The sort keys of its lists and windows. They precede the `FROM`, against which they are checked.
    orders: Vec<(Owner, Vec<Column>)>,
    /// Whether it returns an OID.
    has_oid: bool,
}

impl Level {
    pub(super) fn open(&mut self, context: &Context<'_>, at: usize) -> Self {
        let tokens = context.tokens;
        self.places |= tokens.follows(at, POSITIONAL_FUNCTIONS);
        let owners: [(&[&str], Owner); 8] = [
            (LISTS, Owner::List),
            (SUMS, Owner::Sum),
            (OTHER_AGGREGATES, Owner::OtherAggregate),
            (&["array"], Owner::Array),
            (&["from", "join", "lateral", "using"], Owner::Source),
            (&["exists"], Owner::Exists),
            (&["filter"], Owner::Filter),
            (&["extract", "overlay", "substring", "trim"], Owner::Arguments),
        ];
        let is_query = tokens.is_one_of(at + 1, &["select", "with"]);
        let table =
            self.write.filter(|(verb, _)| *verb == Verb::Insert && !self.selects).map(|(_, table)| table);
        let owner = if tokens.follows(at, &["over"]) {
            Owner::Window(std::mem::take(&mut self.places))
        } else if tokens.follows(at, &["as"])
            && (tokens.is(at.wrapping_sub(3), "window") || self.clause == Clause::Windows)
        {
            self.clause = Clause::Windows;
            Owner::Window(self.places)
        } else if tokens.follows(at, &["as"])
            && (tokens.is(at.wrapping_sub(3), "with") || tokens.text(at.wrapping_sub(3)) == ",")
        {
            Owner::Named(at - 2)
        } else if is_query && self.clause == Clause::Other && table.is_some()
            || self.clause == Clause::From && tokens.text(at - 1) == ","
        {
            Owner::Source
        } else if table.is_some_and(|table| at == table + 1 || at == table + 3 && tokens.is(table + 1, "as"))
            || self.clause == Clause::Set && (tokens.follows(at, &["set"]) || tokens.text(at - 1) == ",")
        {
            Owner::Columns
        } else if is_query && context.is_loop(at) {
            Owner::Loop
        } else if !is_query && self.begins_condition(tokens, at) {
            return Self { owner: Owner::Condition, clause: Clause::Condition, ..Self::default() };
        } else {
            owners
                .into_iter()
                .find(|(those, _)| tokens.follows(at, those))
                .map_or(Owner::Other, |(_, owner)| owner)
        };
        let is_summed = !is_query && (self.is_summed || owner == Owner::Sum);
        Self {
            owner,
            is_summed,
            is_sorted: owner == Owner::List && is_sorted(tokens, at + 1),
            ..Self::default()
        }
    }

    /// Merges the nested level that closes at this token.
    pub(super) fn merge_nested(&mut self, context: &Context<'_>, at: usize, mut inner: Self) {
        self.draws |= inner.draws;
        self.has_default |= inner.has_default;
        self.has_floats |= inner.has_floats && !context.tokens.is_one_of(at + 3, &["decimal", "numeric"]);
        self.has_oid |= inner.has_oid && self.clause != Clause::Condition && inner.owner != Owner::Exists;
        if !inner.selects {
            self.places |= inner.places;
            inner.orders.drain(..).for_each(|order| push(&mut self.orders, order));
        }
        if inner.owner == Owner::Window(true) || inner.owner == Owner::List && !inner.is_sorted {
            push(&mut self.orders, (inner.owner, std::mem::take(&mut inner.rows.ordered)));
        }
        match inner.owner {
            Owner::Named(name) if !inner.rows.is_unordered(context.catalog) => context.note_ordered(name),
            Owner::List | Owner::Sum | Owner::OtherAggregate => {
                self.rows.aggregates |= !context.tokens.is(at + 1, "over");
            }
            Owner::Columns => self.columns.extend(inner.columns),
            Owner::Condition => self.rows.merge_nested(inner.rows),
            Owner::Source if inner.rows.is_unordered(context.catalog) => {
                push(&mut self.rows.sources, Source::subquery(context.tokens, at, inner.rows));
            }
            Owner::Filter if context.tokens.is(at + 1, "over") => self.rows.aggregates = false,
            Owner::Other if !inner.selects => self.rows.aggregates |= inner.rows.aggregates,
            _ => {}
        }
    }

    fn begins_condition(&self, tokens: &Tokens<'_>, at: usize) -> bool {
        self.clause == Clause::Condition
            && (tokens.follows(at, &["and", "on", "where"]) || tokens.kind(at - 1) == TokenKind::OpenParen)
    }

    pub(super) fn note(&mut self, context: &Context<'_>, at: usize) {
        let tokens = context.tokens;
        let begins_item = tokens.follows(at, &["by", "set"]) || tokens.text(at.wrapping_sub(1)) == ",";
        if begins_item && matches!(self.clause, Clause::GroupBy | Clause::OrderBy) {
            let (column, next) = Column::at(tokens, at);
            let is_whole = tokens.is_name(next) || matches!(tokens.text(next), "" | "," | ")" | ";");
            if self.clause == Clause::GroupBy {
                push(&mut self.rows.grouped, column);
            } else if is_whole {
                push(&mut self.rows.ordered, column);
            }
        }
        if self.begins_condition(tokens, at) {
            self.rows.note_condition(tokens, at, context.is_body());
        }
        if !tokens.is_name(at) {
            return;
        }
        if self.owner == Owner::Columns
            || self.clause == Clause::Set && begins_item && !tokens.is_constant(at + 2)
        {
            self.columns.push(name(tokens.text(at)));
        } else if self.clause == Clause::From && begins_item {
            self.note_source(context, at);
        }
        self.note_keyword(context, at);
        self.note_value(context, at);
    }

    fn note_source(&mut self, context: &Context<'_>, first: usize) {
        let tokens = context.tokens;
        let at = tokens.last_part(first + usize::from(tokens.is(first, "lateral")));
        if tokens.is_name(at) && !tokens.is_one_of(at, SERIES) && !context.is_ordered(at) {
            push(&mut self.rows.sources, Source::at(tokens, at));
        }
    }

    fn note_keyword(&mut self, context: &Context<'_>, at: usize) {
        let tokens = context.tokens;
        let verb = self.write.map(|(verb, _)| verb);
        if self.clause == Clause::Conflict || self.owner == Owner::Arguments {
            return;
        }
        if let Some((verb, table)) = Verb::at(tokens, at).filter(|_| verb.is_none()) {
            (self.write, self.clause) = (Some((verb, table)), Clause::Other);
            if matches!(verb, Verb::Update | Verb::Delete) {
                self.rows.sources.insert(0, Source::at(tokens, table));
            }
        } else if tokens.is(at + 1, "stdin") && crate::sql::effects::copies_in(tokens) {
            // All servers get its rows in the same order.
            self.clause = Clause::Rest;
        } else if tokens.is_one_of(at, &["from", "join"]) && !tokens.follows(at, &["delete", "distinct"])
            || tokens.is(at, "using") && matches!(verb, Some(Verb::Merge | Verb::Delete))
        {
            self.clause = Clause::From;
            self.note_source(context, at + 1);
        } else if verb == Some(Verb::Merge) && tokens.is(at, "on") {
            // Each row of the source is scanned, whatever it has to equal.
            self.clause = Clause::Rest;
        } else if tokens.is(at, "rows") && self.owner == Owner::Window(false) {
            self.owner = Owner::Window(true);
        } else if tokens.is(at, "where") || tokens.is(at, "on") && self.clause == Clause::From {
            self.clause = if tokens.is(at + 1, "conflict") { Clause::Conflict } else { Clause::Condition };
        } else if tokens.is(at, "conflict") && tokens.follows(at, &["on"]) {
            self.clause = Clause::Conflict;
        } else if tokens.is(at, "by") {
            self.clause = if tokens.follows(at, &["group"]) { Clause::GroupBy } else { Clause::OrderBy };
        } else if tokens.is(at, "set") && verb == Some(Verb::Update) {
            self.clause = Clause::Set;
        } else if tokens.is(at, "or") && self.clause == Clause::Condition {
            self.rows.has_or = true;
        } else if tokens.is(at, "union") {
            self.rows.unites = true;
        } else if tokens.is_one_of(at, &["having", "limit", "returning", "values"]) {
            self.clause = Clause::Rest;
        } else if tokens.is(at, "select") {
            (self.selects, self.clause) = (true, Clause::Other);
            if context.is_loop(at) {
                self.owner = Owner::Loop;
            }
        }
        self.chooses |= tokens.is_one_of(at, &["fetch", "limit", "offset"])
            || tokens.is(at, "on") && tokens.follows(at, &["distinct"]);
        self.takes_first |= context.is_body()
            && self.selects
            && verb.is_none()
            && tokens.is(at, "into")
            && !tokens.is(at + 1, "strict")
            && !tokens.follows(at, &["insert", "merge"]);
    }

    fn note_value(&mut self, context: &Context<'_>, at: usize) {
        let tokens = context.tokens;
        self.alters |= tokens.is(at, "alter") && tokens.is(at + 1, "table");
        if tokens.is(at, "default") && tokens.follows(at, &["set"])
            || tokens.is(at, "generated") && tokens.follows(at, &["add"])
            || tokens.is(at, "identity") && tokens.follows(at, &["drop", "replica"])
        {
            // Existing rows are unchanged.
            self.alters = false;
        }
        self.has_default |= tokens.is(at, "default");
        let is_type = !tokens.follows(at, &["add", "alter", "column", "drop", "exists", "table", "to"]);
        self.draws |= self.alters && is_type && tokens.is_one_of(at, SERIALS)
            || tokens.is_call(at, DRAWS)
            || matches!(self.write, Some((Verb::Update, _))) && tokens.is(at, "default")
            || context.called(at).is_some_and(|called| called.has_order || context.sees_own_write(called));
        let is_exact = tokens.text(at + 1) == ":" && tokens.is_one_of(at + 3, &["decimal", "numeric"]);
        if self.is_summed && !is_exact {
            self.has_floats |= tokens.is_one_of(at, FLOATS) || context.is_float(&name(tokens.text(at)));
        }
        let is_returned =
            self.selects && self.clause == Clause::Other && matches!(tokens.text(at + 1), "," | ")")
                || self.selects && tokens.is_one_of(at + 1, &["as", "from"]);
        let is_cast = tokens.text(at.wrapping_sub(1)) == ":" && self.clause != Clause::Condition;
        self.has_oid |= tokens.is(at, "oid") && (is_returned || is_cast);
    }
}

/// Whether the arguments that begin at this token are `DISTINCT …`, or `x [, separator] ORDER BY x`.
fn is_sorted(tokens: &Tokens<'_>, first: usize) -> bool {
    let (listed, next) = Column::at(tokens, first);
    let order = if tokens.text(next) == "," && tokens.is_constant(next + 1) { next + 2 } else { next };
    tokens.is(first, "distinct") || tokens.is(order, "order") && Column::at(tokens, order + 2).0 == listed
}

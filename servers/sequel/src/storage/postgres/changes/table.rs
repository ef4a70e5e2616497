//! The statements that change the rows of one table.
//!
//! An old row is named by its key and a hash, and an update has only the columns that differ. All deletions come
//! first and all insertions last, and an update changes no column of a unique index, so no step meets a conflict.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{block, statement};
use crate::sql::Statement;
use crate::storage::postgres::values::literal;

/// A statement is ended at this size, which bounds the memory of the session that executes it.
const MAX_STATEMENT: usize = 4 << 20;

/// The number of different sets of columns that are updated. Further updates set all columns that they may.
const MAX_SHAPES: usize = 16;

/// The tag of a statement that has found what it expects.
const NO_ROWS: &str = "SELECT 0";

/// The result of `sequel.layout()`. Names are quoted.
#[derive(Deserialize, Debug)]
struct Layout {
    table: String,
    #[serde(flatten)]
    actor: Actor,
    columns: Vec<Column>,
    /// The indexes of the columns by which a row is found, with their equality operators.
    key: Vec<(usize, String)>,
    is_unique: bool,
    /// Commands that precede and follow the changes.
    obstacles: Vec<(String, String)>,
    /// Further ones, if all rows are written.
    unvalidated: Vec<(String, String)>,
}

/// The role that executes statements, and its search path if they call functions of the application.
#[derive(Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Actor {
    pub(super) role: String,
    pub(super) path: Option<String>,
}

#[derive(Deserialize, Debug)]
struct Column {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    is_generated: bool,
    is_virtual: bool,
    is_guarded: bool,
}

/// A row that the transaction has added (`count` times) or removed (if that is negative).
#[derive(Debug)]
pub(super) struct Row {
    /// The values as in the text of a record: empty for null, and otherwise quoted if necessary.
    fields: Vec<String>,
    hash: i64,
    count: i64,
}

/// What a statement does, in the order of their execution.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Shape {
    /// It finds the rows by a unique key.
    Delete,
    /// It finds the rows by their hashes, among those with the same first column of an index if that is not null.
    Search {
        has_key: bool,
    },
    Update(Vec<usize>),
    Insert,
}

/// The parameters of a statement: an array for each of its inputs, and the sum of the hashes of its new rows.
#[derive(Debug, Default)]
struct Arrays {
    texts: Vec<String>,
    sum: i128,
}

#[derive(Debug)]
pub(super) struct Table {
    layout: Layout,
    for_older_servers: bool,
    /// A removed row whose new version may come next.
    removed: Option<Row>,
    open: BTreeMap<Shape, Arrays>,
    /// Those without a shape come first.
    ended: Vec<(Option<Shape>, Statement, &'static str)>,
    size: usize,
}

impl Row {
    pub(super) fn new(text: &str, hash: i64, count: i64) -> Self {
        let mut is_quoted = false;
        let is_separator = |letter| {
            is_quoted ^= letter == '"';
            letter == ',' && !is_quoted
        };
        let inner = text.get(1..text.len().saturating_sub(1)).unwrap_or_default();
        Self { fields: inner.split(is_separator).map(ToOwned::to_owned).collect(), hash, count }
    }

    fn field(&self, column: usize) -> &str {
        self.fields.get(column).map_or("", String::as_str)
    }
}

/// Appends the field of a record to an array. Both double a backslash, but an array escapes its quotes.
fn put_element(array: &mut String, field: &str) {
    array.push(if array.is_empty() { '{' } else { ',' });
    match field.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        None if field.is_empty() => array.push_str("NULL"),
        None if field.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') => array.push_str(field),
        None => array.extend(["\"", field, "\""]),
        Some(inner) => array.extend(["\"", &inner.replace("\"\"", "\\\""), "\""]),
    }
}

impl Table {
    pub(super) fn new(layout: &str, for_older_servers: bool) -> Option<Self> {
        let layout = serde_json::from_str(layout).ok()?;
        Some(Self {
            layout,
            for_older_servers,
            removed: None,
            open: BTreeMap::new(),
            ended: Vec::new(),
            size: 0,
        })
    }

    /// The size of its changes so far.
    pub(super) const fn size(&self) -> usize {
        self.size
    }

    /// Removes all rows first.
    pub(super) fn empty(&mut self, truncates: bool) {
        self.layout.obstacles.append(&mut self.layout.unvalidated);
        let table = &self.layout.table;
        self.ended.push(if truncates {
            (None, statement(&format!("TRUNCATE ONLY {table}"), []), "TRUNCATE TABLE")
        } else {
            (
                None,
                statement(&format!("WITH done AS (DELETE FROM ONLY {table}) SELECT WHERE false"), []),
                NO_ROWS,
            )
        });
    }

    /// Executes these commands first.
    pub(super) fn execute(&mut self, commands: &str) {
        self.layout.obstacles.append(&mut self.layout.unvalidated);
        let (statement, tag) = block(commands, self.for_older_servers);
        self.ended.push((None, statement, tag));
    }

    pub(super) fn take(&mut self, row: Row) {
        let removed = self.removed.take();
        if let Some(old) = &removed
            && let Some(columns) = self.updated(old, &row)
        {
            let (hash, key) = (old.hash.to_string(), self.key(old));
            let values = columns.iter().map(|&column| row.field(column));
            let inputs: Vec<&str> = [hash.as_str()].into_iter().chain(key).chain(values).collect();
            return self.add(Shape::Update(columns), &inputs, row.hash);
        }
        removed.iter().for_each(|old| self.delete(old));
        if row.count < 0 {
            self.removed = Some(row);
        } else {
            let inputs: Vec<&str> = self.stored().map(|column| row.field(column)).collect();
            (0..row.count).for_each(|_| self.add(Shape::Insert, &inputs, row.hash));
        }
    }

    /// Who executes the statements, and those with their tags.
    pub(super) fn finish(mut self) -> (Actor, Vec<(Statement, &'static str)>) {
        self.removed.take().iter().for_each(|old| self.delete(old));
        std::mem::take(&mut self.open).into_iter().for_each(|(shape, arrays)| self.end(shape, arrays));
        self.ended.sort_by(|(a, ..), (b, ..)| a.cmp(b));
        let mut statements: Vec<_> =
            self.ended.into_iter().map(|(_, statement, tag)| (statement, tag)).collect();
        if !statements.is_empty() {
            for (suspend, resume) in self.layout.obstacles.iter().rev() {
                statements.insert(0, block(suspend, self.for_older_servers));
                statements.push(block(resume, self.for_older_servers));
            }
        }
        (self.layout.actor, statements)
    }

    /// The columns that a statement may assign.
    fn stored(&self) -> impl Iterator<Item = usize> {
        (0..self.layout.columns.len()).filter(|&column| !self.layout.columns[column].is_generated)
    }

    fn key<'a>(&self, row: &'a Row) -> Vec<&'a str> {
        self.layout.key.iter().map(|(column, _)| row.field(*column)).collect()
    }

    /// The columns to assign, if an update can turn one row into the other.
    fn updated(&self, old: &Row, new: &Row) -> Option<Vec<usize>> {
        let (columns, differs) =
            (&self.layout.columns, |column: &usize| old.field(*column) != new.field(*column));
        if !self.layout.is_unique
            || (old.count, new.count) != (-1, 1)
            || (0..columns.len()).filter(differs).any(|column| columns[column].is_guarded)
        {
            return None;
        }
        let changed: Vec<usize> = self.stored().filter(differs).collect();
        if self.open.len() < MAX_SHAPES || self.open.contains_key(&Shape::Update(changed.clone())) {
            return Some(changed).filter(|changed| !changed.is_empty());
        }
        Some(self.stored().filter(|&column| !columns[column].is_guarded).collect())
    }

    fn delete(&mut self, old: &Row) {
        let (hash, count, key) = (old.hash.to_string(), old.count.unsigned_abs().to_string(), self.key(old));
        if self.layout.is_unique {
            return self.add(Shape::Delete, &[&[hash.as_str()], &key[..]].concat(), 0);
        }
        let is_scalar = |(column, _): &(usize, String)| !self.layout.columns[*column].kind.ends_with(']');
        let first =
            key.first().filter(|first| !first.is_empty() && self.layout.key.first().is_some_and(is_scalar));
        self.add(Shape::Search { has_key: first.is_some() }, &[&hash, &count, first.unwrap_or(&"")], 0);
    }

    fn add(&mut self, shape: Shape, inputs: &[&str], hash: i64) {
        // A table without columns still needs the number of its rows.
        let inputs = if inputs.is_empty() { &[""] } else { inputs };
        let mut arrays = self.open.remove(&shape).unwrap_or_default();
        arrays.texts.resize(inputs.len(), String::new());
        arrays.sum += i128::from(hash);
        let before: usize = arrays.texts.iter().map(String::len).sum();
        arrays.texts.iter_mut().zip(inputs).for_each(|(array, input)| put_element(array, input));
        let size: usize = arrays.texts.iter().map(String::len).sum();
        self.size += size - before;
        if size < MAX_STATEMENT { drop(self.open.insert(shape, arrays)) } else { self.end(shape, arrays) }
    }

    fn end(&mut self, shape: Shape, Arrays { texts, sum }: Arrays) {
        let sql = self.sql(&shape, texts.len());
        let values = [sum.to_string()].into_iter().chain(texts.into_iter().map(|array| array + "}"));
        self.ended.push((Some(shape), statement(&sql, values), NO_ROWS));
    }

    /// The text of a statement. It has the inputs `w.v0`, `w.v1` and so on, and returns a row only if it fails.
    fn sql(&self, shape: &Shape, inputs: usize) -> String {
        let Layout { table, columns, key, .. } = &self.layout;
        let list = |items: &mut dyn Iterator<Item = String>| items.collect::<Vec<_>>().join(", ");
        let value = |input: usize, column: usize| match columns[column].kind.as_str() {
            // Its output drops a first newline.
            "xml" => format!("regexp_replace(w.v{input}, '^' || chr(10), repeat(chr(10), 2))::xml"),
            kind => format!("w.v{input}::{kind}"),
        };
        let field = |column: &Column| {
            if column.is_virtual { "NULL::int".to_owned() } else { format!("t.{}", column.name) }
        };
        let hash = format!("hashtextextended(ROW({})::text, 0)", list(&mut columns.iter().map(field)));
        let mut conditions: Vec<String> = (1..)
            .zip(key)
            .map(|(input, (column, operator))| {
                format!("t.{} {operator} {}", columns[*column].name, value(input, *column))
            })
            .collect();
        // In this form, the planner does not take the hash for a key.
        conditions.push(format!("({hash} = w.v0::int8) IS TRUE"));
        let found = conditions.join(" AND ");
        let change = match shape {
            Shape::Delete => {
                format!("DELETE FROM ONLY {table} t USING w WHERE {found} RETURNING w.n, 0 AS hash")
            }
            Shape::Search { has_key } => {
                let filter = key.first().filter(|_| *has_key).map_or(String::new(), |(column, operator)| {
                    let values = value(2, *column);
                    format!("t.{} {operator} ANY (ARRAY(SELECT {values} FROM w)) AND", columns[*column].name)
                });
                format!(
                    "DELETE FROM ONLY {table} t WHERE ctid = ANY (ARRAY(SELECT place FROM (SELECT t.ctid AS place, \
                     {hash} AS hash, row_number() OVER (PARTITION BY {hash}) AS copy FROM ONLY {table} t WHERE {filter} \
                     ({hash} IN (SELECT v0::int8 FROM w)) IS TRUE) found WHERE ((hash, copy) IN (SELECT v0::int8, \
                     generate_series(1, v1::int8) FROM w)) IS TRUE)) RETURNING 0 AS hash"
                )
            }
            Shape::Update(changed) => {
                let assign = |(input, &column): (usize, &usize)| {
                    format!("{} = {}", columns[column].name, value(input, column))
                };
                let assigned = list(&mut (1 + key.len()..).zip(changed).map(assign));
                format!(
                    "UPDATE ONLY {table} t SET {assigned} FROM w WHERE {found} RETURNING w.n, {hash} AS hash"
                )
            }
            Shape::Insert => {
                let names = list(&mut self.stored().map(|column| columns[column].name.clone()));
                let names = if names.is_empty() { names } else { format!("({names})") };
                let values = list(&mut self.stored().enumerate().map(|(input, column)| value(input, column)));
                format!(
                    "INSERT INTO {table} AS t {names} OVERRIDING SYSTEM VALUE SELECT {values} FROM w RETURNING {hash} AS hash"
                )
            }
        };
        let arrays = list(&mut (0..inputs).map(|input| format!("unnest(${}::text[])", input + 2)));
        let names = list(&mut (0..inputs).map(|input| format!("v{input}")));
        format!(
            "WITH w AS (SELECT * FROM ROWS FROM ({arrays}) WITH ORDINALITY u ({names}, n)), done AS ({change}) {}",
            self.check(shape)
        )
    }

    /// The query that reports the first row that a statement has not found, or new rows that differ.
    fn check(&self, shape: &Shape) -> String {
        let Layout { table, columns, key, .. } = &self.layout;
        let lacks = match shape {
            Shape::Insert => String::new(),
            Shape::Search { .. } => format!(
                "SELECT {} WHERE (SELECT count(*) FROM done) <> (SELECT sum(v1::int8) FROM w) UNION ALL",
                literal(&format!("{table} lacks a row that the write has changed"))
            ),
            Shape::Delete | Shape::Update(_) => {
                let names: Vec<&str> = key.iter().map(|(column, _)| columns[*column].name.as_str()).collect();
                let values: Vec<String> = (1..=key.len()).map(|input| format!("v{input}")).collect();
                format!(
                    "SELECT {} || concat_ws(', ', {}) || ') is missing, or has other values' FROM w \
                     WHERE (n IN (SELECT n FROM done)) IS NOT TRUE UNION ALL",
                    literal(&format!("the row of {table} with ({})=(", names.join(", "))),
                    values.join(", ")
                )
            }
        };
        format!(
            "SELECT {} FROM ({lacks} SELECT {} WHERE (SELECT sum(hash) FROM done) <> $1::numeric LIMIT 1) faults (how)",
            if self.for_older_servers { "how" } else { "sequel.differs(how)" },
            literal(&format!("a new row of {table} has other values"))
        )
    }
}

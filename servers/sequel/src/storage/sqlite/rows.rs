//! Encodes result rows. Column types come from both the declarations and the values, since SQLite accepts any
//! value in most columns.

use std::cell::RefCell;

use bytes::{BufMut, BytesMut};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, Row, Statement};

use super::types::PgType;
use super::{expressions, values};
use crate::wire::{Column, Message, frame, row_description};

/// The maximum number of bytes of rows that a client gets back from a write.
pub(super) const MAX_RESULT_BYTES: usize = 64 << 20;

/// The columns of a result.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Columns {
    names: Vec<String>,
    kinds: Vec<PgType>,
    /// Whether the client learns these types. Otherwise it parses the text format as the type that it was told earlier.
    is_described: bool,
}

/// The column types that are known before the first row. They are computed once.
#[derive(Clone, Debug, Default)]
pub(super) struct Known(RefCell<Vec<Option<PgType>>>);

impl Known {
    /// The types of the statement's current columns: a table may have gained some.
    pub(super) fn of(
        &self,
        connection: &Connection,
        statement: &Statement<'_>,
        sql: &str,
    ) -> Vec<Option<PgType>> {
        if self.0.borrow().len() != statement.column_count() {
            *self.0.borrow_mut() = find(connection, statement, sql);
        }
        self.0.borrow().clone()
    }
}

fn find(connection: &Connection, statement: &Statement<'_>, sql: &str) -> Vec<Option<PgType>> {
    let declaration = |column: rusqlite::Column<'_>| {
        column.decl_type().filter(|text| !text.is_empty()).map(PgType::declared)
    };
    let declared: Vec<_> = statement.columns().map(declaration).collect();
    if declared.iter().all(Option::is_some) {
        return declared;
    }
    let computed = expressions::kinds(connection, sql, declared.len());
    declared.into_iter().zip(computed).map(|(declared, computed)| declared.or(computed)).collect()
}

/// The values of a row.
pub(super) fn values(row: &Row<'_>) -> Vec<Value> {
    (0..row.as_ref().column_count()).map(|index| owned(row.get_ref_unwrap(index))).collect()
}

/// An owned value. Text that is not UTF-8 becomes a blob.
pub(super) fn owned(value: ValueRef<'_>) -> Value {
    match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(number) => Value::Integer(number),
        ValueRef::Real(number) => Value::Real(number),
        ValueRef::Text(bytes) => std::str::from_utf8(bytes)
            .map_or_else(|_| Value::Blob(bytes.to_vec()), |text| Value::Text(text.to_owned())),
        ValueRef::Blob(bytes) => Value::Blob(bytes.to_vec()),
    }
}

/// The approximate size of a value in bytes.
pub(super) fn size(value: &Value) -> usize {
    match value {
        Value::Text(text) => text.len() + 24,
        Value::Blob(bytes) => bytes.len() + 24,
        _ => 24,
    }
}

impl Columns {
    /// The columns of a statement. If they are described, their types fit the `sample` of rows where any type does.
    pub(super) fn of(
        statement: &Statement<'_>,
        known: Vec<Option<PgType>>,
        sample: Option<&[Vec<Value>]>,
    ) -> Self {
        let kinds = known.into_iter().enumerate().map(|(index, known)| {
            let values = || sample.into_iter().flatten().map(|row| ValueRef::from(&row[index]));
            let first = values().find_map(PgType::of);
            let fits =
                |kind: &PgType| values().all(|value| keeps_class(value, *kind) && values::fits(value, *kind));
            // Many columns mix integers and reals.
            let wider = first.into_iter().flat_map(|first| [first, PgType::Float8, PgType::Numeric]);
            let has_text = values().any(|value| matches!(value, ValueRef::Text(_)));
            let mut candidates =
                known.into_iter().chain(wider.filter(|kind| *kind != PgType::Numeric || !has_text));
            candidates.find(fits).or(known).or(first).unwrap_or(PgType::Text)
        });
        Self { kinds: kinds.collect(), names: names(statement), is_described: sample.is_some() }
    }

    pub(super) const fn len(&self) -> usize {
        self.kinds.len()
    }

    /// Writes what `Describe` answers.
    pub(super) fn describe(&self, out: &mut BytesMut, formats: &[i16]) {
        if self.kinds.is_empty() {
            crate::wire::empty(out, b'n');
            return;
        }
        let column = |(index, (name, kind)): (usize, (&String, &PgType))| Column {
            name: name.clone(),
            kind: kind.oid(),
            size: kind.size(),
            format: format(formats, index),
        };
        let columns: Vec<Column> = self.names.iter().zip(&self.kinds).enumerate().map(column).collect();
        row_description(out, &columns);
    }

    /// Writes a row.
    ///
    /// # Errors
    /// A value does not fit the type of its column, which the client knows already.
    pub(super) fn put<'a>(
        &self,
        out: &mut BytesMut,
        formats: &[i16],
        values: impl Iterator<Item = ValueRef<'a>>,
    ) -> Result<(), Message> {
        let start = out.len();
        let mut unfit = None;
        frame(out, b'D', |out| {
            out.put_u16(u16::try_from(self.kinds.len()).unwrap_or(u16::MAX));
            for (index, (value, kind)) in values.zip(&self.kinds).enumerate() {
                let is_binary = format(formats, index) == 1;
                let is_disguised = (self.is_described || is_binary) && !keeps_class(value, *kind);
                if is_disguised || !values::put(out, value, *kind, is_binary) {
                    unfit.get_or_insert((index, value.data_type(), *kind));
                }
            }
        });
        let Some((index, found, kind)) = unfit else { return Ok(()) };
        out.truncate(start);
        let name = &self.names[index];
        let message =
            format!("column \"{name}\" has a value of type {found} that is not a valid {}", kind.name());
        Err(Message::error("42804", message).hint(format!(
            "SQLite accepts any value in this column. Write CAST({name} AS TEXT) to see them all."
        )))
    }
}

/// Whether a client can still tell a number, a text and a blob apart if a value is sent as this type.
const fn keeps_class(value: ValueRef<'_>, kind: PgType) -> bool {
    !matches!(
        (kind, value),
        (PgType::Text, ValueRef::Integer(_) | ValueRef::Real(_) | ValueRef::Blob(_))
            | (PgType::Bytea, ValueRef::Text(_))
    )
}

fn names(statement: &Statement<'_>) -> Vec<String> {
    // PostgreSQL names the result of a function without its parentheses.
    statement.column_names().map(|name| name.strip_suffix("()").unwrap_or(name).to_owned()).collect()
}

/// The format of a column: there is one for each, one for all, or none if all are text.
fn format(formats: &[i16], index: usize) -> i16 {
    match formats {
        [] => 0,
        [all] => *all,
        each => each.get(index).copied().unwrap_or(0),
    }
}

//! Values that are the same on every server, bit for bit.

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Assign, ValueRef};
use rusqlite::{Connection, ToSql};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The function by which a statement recognizes the row that it expects.
pub(super) const HASH: &str = "sequel_hash";

/// A function has a limited number of arguments, so a wide row is hashed in parts.
const HASHED_AT_ONCE: usize = 100;

/// A value of SQLite. This is a stored format.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Cell {
    Null,
    Integer(i64),
    Real(u64),
    /// It need not be UTF-8.
    Text(Vec<u8>),
    Blob(Vec<u8>),
}

impl From<ValueRef<'_>> for Cell {
    fn from(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer(number),
            ValueRef::Real(number) => Self::Real(number.to_bits()),
            ValueRef::Text(text) => Self::Text(text.to_vec()),
            ValueRef::Blob(bytes) => Self::Blob(bytes.to_vec()),
        }
    }
}

impl ToSql for Cell {
    fn to_sql(&self, assign: Assign) -> rusqlite::Result<()> {
        let value = match self {
            Self::Null => ValueRef::Null,
            Self::Integer(number) => ValueRef::Integer(*number),
            Self::Real(bits) => ValueRef::Real(f64::from_bits(*bits)),
            Self::Text(text) => ValueRef::Text(text),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        };
        value.to_sql(assign)
    }
}

/// The arguments of a function from this one on.
pub(super) fn arguments(context: &Context<'_>, first: usize) -> Vec<Cell> {
    (first..context.len()).map(|at| context.get_raw(at).into()).collect()
}

pub(super) fn cells(row: &rusqlite::Row<'_>) -> Vec<Cell> {
    (0..row.as_ref().column_count()).map(|at| row.get_ref_unwrap(at).into()).collect()
}

fn hash_part(earlier: i64, cells: &[Cell]) -> i64 {
    xxh3_64(&postcard::to_allocvec(&(earlier, cells)).unwrap_or_default()).cast_signed()
}

pub(super) fn hash(row: &[Cell]) -> Cell {
    Cell::Integer(row.chunks(HASHED_AT_ONCE).fold(0, hash_part))
}

/// The expression that computes [`hash`] of these columns.
pub(super) fn hash_sql(columns: &[String]) -> String {
    columns
        .chunks(HASHED_AT_ONCE)
        .fold("0".to_owned(), |earlier, part| format!("{HASH}({earlier}, {})", part.join(", ")))
}

/// Adds the function of [`hash_sql`].
pub(in crate::storage::sqlite) fn add_hash(connection: &Connection) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DIRECTONLY;
    connection.create_scalar_function(HASH, -1, flags, |context| {
        let earlier = if context.is_empty() { 0 } else { context.get(0)? };
        Ok(hash_part(earlier, &arguments(context, 1)))
    })
}

//! Maps columns and parameters to PostgreSQL's types.

use rusqlite::types::ValueRef;

/// A type of PostgreSQL that results of SQLite can have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PgType {
    Bool,
    Int8,
    Float8,
    Numeric,
    Text,
    Bytea,
    Date,
    Timestamp,
    Timestamptz,
    Json,
    Uuid,
}

/// Parts of a declared type that name one of PostgreSQL's types. The first that is found counts, and SQLite's
/// rules after them.
const NAMED: &[(&str, PgType)] = &[
    ("BOOL", PgType::Bool),
    ("TIMESTAMPTZ", PgType::Timestamptz),
    ("TIMESTAMP WITH TIME ZONE", PgType::Timestamptz),
    ("TIMESTAMP", PgType::Timestamp),
    ("DATETIME", PgType::Timestamp),
    ("DATE", PgType::Date),
    ("JSON", PgType::Json),
    ("UUID", PgType::Uuid),
    ("BYTEA", PgType::Bytea),
    ("NUMERIC", PgType::Numeric),
    ("DECIMAL", PgType::Numeric),
    // From here on as SQLite decides the affinity:
    // https://sqlite.org/datatype3.html#determination_of_column_affinity
    ("INT", PgType::Int8),
    ("CHAR", PgType::Text),
    ("CLOB", PgType::Text),
    ("TEXT", PgType::Text),
    ("BLOB", PgType::Bytea),
    ("REAL", PgType::Float8),
    ("FLOA", PgType::Float8),
    ("DOUB", PgType::Float8),
];

impl PgType {
    /// The type of a column that was declared with this one.
    pub(super) fn declared(declaration: &str) -> Self {
        let declaration = declaration.to_ascii_uppercase();
        NAMED.iter().find(|(part, _)| declaration.contains(part)).map_or(Self::Text, |(_, kind)| *kind)
    }

    /// The type of a value for which none was declared. Null has none.
    pub(super) const fn of(value: ValueRef<'_>) -> Option<Self> {
        match value {
            ValueRef::Null => None,
            ValueRef::Integer(_) => Some(Self::Int8),
            ValueRef::Real(_) => Some(Self::Float8),
            ValueRef::Text(_) => Some(Self::Text),
            ValueRef::Blob(_) => Some(Self::Bytea),
        }
    }

    /// The type's OID.
    pub(super) const fn oid(self) -> u32 {
        match self {
            Self::Bool => 16,
            Self::Bytea => 17,
            Self::Int8 => 20,
            Self::Text => 25,
            Self::Json => 114,
            Self::Float8 => 701,
            Self::Date => 1082,
            Self::Timestamp => 1114,
            Self::Timestamptz => 1184,
            Self::Numeric => 1700,
            Self::Uuid => 2950,
        }
    }

    /// The size of its values; -1 if it varies.
    pub(super) const fn size(self) -> i16 {
        match self {
            Self::Bool => 1,
            Self::Date => 4,
            Self::Int8 | Self::Float8 | Self::Timestamp | Self::Timestamptz => 8,
            Self::Uuid => 16,
            Self::Text | Self::Bytea | Self::Json | Self::Numeric => -1,
        }
    }

    /// Its name.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Bool => "boolean",
            Self::Int8 => "bigint",
            Self::Float8 => "double precision",
            Self::Numeric => "numeric",
            Self::Text => "text",
            Self::Bytea => "bytea",
            Self::Date => "date",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamp with time zone",
            Self::Json => "json",
            Self::Uuid => "uuid",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_types_are_those_of_sqlite_with_names_of_postgresql() {
        for (declaration, kind) in [
            ("INTEGER", PgType::Int8),
            ("bigint", PgType::Int8),
            ("VARCHAR(20)", PgType::Text),
            ("boolean", PgType::Bool),
            ("DOUBLE PRECISION", PgType::Float8),
            ("blob", PgType::Bytea),
            ("datetime", PgType::Timestamp),
            ("timestamptz", PgType::Timestamptz),
            ("DATE", PgType::Date),
            ("DECIMAL(10,2)", PgType::Numeric),
            ("jsonb", PgType::Json),
            ("uuid", PgType::Uuid),
            ("ANY", PgType::Text),
        ] {
            assert_eq!(PgType::declared(declaration), kind, "{declaration}");
        }
    }
}

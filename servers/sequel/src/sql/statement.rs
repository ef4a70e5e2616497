//! A statement with its parameters, and the default settings under which it is executed.

use serde::{Deserialize, Serialize};

/// A statement in the form of PostgreSQL's extended protocol.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub struct Statement {
    /// One statement.
    pub sql: String,
    /// The types of its parameters, as far as the client has named them.
    pub types: Vec<u32>,
    /// The formats of the values, as in a `Bind` message.
    pub formats: Vec<i16>,
    /// The values of its parameters.
    pub values: Vec<Option<Vec<u8>>>,
    /// The formats of the result columns.
    pub results: Vec<i16>,
    /// Whether the client wants the columns described.
    pub describe: bool,
}

/// The settings of a request, unless it overrides them.
pub(crate) const DEFAULT_SETTINGS: &[(&str, &str)] = &[
    ("TimeZone", "UTC"),
    ("DateStyle", "ISO, MDY"),
    ("IntervalStyle", "postgres"),
    ("client_encoding", "UTF8"),
    ("extra_float_digits", "1"),
    ("bytea_output", "hex"),
    ("xmloption", "content"),
    ("array_nulls", "on"),
    ("standard_conforming_strings", "on"),
    ("default_text_search_config", "pg_catalog.simple"),
    ("application_name", ""),
    ("check_function_bodies", "on"),
    ("session_replication_role", "origin"),
    ("client_min_messages", "notice"),
    ("statement_timeout", "0"),
    ("search_path", "\"$user\", public"),
    // This comes last, since the role may not be permitted to set the others.
    ("role", "none"),
];

//! Fuzz targets for the translation between PostgreSQL's clients and SQLite.

use bytes::BytesMut;
use quorumkv_fuzzing::{Case, fuzz, texts};
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use super::parameters::Parameters;
use super::tags::Tag;
use super::types::PgType;
use super::{casts, expressions, values};
use crate::fuzz::STATEMENTS;

/// The types that have a decoder of their own.
const OIDS: [u32; 16] = [16, 17, 20, 21, 23, 25, 26, 700, 701, 1082, 1083, 1114, 1184, 1700, 2950, 3802];

/// A column of each type.
const DECLARED: [&str; 11] =
    ["bool", "int", "real", "numeric", "text", "blob", "date", "timestamp", "timestamptz", "json", "uuid"];

/// The case is a parameter of each type and format, named or guessed, and a stored text in a column of each type.
#[test]
fn value() {
    let samples = texts(&[
        "-12.50e3",
        "yes",
        r"\x00ff",
        r"a\\\001",
        "2024-02-29 23:59:59.123456+05:30",
        "123e4567-e89b-12d3-a456-426614174000",
        "\0\x02\0\0\x40\0\0\x02\0\x0c\x13\x08",
        "\0\0\0\x07",
        "2024-02-29",
        "2024-02-29T12:00Z",
    ]);
    let connection = Connection::open_in_memory().expect("a database");
    let mut statement = connection.prepare("SELECT $1").expect("a statement");
    let parameters =
        OIDS.map(|oid| Parameters::of(&connection, &statement, "SELECT $1", &[oid]).expect("a parameter"));
    let guessed = DECLARED.map(|kind| {
        connection.execute_batch(&format!("CREATE TABLE of_{kind} (a {kind})")).expect("a table");
        let sql = format!("INSERT INTO of_{kind} (a) VALUES ($1)");
        let guessed = Parameters::of(&connection, &statement, &sql, &[]).expect("a parameter");
        assert_eq!(guessed.oids(), [PgType::declared(kind).oid()]);
        guessed
    });
    let columns = DECLARED.map(PgType::declared);
    fuzz!(samples, |case: &mut Case| {
        for is_binary in [false, true] {
            for parameter in parameters.iter().chain(&guessed) {
                let _ = parameter.bind(&mut statement, &[is_binary.into()], &[Some(&case.bytes)]);
            }
            for kind in columns {
                let mut out = BytesMut::new();
                if values::put(&mut out, ValueRef::Text(&case.bytes), kind, is_binary) {
                    let (length, field) = out.split_first_chunk().expect("a length");
                    assert_eq!(u32::from_be_bytes(*length) as usize, field.len());
                }
            }
        }
    });
}

/// Casts are translated in any text, and types are inferred in what SQLite can prepare. Nothing is executed.
#[test]
fn statement_types() {
    let connection = Connection::open_in_memory().expect("a database");
    connection.execute_batch("CREATE TABLE t (a INTEGER, b DATE)").expect("a table");
    let own = [
        "INSERT INTO t (b, a) VALUES (?, $2::int), ('2020-01-01'::date, ?3) RETURNING a, -a * 1.5 x",
        "SELECT coalesce(t.a, 1), (SELECT min(b) FROM t), a > 1 FROM t WHERE b BETWEEN $1 AND $2 LIMIT $65535",
        "UPDATE t SET a = CASE WHEN $1 THEN 1 END::text WHERE $2 <= b",
    ];
    fuzz!(texts(&[STATEMENTS, &own].concat()), |case: &mut Case| {
        let Ok(text) = std::str::from_utf8(&case.bytes) else { return };
        let sql = casts::translate(text);
        // A pragma takes effect when it is prepared.
        if sql.to_ascii_lowercase().contains("pragma") {
            return;
        }
        let Ok(statement) = connection.prepare(&sql) else { return };
        let _ = (Tag::of(&sql), expressions::kinds(&connection, &sql, statement.column_count()));
        if let Ok(parameters) = Parameters::of(&connection, &statement, &sql, &[]) {
            assert!(u16::try_from(parameters.oids().len()).is_ok(), "the protocol cannot describe them");
        }
    });
}

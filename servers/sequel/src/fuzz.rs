//! Fuzz targets for the input from clients and ZooKeeper.

use std::sync::Arc;

use bytes::BytesMut;
use quorumkv_fuzzing::{Case, fuzz};

use crate::core::request::{Batch, Request, Work};
use crate::sql::{Catalog, Dialect, Statement, Tokens, kind, split, write};
use crate::wire::{Bind, Frame, Message, Parse, error_field};

fn batch() -> Batch {
    let statement = Statement {
        sql: "INSERT INTO t VALUES ($1)".to_owned(),
        types: vec![23],
        formats: vec![1],
        values: vec![Some(vec![0, 0, 0, 7]), None],
        results: vec![0],
        describe: true,
    };
    let settings = vec![("TimeZone".to_owned(), "UTC".to_owned())];
    let request = Request { name: Some("a".to_owned()), settings, work: Work::Statements(vec![statement]) };
    Batch { sender: 1, number: 2, time: 3, seed: 4, requests: vec![Arc::new(request)] }
}

/// A decoded batch is a valid one.
#[test]
fn batch_in_a_znode() {
    fuzz!(vec![batch().encode()], |case: &mut Case| {
        if let Ok(batch) = Batch::decode(&case.bytes) {
            assert_eq!(Batch::decode(&batch.encode()), Ok(batch));
        }
    });
}

/// Every message is read or refused, and none has more items than its bytes can hold.
#[test]
fn message_of_a_client() {
    let mut samples = BytesMut::from(&b"P\0\0\0\x14s\0SELECT 1\0\0\x01\0\0\0\x17"[..]);
    samples.extend_from_slice(&Message::error("23505", "no").hint("yes").bytes());
    fuzz!(vec![samples.to_vec()], |case: &mut Case| {
        let mut buffer = BytesMut::from(&case.bytes[..]);
        while let Ok(Some(frame)) = Frame::take(&mut buffer) {
            let length = frame.body().len();
            if let Ok(parse) = Parse::read(frame.body()) {
                assert!(4 * parse.types.len() <= length);
            }
            if let Ok(bind) = Bind::read(frame.body()) {
                assert!(2 * bind.formats.len() + 4 * bind.values.len() + 2 * bind.results.len() <= length);
            }
            let _ = error_field(frame.body(), b'C');
        }
    });
}

/// Splitting yields substrings of the text, and rewriting them terminates.
#[test]
fn statement() {
    let sql = "SELECT 1; CREATE FUNCTION f() RETURNS date AS $a$ SELECT now(), current_date $a$; UPDATE t SET a = 'now' -- ;";
    fuzz!(vec![sql.as_bytes().to_vec()], |case: &mut Case| {
        let Ok(sql) = std::str::from_utf8(&case.bytes) else { return };
        let body = serde_json::json!({ "text": sql, "has_own_path": true });
        let definitions = serde_json::json!({
            "tables": [{ "name": "t", "keys": [["a"]], "unique": ["a"], "defaults": [{ "column": "a", "expression": body }] }],
            "functions": [{ "name": "f", "body": body }],
        });
        let catalog = Catalog::new(serde_json::from_value(definitions).expect("definitions"));
        for dialect in [Dialect::Postgres, Dialect::Sqlite] {
            for statement in split(dialect, sql) {
                assert!(sql.contains(statement) && !statement.is_empty());
                let _ = kind(dialect, &Tokens::in_dialect(dialect, statement));
                if let Ok(write) = write(dialect, statement, &catalog) {
                    // The guard of a cast is the longest addition.
                    assert!(
                        write.sql.len()
                            <= 16 * statement.len() + 256 * write.sql.matches("(CASE WHEN").count() + 64
                    );
                }
            }
        }
    });
}

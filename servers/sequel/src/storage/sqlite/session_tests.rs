//! Tests of a SQLite database as clients of PostgreSQL see it.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use rusqlite::Connection;
use tempfile::TempDir;

use super::Sessions;
use super::client::Client;

fn database(sql: &str) -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("shop.db");
    let connection = Connection::open(&path).expect("a database");
    connection.pragma_update(None, "journal_mode", "WAL").expect("a mode");
    connection.execute_batch(sql).expect("tables");
    (directory, path)
}

const TABLE: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, name TEXT, price NUMERIC, is_new BOOLEAN, at TIMESTAMP, data BLOB);
    INSERT INTO t VALUES (1, 'a', 1.5, 1, '2024-02-29 12:00:00', x'00ff'), (2, NULL, 2, 0, NULL, NULL);";

#[test]
fn a_session_begins_as_drivers_expect() {
    let (_directory, path) = database("");
    let (mut client, first) = Client::connect(&path);
    for status in
        ["S server_encoding=UTF8", "S client_encoding=UTF8", "S integer_datetimes=on", "S TimeZone=UTC"]
    {
        assert!(first.iter().any(|answer| answer == status), "{status}: {first:?}");
    }
    assert!(first[first.len() - 2].starts_with("K ") && first[first.len() - 1] == "Z I", "{first:?}");
    assert_eq!(client.query("SELECT pg_catalog.current_schema(), current_database()")[1], "D main|shop");
    assert_eq!(client.query("SELECT current_user")[..2], ["T current_user:25", "D sequel"]);
    assert_eq!(client.query("SHOW server_encoding")[..3], ["T server_encoding:25", "D UTF8", "C SHOW"]);
    assert_eq!(client.query("SHOW nothing")[..1], ["E 42704"]);
    assert_eq!(client.query("SET application_name TO 'x'"), ["C SET", "S application_name=x", "Z I"]);
    assert_eq!(client.query("SELECT set_config('a.b', '5', false), current_setting('a.b')")[1], "D 5|5");
    assert_eq!(client.query("DISCARD ALL"), ["C DISCARD ALL", "S application_name=", "Z I"]);
    assert_eq!(client.query(" ; "), ["I", "Z I"]);
}

#[test]
fn rows_have_types() {
    let (_directory, path) = database(TABLE);
    let (mut client, _) = Client::connect(&path);
    assert_eq!(
        client.query("SELECT *, id + 1 AS next FROM t; SELECT count(*) FROM t"),
        [
            "T id:20 name:25 price:1700 is_new:16 at:1114 data:17 next:20",
            "D 1|a|1.5|t|2024-02-29 12:00:00|\\\\x00ff|2",
            "D 2|null|2|f|null|null|3",
            "C SELECT 2",
            "T count(*):20",
            "D 2",
            "C SELECT 1",
            "Z I"
        ]
    );
}

#[test]
fn no_value_is_sent_as_one_of_another_class() {
    let (_directory, path) =
        database("CREATE TABLE t (a INTEGER, b); INSERT INTO t VALUES (1, 1), ('x', 1.5), (2.5, 2)");
    let (mut client, _) = Client::connect(&path);
    assert_eq!(client.query("SELECT a FROM t"), ["T a:20", "D 1", "E 42804", "Z I"]);
    assert_eq!(client.query("SELECT a FROM t WHERE b = 1.5")[..2], ["T a:25", "D x"]);
    assert_eq!(client.query("VALUES ('a'), (x'61')")[1..], ["D a", "E 42804", "Z I"]);
    assert_eq!(
        client.query("VALUES (9007199254740993), (0.5)")[..2],
        ["T column1:1700", "D 9007199254740993"]
    );
    assert_eq!(
        client.query("SELECT CAST(a AS TEXT) AS a, b FROM t"),
        ["T a:25 b:701", "D 1|1", "D x|1.5", "D 2.5|2", "C SELECT 3", "Z I"]
    );
    // A described type cannot change afterwards.
    client.parse("s", "SELECT a FROM t", &[]);
    client.describe(b'S', "s");
    client.bind("", "s", 0, &[], 1);
    client.execute("", 0);
    assert_eq!(
        client.sync(),
        ["1", "t []", "T a:20", "2", "D \\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x01", "E 42804", "Z I"]
    );
}

#[test]
fn what_writes_is_refused_so_that_it_can_be_ordered() {
    let (_directory, path) = database(TABLE);
    let (mut client, _) = Client::connect(&path);
    for sql in [
        "INSERT INTO t (name) VALUES ('b')",
        "UPDATE t SET name = 'c'",
        "CREATE TABLE u (a)",
        "PRAGMA user_version = 5",
        "WITH a AS (SELECT 1) DELETE FROM t",
    ] {
        assert_eq!(client.query(sql).iter().filter(|answer| *answer == "E 25006").count(), 1, "{sql}");
    }
    assert_eq!(client.query("EXPLAIN QUERY PLAN DELETE FROM t").last().map(String::as_str), Some("Z I"));
    for sql in [
        "ATTACH 'x' AS y",
        "CREATE TEMP TABLE u (a)",
        "PRAGMA journal_mode = DELETE",
        "SELECT * FROM _sequel_named",
    ] {
        assert!(client.query(sql)[0].starts_with("E "), "{sql}");
    }
    // The columns of a statement that writes are known before it is ordered.
    client.parse("", "INSERT INTO t (name) VALUES ($1) RETURNING id, name", &[]);
    client.describe(b'S', "");
    assert_eq!(client.sync(), ["1", "t [25]", "T id:20 name:25", "Z I"]);
}

#[test]
fn the_extended_protocol_is_supported() {
    let (_directory, path) = database(TABLE);
    let (mut client, _) = Client::connect(&path);
    client.parse("s", "SELECT id FROM t WHERE id >= $1 ORDER BY id", &[20]);
    client.describe(b'S', "s");
    assert_eq!(client.sync(), ["1", "t [20]", "T id:20", "Z I"]);
    client.query("BEGIN READ ONLY");
    client.bind("p", "s", 1, &[Some(&1_i64.to_be_bytes())], 0);
    client.execute("p", 1);
    client.execute("p", 1);
    client.execute("p", 1);
    assert_eq!(client.sync(), ["2", "D 1", "s", "D 2", "s", "C SELECT 0", "Z T"]);
    client.execute("none", 0);
    client.execute("p", 0);
    assert_eq!(client.sync(), ["E 34000", "Z E"]);
    assert_eq!(client.query("SELECT 1"), ["E 25P02", "Z E"]);
    assert_eq!(client.query("COMMIT"), ["C ROLLBACK", "Z I"]);
    // A number that is sent as text is compared as one.
    client.parse("", "SELECT name FROM t WHERE id = $1", &[]);
    client.bind("", "", 0, &[Some(b"1")], 0);
    client.describe(b'P', "");
    client.execute("", 0);
    assert_eq!(client.sync(), ["1", "2", "T name:25", "D a", "C SELECT 1", "Z I"]);
}

#[test]
fn a_transaction_is_one_snapshot() {
    let (_directory, path) = database(TABLE);
    let (mut client, _) = Client::connect(&path);
    let writer = Connection::open(&path).expect("a database");
    assert_eq!(client.query("BEGIN; SELECT count(*) FROM t")[2], "D 2");
    writer.execute("DELETE FROM t", []).expect("no lock");
    assert_eq!(client.query("SAVEPOINT a; SELECT count(*) FROM t")[2], "D 2");
    assert_eq!(client.query("SELECT nonsense"), ["E 42703", "Z E"]);
    assert_eq!(client.query("ROLLBACK TO a"), ["C ROLLBACK", "Z T"]);
    assert_eq!(
        client.query("COMMIT; SELECT count(*) FROM t"),
        ["C COMMIT", "T count(*):20", "D 0", "C SELECT 1", "Z I"]
    );
}

#[test]
fn a_backup_is_a_database() {
    let (directory, path) = database(TABLE);
    let (mut client, _) = Client::connect(&path);
    postgres_protocol::message::frontend::query("COPY sequel.backup TO STDOUT", &mut client.out)
        .expect("a message");
    client.send();
    assert_eq!(client.frame().tag(), b'H');
    let mut bytes = Vec::new();
    let end = loop {
        let frame = client.frame();
        match frame.tag() {
            b'd' => bytes.extend_from_slice(frame.body()),
            tag => break tag,
        }
    };
    assert_eq!((end, client.answers()), (b'c', vec!["C COPY 1".to_owned(), "Z I".to_owned()]));
    let copy = directory.path().join("copy.db");
    std::fs::write(&copy, bytes).expect("a file");
    let count = Connection::open(&copy)
        .and_then(|copy| copy.query_row("SELECT count(*) FROM t", [], |row| row.get(0)));
    assert_eq!(count, Ok(2));
    let left = std::fs::read_dir(directory.path()).expect("a directory").filter_map(Result::ok);
    assert!(!left.into_iter().any(|file| file.file_name().to_string_lossy().contains("backup")));
}

#[test]
fn rows_are_fetched_from_a_cursor() {
    let (_directory, path) = database(TABLE);
    let (mut client, _) = Client::connect(&path);
    assert_eq!(client.query("DECLARE c CURSOR FOR SELECT id FROM t"), ["E 25P01", "Z I"]);
    assert_eq!(
        client.query("BEGIN; DECLARE c CURSOR FOR SELECT id FROM t"),
        ["C BEGIN", "C DECLARE CURSOR", "Z T"]
    );
    // psycopg asks what such a query returns.
    client.describe(b'P', "c");
    assert_eq!(client.sync(), ["T id:20", "Z T"]);
    assert_eq!(client.query("FETCH FORWARD 1 FROM c"), ["T id:20", "D 1", "C FETCH 1", "Z T"]);
    client.parse("", "FETCH ALL FROM c", &[]);
    client.bind("", "", 0, &[], 1);
    client.describe(b'P', "");
    client.execute("", 0);
    let two = "D \\x00\\x00\\x00\\x00\\x00\\x00\\x00\\x02";
    assert_eq!(client.sync(), ["1", "2", "T id:20", two, "C FETCH 1", "Z T"]);
    assert_eq!(client.query("CLOSE c; FETCH c"), ["C CLOSE CURSOR", "E 34000", "Z E"]);
}

#[test]
fn adding_a_column_invalidates_a_prepared_statement() {
    let (_directory, path) = database(TABLE);
    let (mut client, _) = Client::connect(&path);
    client.parse("s", "SELECT * FROM t WHERE id = 1", &[]);
    client.describe(b'S', "s");
    assert_eq!(client.sync().len(), 4);
    let writer = Connection::open(&path).expect("a database");
    writer.execute_batch("ALTER TABLE t ADD COLUMN more INT").expect("a table");
    client.bind("", "s", 0, &[], 0);
    client.execute("", 0);
    // Drivers know this error, and prepare the statement again.
    assert_eq!(client.sync(), ["2", "E 0A000", "Z I"]);
    assert!(client.query("SELECT * FROM t WHERE id = 1")[0].ends_with("data:17 more:20"));
}

#[test]
fn a_query_can_be_cancelled() {
    let (_directory, path) = database("");
    let sessions = Sessions::new(path);
    let (mut client, first) = Client::begin(&sessions);
    let key = first.iter().find_map(|answer| answer.strip_prefix("K ")).and_then(|key| key.split_once(' '));
    let (process, secret) = key.expect("a key");
    let (process, secret) = (process.parse().expect("a number"), secret.parse().expect("a number"));
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT sum(i) FROM n";
    let ended = AtomicBool::new(false);
    let answers = std::thread::scope(|scope| {
        // A cancel has no effect before the query starts, so it is repeated.
        scope.spawn(|| {
            while !ended.load(Ordering::Relaxed) {
                sessions.cancel(process, secret);
                std::thread::yield_now();
            }
        });
        let answers = client.query(endless);
        ended.store(true, Ordering::Relaxed);
        answers
    });
    assert_eq!(answers.last_chunk(), Some(&["E 57014".to_owned(), "Z I".to_owned()]));
}

//! Messages that end transactions: every acknowledged commit is present, and none of them stops a server.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::operator::{Log, sequeld, text};

/// Each is one message. Those that write end with the same rows as in PostgreSQL.
const MESSAGES: &[&str] = &[
    "CREATE TABLE t (n int PRIMARY KEY)",
    "BEGIN; INSERT INTO t VALUES (1); COMMIT; BEGIN; INSERT INTO t VALUES (2); INSERT INTO t VALUES (1); COMMIT",
    "BEGIN; INSERT INTO t VALUES (3); COMMIT; SELECT * FROM missing; COMMIT; INSERT INTO t VALUES (4)",
    "INSERT INTO t VALUES (5); COMMIT; INSERT INTO t VALUES (5)",
    "BEGIN; SELECT count(*) FROM t; ROLLBACK; BEGIN; INSERT INTO t VALUES (6); END; SELECT max(n) FROM t",
    "BEGIN; SAVEPOINT a; INSERT INTO t VALUES (7); ROLLBACK TO a; INSERT INTO t VALUES (8); COMMIT",
    "SELECT n FROM t ORDER BY n",
];

/// Messages of one session each, which need PostgreSQL.
const SESSIONS: &[&[&str]] = &[
    &[
        "CREATE TABLE d (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)",
        "BEGIN; INSERT INTO d VALUES (1), (1); COMMIT",
    ],
    &[
        "PREPARE a(int) AS INSERT INTO t VALUES ($1)",
        "PREPARE a(int) AS DELETE FROM t WHERE n < $1",
        "EXECUTE a(9)",
    ],
    &["PREPARE a AS DELETE FROM missing", "PREPARE a AS INSERT INTO t VALUES (10)", "EXECUTE a"],
    &["SET ROLE pg_read_all_data", "INSERT INTO t VALUES (11)", "RESET ROLE", "INSERT INTO t VALUES (12)"],
    &["SELECT n FROM t ORDER BY n"],
];

/// The output of psql for some messages, without warnings and errors, and whether it has failed.
fn psql(url: &str, messages: &[&str]) -> Result<(String, bool)> {
    let messages = messages.iter().flat_map(|message| ["-c", message]);
    let output = Command::new("psql").args(["-XAt", "-d", url]).args(messages).output()?;
    Ok((String::from_utf8(output.stdout)?, output.status.success()))
}

#[test]
fn the_transactions_of_one_message_commit_one_by_one_as_in_postgresql() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let postgres = servers.servers[0].postgres.as_ref().context("a PostgreSQL server")?;
    postgres.create_database("plain")?;
    for messages in MESSAGES.chunks(1).chain(SESSIONS.iter().copied()) {
        assert_eq!(psql(&servers.url(0), messages)?, psql(&postgres.url("plain"), messages)?, "{messages:?}");
    }
    Ok(())
}

#[test]
fn the_transactions_of_one_message_commit_one_by_one_in_sqlite() -> Result<()> {
    let servers = Servers::start(1, Kind::Sqlite)?;
    let printed =
        MESSAGES.chunks(1).map(|message| psql(&servers.url(0), message)).collect::<Result<Vec<_>>>()?;
    assert_eq!(printed.last().context("rows")?.0, "1\n3\n5\n6\n8\n");
    let refused = Log::open(&servers)?.error(&servers, 0, "INSERT INTO t VALUES (?)")?;
    assert_eq!(refused.code().code(), "08P01");
    Ok(())
}

#[test]
fn no_write_ends_or_disables_the_transaction_of_its_server() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    log.execute(
        &servers,
        0,
        "CREATE FUNCTION add() RETURNS void LANGUAGE sql AS 'INSERT INTO t VALUES (0)'",
    )?;
    let protect =
        "CREATE FUNCTION protect() RETURNS text RETURN set_config('transaction_read_only', 'on', true)";
    log.execute(&servers, 0, protect)?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (1)")?;
    for (sql, code, words) in [
        ("INSERT INTO t VALUES ($1)", "08P01", "parameters"),
        (
            "CREATE TABLE d (n int UNIQUE DEFERRABLE INITIALLY DEFERRED); INSERT INTO d VALUES (1), (1)",
            "23505",
            "duplicate",
        ),
        ("SELECT nextval(0)", "XX000", "relation"),
        ("CREATE FUNCTION lost() RETURNS int LANGUAGE c AS 'lost'", "58P01", "lost"),
        ("CREATE TEXT SEARCH DICTIONARY d (TEMPLATE = ispell, DICTFILE = a, AFFFILE = a)", "F0000", "file"),
        ("DO $$BEGIN RAISE 'mine' USING ERRCODE = 'XXSEQ'; END$$", "XXSEQ", "mine"),
        ("INSERT INTO t VALUES (0); EXECUTE rollback", "26000", "prepared"),
        ("INSERT INTO t VALUES (0); SET exit_on_error = on; SELECT 1 / 0", "22012", "zero"),
        ("DROP TABLE \"sequel\".applied", "42501", "belongs to sequeld"),
        ("BEGIN; INSERT INTO t VALUES (0); RELEASE sequel; COMMIT", "3B001", "savepoint"),
        ("INSERT INTO t VALUES (0); SELECT protect()", "25006", "read-only"),
        ("SELECT protect(); INSERT INTO t VALUES (0)", "25006", "read-only"),
    ] {
        let refused = log.error(&servers, 0, sql)?;
        ensure!(refused.code().code() == code && refused.message().contains(words), "{sql}: {refused:?}");
    }

    for undone in [
        "INSERT INTO t VALUES (0); ROLLBACK",
        "BEGIN; INSERT INTO t VALUES (0); ABORT",
        "SELECT add(); ROLLBACK",
        "BEGIN; SELECT add(); ROLLBACK",
    ] {
        log.execute(&servers, 0, undone)?;
    }

    let limited = "SELECT set_config('statement_timeout', '50', true); DELETE FROM t WHERE n = (SELECT 7 FROM pg_sleep(0.2))";
    assert_eq!(log.error(&servers, 0, limited)?.code().code(), "57014");
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

#[test]
fn no_write_reaches_one_database_only() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "EXPLAIN ANALYZE CREATE TABLE t AS SELECT 1 AS n")?;
    let insert = "INSERT INTO t VALUES (0)";
    for messages in [
        &["BEGIN", "EXPLAIN ANALYZE SELECT 1 INTO u"][..],
        &["BEGIN", "SELECT lo_create(4711)"],
        &["BEGIN", "SET \"transaction_read_only\" = off", insert],
        &["BEGIN READ ONLY, READ WRITE", insert],
        &["BEGIN", "DO $$BEGIN RESET transaction_read_only; INSERT INTO t VALUES (0); END$$"],
    ] {
        psql(&servers.url(0), &[messages, &["COMMIT"]].concat())?;
        let state =
            "SELECT count(*), to_regclass('u'), (SELECT count(*) FROM pg_largeobject_metadata) FROM t";
        let state = |at| psql(&servers.url(at), &["SET sequel.reads = 'sync'", state]);
        assert_eq!(state(0)?, state(1)?, "{messages:?}");
        log.execute(&servers, 0, "DELETE FROM t WHERE n = 0")?;
    }
    let store = "CREATE FUNCTION store() RETURNS oid LANGUAGE sql AS $$SELECT lo_from_bytea(0, 'a')$$";
    log.execute(&servers, 0, store)?;
    assert_eq!(log.error(&servers, 0, "SELECT store()")?.code().code(), "0A000");
    // A write has its name from the same message, and the next one has none.
    let named = "SET sequel.request = 'once'; INSERT INTO t VALUES (2)";
    psql(&servers.url(0), &[named, named, "INSERT INTO t VALUES (3)"])?;

    // A start defines nothing that the event triggers of its database would see.
    let noted = "CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO t VALUES (0); END$$; \
        CREATE EVENT TRIGGER noted ON ddl_command_start EXECUTE FUNCTION note()";
    log.execute(&servers, 0, noted)?;
    assert_eq!(log.rows(&servers, 1)?, 3);
    servers.kill(1)?;
    servers.restart(1)?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (3, 3));
    Ok(())
}

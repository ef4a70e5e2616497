//! A write has the same result everywhere, or its client is warned.

use std::process::Command;

use anyhow::{Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::operator::{Log, directly, sequeld, text};

/// A server that replays has many requests in one transaction, where the others had one for each.
#[test]
fn a_request_does_not_notice_those_that_share_its_transaction() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE t (m mood)")?;
    log.execute(&servers, 0, "CREATE PROCEDURE more() LANGUAGE sql AS $$ALTER TYPE mood ADD VALUE 'sad'$$")?;
    servers.kill(1)?;
    // While the database is busy with this, the server reads the rest.
    log.execute(&servers, 0, "DO $$BEGIN PERFORM pg_sleep(0.5); END$$")?;
    for sql in [
        "/* a migration */ ALTER TYPE mood ADD VALUE 'glad'",
        "INSERT INTO t VALUES ('glad')",
        "CALL more()",
        "INSERT INTO t VALUES ('sad')",
        "BEGIN; SAVEPOINT a; INSERT INTO t VALUES ('calm'); COMMIT",
    ] {
        log.execute(&servers, 0, sql)?;
    }
    let refused = log.error(&servers, 0, "BEGIN; INSERT INTO t VALUES ('calm'); ROLLBACK TO a; COMMIT")?;
    assert_eq!(refused.code().code(), "3B001");
    servers.restart(1)?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (3, 3));
    Ok(())
}

/// The output of psql for these messages.
fn psql(servers: &Servers, messages: &[&str]) -> Result<String> {
    let messages = messages.iter().flat_map(|message| ["-c", message]);
    Ok(text(&Command::new("psql").args(["-X", "-d", &servers.url(0)]).args(messages).output()?))
}

#[test]
fn order_dependent_writes_cause_a_warning_or_an_error_if_strict() -> Result<()> {
    let servers = Servers::start_with(1, Kind::Postgres, &["--strict"])?;
    let log = Log::open(&servers)?;
    let tables = "CREATE TABLE t (n int); CREATE TABLE audit (id bigserial, n int); \
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN INSERT INTO audit (n) VALUES (OLD.n); RETURN NULL; END$$";
    log.execute(&servers, 0, tables)?;
    for (sql, name) in [
        (
            "CREATE TRIGGER noted AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION note()",
            "the trigger noted on public.t",
        ),
        ("DELETE FROM t WHERE n = (SELECT n FROM t LIMIT 1)", "LIMIT"),
        ("DO $$BEGIN INSERT INTO audit (n) SELECT n FROM t; END$$", "INSERT … SELECT"),
        ("CREATE FUNCTION who() RETURNS int LANGUAGE sql AS $$SELECT pg_backend_pid()$$", "pg_backend_pid"),
    ] {
        let refused = log.error(&servers, 0, sql)?;
        ensure!(refused.code().code() == "0A000" && refused.message().contains(name), "{refused}");
        let said = psql(&servers, &["SET sequel.strict = off", sql])?;
        ensure!(said.contains(&format!("WARNING:  {name}")) && !said.contains("ERROR"), "{said}");
    }
    assert_eq!(psql(&servers, &["CREATE TABLE other (n int)"])?, "CREATE TABLE\n", "a trigger is named once");

    // A check finds definitions that bypassed the log, and shows how to fix them.
    let old = "CREATE TABLE old (a timestamptz DEFAULT CURRENT_TIMESTAMP(3), b timestamp DEFAULT LOCALTIMESTAMP, c uuid DEFAULT gen_random_uuid())";
    directly(&servers, 0, old)?;
    directly(&servers, 0, "CREATE MATERIALIZED VIEW stale AS SELECT now()")?;
    let check = || sequeld(&["check", "--database", &servers.database(0)]).map(|output| text(&output));
    let found = check()?;
    ensure!(found.contains("noted on public.t") && found.contains("without a key"), "{found}");
    ensure!(found.contains("view public.stale"), "{found}");
    let mends: Vec<&str> = found.lines().filter(|line| line.starts_with("  ALTER TABLE")).collect();
    assert_eq!(psql(&servers, &mends)?, "ALTER TABLE\n".repeat(3));
    log.execute(&servers, 0, "ALTER TABLE audit DROP id")?;
    let found = check()?;
    ensure!(!found.contains("ALTER TABLE") && !found.contains("noted"), "{found}");
    Ok(())
}

#[test]
fn unusual_statements_get_a_clear_answer_and_leave_equal_databases() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    for sql in [
        "CREATE TABLE t (id serial PRIMARY KEY, n int UNIQUE)",
        "INSERT INTO t (n) VALUES (1), (1), (2) ON CONFLICT DO NOTHING",
        "DELETE FROM t WHERE id = (SELECT id FROM t ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED)",
        "BEGIN; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; UPDATE t SET n = 7; COMMIT",
        "SELECT * FROM t FOR UPDATE NOWAIT",
        "VACUUM ANALYZE t",
        "REINDEX TABLE t",
    ] {
        log.execute(&servers, 0, sql)?;
    }
    for (sql, code) in [
        ("INSERT INTO", "42601"),
        ("DO $$BEGIN DELETE FROM t; COMMIT; END$$", "2D000"),
        ("BEGIN; DELETE FROM t; PREPARE TRANSACTION 'a'", "0A000"),
        ("CREATE INDEX CONCURRENTLY ON t (n)", "0A000"),
        ("CREATE DATABASE other", "0A000"),
        ("CREATE TABLESPACE fast LOCATION '/fast'", "0A000"),
        ("ALTER SYSTEM SET work_mem = '8MB'", "0A000"),
        ("CREATE TEMP TABLE u (n int)", "0A000"),
        ("CREATE UNLOGGED TABLE u (n int)", "0A000"),
    ] {
        assert_eq!(log.error(&servers, 0, sql)?.code().code(), code, "{sql}");
    }
    ensure!(psql(&servers, &["TABLE t"])?.contains("3 | 7\n(1 row)"));
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

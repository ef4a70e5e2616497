//! Messages that end transactions: what a client hears was committed is there, and none of them stops a server.

use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use quorumkv_sequel::request::{Batch, Request, Statement, Work};

use crate::operator::{Log, sequeld, text};
use crate::support::{Kind, Servers};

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

/// What psql prints for a message, without warnings and errors, and whether it has failed.
fn psql(url: &str, message: &str) -> Result<(String, bool)> {
    let output = Command::new("psql").args(["-XAt", "-d", url, "-c", message]).output()?;
    Ok((String::from_utf8(output.stdout)?, output.status.success()))
}

#[test]
fn the_transactions_of_one_message_commit_one_by_one_as_in_postgresql() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let postgres = servers.servers[0].postgres.as_ref().context("a PostgreSQL server")?;
    postgres.create_database("plain")?;
    for message in MESSAGES {
        assert_eq!(psql(&servers.url(0), message)?, psql(&postgres.url("plain"), message)?, "{message}");
    }
    Ok(())
}

#[test]
fn the_transactions_of_one_message_commit_one_by_one_in_sqlite() -> Result<()> {
    let servers = Servers::start(1, Kind::Sqlite)?;
    let printed =
        MESSAGES.iter().map(|message| psql(&servers.url(0), message)).collect::<Result<Vec<_>>>()?;
    assert_eq!(printed.last().context("rows")?.0, "1\n3\n5\n6\n", "a write has no savepoints here");
    let refused = Log::open(&servers)?.refusal(&servers, 0, "DELETE FROM t; ROLLBACK")?;
    ensure!(refused.message().contains("ROLLBACK"), "{refused}");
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
    // The first failure gives the next transactions savepoints, so this comes before any.
    log.execute(&servers, 0, "INSERT INTO t VALUES (1); SELECT protect()")?;
    for (sql, code, words) in [
        ("INSERT INTO t VALUES (0); ROLLBACK", "0A000", "ROLLBACK"),
        ("BEGIN; INSERT INTO t VALUES (0); ABORT", "0A000", "ROLLBACK"),
        ("SELECT add(); ROLLBACK", "0A000", "ROLLBACK"),
        ("BEGIN; SELECT add(); ROLLBACK", "0A000", "ROLLBACK"),
        ("BEGIN; INSERT INTO t VALUES (0); COMMIT AND CHAIN", "0A000", "held open"),
        ("BEGIN; INSERT INTO t VALUES (0); RELEASE sequel; COMMIT", "42939", "savepoint"),
        ("SELECT protect(); INSERT INTO t VALUES (0)", "25006", "read-only"),
    ] {
        let refused = log.refusal(&servers, 0, sql)?;
        ensure!(refused.code().code() == code && refused.message().contains(words), "{sql}: {refused:?}");
    }

    // Whatever stands in the log, the requests of the same transaction stay.
    let request = |texts: &[&str]| {
        let statements = texts.iter().map(|sql| Statement { sql: (*sql).to_owned(), ..Statement::default() });
        Arc::new(Request { work: Work::Statements(statements.collect()), ..Request::default() })
    };
    let requests =
        vec![request(&["INSERT INTO t VALUES (2)"]), request(&["INSERT INTO t VALUES (0)", "ROLLBACK"])];
    let batch = Batch { sender: 1, number: 1, time: 0, seed: 0, requests };
    log.runtime.block_on(log.session.append("/sequel/requests/r-", batch.encode()))?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (2, 2));
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

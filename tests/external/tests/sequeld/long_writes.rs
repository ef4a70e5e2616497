//! Writes that take long, never end, or return too much.

use anyhow::{Context, Result};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::operator::{Log, status, until};

pub(super) const ENDLESS: &str =
    "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) INSERT INTO t SELECT max(n) FROM r";

fn endless_write_is_stopped(kind: Kind) -> Result<()> {
    let servers = Servers::start(2, kind)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    let limited = format!("SET statement_timeout = 300; INSERT INTO t VALUES (1); {ENDLESS}");
    assert_eq!(log.error(&servers, 0, &limited)?.code().code(), "57014");
    let client = log.client(&servers, 0)?;
    let token = client.cancel_token();
    let writing = log.runtime.spawn(async move { client.batch_execute(ENDLESS).await });
    until("the status names the turn", || Ok(status(&servers)?.contains("the writes in autocommit")))?;
    log.runtime.block_on(token.cancel_query(tokio_postgres::NoTls))?;
    let told = log.runtime.block_on(writing)?.err().context("it has ended")?;
    assert_eq!(told.code().map(|code| code.code()), Some("57014"), "{told:?}");
    log.execute(&servers, 1, "INSERT INTO t VALUES (2)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));
    Ok(())
}

#[test]
fn a_timeout_or_a_cancel_request_stops_a_write_with_postgresql() -> Result<()> {
    endless_write_is_stopped(Kind::Postgres)
}

#[test]
fn a_timeout_or_a_cancel_request_stops_a_write_with_sqlite() -> Result<()> {
    endless_write_is_stopped(Kind::Sqlite)
}

#[test]
fn a_write_is_done_whatever_the_size_of_its_result() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (id serial, n int)")?;
    let gigabyte =
        "INSERT INTO t (n) SELECT generate_series(1, 1000) RETURNING repeat(repeat('x', 1000), 1000)";
    let refused = log.error(&servers, 0, gigabyte)?;
    assert_eq!(refused.code().code(), "54000");
    assert!(refused.message().contains("was executed"), "{refused}");
    let wide = "INSERT INTO t (n) VALUES (0) RETURNING repeat(repeat('x', 1000), 70000)";
    assert_eq!(log.error(&servers, 0, wide)?.code().code(), "54000");
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1_001, 1_001));
    Ok(())
}

#[test]
fn a_write_that_costs_too_much_is_refused_before_it_is_ordered() -> Result<()> {
    let servers = Servers::start_with(1, Kind::Postgres, &["--max-cost", "100000"])?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int); INSERT INTO t VALUES (0)")?;
    let client = log.client(&servers, 0)?;
    let insert = "INSERT INTO t SELECT n FROM generate_series(1, $1::int) n";
    assert_eq!(log.runtime.block_on(client.execute(insert, &[&9]))?, 9);
    let refused =
        log.runtime.block_on(client.execute(insert, &[&2_000_000_000])).err().context("it was executed")?;
    assert_eq!(refused.code().map(|code| code.code()), Some("54001"), "{refused:?}");
    assert_eq!(log.error(&servers, 0, "INSERT INTO missing VALUES (1)")?.code().code(), "42P01");
    assert_eq!(log.rows(&servers, 0)?, 10);
    Ok(())
}

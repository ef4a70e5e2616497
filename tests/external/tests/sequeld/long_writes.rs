//! Writes that take long, never end, or return too much.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::operator::{Log, sequeld, status, text, until};

/// One server is killed during the write, and reaches it again on replay.
fn endless_write_is_removed(kind: Kind, endless: &'static str) -> Result<()> {
    let mut servers = Servers::start(2, kind)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    for _ in 0..20 {
        log.execute(&servers, 0, "INSERT INTO t VALUES (1)")?;
    }
    let client = log.client(&servers, 0)?;
    let writing = log.runtime.spawn(async move { client.batch_execute(endless).await });
    until("a server names the write", || Ok(status(&servers)?.contains("running for more than 10 s")))?;
    servers.kill(1)?;
    servers.spawn(1)?;
    let reader = log.client(&servers, 0)?;
    let rows: i64 = log.runtime.block_on(reader.query_one("SELECT count(*) FROM t", &[]))?.get(0);
    assert_eq!(rows, 20, "reads continue");
    let told = log.runtime.block_on(writing)?.err().context("it has ended")?;
    assert_eq!(told.code().map(|code| code.code()), Some("08007"), "{told:?}");

    until("both name it", || Ok(status(&servers)?.matches("running for more than").count() == 2))?;
    let shown = status(&servers)?;
    let position = shown.split("stuck at position ").nth(1).and_then(|rest| rest.split(':').next());
    let skipped =
        sequeld(&["skip", "--zookeeper", &servers.zookeeper, "--position", position.context("a position")?])?;
    ensure!(skipped.status.success() && text(&skipped).contains(endless), "{}", text(&skipped));
    for at in 0..2 {
        until("apply resumes", || Ok(log.rows(&servers, at).is_ok_and(|rows| rows == 20)))?;
    }
    log.execute(&servers, 1, "INSERT INTO t VALUES (2)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (21, 21));
    Ok(())
}

#[test]
fn an_endless_write_is_removed_with_postgresql() -> Result<()> {
    endless_write_is_removed(Kind::Postgres, "INSERT INTO t SELECT 0 FROM pg_sleep(600)")
}

#[test]
fn an_endless_write_is_removed_with_sqlite() -> Result<()> {
    let endless =
        "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) INSERT INTO t SELECT max(n) FROM r";
    endless_write_is_removed(Kind::Sqlite, endless)
}

#[test]
fn a_write_is_done_whatever_its_time_limit_and_the_size_of_its_result() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (id serial, n int)")?;
    log.execute(&servers, 0, "SET statement_timeout = 1000; INSERT INTO t (n) SELECT 0 FROM pg_sleep(2)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));

    let gigabyte =
        "INSERT INTO t (n) SELECT generate_series(1, 1000) RETURNING repeat(repeat('x', 1000), 1000)";
    let refused = log.error(&servers, 0, gigabyte)?;
    assert_eq!(refused.code().code(), "54000");
    assert!(refused.message().contains("was executed"), "{refused}");
    let wide = "INSERT INTO t (n) VALUES (0) RETURNING repeat(repeat('x', 1000), 70000)";
    assert_eq!(log.error(&servers, 0, wide)?.code().code(), "54000");
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1_002, 1_002));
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

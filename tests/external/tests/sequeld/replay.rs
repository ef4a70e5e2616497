//! The batches of 0.3.0, which every server executes.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::fidelity::expect_equal;
use super::operator::{Log, directly, sequeld, status, text, until};

fn start(count: usize, kind: Kind) -> Result<(Servers, Log)> {
    let servers = Servers::start_with(count, kind, &["--compare-every", "0s"])?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    until("all serve", || Ok(status(&servers)?.matches("serves").count() == count))?;
    (0..count).try_for_each(|at| log.rows(&servers, at).map(drop))?;
    Ok((servers, log))
}

/// Runs `sequeld skip` for the position at which a server is stuck.
pub(super) fn skip(servers: &Servers) -> Result<String> {
    let shown = status(servers)?;
    let position = shown.split("stuck at position ").nth(1).and_then(|rest| rest.split(':').next());
    Ok(text(&sequeld(&[
        "skip",
        "--zookeeper",
        &servers.zookeeper,
        "--position",
        position.context(shown.clone())?,
    ])?))
}

/// A server that replays has many requests in one transaction, where the others had one for each.
#[test]
fn a_request_does_not_notice_those_that_share_its_transaction() -> Result<()> {
    let (mut servers, log) = start(2, Kind::Postgres)?;
    let definitions = "CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE u (m mood, at timestamptz, r float8); \
        CREATE PROCEDURE more() LANGUAGE sql AS $$ALTER TYPE mood ADD VALUE 'sad'$$";
    log.execute(&servers, 0, definitions)?;
    servers.kill(1)?;
    for sql in [
        // While the database is busy with this, the server reads the rest.
        "DO $$BEGIN PERFORM pg_sleep(0.5); END$$",
        "/* a migration */ ALTER TYPE mood ADD VALUE 'glad'",
        "INSERT INTO u VALUES ('glad', now(), random())",
        "CALL more()",
        "INSERT INTO u VALUES ('sad')",
        "INSERT INTO t SELECT 1 FROM u",
    ] {
        log.order_as_0_3_0(&[&[sql]])?;
    }
    log.order_as_0_3_0(&[&["INSERT INTO t VALUES (2)"], &["INSERT INTO t VALUES (0)", "ROLLBACK"]])?;
    assert_eq!(log.rows(&servers, 0)?, 3);
    servers.restart(1)?;
    assert_eq!(log.rows(&servers, 1)?, 3);
    expect_equal(&servers)
}

#[test]
fn a_server_that_lacks_a_role_waits_for_it_and_a_misspelt_role_stops_none() -> Result<()> {
    let (mut servers, log) = start(3, Kind::Postgres)?;
    directly(&servers, 0, "CREATE ROLE clerk")?;
    // One server that has executed a write outweighs two that cannot.
    (1..3).try_for_each(|at| servers.pause(at))?;
    log.order_as_0_3_0(&[&["GRANT SELECT ON t TO clerk", "INSERT INTO t VALUES (1)"]])?;
    assert_eq!(log.rows(&servers, 0)?, 1);
    (1..3).try_for_each(|at| servers.resume(at))?;
    let reason = "role \"clerk\" does not exist (42704); server0 has no such error";
    until("the others say what they lack", || Ok(status(&servers)?.matches(reason).count() == 2))?;
    ensure!(skip(&servers)?.contains("server0 has executed it"));
    for at in 1..3 {
        directly(&servers, at, "CREATE ROLE clerk")?;
        until("it has executed the write", || Ok(log.rows(&servers, at).is_ok_and(|rows| rows == 1)))?;
    }
    servers.kill(2)?;
    log.order_as_0_3_0(&[&["INSERT INTO t VALUES (2)", "GRANT SELECT ON t TO clark"]])?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (3)")?;
    servers.restart(2)?;
    assert_eq!((log.rows(&servers, 1)?, log.rows(&servers, 2)?), (2, 2));
    Ok(())
}

#[test]
fn an_internal_error_is_not_a_result_while_most_servers_are_offline() -> Result<()> {
    let (mut servers, log) = start(2, Kind::Postgres)?;
    servers.kill(1)?;
    log.order_as_0_3_0(&[&["SELECT nextval(0)"], &["INSERT INTO t VALUES (1)"]])?;
    until("the server waits for the other", || Ok(servers.log(0).contains("too few other servers")))?;
    servers.restart(1)?;
    until("it continues", || Ok(log.rows(&servers, 0).is_ok_and(|rows| rows == 1)))
}

#[test]
fn a_server_with_another_outcome_stops_until_it_has_the_recorded_one() -> Result<()> {
    let (mut servers, log) = start(2, Kind::Postgres)?;
    servers.stop(1)?;
    directly(&servers, 1, "INSERT INTO t VALUES (1)")?;
    log.order_as_0_3_0(&[&["UPDATE t SET n = 2"]])?;
    assert_eq!(log.rows(&servers, 0)?, 0);
    servers.spawn(1)?;
    let named = "has the outcome \"UPDATE 1\" here, and \"UPDATE 0\" is recorded";
    until("it names the write", || Ok(status(&servers)?.contains(named)))?;
    directly(&servers, 1, "DELETE FROM t")?;
    until("it continues", || Ok(log.rows(&servers, 1).is_ok()))
}

/// One server is killed during the write, and reaches it again on replay.
fn endless_write_is_removed(kind: Kind, endless: &str) -> Result<()> {
    let (mut servers, log) = start(2, kind)?;
    log.order_as_0_3_0(&[&[endless]])?;
    until("a server names the write", || Ok(status(&servers)?.contains("running for more than 10 s")))?;
    servers.kill(1)?;
    servers.spawn(1)?;
    log.execute(&servers, 0, "SELECT count(*) FROM t").context("reads continue")?;
    until("it is back", || Ok(servers.log(1).contains("running for more than")))?;
    until("both name it", || Ok(status(&servers)?.matches("running for more than").count() == 2))?;
    let skipped = skip(&servers)?;
    ensure!(skipped.contains(endless), "{skipped}");
    for at in 0..2 {
        until("apply resumes", || Ok(log.rows(&servers, at).is_ok()))?;
    }
    log.execute(&servers, 1, "INSERT INTO t VALUES (2)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));
    Ok(())
}

#[test]
fn an_endless_write_is_removed_with_postgresql() -> Result<()> {
    endless_write_is_removed(Kind::Postgres, "INSERT INTO t SELECT 0 FROM pg_sleep(600)")
}

#[test]
fn an_endless_write_is_removed_with_sqlite() -> Result<()> {
    endless_write_is_removed(Kind::Sqlite, super::long_writes::ENDLESS)
}

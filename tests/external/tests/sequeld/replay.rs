//! Errors that one server's installation can cause as well as the write can.

use anyhow::{Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};
use tokio::task::JoinHandle;
use tokio_postgres::error::SqlState;

use super::operator::{Log, directly, sequeld, status, text, until};

#[test]
fn a_server_that_lacks_a_role_waits_for_it_and_a_misspelt_role_stops_none() -> Result<()> {
    let mut servers = Servers::start(3, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    until("all serve", || Ok(status(&servers)?.matches("serves").count() == 3))?;
    // One server that has executed a write outweighs two that cannot.
    directly(&servers, 0, "CREATE ROLE clerk")?;
    log.execute(&servers, 0, "GRANT SELECT ON t TO clerk; INSERT INTO t VALUES (1)")?;
    let reason = "role \"clerk\" does not exist (42704); server0 has no such error";
    until("the others say what they lack", || Ok(status(&servers)?.matches(reason).count() == 2))?;
    let shown = status(&servers)?;
    let position = shown.split("stuck at position ").nth(1).and_then(|rest| rest.split(':').next());
    let skipped =
        sequeld(&["skip", "--zookeeper", &servers.zookeeper, "--position", position.unwrap_or_default()])?;
    ensure!(text(&skipped).contains("server0 has executed it"), "{}", text(&skipped));
    for at in 1..3 {
        directly(&servers, at, "CREATE ROLE clerk")?;
        until("it has executed the write", || Ok(log.rows(&servers, at).is_ok_and(|rows| rows == 1)))?;
    }

    let misspelt = "INSERT INTO t VALUES (2); GRANT SELECT ON t TO clark";
    assert_eq!(log.error(&servers, 1, misspelt)?.code().code(), "42704");
    servers.kill(2)?;
    assert_eq!(log.error(&servers, 1, misspelt)?.code().code(), "42704");
    log.execute(&servers, 0, "INSERT INTO t VALUES (3)")?;
    servers.restart(2)?;
    assert_eq!((log.rows(&servers, 1)?, log.rows(&servers, 2)?), (2, 2));
    Ok(())
}

/// Sends server 0 a write that fails on the others, and that it does not finish while its table `gate` has a row.
/// Returns once the others have committed a later write.
fn overtake_sender(servers: &Servers, log: &Log) -> Result<JoinHandle<Result<(), Option<SqlState>>>> {
    const WRITE: &str = "DO $$BEGIN WHILE EXISTS (TABLE gate) LOOP PERFORM pg_sleep(0.05); END LOOP; END$$; \
        INSERT INTO t VALUES (1); GRANT SELECT ON t TO clerk";
    log.execute(servers, 0, "CREATE TABLE t (n int); CREATE TABLE gate (n int)")?;
    until("all serve", || Ok(status(servers)?.matches("serves").count() == 3))?;
    directly(servers, 0, "INSERT INTO gate VALUES (1)")?;
    let client = log.client(servers, 0)?;
    let write = log
        .runtime
        .spawn(async move { client.batch_execute(WRITE).await.map_err(|error| error.code().cloned()) });
    until("a server has voted", || {
        let ballots = log.runtime.block_on(log.session.children("/sequel/failed"))?;
        Ok(ballots.is_some_and(|ballots| !ballots.is_empty()))
    })?;
    log.execute(servers, 1, "INSERT INTO t VALUES (2)")?;
    assert_eq!(log.rows(servers, 2)?, 1);
    Ok(write)
}

#[test]
fn a_misspelt_write_on_a_slow_server_does_not_stop_the_others() -> Result<()> {
    let servers = Servers::start_with(3, Kind::Postgres, &["--compare-every", "0s"])?;
    let log = Log::open(&servers)?;
    // A copy registers its name like this. Until its server runs, it does not enlarge the majority.
    ensure!(log.runtime.block_on(log.session.create("/sequel/servers/copy", b"{}"))?);
    let write = overtake_sender(&servers, &log)?;
    directly(&servers, 0, "DELETE FROM gate")?;
    assert_eq!(log.runtime.block_on(write)?, Err(Some(SqlState::UNDEFINED_OBJECT)));
    assert_eq!(log.rows(&servers, 0)?, 1);
    Ok(())
}

#[test]
fn a_slow_server_does_not_acknowledge_a_write_that_has_failed_on_the_majority() -> Result<()> {
    let servers = Servers::start_with(3, Kind::Postgres, &["--compare-every", "0s"])?;
    let log = Log::open(&servers)?;
    directly(&servers, 0, "CREATE ROLE clerk")?;
    let write = overtake_sender(&servers, &log)?;
    directly(&servers, 0, "DELETE FROM gate")?;
    until("it names the recorded error", || Ok(status(&servers)?.contains("\"ERROR 42704\" is recorded")))?;
    directly(&servers, 0, "DROP ROLE clerk")?;
    assert_eq!(log.runtime.block_on(write)?, Err(Some(SqlState::UNDEFINED_OBJECT)));
    until("it has caught up", || Ok(log.rows(&servers, 0).is_ok_and(|rows| rows == 1)))
}

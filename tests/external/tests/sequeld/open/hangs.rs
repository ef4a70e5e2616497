//! A database or ZooKeeper hangs while a session has the turn or a lock: other clients get them.

use std::time::Duration;

use anyhow::{Context, Result};
use quorumkv_tests::sequeld::{Kind, Servers, WAIT_TIMEOUT};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{sleep, timeout};
use tokio_postgres::NoTls;

use super::super::operator::Log;
use super::faults::{NO_LIMIT, write};
use super::{answer, converse, ensure_values, holder, start};

/// A paused process, which resumes when this is dropped.
struct Paused(Pid);

impl Paused {
    fn new(pid: &str) -> Result<Self> {
        let pid = Pid::from_raw(pid.parse()?).context("a process")?;
        kill_process(pid, Signal::STOP)?;
        Ok(Self(pid))
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        // It may have been killed.
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// Pauses the connection with which server 0 observes and answers its sessions' locks.
fn pause_lock_monitor(log: &Log, servers: &Servers) -> Result<Paused> {
    let find = "SELECT pid FROM pg_stat_activity WHERE application_name = 'sequeld locks'";
    Paused::new(&log.runtime.block_on(answer(&log.client(servers, 0)?, find)))
}

#[test]
fn a_lock_is_released_if_the_database_hangs_before_its_client_gets_it() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, &[])?;
    let client = log.client(&servers, 0)?;
    converse(
        &log,
        &client,
        &[("SELECT pg_try_advisory_lock(1)", "t"), ("SELECT pg_advisory_unlock(1)", "t")],
    );
    let _monitor = pause_lock_monitor(&log, &servers)?;
    converse(&log, &client, &[("SELECT pg_advisory_lock(1)", "08006")]);
    converse(&log, &log.client(&servers, 1)?, &[("SELECT pg_advisory_lock(1)", "")]);
    Ok(())
}

#[test]
fn a_holder_learns_of_its_commit_and_loses_its_lock_if_the_database_hangs() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    converse(&log, &client, &[("SELECT pg_try_advisory_lock(1)", "t")]);
    let monitor = pause_lock_monitor(&log, &servers)?;
    let ended =
        log.runtime.block_on(async { timeout(WAIT_TIMEOUT, client.batch_execute("COMMIT")).await })?;
    let error = ended.err().and_then(|error| error.as_db_error().cloned()).context("a fatal error")?;
    assert_eq!(error.code().code(), "08006");
    assert!(error.message().ends_with("the last write is committed"), "{error}");
    converse(&log, &log.client(&servers, 1)?, &[("SELECT pg_advisory_lock(1)", "")]);
    drop(monitor);
    ensure_values(&log, &servers, "held")
}

#[test]
fn a_server_that_cannot_catch_up_leaves_a_lock_to_the_others() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, &[])?;
    let (healthy, stuck) = (log.client(&servers, 0)?, log.client(&servers, 1)?);
    let (blocker, connection) = log.runtime.block_on(tokio_postgres::connect(&servers.database(1), NoTls))?;
    log.runtime.spawn(connection);
    converse(&log, &blocker, &[("BEGIN; LOCK t IN SHARE MODE", "")]);
    let (lock, unlock) = ("SELECT pg_advisory_lock(1)", "SELECT pg_advisory_unlock(1)");
    converse(&log, &healthy, &[(lock, ""), ("INSERT INTO t (v) VALUES ('held')", ""), (unlock, "t")]);
    converse(&log, &stuck, &[("SET lock_timeout = '1s'", ""), (lock, "55P03"), ("RESET lock_timeout", "")]);

    let overtake = async {
        // The other client asks first.
        sleep(Duration::from_secs(1)).await;
        [answer(&healthy, lock).await, answer(&healthy, unlock).await, answer(&blocker, "ROLLBACK").await]
    };
    let (waited, overtaken) = log.runtime.block_on(async { tokio::join!(answer(&stuck, lock), overtake) });
    assert_eq!(overtaken, ["", "t", ""]);
    assert_eq!(waited, "");
    converse(&log, &stuck, &[("SELECT v FROM t", "held")]);
    converse(&log, &healthy, &[("SELECT pg_try_advisory_lock(1)", "f")]);
    Ok(())
}

#[test]
fn a_holder_that_waits_for_a_barrier_is_disconnected_when_its_locks_are_lost() -> Result<()> {
    let (servers, log) = start(1, Kind::Postgres, &[])?;
    let client = log.client(&servers, 0)?;
    converse(&log, &client, &[("SELECT pg_try_advisory_lock(1)", "t"), ("SET sequel.reads = 'sync'", "")]);
    let _keeper = Paused::new(&servers.keeper.pid()?.to_string())?;
    converse(&log, &client, &[("SELECT v FROM t", "08006")]);
    Ok(())
}

#[test]
fn a_turn_ends_at_its_limit_although_the_database_does_not_report_its_locks() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    converse(&log, &client, &[("SELECT pg_try_advisory_lock(1)", "t")]);
    let monitor = pause_lock_monitor(&log, &servers)?;
    converse(&log, &client, &[("SET sequel.turn_timeout = '5s'; SELECT pg_advisory_unlock(1)", "25P04")]);
    write(&log, &servers, 1)?;
    drop(monitor);
    ensure_values(&log, &servers, "next")
}

#[test]
fn a_turn_is_given_up_if_the_database_hangs_while_its_session_is_queued() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let first = holder(&log, &servers, 1)?;
    let client = log.client(&servers, 0)?;
    let pid = log.runtime.block_on(answer(&client, "SELECT pg_backend_pid()"));
    converse(&log, &client, &[("SET sequel.turn_timeout = '1s'", ""), ("BEGIN", "")]);
    let backend = Paused::new(&pid)?;
    converse(&log, &client, &[("INSERT INTO t (v) VALUES ('queued')", "25P04")]);
    converse(&log, &first, &[("COMMIT", "")]);
    write(&log, &servers, 1)?;
    drop(backend);
    ensure_values(&log, &servers, "held,next")
}

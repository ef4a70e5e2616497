//! Faults of one server or of one write: a full disk, and errors.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};
use rustix::process::{Pid, Signal, kill_process};
use tokio_postgres::NoTls;

use super::operator::{Log, directly, until};

/// A file system of a few MiB. Dropping it unmounts it.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: &Path) -> Result<Self> {
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=2m", "none"]).arg(path).status()?;
        ensure!(mounted.success(), "cannot mount a small disk: that needs root");
        Ok(Self(path.to_owned()))
    }

    fn enlarge(&self) -> Result<()> {
        let enlarged = Command::new("mount").args(["-o", "remount,size=64m"]).arg(&self.0).status()?;
        ensure!(enlarged.success(), "cannot enlarge the disk");
        Ok(())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A process that still has a file open there keeps it until then.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

#[test]
fn a_full_disk_stops_one_server_until_there_is_space() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    servers.kill(1)?;
    let file = servers.database(1);
    let disk = SmallDisk::mount(Path::new(&file).parent().context("a directory")?)?;
    servers.restart(1)?;
    log.execute(&servers, 0, "CREATE TABLE t (n INTEGER PRIMARY KEY, filler BLOB)")?;
    for _ in 0..40 {
        log.execute(&servers, 0, "INSERT INTO t (filler) VALUES (zeroblob(100000))")?;
    }
    until("the server says why it does not get on", || Ok(servers.log(1).contains("stuck at position")))?;
    assert_eq!(log.rows(&servers, 0)?, 40, "the other one continues");
    disk.enlarge()?;
    assert_eq!(log.rows(&servers, 1)?, 40, "nothing was skipped");
    drop(servers);
    Ok(())
}

#[test]
fn a_full_disk_stops_one_postgresql_until_there_is_space() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let disk = SmallDisk::mount(folder.path())?;
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    ensure!(Command::new("chown").arg("postgres").arg(folder.path()).status()?.success());
    directly(&servers, 1, &format!("CREATE TABLESPACE small LOCATION '{}'", folder.path().display()))?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    assert_eq!(log.rows(&servers, 1)?, 0);
    directly(&servers, 1, "ALTER TABLE t SET TABLESPACE small")?;
    log.execute(&servers, 0, "INSERT INTO t SELECT generate_series(1, 100000)")?;
    until("the server says why it does not get on", || Ok(servers.log(1).contains("No space left")))?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (0)")?;
    disk.enlarge()?;
    until("nothing was skipped", || Ok(log.rows(&servers, 1).is_ok_and(|rows| rows == 100_001)))
}

#[test]
fn an_error_of_one_server_alone_skips_nothing() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    let (directly, connection) =
        log.runtime.block_on(tokio_postgres::connect(&servers.database(1), NoTls))?;
    log.runtime.spawn(connection);
    log.rows(&servers, 1)?;
    log.runtime.block_on(directly.batch_execute("BEGIN; LOCK t"))?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (1)")?;
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_locks WHERE NOT granted";
    until("the write is cancelled", || Ok(log.runtime.block_on(directly.query(cancel, &[]))?.len() == 1))?;
    log.runtime.block_on(directly.batch_execute("ROLLBACK"))?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));
    until("the server has said so", || Ok(servers.log(1).contains("57014")))?;

    // A deferred constraint fails the request that violates it, and no other.
    log.execute(
        &servers,
        1,
        "CREATE TABLE u (n int UNIQUE DEFERRABLE INITIALLY DEFERRED); INSERT INTO u VALUES (1)",
    )?;
    let clients = (0..8).map(|at| log.client(&servers, at % 2)).collect::<Result<Vec<_>>>()?;
    let writes = clients.iter().enumerate().map(|(n, client)| {
        client.batch_execute(if n % 2 == 0 { "INSERT INTO t VALUES (2)" } else { "INSERT INTO u VALUES (1)" })
    });
    let written = log.runtime.block_on(futures::future::join_all(writes));
    let codes: Vec<_> = written
        .iter()
        .map(|one| one.as_ref().err().and_then(|error| error.code().map(|code| code.code())))
        .collect();
    assert_eq!(codes, [None, Some("23505")].repeat(4));
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (5, 5));
    Ok(())
}

#[test]
fn a_write_that_ends_its_backend_fails_and_stops_no_server() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    let poison = "INSERT INTO t SELECT 1 WHERE pg_terminate_backend(pg_backend_pid())";
    assert_eq!(log.error(&servers, 0, poison)?.code().code(), "57P01");
    log.execute(&servers, 1, "INSERT INTO t VALUES (2)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));
    Ok(())
}

#[test]
fn writes_continue_while_the_definitions_cannot_be_read() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int); INSERT INTO t VALUES (1)")?;
    let reader = "SELECT pid::text FROM pg_stat_activity WHERE application_name = 'sequeld definitions'";
    let pid: String = log.runtime.block_on(log.client(&servers, 0)?.query_one(reader, &[]))?.get(0);
    let pid = Pid::from_raw(pid.parse()?).expect("a process");
    kill_process(pid, Signal::STOP)?;
    let written =
        ["ALTER TABLE t ADD m int", "INSERT INTO t VALUES (2)"].map(|sql| log.execute(&servers, 0, sql));
    kill_process(pid, Signal::CONT)?;
    written.into_iter().collect::<Result<()>>()?;
    until("the server logs the failure", || Ok(servers.log(0).contains("cannot read the definitions")))
}

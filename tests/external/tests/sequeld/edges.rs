//! Faults of one server or of one write: a full disk, and errors.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};
use tokio_postgres::NoTls;

use super::operator::{Log, directly, sequeld, text, until};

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
    let slow = log.client(&servers, 0)?;
    let writing =
        log.runtime.spawn(async move { slow.batch_execute("INSERT INTO t SELECT 1 FROM pg_sleep(3)").await });
    let cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    until("the write is cancelled", || Ok(log.runtime.block_on(directly.query(cancel, &[]))?.len() == 1))?;
    log.runtime.block_on(writing)??;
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
fn a_write_that_no_server_can_execute_is_removed() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let keeper = servers.keeper.address();
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    let client = log.client(&servers, 0)?;
    // This terminates the PostgreSQL backend that executes it.
    let poison =
        "DO $$BEGIN INSERT INTO t VALUES (1); EXECUTE 'SELECT pg_terminate_backend(pg_backend_pid())'; END$$";
    let poisoned = log.runtime.spawn(async move { client.batch_execute(poison).await });
    let mut position = String::new();
    until("both servers are stuck at one position", || {
        let status = text(&sequeld(&["status", "--zookeeper", &keeper])?);
        let stuck: Vec<&str> =
            status.lines().filter_map(|line| line.trim().strip_prefix("stuck at position ")).collect();
        position = stuck.first().and_then(|line| line.split(':').next()).unwrap_or_default().to_owned();
        Ok(stuck.len() == 2 && stuck[0] == stuck[1])
    })?;
    let early = sequeld(&["skip", "--zookeeper", &keeper, "--position", "0"])?;
    ensure!(text(&early).contains("has executed it"), "{}", text(&early));
    let skipped = sequeld(&["skip", "--zookeeper", &keeper, "--position", &position])?;
    ensure!(skipped.status.success(), "{}", text(&skipped));
    let refused = log.runtime.block_on(poisoned)?.err().context("it was executed")?;
    assert_eq!(refused.code().map(|code| code.code()), Some("57P03"), "{refused:?}");
    log.execute(&servers, 1, "INSERT INTO t VALUES (2)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));
    Ok(())
}

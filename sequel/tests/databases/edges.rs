//! Tests of faults around a log: foreign znodes, deleted requests, wrong databases, a full disk, a ZooKeeper
//! that is gone or has lost data.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio_postgres::NoTls;

use crate::operator::{Log, directly, sequeld, text, until};
use crate::support::{Kind, Servers};

#[test]
fn foreign_znodes_are_skipped_and_deleted_requests_stop_a_server_that_lacks_them() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n INTEGER PRIMARY KEY)")?;
    // Somebody else's znodes take numbers of the log, with and without a name like a request's.
    log.runtime.block_on(async {
        log.session.create("/sequel/requests/hello", b"").await?;
        log.session.append("/sequel/requests/r-", b"hello".to_vec()).await?;
        log.session.append("/sequel/requests/guest-", Vec::new()).await
    })?;
    for n in 0..3 {
        log.execute(&servers, n % 2, &format!("INSERT INTO t VALUES ({n})"))?;
    }
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (3, 3));

    // A request that a server lacks is deleted.
    servers.kill(1)?;
    for n in 3..8 {
        log.execute(&servers, 0, &format!("INSERT INTO t VALUES ({n})"))?;
    }
    let newest = log.runtime.block_on(async {
        let names = log.session.children("/sequel/requests").await?.unwrap_or_default();
        let requests = names.into_iter().filter(|name| name.starts_with("r-"));
        let mut requests: Vec<String> = requests.collect();
        requests.sort();
        let lost = format!("/sequel/requests/{}", requests[requests.len() - 3]);
        log.session.delete(&lost).await.map(|()| lost)
    })?;
    println!("deleted {newest}");
    servers.spawn(1)?;
    until("the server says what it lacks", || {
        Ok(servers.log(1).contains("was deleted, and this database lacks it"))
    })?;
    ensure!(!servers.log(1).contains("listening on"), "it serves all the same:\n{}", servers.log(1));
    let keeper = servers.keeper.address();
    until("the list of servers says so, too", || {
        let status = sequeld(&["status", "--zookeeper", &keeper])?;
        Ok(!status.status.success() && text(&status).contains("was deleted"))
    })?;

    // One command gives it a copy, and it goes on.
    let file = servers.database(1);
    let copy = [
        "copy",
        "--from",
        &format!("postgres@127.0.0.1:{}/shop", servers.port(0)),
        "--database",
        &file,
        "--zookeeper",
        &keeper,
    ];
    let copy = [&copy[..], &["--name", "server1"]].concat();
    ensure!(
        text(&sequeld(&copy)?).contains("server1 runs: stop it first"),
        "a running server's database is replaced"
    );
    servers.kill(1)?;
    until("ZooKeeper knows that it is gone", || {
        Ok(text(&sequeld(&["status", "--zookeeper", &keeper])?).contains("away"))
    })?;
    ensure!(text(&sequeld(&copy)?).contains("exists already"), "a database is overwritten");
    for end in ["", "-wal", "-shm"] {
        // SQLite deletes the last two when nobody has the file open.
        let _ = std::fs::remove_file(format!("{file}{end}"));
    }
    let copied = sequeld(&copy)?;
    ensure!(copied.status.success(), "{}", text(&copied));
    servers.start_again(1)?;
    log.execute(&servers, 1, "INSERT INTO t VALUES (8)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (9, 9));

    // A write that bypasses the log is found.
    let compare = || sequeld(&["compare", "--zookeeper", &keeper]);
    let equal = compare()?;
    ensure!(equal.status.success() && text(&equal).contains("equal, in 1 table"), "{}", text(&equal));
    rusqlite::Connection::open(&file)?.execute("DELETE FROM t WHERE n = 8", [])?;
    let differs = compare()?;
    ensure!(!differs.status.success() && text(&differs).contains("t differs: "), "{}", text(&differs));
    Ok(())
}

#[test]
fn a_database_serves_one_server_of_its_own_log() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n INTEGER PRIMARY KEY); INSERT INTO t VALUES (1)")?;
    let keeper = servers.keeper.address();
    let start = |database: &str, log: &str| {
        sequeld(&[
            "--port",
            "0",
            "--name",
            "other",
            "--database",
            database,
            "--zookeeper",
            &format!("{keeper}{log}"),
        ])
    };
    let taken = start(&servers.database(0), "")?;
    ensure!(!taken.status.success() && text(&taken).contains("process"), "{}", text(&taken));
    servers.kill(0)?;
    let of_another_log = start(&servers.database(0), "/other")?;
    ensure!(text(&of_another_log).contains("belongs to the log"), "{}", text(&of_another_log));
    servers.start_again(0)?;

    // Without ZooKeeper, reads go on, and a write says that nothing was executed, or that nobody knows.
    let client = log.client(&servers, 0)?;
    servers.keeper.kill()?;
    log.runtime.block_on(async {
        assert_eq!(client.query_one("SELECT count(*) FROM t", &[]).await?.get::<_, i64>(0), 1);
        let refused =
            client.batch_execute("INSERT INTO t VALUES (2)").await.err().context("it was written")?;
        let code = refused.code().map(|code| code.code().to_owned());
        ensure!(matches!(code.as_deref(), Some("57P03" | "08007")), "{refused:?}");
        client.batch_execute("SET sequel.reads = 'sync'").await?;
        let unsynced = client.query_one("SELECT count(*) FROM t", &[]).await.err().context("it was read")?;
        ensure!(unsynced.code().map(|code| code.code()) == Some("57P03"), "{unsynced:?}");
        anyhow::Ok(())
    })?;

    // A ZooKeeper that has lost everything has another order, or none.
    servers.keeper.lose_disk()?;
    servers.keeper.start_again()?;
    until(
        "the servers stop",
        || Ok((0..2).all(|at| servers.log(at).contains("ZooKeeper has lost the log"))),
    )?;
    servers.kill(0)?;
    servers.kill(1)?;
    servers.spawn(0)?;
    until("it does not start either", || Ok(servers.log(0).contains("there is none at /sequel")))?;
    let begun = sequeld(&["new-log", "--database", &servers.database(0), "--zookeeper", &keeper])?;
    ensure!(begun.status.success(), "{}", text(&begun));
    servers.kill(0)?;
    servers.start_again(0)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (3)")?;
    assert_eq!(log.rows(&servers, 0)?, 2);
    Ok(())
}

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
fn a_full_disk_stops_one_server_until_there_is_room() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    servers.kill(1)?;
    let file = servers.database(1);
    let disk = SmallDisk::mount(Path::new(&file).parent().context("a directory")?)?;
    servers.start_again(1)?;
    log.execute(&servers, 0, "CREATE TABLE t (n INTEGER PRIMARY KEY, filler BLOB)")?;
    for _ in 0..40 {
        log.execute(&servers, 0, "INSERT INTO t (filler) VALUES (zeroblob(100000))")?;
    }
    until("the server says why it does not get on", || Ok(servers.log(1).contains("stuck at position")))?;
    assert_eq!(log.rows(&servers, 0)?, 40, "the other one goes on");
    disk.enlarge()?;
    assert_eq!(log.rows(&servers, 1)?, 40, "nothing was skipped");
    drop(servers);
    Ok(())
}

#[test]
fn a_full_disk_stops_one_postgresql_until_there_is_room() -> Result<()> {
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
        log.runtime.spawn(async move { slow.batch_execute("INSERT INTO t SELECT 1 FROM pg_sleep(1)").await });
    thread::sleep(Duration::from_millis(400));
    let cancel = "SELECT count(*) FROM (SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'INSERT INTO t SELECT%') c";
    let cancelled: i64 = log.runtime.block_on(directly.query_one(cancel, &[]))?.get(0);
    assert_eq!(cancelled, 1);
    log.runtime.block_on(writing)??;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1, 1));
    until("the server has said so", || Ok(servers.log(1).contains("57014")))?;

    // A constraint that is checked late fails the request that breaks it, and no other.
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
fn a_write_that_no_server_can_execute_is_taken_out() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    let keeper = servers.keeper.address();
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    let client = log.client(&servers, 0)?;
    // The process of PostgreSQL that executes this ends.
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

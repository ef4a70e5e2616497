//! The log in ZooKeeper: foreign znodes, deleted requests, copies, and a ZooKeeper that loses data.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};
use quorumkv_tests::zookeeper::ReservedPort;

use crate::operator::{Log, sequeld, status, text, until};

#[test]
fn foreign_znodes_are_skipped_and_deleted_requests_stop_a_server_that_lacks_them() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n INTEGER PRIMARY KEY)")?;
    // Foreign znodes consume numbers of the log, with and without a request's name.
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

    // After one copy command, it resumes.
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
        text(&sequeld(&copy)?).contains("server1 is running: stop it first"),
        "a running server's database is replaced"
    );
    servers.kill(1)?;
    until("ZooKeeper knows that it is gone", || {
        Ok(text(&sequeld(&["status", "--zookeeper", &keeper])?).contains("away"))
    })?;
    ensure!(text(&sequeld(&copy)?).contains("already exists"), "a database is overwritten");
    for end in ["", "-wal", "-shm"] {
        // SQLite deletes the last two when the file is closed.
        let _ = fs::remove_file(format!("{file}{end}"));
    }
    let copied = sequeld(&copy)?;
    ensure!(copied.status.success(), "{}", text(&copied));
    servers.restart(1)?;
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
    servers.restart(0)?;

    // Without ZooKeeper, reads continue, and a write fails as not executed or as unknown.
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

    // A ZooKeeper that has lost its data has a different log, or none.
    servers.keeper.lose_disk()?;
    servers.keeper.restart()?;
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
    servers.restart(0)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (3)")?;
    assert_eq!(log.rows(&servers, 0)?, 2);
    Ok(())
}

#[test]
fn executed_requests_are_deleted_and_a_server_that_lacks_them_takes_a_copy() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    let keeper = servers.zookeeper.clone();
    let znodes = |folder| {
        log.runtime.block_on(log.session.children(folder)).map(|names| names.map_or(0, |names| names.len()))
    };
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    log.error(&servers, 0, "INSERT INTO missing VALUES (1)")?;
    until("both are known", || Ok(status(&servers)?.matches("serves").count() == 2))?;
    servers.kill(1)?;
    let client = log.client(&servers, 0)?;
    for _ in 0..1_200 {
        log.runtime.block_on(client.batch_execute("INSERT INTO t VALUES (1)"))?;
    }
    until("it is away", || Ok(status(&servers)?.contains("away")))?;
    ensure!(znodes("/sequel/requests")? >= 1_200, "what a known server lacks was deleted");
    ensure!(sequeld(&["forget", "--zookeeper", &keeper, "--name", "server1"])?.status.success());
    until("all but the last are deleted", || {
        Ok((znodes("/sequel/requests")?, znodes("/sequel/failed")?) == (1_000, 0))
    })?;
    ensure!(znodes("/sequel/outcomes/0")? > 0, "the outcomes of kept requests were deleted");
    for _ in 0..600 {
        log.runtime.block_on(client.batch_execute("UPDATE t SET n = 2 WHERE rowid = 1"))?;
    }
    until("the outcomes of deleted requests are deleted", || Ok(znodes("/sequel/outcomes/0")? == 0))?;

    let file = servers.database(1);
    let folder = Path::new(&file).parent().context("a folder")?;
    for reason in ["offline for too long", "this database is empty"] {
        let refused = servers.restart(1).err().context("it serves")?.to_string();
        ensure!(refused.contains(reason) && refused.contains("sequeld copy"), "{refused}");
        fs::remove_dir_all(folder)?;
        fs::create_dir(folder)?;
    }
    ensure!(!status(&servers)?.contains("server1"), "a server that was refused is on the list");
    let copied = sequeld(&[
        "copy",
        "--from",
        &servers.url(0),
        "--database",
        &file,
        "--zookeeper",
        &keeper,
        "--name",
        "server1",
    ])?;
    ensure!(copied.status.success(), "{}", text(&copied));
    servers.restart(1)?;
    assert_eq!(log.rows(&servers, 1)?, 1_200);
    Ok(())
}

#[test]
fn a_failed_copy_names_the_side_that_is_at_fault() -> Result<()> {
    let servers = Servers::start(1, Kind::Sqlite)?;
    let failure = |from: &str, file: &str| {
        let target = format!("--database={}", servers.directory().join(file).display());
        let copy =
            sequeld(&["copy", "--from", from, &target, "--zookeeper", &servers.zookeeper, "--name=new"])?;
        ensure!(copy.status.code() == Some(1), "{}", text(&copy));
        Ok(text(&copy))
    };
    let closed = ReservedPort::reserve()?;
    let source = failure(&format!("postgres@127.0.0.1:{}/shop", closed.port()), "new.db")?;
    ensure!(source.contains("--from") && !source.contains("retained"), "{source}");
    ensure!(!status(&servers)?.contains("new"), "requests are retained for a copy that has not begun");

    let target = failure(&servers.url(0), "missing/new.db")?;
    ensure!(target.contains("cannot create") && !target.contains("--from"), "{target}");
    ensure!(target.contains("retained for new") && status(&servers)?.contains("new"), "{target}");
    Ok(())
}

/// An idle server would otherwise resume silently once others have refilled the log up to its position.
#[test]
fn a_zookeeper_that_comes_back_older_stops_the_servers() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    servers.keeper.kill()?;
    let backup = servers.keeper.set_data_aside()?;
    let restore = || {
        ensure!(
            Command::new("cp").arg("-aT").arg(&backup).arg(backup.with_file_name("data")).status()?.success()
        );
        Ok(())
    };
    restore()?;
    servers.keeper.restart()?;
    until("the server is connected again", || Ok(log.rows(&servers, 0).is_ok()))?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (1)")?;
    until("both have the row", || Ok(log.rows(&servers, 1).is_ok_and(|rows| rows == 1)))?;
    servers.keeper.kill()?;
    servers.keeper.lose_disk()?;
    restore()?;
    servers.keeper.restart()?;
    until("the servers stop", || Ok((0..2).all(|at| servers.log(at).contains("an older state"))))?;
    servers.kill(0)?;
    let refused = servers.restart(0).err().context("it serves")?.to_string();
    ensure!(refused.contains("restored from an older state"), "{refused}");
    Ok(())
}

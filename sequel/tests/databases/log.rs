//! The life of a log: deleted requests, an older state of ZooKeeper, and clocks that disagree.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use quorumkv_sequel::request::{Batch, Request, Statement, Work};

use crate::operator::{Log, directly, sequeld, status, text, until};
use crate::support::{Kind, Servers};

#[test]
fn executed_requests_are_deleted_and_a_server_that_lacks_them_takes_a_copy() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    let keeper = servers.zookeeper.clone();
    let znodes = |folder| {
        log.runtime.block_on(log.session.children(folder)).map(|names| names.map_or(0, |names| names.len()))
    };
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    log.refusal(&servers, 0, "INSERT INTO missing VALUES (1)")?;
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

    let file = servers.database(1);
    let folder = Path::new(&file).parent().context("a folder")?;
    for reason in ["away for too long", "this database is empty"] {
        let refused = servers.start_again(1).err().context("it serves")?.to_string();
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
    servers.start_again(1)?;
    assert_eq!(log.rows(&servers, 1)?, 1_200);
    Ok(())
}

/// An idle server would otherwise go on, without a word, once others have filled the log up to its position
/// again.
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
    servers.keeper.start_again()?;
    until("the server is connected again", || Ok(log.rows(&servers, 0).is_ok()))?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (1)")?;
    until("both have the row", || Ok(log.rows(&servers, 1).is_ok_and(|rows| rows == 1)))?;
    servers.keeper.kill()?;
    servers.keeper.lose_disk()?;
    restore()?;
    servers.keeper.start_again()?;
    until("the servers stop", || Ok((0..2).all(|at| servers.log(at).contains("an older state"))))?;
    servers.kill(0)?;
    let refused = servers.start_again(0).err().context("it serves")?.to_string();
    ensure!(refused.contains("restored from an older state"), "{refused}");
    Ok(())
}

#[test]
fn time_never_goes_back_whatever_the_clocks_say() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (id serial, at timestamptz DEFAULT now())")?;
    let insert = "INSERT INTO t DEFAULT VALUES";
    // These batches come from servers whose clocks say 1970 and 2100.
    for (sender, time) in [(1, 0), (2, 4_102_444_800_000_000)] {
        let work = Work::Statements(vec![Statement { sql: insert.to_owned(), ..Statement::default() }]);
        let requests = vec![Arc::new(Request { work, ..Request::default() })];
        let batch = Batch { sender, number: 1, time, seed: 0, requests };
        log.execute(&servers, 0, insert)?;
        log.runtime.block_on(log.session.append("/sequel/requests/r-", batch.encode()))?;
    }
    log.execute(&servers, 1, insert)?;
    let client = log.client(&servers, 1)?;
    let by_time =
        log.runtime.block_on(client.query_one("SELECT array_agg(id ORDER BY at, id DESC) FROM t", &[]))?;
    assert_eq!(by_time.get::<_, Vec<i32>>(0), [1, 2, 3, 4, 5]);
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));

    Ok(())
}

#[test]
fn a_second_server_on_a_postgresql_database_names_the_first() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let second = sequeld(&[
        "--port",
        "0",
        "--name",
        "other",
        "--database",
        &servers.database(0),
        "--zookeeper",
        &servers.zookeeper,
    ])?;
    ensure!(text(&second).contains("serves this database already: sequeld server0"), "{}", text(&second));
    Ok(())
}

#[test]
fn an_ordinary_role_takes_a_copy_beside_the_extensions_of_a_superuser() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(
        &servers,
        0,
        "CREATE EXTENSION pg_buffercache; CREATE EXTENSION hstore; CREATE TABLE t AS SELECT 'a=>b'::hstore",
    )?;
    directly(&servers, 0, "CREATE ROLE app LOGIN")?;
    directly(&servers, 0, "CREATE DATABASE second OWNER app")?;
    let postgres = servers.servers[0].postgres.as_ref().context("a PostgreSQL server")?;
    postgres.run("psql", &["-d", &postgres.url("second"), "-c", "CREATE EXTENSION pg_buffercache"])?;
    let (from, target) = (servers.url(0), postgres.url("second").replace("postgres@", "app@"));
    let copy = [
        "copy",
        "--from",
        &from,
        "--database",
        &target,
        "--zookeeper",
        &servers.zookeeper,
        "--name",
        "second",
    ];
    let copied = sequeld(&copy)?;
    ensure!(copied.status.success(), "{}", text(&copied));
    assert_eq!(postgres.run("psql", &["-Atd", &target, "-c", "SELECT hstore -> 'a' FROM t"])?, "b\n");
    ensure!(text(&sequeld(&copy)?).contains("second is not empty"));
    Ok(())
}

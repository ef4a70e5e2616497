//! The log with PostgreSQL: clocks that disagree, the first start, two servers on one database, and copies.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use quorumkv_sequel::core::request::{Batch, Request, Work};
use quorumkv_sequel::server::servers::ServerInfo;
use quorumkv_sequel::sql::Statement;
use quorumkv_tests::sequeld::{Kind, Servers};

use super::operator::{Log, directly, sequeld, text, until};

#[test]
fn the_time_of_batches_of_0_3_0_is_monotonic_despite_clock_skew() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (id serial, at timestamptz DEFAULT sequel.now())")?;
    let insert = "INSERT INTO t DEFAULT VALUES";
    // These batches come from servers whose clocks say 1970 and 2100.
    for (sender, time) in [(1, 0), (2, 4_102_444_800_000_000)] {
        let work = Work::Statements(vec![Statement { sql: insert.to_owned(), ..Statement::default() }]);
        let requests = vec![Arc::new(Request { work, ..Request::default() })];
        let batch = Batch { sender, number: 1, time, seed: 0, requests };
        log.runtime.block_on(log.session.append("/sequel/requests/r-", batch.encode()))?;
    }
    log.order_as_0_3_0(&[&[insert]])?;
    log.rows(&servers, 1)?;
    let client = log.client(&servers, 1)?;
    let by_time =
        log.runtime.block_on(client.query_one("SELECT array_agg(id ORDER BY at, id DESC) FROM t", &[]))?;
    assert_eq!(by_time.get::<_, Vec<i32>>(0), [1, 2, 3]);
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));

    Ok(())
}

#[test]
fn the_first_server_of_a_log_may_start_before_its_postgresql() -> Result<()> {
    let mut servers = Servers::start(1, Kind::Postgres)?;
    servers.kill(0)?;
    servers.zookeeper.push_str("/other");
    let postgres = servers.servers[0].postgres.as_mut().context("PostgreSQL")?;
    postgres.create_database("new")?;
    postgres.kill();
    servers.servers[0].address = Some(postgres.url("new"));
    servers.spawn(0)?;
    until("the server is stuck", || Ok(servers.log(0).matches("the database is not available").count() > 4))?;
    servers.servers[0].postgres.as_mut().context("PostgreSQL")?.restart()?;
    servers.wait_until_serving(0)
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
    directly(&servers, 0, "CREATE ROLE app LOGIN; GRANT SET ON PARAMETER session_replication_role TO app")?;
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

#[test]
fn roles_are_not_changed_while_two_servers_share_a_postgresql() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int); CREATE ROLE first")?;
    let mut about = None;
    until("the server has published where its database is", || {
        let found = log.runtime.block_on(log.session.read("/sequel/servers/server0"))?;
        about = found.map(|(data, _)| serde_json::from_slice::<ServerInfo>(&data)).transpose()?;
        Ok(about.is_some())
    })?;
    // A server that is offline would fail when it replays the write.
    let mut other = about.context("a description")?;
    other.instance.as_mut().context("a system identifier")?.database = "second".to_owned();
    log.runtime.block_on(log.session.write("/sequel/servers/other", &serde_json::to_vec(&other)?))?;
    let refused = log.error(&servers, 0, "INSERT INTO t VALUES (1); CREATE ROLE second")?;
    assert!(refused.code().code() == "0A000" && refused.message().contains("other and server0"), "{refused}");
    log.execute(&servers, 0, "GRANT SELECT ON t TO first")?;
    assert_eq!(log.rows(&servers, 0)?, 0);
    Ok(())
}

#[test]
fn a_log_outlives_the_counter_of_apache_zookeeper() -> Result<()> {
    let folder = tempfile::tempdir()?;
    // It exits when its input closes.
    let mut zookeeper = Command::new("java")
        .arg("-XX:TieredStopAtLevel=1")
        .args(["-Xmx256m", "-Dzookeeper.forceSync=no", "-cp", "/usr/share/java/zookeeper.jar"])
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sequeld/EndingCounter.java"))
        .arg(folder.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(zookeeper.stdout.take().context("a pipe")?).lines().map_while(Result::ok);
    let mut said = |word| {
        lines.find_map(|line| Some(line.strip_prefix(word)?.to_owned())).context("ZooKeeper has exited")
    };
    let mut servers = Servers::start_at(2, Kind::Sqlite, &[], format!("127.0.0.1:{}", said("port ")?))?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int)")?;
    let near = i32::MAX - 10;
    for at in 0..2 {
        assert_eq!(log.rows(&servers, at)?, 0);
        servers.kill(at)?;
        directly(&servers, at, &format!("UPDATE _sequel_log SET position = {near}"))?;
    }
    writeln!(zookeeper.stdin.as_mut().context("a pipe")?, "{near}")?;
    said("moved ")?;
    (0..2).try_for_each(|at| servers.restart(at))?;

    // Both servers compete for positions, until the last znode that ZooKeeper has numbered is trimmed.
    let clients = [log.client(&servers, 0)?, log.client(&servers, 1)?];
    let writers = clients.iter().map(|client| async move {
        for _ in 0..600 {
            client.batch_execute("INSERT INTO t VALUES (1)").await?;
        }
        anyhow::Ok(())
    });
    log.runtime.block_on(futures::future::try_join_all(writers))?;
    let last = format!("/sequel/requests/r-{}", i32::MAX);
    until("it is trimmed", || Ok(log.runtime.block_on(log.session.created(&last))?.is_none()))?;
    servers.kill(1)?;
    servers.restart(1)?;
    log.execute(&servers, 1, "INSERT INTO t VALUES (2)")?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (1_201, 1_201));
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    zookeeper.wait()?;
    Ok(())
}

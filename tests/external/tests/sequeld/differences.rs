//! Differences between databases are detected and reported automatically.

use anyhow::{Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::operator::{Log, directly, sequeld, status, text, until};

fn minority_rejects_clients_until_it_is_repaired(kind: Kind) -> Result<()> {
    let mut servers = Servers::start_with(3, kind, &["--compare-every", "1s"])?;
    let log = Log::open(&servers)?;
    // A column may have the name of its table.
    log.execute(&servers, 0, "CREATE TABLE t (t int, n int); INSERT INTO t VALUES (1, 1)")?;
    assert_eq!(log.rows(&servers, 2)?, 1);
    directly(&servers, 2, "UPDATE t SET n = 2")?;
    until("the server finds out", || Ok(servers.log(2).contains("differs from those of the majority")))?;
    let named = "t differs (in values or columns): 1 rows on server0, server1; 1 rows on server2";
    until("all name the table", || Ok(status(&servers)?.matches(named).count() == 3))?;
    until("it has said that it is outvoted", || Ok(status(&servers)?.matches("serves").count() == 2))?;

    servers.kill(2)?;
    until("it is away", || Ok(status(&servers)?.contains("away")))?;
    // The copy fails only after it has begun to retain requests.
    let database = match &servers.servers[2].postgres {
        Some(postgres) => {
            postgres.run("psql", &["-d", &postgres.url("postgres"), "-c", "CREATE TABLE t ()"])?;
            postgres.url("postgres")
        }
        None => servers.database(2) + ".missing/shop.db",
    };
    let from = servers.url(0);
    let copied = sequeld(&[
        "copy",
        "--from",
        &from,
        "--database",
        &database,
        "--zookeeper",
        &servers.zookeeper,
        "--name",
        "server2",
    ])?;
    ensure!(text(&copied).contains("if you give up"), "{}", text(&copied));
    servers.spawn(2)?;
    until("it is back", || Ok(servers.log(2).contains("caught up; serving clients")))?;
    let refused = log.error(&servers, 2, "SELECT 1")?;
    assert!(refused.code().code() == "57P03" && refused.message().contains("sequeld copy"), "{refused}");
    ensure!(!servers.log(2).contains("listening on"), "it has served after its restart");
    log.execute(&servers, 0, "INSERT INTO t VALUES (2, 1)")?;

    directly(&servers, 2, "UPDATE t SET n = 1")?;
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    until("all is well", || Ok(sequeld(&["status", "--zookeeper", &servers.zookeeper])?.status.success()))?;
    assert_eq!(log.rows(&servers, 2)?, 2);
    Ok(())
}

#[test]
fn a_postgresql_database_that_differs_rejects_clients() -> Result<()> {
    minority_rejects_clients_until_it_is_repaired(Kind::Postgres)
}

#[test]
fn a_sqlite_database_that_differs_rejects_clients() -> Result<()> {
    minority_rejects_clients_until_it_is_repaired(Kind::Sqlite)
}

#[test]
fn two_servers_that_differ_both_serve_and_report_it() -> Result<()> {
    let servers = Servers::start_with(2, Kind::Postgres, &["--compare-every", "1s"])?;
    let log = Log::open(&servers)?;
    log.execute(&servers, 0, "CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (2), (1); CREATE TABLE numbered (id serial, n int)")?;
    assert_eq!(log.rows(&servers, 1)?, 2);
    // The same rows have a different physical order on one server.
    directly(&servers, 1, "CLUSTER t USING t_pkey")?;
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    directly(&servers, 0, "INSERT INTO numbered VALUES (1, 1)")?;
    until("both name the table", || Ok(status(&servers)?.matches("public.numbered differs").count() == 2))?;
    ensure!(!sequeld(&["status", "--zookeeper", &servers.zookeeper])?.status.success());
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (2, 2));
    Ok(())
}

#[test]
fn no_server_waits_for_the_checksums_of_a_dead_process() -> Result<()> {
    let mut servers = Servers::start(1, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    servers.kill(0)?;
    let (path, left) =
        ("/sequel/sums/server0", r#"{"position":0,"took":{"secs":0,"nanos":0},"summed":"Working"}"#);
    log.runtime.block_on(log.session.write(path, left.as_bytes()))?;
    servers.restart(0)?;
    until("the server withdraws them", || {
        let found = log.runtime.block_on(log.session.read(path))?;
        Ok(found.is_some_and(|(data, _)| data == left.replace("Working", "Abandoned").as_bytes()))
    })
}

#[test]
fn another_installation_is_named_and_another_kind_of_database_refused() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    until("both are known", || Ok(status(&servers)?.matches("serves").count() == 2))?;
    ensure!(!status(&servers)?.contains("the servers differ in"));
    servers.kill(1)?;
    let postgres = servers.servers[1].postgres.as_ref().expect("a PostgreSQL server");
    let other = "CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv'";
    postgres
        .run("psql", &["-d", &postgres.url("postgres"), "-c", "DROP DATABASE shop (FORCE)", "-c", other])?;
    servers.restart(1)?;
    until("the server logs the difference", || {
        Ok(servers.log(1).contains("the servers differ in collation"))
    })?;
    until("the list of servers says so too", || {
        Ok(status(&servers)?.contains("the servers differ in collation"))
    })?;

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("shop.db").display().to_string();
    let refused =
        sequeld(&["--port", "0", "--name", "other", "--database", &file, "--zookeeper", &servers.zookeeper])?;
    ensure!(text(&refused).contains("are for PostgreSQL, and this database is SQLite"), "{}", text(&refused));
    Ok(())
}

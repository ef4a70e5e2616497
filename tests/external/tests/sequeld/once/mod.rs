//! A write is executed once, and all databases get its rows.
//!
//! In the text files, a paragraph is a case with its own session, and each line after its title is a message. One
//! that begins with `!CODE` has to fail with that code.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::postgres::binaries_18;
use quorumkv_tests::sequeld::{Kind, Servers};
use tokio_postgres::Client;

use super::fidelity::{expect_equal, value};
use super::operator::{Log, directly, status, until};

/// What each case finds in its own schema.
const TABLES: &str = "CREATE TABLE o (v text); \
    CREATE TABLE src (id int PRIMARY KEY, grp int NOT NULL, name text NOT NULL, f float8, n numeric, j jsonb, at timestamptz); \
    INSERT INTO src SELECT g, g % 3, 'n' || g, 1.0 / g * 1e3 + 0.1, CASE WHEN g % 2 = 0 THEN 1.0 ELSE 1.00 END, \
        jsonb_build_object('v', (1.0 / g)::float8), '2020-01-01' FROM generate_series(1, 60) g";

fn cases(file: &str) -> impl Iterator<Item = (&str, &str)> {
    file.split("\n\n").skip(1).filter_map(|case| case.split_once('\n'))
}

fn send(log: &Log, client: &Client, messages: &str) -> Result<()> {
    for line in messages.lines() {
        let refusal = line.strip_prefix('!').and_then(|rest| rest.split_once(' '));
        let error = log.runtime.block_on(client.batch_execute(refusal.map_or(line, |(_, sql)| sql))).err();
        let code = error.as_ref().map(|error| error.code().map_or("lost", |code| code.code()));
        ensure!(code == refusal.map(|(code, _)| code), "{line}: {error:?}");
    }
    Ok(())
}

/// The sorted lines of a server's dump, and of its materialized views.
fn contents(servers: &Servers, at: usize) -> Result<Vec<String>> {
    let (postgres, url) =
        (servers.servers[at].postgres.as_ref().context("PostgreSQL")?, servers.database(at));
    let views = "SELECT query_to_xml(format('TABLE %I.%I', schemaname, matviewname), false, false, '') FROM pg_matviews";
    let text =
        postgres.run("pg_dump", &["-Nsequel", &url])? + &postgres.run("psql", &["-Atc", views, &url])?;
    let mut lines: Vec<String> =
        text.lines().filter(|line| !line.contains("restrict ")).map(String::from).collect();
    lines.sort_unstable();
    Ok(lines)
}

/// Runs the cases at server 0, while the rows of server 1 lie in the opposite order.
fn run(servers: &Servers, file: &str) -> Result<()> {
    let log = Log::open(servers)?;
    for (number, (title, messages)) in cases(file).enumerate() {
        let (client, path) = (log.client(servers, 0)?, format!("SET search_path = t{number}"));
        value(&log, &client, &[&format!("CREATE SCHEMA t{number}; {path}; {TABLES}")])?;
        value(&log, &log.client(servers, 1)?, &["SET sequel.reads = 'sync'", "SELECT 1"])?;
        directly(
            servers,
            1,
            &format!("{path}; CREATE INDEX back ON src (id DESC); CLUSTER src USING back; DROP INDEX back"),
        )?;
        send(&log, &client, messages).context(title.to_owned())?;
    }
    expect_equal(servers)?;
    let (first, second) = (contents(servers, 0)?, contents(servers, 1)?);
    assert_eq!(first.iter().zip(&second).find(|(a, b)| a != b), None);
    assert_eq!(first.len(), second.len());
    Ok(())
}

#[test]
fn results_that_depend_on_order_clocks_or_chance_reach_all_databases() -> Result<()> {
    let file = include_str!("results.txt");
    assert_eq!(cases(file).count(), 61);
    run(&Servers::start(2, Kind::Postgres)?, file)
}

#[test]
fn rows_of_any_shape_reach_all_databases_of_an_ordinary_role() -> Result<()> {
    let mut servers = Servers::start(2, Kind::Postgres)?;
    (0..2).try_for_each(|at| servers.stop(at))?;
    servers.zookeeper += "/second";
    for at in 0..2 {
        let role = "CREATE ROLE app LOGIN; DROP SCHEMA sequel CASCADE; ALTER DATABASE shop OWNER TO app";
        directly(&servers, at, role)?;
        servers.servers[at].address = Some(servers.database(at).replace("postgres@", "app@"));
        let refused = format!("{:#}", servers.restart(at).err().context("it lacks a privilege")?);
        let grant = "GRANT SET ON PARAMETER session_replication_role TO app";
        ensure!(refused.contains(grant), "{refused}");
        directly(&servers, at, grant)?;
        servers.restart(at)?;
    }
    run(&servers, include_str!("shapes.txt"))
}

#[test]
fn rows_of_any_shape_reach_all_databases_of_postgresql_18() -> Result<()> {
    run(&Servers::start_from(2, &binaries_18()?)?, include_str!("shapes.txt"))
}

#[test]
fn rows_of_any_shape_reach_all_files_of_sqlite() -> Result<()> {
    let servers = Servers::start(2, Kind::Sqlite)?;
    let log = Log::open(&servers)?;
    for (title, messages) in cases(include_str!("sqlite.txt")) {
        send(&log, &log.client(&servers, 0)?, messages)
            .and_then(|()| expect_equal(&servers))
            .context(title)?;
    }
    let check = "INSERT INTO words (words) VALUES ('integrity-check'), ('optimize'); INSERT INTO older (older) VALUES ('integrity-check')";
    log.execute(&servers, 1, check)?;
    let next = "INSERT INTO u (p) VALUES (9) RETURNING k";
    assert_eq!(value(&log, &log.client(&servers, 1)?, &[next])?, "6");
    expect_equal(&servers)
}

fn a_server_with_another_row_stops_alone(kind: Kind) -> Result<()> {
    let servers = Servers::start_with(3, kind, &["--compare-every", "0s"])?;
    let log = Log::open(&servers)?;
    log.execute(
        &servers,
        0,
        "CREATE TABLE t (k integer PRIMARY KEY, a int, b int); INSERT INTO t VALUES (7, 0, 0)",
    )?;
    for at in 1..3 {
        assert_eq!(log.rows(&servers, at)?, 1);
        directly(&servers, at, "UPDATE t SET b = 1")?;
    }
    log.execute(&servers, 0, "UPDATE t SET a = 1")?;
    until("both name the row", || {
        Ok(status(&servers)?.matches("(7) is missing, or has other values").count() == 2)
    })?;
    assert_eq!(log.error(&servers, 1, "SELECT 1")?.code().code(), "57P03");
    log.execute(&servers, 0, "INSERT INTO t VALUES (8, 0, 0)")?;
    for at in 1..3 {
        directly(&servers, at, "UPDATE t SET b = 0")?;
        until("it continues", || Ok(log.rows(&servers, at).is_ok_and(|rows| rows == 2)))?;
    }
    expect_equal(&servers)
}

#[test]
fn a_server_with_another_row_stops_alone_with_postgresql() -> Result<()> {
    a_server_with_another_row_stops_alone(Kind::Postgres)
}

#[test]
fn a_server_with_another_row_stops_alone_with_sqlite() -> Result<()> {
    a_server_with_another_row_stops_alone(Kind::Sqlite)
}

/// `filler` is a value of a megabyte.
fn large_changes_are_split_up_to_the_limit(kind: Kind, filler: &str) -> Result<()> {
    let servers = Servers::start(2, kind)?;
    let log = Log::open(&servers)?;
    let insert = |rows: u32| {
        format!(
            "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < {rows}) INSERT INTO t SELECT n, {filler} FROM r"
        )
    };
    log.execute(&servers, 0, "CREATE TABLE t (n int, v text)")?;
    let refused = log.error(&servers, 0, &insert(140))?;
    ensure!(refused.code().code() == "54000" && refused.message().contains("128 MiB"), "{refused}");
    log.execute(&servers, 0, &insert(9))?;
    assert_eq!((log.rows(&servers, 0)?, log.rows(&servers, 1)?), (9, 9));
    expect_equal(&servers)
}

#[test]
fn large_changes_are_split_up_to_the_limit_with_postgresql() -> Result<()> {
    large_changes_are_split_up_to_the_limit(Kind::Postgres, "repeat(repeat('x', 1000), 1000)")
}

#[test]
fn large_changes_are_split_up_to_the_limit_with_sqlite() -> Result<()> {
    large_changes_are_split_up_to_the_limit(Kind::Sqlite, "hex(zeroblob(500000))")
}

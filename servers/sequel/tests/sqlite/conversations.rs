//! Conversations in which a client gets SQLite's result or an error, and never a third thing.

use anyhow::{Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers, WAIT_TIMEOUT};
use tokio::time::timeout;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::operator::{Log, sequeld, text};

/// Two servers, whose clients may pause in their turns.
pub(crate) fn start() -> Result<(Servers, Log)> {
    let servers = Servers::start_with(2, Kind::Sqlite, &["--turn-idle-timeout", "0s"])?;
    let log = Log::open(&servers)?;
    Ok((servers, log))
}

pub(crate) fn ensure_equal(servers: &Servers) -> Result<()> {
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

pub(crate) fn code(error: &tokio_postgres::Error) -> String {
    error.code().map_or_else(|| error.to_string(), |code| code.code().to_owned())
}

/// The first column of a message's rows, or its SQLSTATE.
pub(crate) fn answer(log: &Log, client: &Client, sql: &str) -> Result<Vec<String>, String> {
    let messages = log.runtime.block_on(async { timeout(WAIT_TIMEOUT, client.simple_query(sql)).await });
    let value = |message| match message {
        SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or("null").to_owned()),
        _ => None,
    };
    Ok(messages.expect(sql).map_err(|error| code(&error))?.into_iter().filter_map(value).collect())
}

/// Sends each line as a message, and expects the answer after its `=>`. Lines with `2:` go to the second server.
fn converse(script: &str) -> Result<()> {
    let (servers, log) = start()?;
    let (one, other) = (log.client(&servers, 0)?, log.client(&servers, 1)?);
    for (number, line) in (1..).zip(script.lines()).filter(|(_, line)| !line.is_empty()) {
        let (client, line) = line.strip_prefix("2:").map_or((&one, line), |rest| (&other, rest));
        let (sql, expected) = line.split_once(" => ").unwrap_or((line, ""));
        let found =
            answer(&log, client, sql).map_or_else(|code| format!("error {code}"), |rows| rows.join(","));
        assert_eq!(found, expected, "line {number}: {sql}");
    }
    ensure_equal(&servers)
}

#[test]
fn transactions_are_serializable_and_misplaced_statements_fail() -> Result<()> {
    converse(include_str!("conversations/transactions.txt"))
}

#[test]
fn pragmas_travel_with_the_writes_of_their_session() -> Result<()> {
    converse(include_str!("conversations/pragmas.txt"))
}

#[test]
fn what_would_differ_from_sqlite_is_refused() -> Result<()> {
    converse(include_str!("conversations/refusals.txt"))
}

#[test]
fn settings_take_effect_or_are_refused() -> Result<()> {
    converse(include_str!("conversations/settings.txt"))
}

#[test]
fn startup_options_take_effect_or_are_refused() -> Result<()> {
    let (servers, log) = start()?;
    let show = |options: &str| {
        let shown = log.runtime.block_on(async {
            let mut config: tokio_postgres::Config = servers.url(0).parse()?;
            let (client, connection) = config.options(options).connect(NoTls).await?;
            tokio::spawn(connection);
            client.batch_execute("RESET ALL").await?;
            client.query_one("SHOW app.name", &[]).await
        });
        shown.map_or_else(|error| code(&error), |row| row.get(0))
    };
    assert_eq!(show("--lock_timeout=1s -c app.name=a\\ b"), "a b");
    assert_eq!(show("-c app.name=a -c foreign_keys=off"), "42704");
    assert_eq!(show("-e"), "42601");
    Ok(())
}

#[test]
fn preparing_a_statement_fixes_no_snapshot() -> Result<()> {
    let (servers, log) = start()?;
    let client = log.client(&servers, 0)?;
    log.runtime.block_on(client.batch_execute("CREATE TABLE t (n integer); BEGIN"))?;
    let insert = log.runtime.block_on(client.prepare("INSERT INTO t VALUES ($1)"))?;
    log.execute(&servers, 0, "INSERT INTO t VALUES (1)")?;
    log.runtime.block_on(client.execute(&insert, &[&2_i64]))?;
    log.runtime.block_on(client.batch_execute("COMMIT"))?;
    assert_eq!(log.rows(&servers, 1)?, 2);
    Ok(())
}

#[test]
fn a_prepared_write_does_not_return_a_number_as_text() -> Result<()> {
    let (servers, log) = start()?;
    let client = log.client(&servers, 0)?;
    let insert = |column: &str| {
        let row = log
            .runtime
            .block_on(client.query_one(&format!("INSERT INTO t VALUES (1) RETURNING {column}"), &[]));
        row.map(|row| row.get::<_, i64>(0)).map_err(|error| code(&error))
    };
    for before in ["CREATE TABLE t (a)", "BEGIN"] {
        log.runtime.block_on(client.batch_execute(before))?;
        assert_eq!(insert("CAST(a AS integer)"), Ok(1));
        assert_eq!(insert("a"), Err("42804".to_owned()));
    }
    Ok(())
}

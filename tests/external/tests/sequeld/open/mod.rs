//! Transactions that clients hold open, and `COPY … FROM STDIN`.

mod applications;
mod drivers;
mod faults;
mod hangs;
mod migrations;
mod replaced;
mod rules;

use anyhow::{Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers, WAIT_TIMEOUT};
use tokio::time::timeout;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::operator::{Log, sequeld, text};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sequeld/open");

/// Servers whose databases have the table `t`.
fn start(count: usize, kind: Kind, arguments: &[&str]) -> Result<(Servers, Log)> {
    let servers = Servers::start_with(count, kind, arguments)?;
    let log = Log::open(&servers)?;
    let id = if kind == Kind::Postgres { "serial" } else { "INTEGER" };
    log.execute(&servers, 0, &format!("CREATE TABLE t (id {id} PRIMARY KEY, v text)"))?;
    for at in 0..count {
        log.rows(&servers, at)?;
    }
    Ok((servers, log))
}

fn ensure_equal(servers: &Servers) -> Result<()> {
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

/// The first column of a message's rows, or its SQLSTATE, or `closed`.
async fn answer(client: &Client, sql: &str) -> String {
    match timeout(WAIT_TIMEOUT, client.simple_query(sql)).await {
        Ok(Ok(messages)) => {
            let values = messages.iter().filter_map(|message| match message {
                SimpleQueryMessage::Row(row) => row.get(0),
                _ => None,
            });
            values.collect::<Vec<_>>().join(",")
        }
        Ok(Err(error)) => error.code().map_or("closed", |code| code.code()).to_owned(),
        Err(_) => "no answer".to_owned(),
    }
}

/// Sends each message by itself, and checks its [`answer`].
#[track_caller]
fn converse(log: &Log, client: &Client, messages: &[(&str, &str)]) {
    for (sql, expected) in messages {
        assert_eq!(log.runtime.block_on(answer(client, sql)), *expected, "{sql}");
    }
}

/// A client that holds the turn, and has inserted the value `held`.
fn holder(log: &Log, servers: &Servers, at: usize) -> Result<Client> {
    let client = log.client(servers, at)?;
    converse(log, &client, &[("BEGIN", ""), ("INSERT INTO t (v) VALUES ('held')", "")]);
    Ok(client)
}

/// Checks the values of `t` on all servers.
#[track_caller]
fn ensure_values(log: &Log, servers: &Servers, expected: &str) -> Result<()> {
    for at in 0..servers.servers.len() {
        let read = [("SET sequel.reads = 'sync'", ""), ("SELECT v FROM t ORDER BY id", expected)];
        converse(log, &log.client(servers, at)?, &read);
    }
    ensure_equal(servers)
}

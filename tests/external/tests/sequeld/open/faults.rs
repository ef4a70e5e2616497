//! A client or a server fails within its turn: the other writes resume, and nothing of the transaction remains.

use anyhow::{Context, Result, ensure};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::super::operator::{Log, status, until};
use super::{answer, converse, ensure_values, holder, start};

pub(super) const NO_LIMIT: &[&str] = &["--turn-idle-timeout", "0s"];

/// A write that has to wait for the end of the turn.
pub(super) fn write(log: &Log, servers: &Servers, at: usize) -> Result<()> {
    converse(log, &log.client(servers, at)?, &[("INSERT INTO t (v) VALUES ('next')", "")]);
    Ok(())
}

fn a_server_fails(kind: Kind) -> Result<()> {
    let (mut servers, log) = start(2, kind, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    servers.kill(0)?;
    write(&log, &servers, 1)?;
    converse(&log, &client, &[("COMMIT", "closed")]);
    servers.restart(0)?;
    ensure_values(&log, &servers, "next")?;

    let client = holder(&log, &servers, 0)?;
    servers.pause(0)?;
    write(&log, &servers, 1)?;
    servers.resume(0)?;
    let late = log.runtime.block_on(answer(&client, "COMMIT"));
    ensure!(["40001", "closed"].contains(&late.as_str()), "{late}");
    servers.wait_until_serving(0)?;
    ensure_values(&log, &servers, "next,next")
}

#[test]
fn the_turn_of_a_killed_or_paused_server_is_aborted_with_postgresql() -> Result<()> {
    a_server_fails(Kind::Postgres)
}

#[test]
fn the_turn_of_a_killed_or_paused_server_is_aborted_with_sqlite() -> Result<()> {
    a_server_fails(Kind::Sqlite)
}

#[test]
fn a_statement_that_outlives_its_server_draws_no_numbers_from_the_next_write() -> Result<()> {
    let (mut servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    let endless = "DO $$BEGIN LOOP PERFORM nextval('t_id_seq'), pg_sleep(0.001); END LOOP; END$$";
    let drawing = log.runtime.spawn(async move { answer(&client, endless).await });
    let observer = log.client(&servers, 0)?;
    let has_drawn = "SELECT last_value > 5 FROM t_id_seq";
    until("it draws", || Ok(log.runtime.block_on(answer(&observer, has_drawn)) == "t"))?;
    servers.kill(0)?;
    assert_eq!(log.runtime.block_on(drawing)?, "closed");
    servers.restart(0)?;
    write(&log, &servers, 0)?;
    ensure_values(&log, &servers, "next")
}

#[test]
fn a_turn_survives_the_faults_of_others_but_not_that_of_its_database() -> Result<()> {
    let (mut servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    servers.kill(1)?;
    servers.keeper.kill()?;
    servers.keeper.restart()?;
    servers.spawn(1)?;
    converse(&log, &client, &[("COMMIT", "")]);
    servers.wait_until_serving(1)?;

    let client = holder(&log, &servers, 0)?;
    servers.servers[0].postgres.as_mut().context("PostgreSQL")?.kill();
    write(&log, &servers, 1)?;
    converse(&log, &client, &[("COMMIT", "closed")]);
    servers.servers[0].postgres.as_mut().context("PostgreSQL")?.restart()?;
    servers.wait_until_serving(0)?;
    ensure_values(&log, &servers, "held,next")
}

#[test]
fn a_client_that_pauses_is_named_and_then_disconnected() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, &["--turn-idle-timeout", "1s"])?;
    let client = holder(&log, &servers, 0)?;
    write(&log, &servers, 1)?;
    converse(&log, &client, &[("COMMIT", "closed")]);
    ensure!(servers.log(0).contains("idle for 1s"), "{}", servers.log(0));

    let client = log.client(&servers, 1)?;
    let insert = ("INSERT INTO t (v) VALUES ('slow')", "");
    converse(&log, &client, &[("BEGIN", ""), ("SET LOCAL sequel.turn_idle_timeout = '1min'", ""), insert]);
    let names_it = |line: &str| line.contains("open transaction") && line.ends_with("at server1");
    until("the status names the holder", || Ok(status(&servers)?.lines().any(names_it)))?;
    converse(&log, &client, &[("COMMIT", ""), ("SET sequel.turn_timeout = '3s'", ""), ("BEGIN", ""), insert]);
    converse(&log, &client, &[("SELECT pg_sleep(600)", "25P04")]);

    drop(holder(&log, &servers, 0)?);
    write(&log, &servers, 1)?;
    ensure_values(&log, &servers, "next,slow,next")
}

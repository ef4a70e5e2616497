//! What open transactions see of each other, and what they may not do.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures::SinkExt;
use quorumkv_tests::sequeld::Kind;
use tokio::time::timeout;
use tokio_postgres::NoTls;

use super::{answer, converse, ensure_values, holder, start};

const NO_LIMIT: &[&str] = &["--turn-idle-timeout", "0s"];

/// A write that takes longer than this is taken to wait.
const WAITING: Duration = Duration::from_millis(500);

fn isolation(kind: Kind) -> Result<()> {
    let (servers, log) = start(2, kind, NO_LIMIT)?;
    let (one, other) = (holder(&log, &servers, 0)?, log.client(&servers, 1)?);
    let count = "SELECT count(*) FROM t";
    converse(&log, &log.client(&servers, 0)?, &[(count, "0")]);
    converse(&log, &other, &[("BEGIN", ""), (count, "0")]);
    log.runtime.block_on(async {
        let mut update = Box::pin(answer(&other, "UPDATE t SET v = 'seen' RETURNING id"));
        ensure!(timeout(WAITING, &mut update).await.is_err(), "two transactions write at once");
        assert_eq!(answer(&one, "COMMIT").await, "");
        // Every transaction of SQLite is serializable, and this one has read before that commit.
        assert_eq!(update.await, if kind == Kind::Sqlite { "40001" } else { "1" });
        Ok(())
    })?;
    if kind == Kind::Sqlite {
        converse(&log, &other, &[("ROLLBACK", ""), ("BEGIN", ""), ("UPDATE t SET v = 'seen'", "")]);
    }
    converse(&log, &other, &[("COMMIT", "")]);

    // A snapshot from before another write is too old, and the retry takes its turn at once.
    let (begin, delete) =
        (("BEGIN ISOLATION LEVEL REPEATABLE READ", ""), "DELETE FROM t WHERE id > 1 RETURNING v");
    converse(&log, &other, &[begin, (count, "1")]);
    converse(&log, &one, &[("INSERT INTO t (v) VALUES ('between')", "")]);
    converse(&log, &other, &[(delete, "40001"), ("ROLLBACK", ""), begin, (count, "2")]);
    log.runtime.block_on(async {
        let mut insert = Box::pin(answer(&one, "INSERT INTO t (v) VALUES ('after')"));
        ensure!(timeout(WAITING, &mut insert).await.is_err(), "the retry can lose the same race");
        assert_eq!(
            (answer(&other, delete).await.as_str(), answer(&other, "COMMIT").await.as_str()),
            ("between", "")
        );
        assert_eq!(insert.await, "");
        Ok(())
    })?;

    let (name, insert) = (("SET sequel.request = 'once'", ""), "INSERT INTO t (v) VALUES ('named')");
    converse(&log, &one, &[name, ("BEGIN", ""), (insert, ""), ("COMMIT", "")]);
    converse(&log, &other, &[name, ("BEGIN", ""), (insert, "42710"), ("ROLLBACK", "")]);
    ensure_values(&log, &servers, "seen,after,named")
}

#[test]
fn transactions_write_one_after_the_other_with_postgresql() -> Result<()> {
    isolation(Kind::Postgres)
}

#[test]
fn transactions_write_one_after_the_other_with_sqlite() -> Result<()> {
    isolation(Kind::Sqlite)
}

#[test]
fn the_wait_for_a_turn_ends_with_a_cancellation_a_deadlock_or_its_client() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let (one, other, leaving) =
        (log.client(&servers, 0)?, log.client(&servers, 1)?, log.client(&servers, 1)?);
    let insert = "INSERT INTO t (v) VALUES ('waiting')";
    for lock in ["SELECT v FROM t FOR UPDATE", "LOCK t"] {
        converse(&log, &one, &[("BEGIN", ""), (lock, "")]);
        converse(&log, &other, &[("BEGIN", "")]);
        log.runtime.block_on(async {
            let mut insert = Box::pin(answer(&other, insert));
            ensure!(timeout(WAITING, &mut insert).await.is_err(), "{lock} excludes nobody");
            other.cancel_token().cancel_query(NoTls).await?;
            assert_eq!(insert.await, "57014");
            Ok(())
        })?;
        converse(&log, &other, &[("SELECT 1", "25P02"), ("ROLLBACK", "")]);
        converse(&log, &one, &[("COMMIT", "")]);
    }

    converse(&log, &other, &[("BEGIN", ""), ("SELECT count(*) FROM t", "0")]);
    converse(&log, &one, &[("ALTER TABLE t ADD w int", "")]);
    converse(&log, &other, &[(insert, "40P01"), ("ROLLBACK", "")]);

    let one = holder(&log, &servers, 0)?;
    converse(&log, &leaving, &[("BEGIN", "")]);
    log.runtime.block_on(async { timeout(WAITING, answer(&leaving, insert)).await }).expect_err("it waits");
    drop(leaving);
    converse(&log, &one, &[("COMMIT", "")]);
    ensure_values(&log, &servers, "held")
}

#[test]
fn what_cannot_be_replicated_is_not_committed() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    converse(&log, &client, &[("COMMIT", "")]);
    let (begin, delete) = (("BEGIN", ""), ("DELETE FROM t", ""));
    converse(
        &log,
        &client,
        &[begin, delete, ("DECLARE c CURSOR WITH HOLD FOR SELECT 1", ""), ("COMMIT", "0A000")],
    );
    converse(&log, &client, &[begin, delete, ("PREPARE TRANSACTION 'a'", "0A000"), ("COMMIT", "")]);
    let copied = log.runtime.block_on(async {
        let mut sink = std::pin::pin!(client.copy_in::<_, Bytes>("COPY t (v) FROM STDIN").await?);
        let row = Bytes::from("x".repeat(1 << 20) + "\n");
        for _ in 0..129 {
            sink.send(row.clone()).await?;
        }
        sink.finish().await
    });
    let refused = copied.err().context("129 MiB were copied")?;
    assert_eq!(refused.code().map(|code| code.code()), Some("54000"), "{refused:?}");
    ensure_values(&log, &servers, "held")
}

#[test]
fn a_client_cannot_make_its_sqlite_session_writable() -> Result<()> {
    let (servers, log) = start(1, Kind::Sqlite, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    for command in ["SEQUEL PAUSE", ";SEQUEL RESUME '0' '0' COMMITTED"] {
        converse(&log, &client, &[(command, "42601"), ("ROLLBACK", ""), (command, "42601"), ("BEGIN", "")]);
        let refused = log.runtime.block_on(client.prepare(command)).err().context("it is prepared")?;
        assert_eq!(refused.code().map(|code| code.code()), Some("42601"));
        converse(&log, &client, &[("ROLLBACK", ""), ("BEGIN", "")]);
    }
    ensure_values(&log, &servers, "")
}

#[test]
fn the_counters_of_sqlite_know_only_their_turn() -> Result<()> {
    let (servers, log) = start(1, Kind::Sqlite, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    let last = "INSERT INTO t (v) VALUES (last_insert_rowid()) RETURNING v";
    converse(&log, &client, &[(last, "1"), ("COMMIT", ""), ("BEGIN", ""), (last, "55000"), ("ROLLBACK", "")]);
    let nothing = "INSERT OR IGNORE INTO t VALUES (1, 'ignored')";
    converse(&log, &client, &[("BEGIN", ""), (nothing, ""), (last, "55000"), ("ROLLBACK", "")]);
    ensure_values(&log, &servers, "held,1")
}

#[test]
fn no_write_of_a_session_bypasses_the_log() -> Result<()> {
    let (servers, log) = start(2, Kind::Postgres, NO_LIMIT)?;
    let client = holder(&log, &servers, 0)?;
    log.runtime.block_on(client.execute(";COMMIT AND CHAIN", &[]))?;
    let add =
        "CREATE FUNCTION add(v text) RETURNS int LANGUAGE sql AS 'INSERT INTO t (v) VALUES (v) RETURNING id'";
    converse(&log, &client, &[(add, ""), ("COMMIT", "")]);
    let cursor = "DECLARE c CURSOR WITH HOLD FOR SELECT add('cursor')";
    converse(&log, &client, &[("BEGIN", ""), (cursor, ""), ("SAVEPOINT a", ""), ("COMMIT", "25006")]);

    // The first statements of a connection lock rows.
    let client = log.client(&servers, 0)?;
    let (lock, locked) = ("SELECT v FROM t FOR UPDATE", "SELECT add('locked') FROM t FOR UPDATE");
    converse(
        &log,
        &client,
        &[("BEGIN", ""), (lock, "held"), (locked, "2"), ("COMMIT", ""), ("SELECT lastval()", "2")],
    );
    converse(&log, &client, &[("SELECT add('next')", "3"), ("SELECT lastval()", "55000")]);

    converse(&log, &client, &[("BEGIN ISOLATION LEVEL REPEATABLE READ", "")]);
    let snapshot = log.runtime.block_on(answer(&client, "SELECT pg_export_snapshot()"));
    ensure!(snapshot.contains('-'), "{snapshot}");
    converse(&log, &client, &[("COMMIT", "")]);
    converse(&log, &client, &[("BEGIN", "")]);
    log.runtime.block_on(async {
        let mut sink = std::pin::pin!(client.copy_in::<_, Bytes>("COPY sequel.senders FROM STDIN").await?);
        sink.send(Bytes::from("1\t1\n")).await?;
        sink.finish().await
    })?;
    converse(&log, &client, &[("COMMIT", "42501")]);
    ensure_values(&log, &servers, "held,locked,next")
}

#[test]
fn the_entry_of_a_stopped_server_withholds_neither_turns_nor_locks() -> Result<()> {
    let (mut servers, log) = start(2, Kind::Postgres, &[])?;
    let stopped = br#"{"address": "127.0.0.1:1", "verifies_outcomes": true}"#;
    log.runtime.block_on(log.session.create("/sequel/servers/stopped", stopped))?;
    servers.kill(1)?;
    servers.restart(1)?;
    let (one, other) = (log.client(&servers, 0)?, log.client(&servers, 1)?);
    let (lock, insert) = ("SELECT pg_try_advisory_lock(1)", "INSERT INTO t (v) VALUES ('a')");
    converse(&log, &one, &[(lock, "t")]);
    converse(&log, &other, &[(lock, "f"), ("BEGIN", ""), (insert, ""), ("COMMIT", "")]);
    ensure_values(&log, &servers, "a")
}

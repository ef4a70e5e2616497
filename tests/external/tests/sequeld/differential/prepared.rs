//! Random batches of the extended protocol get the responses of one plain PostgreSQL.
//!
//! They reuse a few names and often fail halfway, so they cover statements that only the log has seen, names that
//! are taken, and messages that an error skips.

use std::fmt::Write;

use anyhow::{Result, ensure};
use bytes::BytesMut;
use fastrand::Rng;
use quorumkv_sequel::wire::empty;
use quorumkv_tests::postgres::Postgres;
use quorumkv_tests::sequeld::{Kind, Servers};

use super::client::{Client, bind_and_execute, parse, statement_message};

const BATCHES: usize = 1_500;

const TABLE: &str = "CREATE TABLE t (n int CHECK (n >= 0))";
const FUNCTION: &str =
    "CREATE FUNCTION add(n int) RETURNS int LANGUAGE sql AS 'INSERT INTO t VALUES (n) RETURNING n'";

/// `#` is a number that identifies the statement. Those that fail do so only when they are executed.
const STATEMENTS: &[&str] = &[
    "SELECT #",
    "SELECT # + count(*) FROM t",
    "INSERT INTO t VALUES (#)",
    "INSERT INTO t VALUES (#) RETURNING n",
    "INSERT INTO t VALUES (-#)",
    "SELECT add(#)",
    "SELECT # / count(*) FROM t WHERE n < 0",
];

/// The number of those that SQLite can execute.
const PORTABLE: usize = 5;

#[test]
fn prepared_statements_are_those_of_one_plain_postgresql() -> Result<()> {
    compare(Kind::Postgres, STATEMENTS)
}

#[test]
fn prepared_statements_on_sqlite_are_those_of_one_plain_postgresql() -> Result<()> {
    compare(Kind::Sqlite, &STATEMENTS[..PORTABLE])
}

fn compare(kind: Kind, statements: &[&str]) -> Result<()> {
    let is_postgres = matches!(kind, Kind::Postgres);
    let servers = Servers::start(1, kind)?;
    let reference = Postgres::start(&["fsync=off"])?;
    reference.create_database("shop")?;
    let mut clients = [Client::connect(servers.port(0))?, Client::connect(reference.port())?];
    let on_both =
        |clients: &mut [Client; 2], sql| clients.iter_mut().try_for_each(|own| own.lines(sql).map(drop));
    on_both(&mut clients, "SET sequel.turn_idle_timeout = 0")?;
    on_both(&mut clients, TABLE)?;
    if is_postgres {
        on_both(&mut clients, FUNCTION)?;
    }
    let (mut rng, mut history) = (Rng::with_seed(1), Vec::new());
    for _ in 0..BATCHES {
        let (messages, text) = batch(&mut rng, statements)?;
        let (responses, expected) = (clients[0].responses(&messages)?, clients[1].responses(&messages)?);
        history.push(format!("{text}=> {}", expected.join(" ")));
        let recent = || history[history.len().saturating_sub(12)..].join("\n");
        ensure!(responses == expected, "{}\nsequeld: {}", recent(), responses.join(" "));
        let next = match (expected.last().map(String::as_str), rng.u8(..20)) {
            (Some("ZE"), _) => "ROLLBACK",
            (Some("ZT"), ..8) => "COMMIT",
            (Some("ZT"), _) => continue,
            (_, 0) => "BEGIN",
            (_, 1) => "DEALLOCATE PREPARE ALL",
            _ if !is_postgres => continue,
            _ => {
                let (ours, theirs) = (names(&mut clients[0])?, names(&mut clients[1])?);
                ensure!(ours.iter().all(|name| theirs.contains(name)), "{}\nleft open: {ours:?}", recent());
                continue;
            }
        };
        on_both(&mut clients, next)?;
        history.push(next.to_owned());
    }
    let total = "SELECT sum(n) FROM t";
    assert_eq!(clients[0].lines(total)?, clients[1].lines(total)?);
    Ok(())
}

/// The client's statements that the database has.
fn names(client: &mut Client) -> Result<Vec<String>> {
    let mut lines = client.lines("SELECT name FROM pg_prepared_statements WHERE name <> 'sequeld'")?;
    lines.pop();
    Ok(lines)
}

/// The messages of a batch, and their description.
fn batch(rng: &mut Rng, statements: &[&str]) -> Result<(BytesMut, String)> {
    let (mut out, mut text) = (BytesMut::new(), String::new());
    for _ in 0..rng.usize(1..=4) {
        let name = ["a", "b", "c"][rng.usize(..3)];
        let mut sql = statements[rng.usize(..statements.len())].replace('#', &rng.u16(1..).to_string());
        let steps: &[u8] = [&b"P"[..], b"PE", b"CPE", b"E", b"E", b"C", b"D", b"H", b"U"][rng.usize(..9)];
        if steps == b"U" && rng.u8(..4) == 0 {
            "DEALLOCATE ALL".clone_into(&mut sql);
        }
        for step in steps {
            match step {
                b'P' => parse(&mut out, name, &sql),
                b'E' => bind_and_execute(&mut out, name, &[]),
                b'H' => empty(&mut out, b'H'),
                b'U' => {
                    parse(&mut out, "", &sql);
                    bind_and_execute(&mut out, "", &[]);
                }
                &tag => statement_message(&mut out, tag, name),
            }
        }
        let shown = if steps.iter().any(|step| b"PU".contains(step)) { &sql[..] } else { "" };
        write!(text, "{} {name} {shown}; ", String::from_utf8_lossy(steps))?;
    }
    empty(&mut out, b'S');
    Ok((out, text))
}

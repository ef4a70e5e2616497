//! Concurrent sessions on two servers lock as they do on one plain PostgreSQL.

use std::collections::BTreeMap;
use std::path::Path;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::postgres::{Postgres, binaries, binaries_18};
use quorumkv_tests::sequeld::{Kind, Servers};

use super::client::{Client, Outcome};

/// How long a statement that has to wait is watched.
const WAITING: Duration = Duration::from_millis(200);

#[test]
fn locks_are_those_of_one_plain_postgresql() -> Result<()> {
    compare(&binaries()?)
}

#[test]
fn locks_are_those_of_one_plain_postgresql_18() -> Result<()> {
    compare(&binaries_18()?)
}

#[test]
fn racing_sessions_lose_no_update_and_run_no_job_twice() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    let ports = [servers.port(0), servers.port(1)];
    let mut client = create_schema(ports)?;
    client.lines("INSERT INTO job SELECT generate_series(4, 20)")?;
    let work = |port| -> Result<()> {
        let mut client = connect(port)?;
        for _ in 0..5 {
            let read = client.lines("SELECT FROM pg_advisory_lock(1); SELECT balance FROM account")?;
            client.lines(&format!("UPDATE account SET balance = {} - 10", read[2]))?;
            client.lines("SELECT pg_advisory_unlock(1)")?;
            client.lines("SELECT withdraw()")?;
            let poll = "BEGIN; SELECT id FROM job WHERE runs = 0 ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
            let id = loop {
                match &client.lines(poll)?[..] {
                    [_, id, _] => break id.clone(),
                    _ => client.lines("ROLLBACK")?,
                };
            };
            client.lines(&format!("UPDATE job SET runs = runs + 1 WHERE id = {id}; COMMIT"))?;
        }
        Ok(())
    };
    for worker in [0, 1, 0, 1].map(|at| thread::spawn(move || work(ports[at]))) {
        worker.join().expect("no panic")?;
    }
    let totals = "SELECT (SELECT balance FROM account), min(runs), max(runs) FROM job";
    assert_eq!(client.lines(totals)?[0], "-300|1|1");
    Ok(())
}

#[test]
fn a_deadlock_has_one_victim_and_a_paused_server_loses_its_locks() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    create_schema([servers.port(0), servers.port(1)])?;
    let (mut one, mut other) = (connect(servers.port(0))?, connect(servers.port(1))?);
    one.lines("BEGIN; SELECT lock_account(1)")?;
    other.lines("BEGIN; SELECT lock_account(2)")?;
    let crossing = send(one, "SELECT lock_account(2); COMMIT");
    let second = other.query("SELECT lock_account(1); COMMIT")?;
    let (mut one, first) = crossing.join().expect("no panic")?;
    assert_eq!(first.code().xor(second.code()), Some("40P01"));

    one.lines("SELECT pg_advisory_lock(1)")?;
    servers.pause(0)?;
    let late = send(one, "UPDATE account SET balance = 0");
    other.lines("SELECT pg_advisory_lock(1)")?;
    servers.resume(0)?;
    ensure!(!late.join().expect("no panic").is_ok_and(|(_, outcome)| outcome.error.is_none()));
    assert_eq!(other.lines("SELECT withdraw()")?[0], "100");
    Ok(())
}

#[test]
fn a_worker_keeps_its_job_while_it_pauses_until_a_write_waits() -> Result<()> {
    let servers = Servers::start(2, Kind::Postgres)?;
    create_schema([servers.port(0), servers.port(1)])?;
    let (mut worker, mut other) = (connect(servers.port(0))?, connect(servers.port(1))?);
    let poll = "SELECT id FROM job WHERE id = 1 FOR UPDATE SKIP LOCKED";
    worker.lines(&format!("BEGIN; {poll}"))?;
    worker.lines("SET LOCAL sequel.turn_idle_timeout = 100")?;
    let polling = send(connect(servers.port(1))?, poll);
    thread::sleep(5 * WAITING);
    ensure!(!polling.is_finished(), "a poll ends no worker's turn");
    worker.lines("DELETE FROM job")?;
    assert_eq!(other.lines("UPDATE job SET runs = 1")?, ["UPDATE 3"]);
    assert_eq!(polling.join().expect("no panic")?.1.lines, ["1", "SELECT 1"]);
    let error = worker.query("COMMIT").expect_err("it is disconnected").to_string();
    ensure!(error.contains("idle"), "{error}");
    Ok(())
}

#[test]
fn a_synced_read_that_gives_up_behind_a_turn_returns_no_rows() -> Result<()> {
    let servers = Servers::start(1, Kind::Postgres)?;
    let mut reader = create_schema([servers.port(0); 2])?;
    let mut holder = connect(servers.port(0))?;
    holder.lines("BEGIN; SELECT id FROM job FOR UPDATE")?;
    for (setting, code) in [("lock_timeout = 50", "55P03"), ("statement_timeout = '1s'", "57014")] {
        reader.lines(&format!("SET lock_timeout = 0; SET {setting}"))?;
        let outcome = reader.query("TABLE job")?;
        assert_eq!((outcome.code(), outcome.lines.len()), (Some(code), 0), "{setting}");
    }
    holder.lines("DELETE FROM job; COMMIT")?;
    reader.lines("SET statement_timeout = 0")?;
    assert_eq!(reader.lines("TABLE job")?, ["SELECT 0"]);
    Ok(())
}

fn compare(binaries: &Path) -> Result<()> {
    let servers = Servers::start_from(2, binaries)?;
    let reference = Postgres::start_from(binaries.to_owned(), &["fsync=off"])?;
    reference.create_database("shop")?;
    let mut ours = Sessions::new([servers.port(0), servers.port(1)])?;
    let mut plain = Sessions::new([reference.port(); 2])?;
    for line in include_str!("locks.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (step, code) = line.split_once(" => ").map_or((line, None), |(step, code)| (step, Some(code)));
        let outcome = ours.step(step).context(line)?;
        if code.is_some() {
            ensure!(outcome.code() == code, "{line}: {outcome:?}");
            plain.step(&format!("{}: ROLLBACK", &step[..1]))?;
        } else {
            let expected = plain.step(step).context(line)?;
            ensure!(outcome.agrees_with(&expected), "{line}\nPostgreSQL: {expected:?}\nsequeld: {outcome:?}");
        }
    }
    Ok(())
}

/// The sessions of `locks.txt`, by name.
struct Sessions {
    ports: [u16; 2],
    idle: BTreeMap<String, Client>,
    busy: BTreeMap<String, JoinHandle<Result<(Client, Outcome)>>>,
}

impl Sessions {
    fn new(ports: [u16; 2]) -> Result<Self> {
        create_schema(ports)?;
        Ok(Self { ports, idle: BTreeMap::new(), busy: BTreeMap::new() })
    }

    fn step(&mut self, line: &str) -> Result<Outcome> {
        let (head, sql) = line.split_once(": ").unwrap_or((line, ""));
        let (name, verb) = head.split_once(' ').unwrap_or((head, ""));
        let client = self.idle.remove(name);
        if !sql.is_empty() {
            let client = client.map_or_else(|| connect(self.ports[usize::from(name == "b")]), Ok)?;
            self.busy.insert(name.to_owned(), send(client, sql));
        }
        if verb == "waits" {
            thread::sleep(WAITING);
            ensure!(!self.busy[name].is_finished(), "it does not wait");
        } else if verb != "leaves" {
            let (client, outcome) =
                self.busy.remove(name).context("a statement")?.join().expect("no panic")?;
            self.idle.insert(name.to_owned(), client);
            return Ok(outcome);
        }
        Ok(Outcome::default())
    }
}

fn connect(port: u16) -> Result<Client> {
    let mut client = Client::connect(port)?;
    client.lines("SET sequel.turn_idle_timeout = 0")?;
    Ok(client)
}

/// Returns a client whose reads see all writes.
fn create_schema(ports: [u16; 2]) -> Result<Client> {
    connect(ports[0])?.lines(include_str!("locks.sql"))?;
    let mut client = connect(ports[1])?;
    client.lines("SET sequel.reads = 'sync'")?;
    client.lines("TABLE job")?;
    Ok(client)
}

fn send(mut client: Client, sql: &str) -> JoinHandle<Result<(Client, Outcome)>> {
    let sql = sql.to_owned();
    thread::spawn(move || client.query(&sql).map(|outcome| (client, outcome)))
}

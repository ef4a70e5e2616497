//! Concurrent sessions at two servers get the results, notices and notifications of one plain PostgreSQL.
//!
//! A line of a script is `SESSION: MESSAGE » MESSAGE …`, and indented lines continue it. Sessions whose names end
//! with 1 are at server 1, and the others at server 0. A message is a query, or one of these:
//!
//! | Message | Meaning |
//! |---|---|
//! | `SQL ← VALUE ← …` | a statement with parameters, or a `COPY` with lines of data |
//! | `SQL ⇥ SQL …` | a pipeline with a `Flush` after each statement |
//! | `?MESSAGE` | it fails in PostgreSQL; all others have to succeed there |
//! | `!CODE MESSAGE` | sequeld refuses it with this SQLSTATE, and PostgreSQL gets a `ROLLBACK` instead |

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use quorumkv_tests::postgres::{Postgres, binaries, binaries_18};
use quorumkv_tests::sequeld::Servers;

use super::super::fidelity::expect_equal;
use super::client::{Client, Outcome};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sequeld/differential/sessions");

#[test]
fn sessions_are_those_of_one_plain_postgresql() -> Result<()> {
    run_scripts(&binaries()?)
}

#[test]
fn sessions_are_those_of_one_plain_postgresql_18() -> Result<()> {
    run_scripts(&binaries_18()?)
}

fn run_scripts(binaries: &Path) -> Result<()> {
    let servers = Servers::start_from(2, binaries)?;
    let reference = Postgres::start_from(binaries.to_owned(), &["fsync=off"])?;
    reference.create_database("shop")?;
    let mut barriers = Vec::new();
    for at in 0..2 {
        barriers.push(Client::connect(servers.port(at))?);
        barriers[at].lines("SET sequel.reads = 'sync'")?;
    }
    let ports = [servers.port(0), servers.port(1), reference.port()];
    let mut run = Run { ports, barriers, sessions: BTreeMap::new(), differences: Vec::new() };
    for name in ["statements", "settings", "clock", "notifications"] {
        run.sessions.clear();
        let script = fs::read_to_string(format!("{FOLDER}/{name}.txt"))?.replace("\n    ", " ");
        for line in script.lines().filter(|line| !line.is_empty() && !line.starts_with("--")) {
            run.line(line).with_context(|| format!("{line}\nafter {}", run.differences.join("\n")))?;
        }
    }
    run.write_at_once()?;
    ensure!(run.differences.is_empty(), "{}", run.differences.join("\n"));
    expect_equal(&servers)
}

struct Run {
    /// Those of the two servers, and that of the reference.
    ports: [u16; 3],
    barriers: Vec<Client>,
    /// Each with its twin at the reference.
    sessions: BTreeMap<String, [Client; 2]>,
    differences: Vec<String>,
}

impl Run {
    fn line(&mut self, line: &str) -> Result<()> {
        let (name, messages) = line.split_once(": ").context("a session")?;
        // A barrier would wait for a turn, so scripts say where one belongs.
        if name == "all" {
            return self.compare_heard(messages);
        }
        if !self.sessions.contains_key(name) {
            let port = self.ports[usize::from(name.ends_with('1'))];
            let mut clients = [Client::connect(port)?, Client::connect(self.ports[2])?];
            clients.iter_mut().for_each(|client| client.keeps_failed = true);
            self.sessions.insert(name.to_owned(), clients);
        }
        let [client, reference] = self.sessions.get_mut(name).context("a session")?;
        for message in messages.split('»').map(str::trim) {
            let (outcome, expected) = match message.strip_prefix('!').and_then(|rest| rest.split_once(' ')) {
                Some((code, message)) => {
                    reference.lines("ROLLBACK")?;
                    let error = Some((code.to_owned(), "is expected instead".to_owned()));
                    (send(client, message)?, Outcome { error, ..Outcome::default() })
                }
                None => (send(client, message)?, send(reference, message)?),
            };
            if !outcome.agrees_with(&expected) || expected.error.is_some() != message.starts_with(['?', '!'])
            {
                self.differences.push(format!(
                    "{line}\n  at {message}\n  PostgreSQL: {expected:?}\n  sequeld: {outcome:?}"
                ));
            }
        }
        Ok(())
    }

    /// The line `all: TITLE` lets both servers catch up, and compares what each session has heard.
    fn compare_heard(&mut self, title: &str) -> Result<()> {
        self.barriers.iter_mut().try_for_each(|barrier| barrier.lines("SELECT").map(drop))?;
        for (name, clients) in &mut self.sessions {
            // PostgreSQL signals listeners before it acknowledges a commit, so a query collects everything.
            clients.iter_mut().try_for_each(|client| client.query("SELECT").map(drop))?;
            let [heard, expected] = clients.each_mut().map(|client| std::mem::take(&mut client.heard));
            if heard != expected {
                self.differences.push(format!("{title}: {name} has heard {heard:?} instead of {expected:?}"));
            }
        }
        Ok(())
    }

    /// Writes that could share a batch fire a trigger with identical notifications.
    fn write_at_once(&mut self) -> Result<()> {
        let write = |port| {
            let mut client = Client::connect(port)?;
            (0..5).try_for_each(|_| client.lines("INSERT INTO job VALUES (0)").map(drop))
        };
        let [first, second, reference] = self.ports;
        thread::scope(|scope| {
            let ports = [first, second, reference, reference].repeat(4);
            let writers = Vec::from_iter(ports.into_iter().map(|port| scope.spawn(move || write(port))));
            writers.into_iter().try_for_each(|writer| writer.join().expect("no writer panics"))
        })?;
        self.compare_heard("concurrent writes")
    }
}

fn send(client: &mut Client, message: &str) -> Result<Outcome> {
    let mut parts = message.trim_start_matches('?').split('←').map(str::trim);
    let sql = parts.next().unwrap_or_default();
    let values: Vec<String> = parts.map(ToOwned::to_owned).collect();
    match values[..] {
        [] if sql.contains('⇥') => client.pipeline(sql.split('⇥')),
        [] => client.query(sql),
        _ if sql.starts_with("COPY") => client.copy(sql, &(values.join("\n") + "\n")),
        _ => client.execute(sql, sql, &values),
    }
}

//! Generated DDL and writes have the same outcomes on every server as on one plain PostgreSQL.
//!
//! Server 0 always runs. Server 1 is offline in every other round, and replays it in large transactions.
//! Server 2 restarts, crashes, gets different statistics and row order, and is replaced by a copy.
//!
//! `SEED=n` runs one sequence, and `SEEDS=n` that many.

mod client;
mod generator;
mod locks;
mod prepared;
mod sessions;
mod shutdown;

use std::collections::BTreeMap;
use std::env;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use quorumkv_tests::cluster::sequeld_binary;
use quorumkv_tests::postgres::{Postgres, binaries, binaries_18};
use quorumkv_tests::sequeld::Servers;

use self::client::{Client, Outcome};
use self::generator::{Generator, Message};
use super::operator::text;

const ROUNDS: usize = 6;
const MESSAGES_PER_ROUND: usize = 60;

#[test]
fn outcomes_are_those_of_one_plain_postgresql() -> Result<()> {
    run_seeds(&binaries()?, 1)
}

#[test]
fn outcomes_are_those_of_one_plain_postgresql_18() -> Result<()> {
    run_seeds(&binaries_18()?, 2)
}

fn run_seeds(binaries: &Path, default_seed: u64) -> Result<()> {
    let variable = |name, default: u64| env::var(name).map_or(Ok(default), |value| value.parse());
    let first = variable("SEED", default_seed)?;
    (first..first + variable("SEEDS", 1)?).try_for_each(|seed| {
        let run = || Run::start(binaries, seed)?.rounds();
        run().with_context(|| format!("SEED={seed} with {}", binaries.display()))
    })
}

struct Run<'a> {
    binaries: &'a Path,
    generator: Generator,
    /// For each server that runs, a session with it and the same with the reference.
    sessions: BTreeMap<usize, (Client, Client)>,
    /// For each server that runs, a session whose reads wait for all acknowledged writes.
    barriers: BTreeMap<usize, Client>,
    servers: Servers,
    reference: Postgres,
    failures: usize,
}

impl<'a> Run<'a> {
    fn start(binaries: &'a Path, seed: u64) -> Result<Self> {
        let servers = Servers::start_from(3, binaries)?;
        // This is how a new session plans.
        let settings = ["fsync=off", "plan_cache_mode=force_custom_plan"];
        let reference = Postgres::start_from(binaries.to_owned(), &settings)?;
        reference.create_database("shop")?;
        for port in [servers.port(0), reference.port()] {
            Client::connect(port)?.lines(include_str!("schema.sql"))?;
        }
        let generator = Generator(Rng::with_seed(seed));
        let (sessions, barriers) = (BTreeMap::new(), BTreeMap::new());
        let mut run = Self { binaries, generator, sessions, barriers, servers, reference, failures: 0 };
        (0..3).try_for_each(|at| run.connect(at))?;
        Ok(run)
    }

    fn rounds(&mut self) -> Result<()> {
        for round in 0..ROUNDS {
            let is_away = round % 2 == 1;
            if is_away {
                self.stop(1)?;
            }
            for number in 0..MESSAGES_PER_ROUND {
                if number == MESSAGES_PER_ROUND / 2 {
                    self.disturb(round, 2)?;
                }
                let message = self.generator.message();
                let at = self.generator.0.choice(self.sessions.keys().copied()).context("a server")?;
                self.send(at, &message).with_context(|| format!("at server {at}: {message:?}"))?;
            }
            if is_away {
                self.restart(1)?;
            }
            self.compare_contents().with_context(|| format!("after round {round}"))?;
        }
        let total = ROUNDS * MESSAGES_PER_ROUND;
        ensure!((total / 10..total * 2 / 3).contains(&self.failures), "{} of {total} fail", self.failures);
        Ok(())
    }

    fn connect(&mut self, at: usize) -> Result<()> {
        let mut barrier = Client::connect(self.servers.port(at))?;
        barrier.lines("SET sequel.reads = 'sync'; SELECT")?;
        barrier.lines("SELECT")?;
        self.barriers.insert(at, barrier);
        self.sessions.insert(at, self.new_sessions(at)?);
        Ok(())
    }

    fn new_sessions(&self, at: usize) -> Result<(Client, Client)> {
        Ok((Client::connect(self.servers.port(at))?, Client::connect(self.reference.port())?))
    }

    fn catch_up(&mut self, at: usize) -> Result<()> {
        self.barriers.get_mut(&at).context("the server runs")?.lines("SELECT").map(drop)
    }

    fn send(&mut self, at: usize, message: &Message) -> Result<()> {
        self.catch_up(at)?;
        let mut new =
            matches!(message, Message::InNewSession(_)).then(|| self.new_sessions(at)).transpose()?;
        let (client, reference) = new.as_mut().or(self.sessions.get_mut(&at)).context("a session")?;
        // PostgreSQL keeps the plans of a trigger after a column's type has changed.
        reference.lines("DISCARD PLANS")?;
        client.lines("DISCARD PLANS")?;
        let send = |client: &mut Client| match message {
            Message::Query(sql) | Message::InNewSession(sql) => client.query(sql),
            Message::Prepared { name, sql, values } => client.execute(name, sql, values),
        };
        let (expected, outcome): (Outcome, Outcome) = (send(reference)?, send(client)?);
        println!("server {at}: {message:?}: {}", expected.code().unwrap_or("ok"));
        ensure!(outcome.agrees_with(&expected), "PostgreSQL: {expected:?}\nsequeld: {outcome:?}");
        self.failures += usize::from(expected.error.is_some());
        Ok(())
    }

    fn stop(&mut self, at: usize) -> Result<()> {
        println!("server {at} stops");
        self.sessions.remove(&at);
        self.barriers.remove(&at);
        self.servers.stop(at)
    }

    fn restart(&mut self, at: usize) -> Result<()> {
        println!("server {at} starts");
        self.servers.restart(at)?;
        self.connect(at)
    }

    fn postgres(&mut self, at: usize) -> Result<&mut Postgres> {
        self.servers.servers[at].postgres.as_mut().context("a PostgreSQL server")
    }

    fn disturb(&mut self, round: usize, at: usize) -> Result<()> {
        self.stop(at)?;
        match round % 3 {
            0 => {
                let mut client = Client::connect(self.postgres(at)?.port())?;
                client.lines("CLUSTER parent USING parent_pkey; ANALYZE parent, child, event")?;
            }
            1 => self.replace_by_copy(at)?,
            _ => {
                self.postgres(at)?.kill();
                self.postgres(at)?.restart()?;
            }
        }
        self.restart(at)
    }

    fn replace_by_copy(&mut self, at: usize) -> Result<()> {
        self.catch_up(0)?;
        let postgres = self.postgres(at)?;
        let statements = ["-c", "DROP DATABASE shop (FORCE)", "-c", "CREATE DATABASE shop"];
        postgres.run("psql", &[&["-q", "-d", &postgres.url("postgres")], &statements[..]].concat())?;
        let mut copy = Command::new(sequeld_binary()?);
        copy.args(["copy", "--from", &self.servers.url(0), "--database", &self.servers.database(at)]);
        copy.args(["--zookeeper", &self.servers.zookeeper, "--name", &format!("server{at}")]);
        let copied = copy.env("PATH", self.binaries).output()?;
        ensure!(copied.status.success(), "{}", text(&copied));
        Ok(())
    }

    fn compare_contents(&mut self) -> Result<()> {
        let contents = |port| Client::connect(port)?.lines(include_str!("contents.sql"));
        // A server restores its sequences with its next write.
        self.send(0, &Message::Query("INSERT INTO stamp DEFAULT VALUES".to_owned()))?;
        let mut expected = contents(self.reference.port())?;
        for at in 0..3 {
            self.catch_up(at)?;
            let found = contents(self.postgres(at)?.port())?;
            if at == 0 {
                let is_stamp = |line: &String| line.starts_with("stamp ");
                expected.retain(|line| !is_stamp(line));
                expected.extend(found.iter().filter(|line| is_stamp(line)).cloned());
            }
            let mut surplus = BTreeMap::<&str, i32>::new();
            for (line, count) in
                found.iter().map(|line| (line, 1)).chain(expected.iter().map(|line| (line, -1)))
            {
                *surplus.entry(line).or_default() += count;
            }
            surplus.retain(|_, count| *count != 0);
            ensure!(surplus.is_empty(), "server {at} has more (1) or fewer (-1) of: {surplus:#?}");
        }
        Ok(())
    }
}

//! Clients write to random servers while servers, databases and the keeper are killed. In the end, every
//! database has each acknowledged write exactly once and no rejected write, and all databases are equal.
//!
//! `SEQUEL_CHAOS_SECONDS=3600` runs each test for an hour.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fastrand::Rng;
use quorumkv_tests::sequeld::{Kind, Servers};
use quorumkv_tests::zookeeper::ZooKeeper;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use super::operator::{sequeld, text};

const CLIENTS: u32 = 8;

/// A run with no more acknowledged writes than this shows too little.
const TOO_FEW_WRITES: usize = 100;

/// How much longer the faults continue until there are enough. On a busy machine, restarts take most of the time.
const MAX_EXTENSION: Duration = Duration::from_secs(300);

/// How long a client waits for an answer. The server answers after 30 s at the latest.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(40);

const TABLE: [(Kind, &str); 2] = [
    (
        Kind::Postgres,
        "CREATE TABLE events (id bigserial, client int, number int CHECK (number > 0), at timestamptz DEFAULT now(), chance float8 DEFAULT random())",
    ),
    (
        Kind::Sqlite,
        "CREATE TABLE events (id INTEGER PRIMARY KEY AUTOINCREMENT, client INTEGER, number INTEGER CHECK (number > 0), at TEXT DEFAULT CURRENT_TIMESTAMP, \
         chance INTEGER DEFAULT (random()))",
    ),
];

/// A client's knowledge of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    Done,
    Refused,
    Unknown,
}

type Fates = BTreeMap<(u32, u32), Fate>;

async fn connect(port: u16) -> Option<Client> {
    let address = format!("host=127.0.0.1 port={port} user=postgres dbname=shop");
    let connected = timeout(CLIENT_TIMEOUT, tokio_postgres::connect(&address, NoTls)).await.ok()?;
    let (client, connection) = connected.ok()?;
    tokio::spawn(connection);
    Some(client)
}

/// Executes a write by itself, or in a transaction that is held open and has rolled back the same write.
async fn execute(client: &Client, sql: &str, is_open: bool) -> Result<(), tokio_postgres::Error> {
    let open = ["BEGIN", "SAVEPOINT a", sql, "ROLLBACK TO a", sql, "COMMIT"];
    for message in if is_open { &open } else { std::slice::from_ref(&sql) } {
        client.batch_execute(message).await?;
    }
    Ok(())
}

/// Writes one row after the other, each through some server.
async fn write(name: u32, ports: Vec<u16>, ended: Arc<AtomicBool>, done: Arc<AtomicUsize>) -> Fates {
    let mut rng = Rng::with_seed(name.into());
    let (mut fates, mut number, mut client) = (Fates::new(), 0, None);
    while !ended.load(Ordering::Relaxed) {
        if client.is_none() || rng.u32(0..50) == 0 {
            client = connect(ports[rng.usize(0..ports.len())]).await;
        }
        let Some(connected) = &client else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        number += 1;
        // Some fail everywhere, after they have used up a number of the sequence.
        let fails = rng.u32(0..20) == 0;
        let sign = if fails { "-" } else { "" };
        // A few have an error that needs a ballot.
        let table = if rng.u32(0..500) == 0 { "missing" } else { "events" };
        let sql = format!("INSERT INTO {table} (client, number) VALUES ({name}, {sign}{number})");
        let is_open = rng.u32(0..10) == 0;
        let fate = match timeout(CLIENT_TIMEOUT, execute(connected, &sql, is_open)).await {
            Ok(Ok(())) => Fate::Done,
            Ok(Err(error)) => match error.code().map(|code| code.code()) {
                Some("57P03" | "40001" | "23514" | "42P01") => Fate::Refused,
                _ => Fate::Unknown,
            },
            Err(_) => Fate::Unknown,
        };
        if fate == Fate::Unknown || fate == Fate::Refused && is_open {
            client = None;
        }
        done.fetch_add(usize::from(fate == Fate::Done), Ordering::Relaxed);
        fates.insert((name, number), fate);
    }
    fates
}

/// All rows, in the order of their ids, when the server has executed everything.
async fn rows(port: u16) -> Result<Vec<Vec<String>>> {
    let client = connect(port).await.context("no connection")?;
    client.batch_execute("SET sequel.reads = 'sync'").await?;
    let rows = client
        .simple_query("SELECT id, client, number, at, chance FROM events ORDER BY id, client, number")
        .await?;
    let row = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|at| row.get(at).unwrap_or("null").to_owned()).collect())
        }
        _ => None,
    };
    Ok(rows.iter().filter_map(row).collect())
}

/// Kills something, and starts it again after a while.
fn fault(servers: &mut Servers, zookeeper: Option<&ZooKeeper>, rng: &mut Rng) -> Result<()> {
    let at = rng.usize(0..servers.servers.len());
    let pause = Duration::from_millis(rng.u64(0..800));
    match (rng.u32(0..5), zookeeper, &mut servers.servers[at].postgres) {
        (0, Some(zookeeper), _) => {
            zookeeper.kill_all()?;
            thread::sleep(pause);
            zookeeper.start_all()
        }
        (0, None, _) => {
            servers.keeper.kill()?;
            thread::sleep(pause);
            servers.keeper.restart()
        }
        (1 | 2, _, Some(postgres)) => {
            postgres.kill();
            thread::sleep(pause);
            postgres.restart()
        }
        _ => {
            servers.kill(at)?;
            thread::sleep(pause);
            servers.spawn(at)
        }
    }
}

/// Without a `zookeeper`, a keeper stores the log. The servers compare their databases throughout, and must
/// never find a difference.
fn chaos(kind: Kind, zookeeper: Option<&ZooKeeper>) -> Result<()> {
    let arguments = ["--compare-every", "1s"];
    let mut servers = match zookeeper {
        Some(zookeeper) => Servers::start_at(3, kind, &arguments, zookeeper.connect_string())?,
        None => Servers::start_with(3, kind, &arguments)?,
    };
    let ports: Vec<u16> = (0..3).map(|at| servers.port(at)).collect();
    let runtime = tokio::runtime::Runtime::new()?;
    let (_, table) = TABLE.iter().find(|(known, _)| *known == kind).context("a table")?;
    runtime.block_on(async {
        connect(ports[0])
            .await
            .context("no connection")?
            .batch_execute(table)
            .await
            .map_err(anyhow::Error::from)
    })?;
    let (ended, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let mut clients = JoinSet::new();
    for name in 0..CLIENTS {
        clients.spawn_on(write(name, ports.clone(), Arc::clone(&ended), Arc::clone(&done)), runtime.handle());
    }
    let mut rng = Rng::new();
    println!("seed {}", rng.get_seed());
    let begun = Instant::now();
    let mut faults = 0;
    let extension =
        || if done.load(Ordering::Relaxed) > TOO_FEW_WRITES { Duration::ZERO } else { MAX_EXTENSION };
    while begun.elapsed() < duration() + extension() {
        thread::sleep(Duration::from_millis(rng.u64(100..1_500)));
        for at in 0..3 {
            servers.check_running(at)?;
            // The table has no key, which `sequeld check` reports with the word "different".
            let reports_difference = |line: &str| line.contains(" differ") && !line.contains("sequeld check");
            ensure!(!servers.log(at).lines().any(reports_difference), "server {at} has found a difference");
        }
        fault(&mut servers, zookeeper, &mut rng)?;
        faults += 1;
    }
    for at in 0..3 {
        servers.wait_until_serving(at)?;
    }
    thread::sleep(Duration::from_secs(1));
    ended.store(true, Ordering::Relaxed);
    let fates: Fates = runtime.block_on(async { clients.join_all().await.into_iter().flatten().collect() });
    let found = ports.iter().map(|port| runtime.block_on(rows(*port))).collect::<Result<Vec<_>>>()?;
    let count = |fate| fates.values().filter(|known| **known == fate).count();
    println!(
        "{faults} faults; {} writes done, {} refused, {} unknown; {} rows",
        count(Fate::Done),
        count(Fate::Refused),
        count(Fate::Unknown),
        found[0].len()
    );
    check(&fates, &found)?;
    let compared = sequeld(&["compare", "--zookeeper", &servers.zookeeper])?;
    ensure!(compared.status.success(), "{}", text(&compared));
    Ok(())
}

/// Compares the rows of all servers with each other, and with what clients know.
fn check(fates: &Fates, found: &[Vec<Vec<String>>]) -> Result<()> {
    for (at, rows) in found.iter().enumerate() {
        let differs = rows.iter().zip(&found[0]).find(|(one, other)| one != other);
        ensure!(
            rows.len() == found[0].len() && differs.is_none(),
            "server {at} differs from server 0: {differs:?}"
        );
    }
    let mut times = BTreeMap::new();
    for row in &found[0] {
        *times.entry((row[1].parse::<u32>()?, row[2].parse::<u32>()?)).or_insert(0) += 1;
    }
    for (write, fate) in fates {
        let times = times.get(write).copied().unwrap_or(0);
        let right = match fate {
            Fate::Done => times == 1,
            Fate::Refused => times == 0,
            Fate::Unknown => times <= 1,
        };
        ensure!(right, "write {write:?} is {fate:?}, and stands {times} times");
    }
    let done = fates.values().filter(|fate| **fate == Fate::Done).count();
    ensure!(done > TOO_FEW_WRITES, "hardly anything was written");
    Ok(())
}

fn duration() -> Duration {
    let asked = std::env::var("SEQUEL_CHAOS_SECONDS").ok().and_then(|text| text.parse().ok());
    Duration::from_secs(asked.unwrap_or(60))
}

#[test]
fn postgresql_servers_stay_equal_whatever_is_killed() -> Result<()> {
    chaos(Kind::Postgres, None)
}

/// The log is stored in Apache ZooKeeper, or in whatever `KV_TEST_ZOOKEEPER` selects.
#[test]
fn sqlite_files_stay_equal_whatever_is_killed() -> Result<()> {
    chaos(Kind::Sqlite, Some(&ZooKeeper::start(1)?))
}

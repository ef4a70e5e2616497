//! Clients of all servers of an ensemble write and read while its leaders are killed. The history of that is
//! linearizable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorumkv_checker::{Action, Operation, Outcome, check, html};
use quorumkv_tests::keeperd::Keeperd;
use quorumkv_tests::keeperd::leaders::Killer;
use tokio::task::JoinSet;
use zookeeper_client::{Acls, Client, CreateMode, Error};

/// Clients for each server.
const CLIENTS: u32 = 3;
/// Fewer than clients, to cause contention.
const ZNODES: usize = 5;
/// The run lasts this long, and longer on a busy machine, until enough leaders were killed and requests answered.
const RUN_TIME: Duration = Duration::from_secs(12);
const MAX_RUN_TIME: Duration = Duration::from_secs(120);
const MIN_KILLS: u32 = 10;
const MIN_ANSWERS: usize = 1000;

#[tokio::test(flavor = "multi_thread")]
async fn writes_and_synced_reads_are_linearizable_while_leaders_die() -> Result<()> {
    let servers = Keeperd::start_ensemble(3, &["--tick-time=200ms"])?;
    let addresses: Vec<String> = servers.iter().map(Keeperd::address).collect();
    let client = Client::connect(&addresses[0]).await?;
    for znode in 0..ZNODES {
        client.create(&path(znode), b"", &CreateMode::Persistent.with_acls(Acls::anyone_all())).await?;
    }
    let (begun, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let mut killer = Killer::start(servers, None, u32::MAX);
    let all = addresses.join(",");
    let answers = Arc::new(AtomicUsize::new(0));
    let mut workers = JoinSet::new();
    for number in 0..CLIENTS * 3 {
        let (all, stop, answers) = (all.clone(), Arc::clone(&stop), Arc::clone(&answers));
        workers.spawn(async move { work(number, &all, begun, &stop, &answers).await });
    }
    let needs_more = || killer.killed() < MIN_KILLS || answers.load(Ordering::Relaxed) <= MIN_ANSWERS;
    while begun.elapsed() < RUN_TIME || (needs_more() && begun.elapsed() < MAX_RUN_TIME) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut history = Vec::new();
    while let Some(worked) = workers.join_next().await {
        history.extend(worked??);
    }
    let (killed, _servers) = tokio::task::spawn_blocking(move || killer.stop()).await??;
    ensure!(killed >= MIN_KILLS, "only {killed} leaders were killed");
    let answered = history.iter().filter(|operation| operation.returned.is_some()).count();
    ensure!(answered > MIN_ANSWERS, "only {answered} answers");
    if let Err(violation) = check(&history) {
        let page = std::env::temp_dir().join("keeperd-history.html");
        std::fs::write(&page, html(&violation, &history))?;
        anyhow::bail!("{violation}; see {}", page.display());
    }
    Ok(())
}

fn path(znode: usize) -> String {
    format!("/register-{znode}")
}

/// Writes and reads for some time; a client that has lost its session begins another.
async fn work(
    number: u32,
    servers: &str,
    begun: Instant,
    stop: &AtomicBool,
    answers: &AtomicUsize,
) -> Result<Vec<Operation>> {
    let now = || u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let mut random = fastrand::Rng::with_seed(u64::from(number));
    let (mut history, mut client) = (Vec::new(), None::<Client>);
    while !stop.load(Ordering::Relaxed) {
        let connected = match client.take() {
            Some(client) => client,
            None => {
                match Client::connector().with_session_timeout(Duration::from_secs(4)).connect(servers).await
                {
                    Ok(client) => client,
                    // All servers may be looking for a leader.
                    Err(_) => continue,
                }
            }
        };
        let key = path(random.usize(..ZNODES));
        let called = now();
        let (action, outcome) = if random.bool() {
            let value = format!("{number}-{}", history.len());
            let set = connected.set_data(&key, value.as_bytes(), None).await;
            (Action::Put { value }, set.map(|stat| Outcome::Applied { version: version(stat.mzxid) }))
        } else {
            let read = async {
                connected.sync(&key).await?;
                connected.get_data(&key).await
            };
            (Action::Get, read.await.map(|(value, stat)| found(&value, version(stat.mzxid))))
        };
        let returned = outcome.is_ok().then(now);
        let outcome = match outcome {
            Ok(outcome) => outcome,
            Err(_) if action == Action::Get => Outcome::Failed,
            Err(error @ (Error::NoNode | Error::BadVersion | Error::NoAuth)) => return Err(error.into()),
            // The connection was lost, or the session with it.
            Err(_) => Outcome::Unknown,
        };
        if returned.is_some() {
            answers.fetch_add(1, Ordering::Relaxed);
            client = Some(connected);
        }
        history.push(Operation { client: number, key, called, returned, action, outcome });
    }
    Ok(history)
}

fn version(zxid: i64) -> u64 {
    u64::try_from(zxid).unwrap_or_default()
}

/// The first values are empty, and nobody has written them in this history.
fn found(value: &[u8], version: u64) -> Outcome {
    match String::from_utf8_lossy(value) {
        value if value.is_empty() => Outcome::Absent,
        value => Outcome::Found { value: value.into_owned(), version },
    }
}

//! A run: bursts of faults, a quiet period after each, and a final check.

mod scheduler;
mod transactional;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use futures::future::try_join_all;
use quorumkv_client::Client;
use quorumkv_tests::cluster::wait_until;
use tokio::task::spawn_blocking;

use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::faults::Kind;
use crate::load::Load;
use crate::recorder::{Recorder, rate};
use crate::report::Report;
use crate::testbed::{Coordination, Testbed};
use crate::verdict;
use scheduler::Scheduler;

/// Spare nodes that can become members.
const SPARES: usize = 2;

/// How long the cluster may take to form, and to store the cold keys, on a busy machine.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(120);

/// The timeout of one request of [`serves`], after which it is retried.
const ANSWER: Duration = Duration::from_secs(5);

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// How many nodes form the cluster.
    pub nodes: usize,
    /// Where they hold their election.
    pub coordination: Coordination,
    /// The clients.
    pub load: Load,
    /// The kvd of an earlier release, with which the nodes begin.
    pub earlier: Option<PathBuf>,
    /// The kinds of faults.
    pub kinds: Vec<Kind>,
    /// The seed of the fault schedule and of the clients' choices.
    pub seed: u64,
    /// Stops after this many faults, and after the kinds that were only skipped until then.
    pub faults: Option<u64>,
    /// Stops after this time.
    pub duration: Option<Duration>,
    /// Whether the cluster keeps history, with a retention so small that it is compacted all the time.
    pub keeps_history: bool,
    /// The file for the history, as JSON lines.
    pub history: Option<PathBuf>,
    /// The directory for copies of the nodes' logs.
    pub logs: Option<PathBuf>,
    /// The file for the HTML timeline of a violation.
    pub page: PathBuf,
}

/// Executes a run, and checks its results.
///
/// # Errors
/// The test bed fails. The problems of the cluster are in the report.
pub async fn run(options: &Options) -> Result<Report> {
    let (size, coordination) = (options.nodes, options.coordination);
    eprintln!("seed {}: {size} nodes and {SPARES} spares, coordinated by {coordination:?}", options.seed);
    eprintln!("building kvd and kvctl if they have changed; this may take minutes");
    let (load, earlier) = (options.load, options.earlier.clone());
    let testbed =
        spawn_blocking(move || Testbed::new(size, size + SPARES, coordination, load, earlier.as_deref()))
            .await??;
    let cluster = Cluster::new(testbed, size)?;
    let keeper = tokio::spawn(Arc::clone(&cluster).keep_running());
    let result = run_with(options, &cluster).await;
    if keeper.is_finished() {
        // The supervisor only exits with an error, which is more informative than its consequences.
        keeper.await??;
    } else {
        keeper.abort();
    }
    if let Some(directory) = &options.logs {
        cluster.testbed().copy_logs(directory)?;
    } else if !result.as_ref().is_ok_and(Report::is_good) {
        eprintln!("the nodes' logs are kept in {}", cluster.testbed().keep_logs().display());
    }
    let report = result?;
    // Teardown takes a while: containers, namespaces, mounts.
    spawn_blocking(move || drop(cluster)).await?;
    Ok(report)
}

async fn run_with(options: &Options, cluster: &Arc<Cluster>) -> Result<Report> {
    serves(cluster, FORMATION_TIMEOUT).await.context("the cluster did not form")?;
    let recorder = Arc::new(Recorder::new(options.history.as_deref())?);
    transactional::set_history(cluster, options).await?;
    let clients = Clients::start(cluster, &recorder, options.seed)?;
    let filled = async || match clients.unwritten() {
        0 => Ok(()),
        unwritten => Err(format!("{unwritten} are missing")),
    };
    wait_until(FORMATION_TIMEOUT, "the cold keys are written", filled).await?;
    let workloads = transactional::start(cluster, options)?;
    let mut storm = Scheduler::new(options, cluster, &recorder);
    let (begun, first_fault) = (Instant::now(), recorder.now());
    let interrupted = storm.inject_faults(options).await?;
    let under_faults = first_fault..recorder.now();
    let finishing = workloads.into_iter().map(|(port, workload)| async move {
        anyhow::Ok((port, transactional::finish(port, workload, &options.page).await?))
    });
    let (keys, coverages) = tokio::try_join!(clients.stop(), try_join_all(finishing))?;
    let mut problems = std::mem::take(&mut storm.problems);
    problems.extend(verdict::read_everything(cluster, &recorder, &keys).await?);
    let state = verdict::common_state(cluster).await;
    let state = state.map_err(|error| problems.push(format!("the nodes' states differ: {error:#}"))).ok();
    problems.extend(cluster.testbed().etcd().problems());
    problems.extend(verdict::panics(cluster));
    problems.extend(verdict::damaged_states(cluster));
    let losses = verdict::losses(cluster);
    problems.extend(losses.problems);
    problems.extend(cluster.problems());
    let operations = recorder.take()?;
    let took = begun.elapsed();
    eprintln!("checking {} operations", operations.len());
    let page = options.page.clone();
    let (operations, checked) = spawn_blocking(move || {
        let checked = verdict::check(&operations, &page);
        (operations, checked)
    })
    .await?;
    let mut report = Report::new(options.seed, options.nodes, took, interrupted);
    report.count_faults(&options.kinds, &storm.log.all(), &storm.skipped);
    report.problems = problems;
    report.count_operations(&operations, checked?);
    report.keeps_history = options.keeps_history;
    report.state = state;
    report.rate = rate(&operations, &under_faults);
    for (port, coverage) in coverages {
        match coverage {
            Ok(coverage) => drop(report.transactional.insert(port.name(), coverage)),
            Err(problem) => report.problems.push(format!("on the {} port: {problem}", port.name())),
        }
    }
    report.recoveries(&storm.recoveries);
    for repair in &storm.repairs {
        *report.zookeeper_repairs.entry(repair.name().to_owned()).or_default() += 1;
    }
    report.ends = cluster.ends();
    report.losses = losses.reasons;
    Ok(report)
}

/// Waits until every member serves: it reports that it is ready, and completes a write and a read.
///
/// # Errors
/// One of them does not, within this time.
pub async fn serves(cluster: &Cluster, within: Duration) -> Result<()> {
    // Checking in sequence is fast enough: a node that is already serving responds immediately.
    let deadline = Instant::now() + within;
    for number in cluster.members() {
        serves_at(cluster, number, deadline.saturating_duration_since(Instant::now())).await?;
    }
    Ok(())
}

/// The same for one node.
async fn serves_at(cluster: &Cluster, number: usize, within: Duration) -> Result<()> {
    let client =
        Client::builder([cluster.node(number).endpoint()]).name("chaos-calm").timeout(ANSWER).connect()?;
    // No other client writes this key.
    let key = format!("calm-{number}");
    let works = async || -> Result<()> {
        let status = cluster.status(number).await?;
        if !status.ready {
            bail!("it is not ready: {}", status.remarks);
        }
        client.put(key.clone(), key.clone()).await.context("a write")?;
        let found = client.get(key.clone()).await.context("a read")?.value;
        if found.is_none_or(|found| found.value != key) {
            bail!("a read did not return the preceding write");
        }
        Ok(())
    };
    let probe = async || works().await.map_err(|error| format!("{error:#}"));
    wait_until(within, &format!("n{number} serves"), probe).await?;
    client.close().await;
    Ok(())
}

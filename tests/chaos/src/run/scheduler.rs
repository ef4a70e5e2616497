//! Injects faults in bursts, and checks in a quiet period after each that the cluster recovers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::{Options, serves};
use crate::cluster::Cluster;
use crate::diagnosis;
use crate::faults::{Context, FaultOutcome, Kind, Log, Plan, Record, Schedule};
use crate::recorder::Recorder;
use crate::report::Skipped;
use crate::testbed::{Coordination, Repair, SERVERS};

/// The maximum number of concurrent faults.
const MAX_CONCURRENT_FAULTS: usize = 5;

/// The number of faults between two quiet periods.
const BURST: std::ops::Range<u64> = 8..24;

/// The timeout for faults that must run to completion: a replacement must finish, and a wiped node must be a
/// voter again.
const FAULT_END_TIMEOUT: Duration = Duration::from_secs(180);

/// How long a kind of fault may keep being skipped while no other fault is active.
const MISSING_KIND_TIMEOUT: Duration = Duration::from_secs(90);

/// How long ZooKeepers may take to rejoin their ensemble before it is repaired.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for every node to serve once all faults have ended.
const SERVING: Duration = Duration::from_secs(60);

/// The active faults, and the results of finished ones.
pub(super) struct Scheduler {
    cluster: Arc<Cluster>,
    recorder: Arc<Recorder>,
    pub(super) log: Arc<Log>,
    context: Context,
    schedule: Schedule,
    rng: fastrand::Rng,
    calm: watch::Sender<bool>,
    ongoing: JoinSet<(Kind, Result<FaultOutcome>)>,
    pub(super) skipped: Skipped,
    /// Kinds that have only been skipped so far, and get another turn.
    owed: BTreeSet<Kind>,
    pub(super) recoveries: Vec<Duration>,
    pub(super) repairs: Vec<Repair>,
    pub(super) problems: Vec<String>,
}

impl Scheduler {
    pub(super) fn new(options: &Options, cluster: &Arc<Cluster>, recorder: &Arc<Recorder>) -> Self {
        let (calm, is_calm) = watch::channel(false);
        let log = Arc::new(Log::default());
        let mut schedule = Schedule::new(options.seed, &options.kinds);
        let first = schedule.next().expect("the schedule is infinite");
        Self {
            cluster: Arc::clone(cluster),
            recorder: Arc::clone(recorder),
            context: Context::new(cluster, recorder, &log, is_calm, first),
            log,
            // Restart the schedule.
            schedule: Schedule::new(options.seed, &options.kinds),
            rng: fastrand::Rng::with_seed(options.seed),
            calm,
            ongoing: JoinSet::new(),
            skipped: Skipped::new(),
            owed: BTreeSet::new(),
            recoveries: Vec::new(),
            repairs: Vec::new(),
            problems: Vec::new(),
        }
    }

    /// Injects faults until the limit is reached; returns whether it was interrupted (Ctrl-C, SIGTERM).
    pub(super) async fn inject_faults(&mut self, options: &Options) -> Result<bool> {
        let begun = Instant::now();
        let mut interrupted = interrupted()?;
        loop {
            let burst = self.rng.u64(BURST);
            for _ in 0..burst {
                let enough = options.faults.is_some_and(|faults| self.log.count() >= faults)
                    || options.duration.is_some_and(|duration| begun.elapsed() >= duration);
                if enough {
                    self.quiet().await?;
                    return self.inject_missing_kinds(&interrupted).await;
                }
                let plan = self.plan(options);
                tokio::select! {
                    next = self.next_fault(plan) => next?,
                    _ = interrupted.wait_for(|is_set| *is_set) => {
                        self.quiet().await?;
                        return Ok(true);
                    }
                }
            }
            self.quiet().await?;
            if self.has_problems() {
                return Ok(false);
            }
        }
    }

    /// Injects each kind that has only been skipped, one at a time; returns whether it was interrupted.
    ///
    /// Membership changes and damage need every voter to be caught up, which is rare while faults overlap.
    async fn inject_missing_kinds(&mut self, interrupted: &watch::Receiver<bool>) -> Result<bool> {
        let skipped: BTreeSet<Kind> = self.skipped.keys().map(|&(kind, _)| kind).collect();
        for kind in skipped {
            let deadline = Instant::now() + MISSING_KIND_TIMEOUT;
            while !self.log.has(kind) && !self.has_problems() {
                if *interrupted.borrow() {
                    return Ok(true);
                }
                if Instant::now() < deadline {
                    self.inject_alone(kind).await?;
                } else {
                    self.problems.push(format!(
                        "{} was skipped for {MISSING_KIND_TIMEOUT:?} although no fault is active",
                        kind.name()
                    ));
                }
            }
        }
        Ok(false)
    }

    /// A burst of one fault, and its quiet period.
    async fn inject_alone(&mut self, kind: Kind) -> Result<()> {
        let plan = Plan { kind, ..self.schedule.next().expect("the schedule is infinite") };
        self.next_fault(plan).await?;
        // The quiet period would cut the fault short. It still waits for one that must run to completion.
        if let Ok(ended) = timeout(plan.length, self.one_over()).await {
            ended?;
        }
        self.quiet().await
    }

    fn has_problems(&self) -> bool {
        !self.problems.is_empty() || !self.cluster.problems().is_empty()
    }

    /// The next fault: the scheduled kind, or a skipped one once every kind has had a turn.
    fn plan(&mut self, options: &Options) -> Plan {
        let plan = self.schedule.next().expect("the schedule is infinite");
        let is_second = plan.number > options.kinds.len() as u64;
        // Most of those would be skipped again during a restore, and keep other faults from hitting it.
        let owed = if is_second && !self.context.is_restructuring() { self.owed.pop_first() } else { None };
        Plan { kind: owed.unwrap_or(plan.kind), ..plan }
    }

    async fn next_fault(&mut self, plan: Plan) -> Result<()> {
        sleep(plan.gap).await;
        while self.ongoing.len() >= MAX_CONCURRENT_FAULTS {
            self.one_over().await?;
        }
        let context = self.context.with_plan(plan);
        self.ongoing.spawn(async move { (plan.kind, plan.kind.inject(&context).await) });
        Ok(())
    }

    async fn one_over(&mut self) -> Result<()> {
        let Some(ended) = self.ongoing.join_next().await else { return Ok(()) };
        let (kind, done) = ended?;
        match done.with_context(|| format!("{} failed", kind.name()))? {
            FaultOutcome::Over => {}
            FaultOutcome::Skipped(why) => {
                *self.skipped.entry((kind, why)).or_default() += 1;
                if !self.log.has(kind) {
                    self.owed.insert(kind);
                }
            }
        }
        Ok(())
    }

    /// Ends all faults, and checks that the cluster recovers.
    async fn quiet(&mut self) -> Result<()> {
        self.calm.send_replace(true);
        let ending = async {
            while !self.ongoing.is_empty() {
                self.one_over().await?;
            }
            anyhow::Ok(())
        };
        match timeout(FAULT_END_TIMEOUT, ending).await {
            Ok(ended) => ended?,
            Err(_) => {
                let left = self.unfinished();
                self.report_stuck(format!(
                    "after {FAULT_END_TIMEOUT:?} without further faults, {left} has not finished"
                ))
                .await;
                self.ongoing.shutdown().await;
                return Ok(());
            }
        }
        let down = self.heal().await?;
        if !down.is_empty() {
            self.repair_ensemble(down).await?;
        }
        self.check_serving().await;
        self.calm.send_replace(false);
        Ok(())
    }

    async fn repair_ensemble(&mut self, down: Vec<usize>) -> Result<()> {
        // A quorum is enough for the nodes, and the repair would free one that is stuck on a connection.
        if down.len() == 1 {
            self.check_serving().await;
        }
        let cluster = Arc::clone(&self.cluster);
        let repair = spawn_blocking(move || cluster.testbed().ensemble().repair(&down, REJOIN_TIMEOUT));
        self.repairs.push(repair.await??);
        Ok(())
    }

    async fn check_serving(&mut self) {
        let begun = Instant::now();
        let recovery = serves(&self.cluster, SERVING);
        match recovery.await {
            Ok(()) => {
                let took = begun.elapsed();
                let (faults, operations) = (self.log.count(), self.recorder.count());
                eprintln!(
                    "quiet period: {faults} faults, {operations} operations; all served {took:.1?} after the last fault"
                );
                self.recoveries.push(took);
            }
            Err(error) => {
                self.report_stuck(format!("the cluster does not serve without faults: {error:#}")).await;
            }
        }
    }

    async fn report_stuck(&mut self, problem: String) {
        self.problems.push(format!("{problem}\n{}", diagnosis::describe(&self.cluster).await));
    }

    /// Describes the faults that are still active.
    fn unfinished(&self) -> String {
        let open = self.log.all().into_iter().filter(Record::is_active);
        open.map(|record| format!("{} ({})", record.kind, record.what)).collect::<Vec<_>>().join(", ")
    }

    /// Returns the ZooKeepers that have not rejoined their ensemble.
    async fn heal(&self) -> Result<Vec<usize>> {
        let cluster = Arc::clone(&self.cluster);
        spawn_blocking(move || {
            if !cluster.testbed().network().is_whole() {
                bail!("a fault left the network partitioned");
            }
            cluster.testbed().nodes().iter().for_each(|node| node.disk().heal());
            Ok(match cluster.testbed().coordination() {
                Coordination::ZooKeeper => cluster.testbed().ensemble().wait_serving(SERVERS, REJOIN_TIMEOUT),
                Coordination::Peers => Vec::new(),
            })
        })
        .await?
    }
}

/// Waits for an interrupt, which stops the run gracefully. A second one exits immediately, and the next run
/// cleans up.
fn interrupted() -> Result<watch::Receiver<bool>> {
    let (sender, receiver) = watch::channel(false);
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            if sender.send_replace(true) {
                std::process::exit(1);
            }
        }
    });
    Ok(receiver)
}

//! Whole nodes under simulation (docs/testing/nodes.md).
//!
//! A seed chooses a `cluster` and some `episodes` of `faults`. The programs run in a [`quorumkv_kernel::Kernel`], and so
//! do the `clients`. `liveness` judges what their probes see, and the transactional checker their answers.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

mod clients;
mod cluster;
mod episodes;
mod faults;
mod liveness;
mod options;
mod probes;
mod run;
mod stored;
mod takeovers;

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Parser;
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use clients::Client;
use episodes::Episode;
use options::Options;
use run::Run;

/// Runs real kvd programs on simulated hosts, one cluster for each seed. Exits with status 10 if a run fails.
#[derive(Parser)]
#[command(
    after_help = "Example:\n  nodes --seeds 100    # names the seeds that fail\n  nodes 17             # shows what happens in one"
)]
struct Arguments {
    /// Run this seed, and print the logs of its nodes
    seed: Option<u64>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Number of seeds
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Number of parallel runs [default: the number of cores]
    #[arg(long)]
    jobs: Option<NonZero<usize>>,
    /// Give each run one episode of this kind, in place of random ones
    #[arg(long)]
    only: Option<Episode>,
    /// Stop at the first run that fails
    #[arg(long)]
    fail_fast: bool,
    /// The kvd to run [default: that of this build]
    #[arg(long)]
    kvd: Option<PathBuf>,
    /// Enable this deliberate bug in all nodes
    #[arg(long, conflicts_with = "kvd")]
    bug: Option<String>,
    #[command(subcommand)]
    client: Option<Client>,
}

/// What the runs have done.
#[derive(Default)]
struct Summary {
    runs: u64,
    failures: u64,
    simulated: Duration,
    /// For each kind of episode, the longest pause of writes in each.
    pauses: BTreeMap<Episode, Vec<Duration>>,
}

/// The program.
///
/// # Errors
/// The programs to test cannot be built.
pub fn main() -> Result<ExitCode> {
    quorumkv_kernel::launch_if_asked()?;
    let Arguments { seed, first, seeds, jobs, only, fail_fast, kvd, bug, client } = Arguments::parse();
    if let Some(client) = client {
        return client.run().map(|()| ExitCode::SUCCESS);
    }
    let options = Options::new(kvd, bug, seed.is_some())?;
    let seeds = Mutex::new(seed.map_or(first..first + seeds, |seed| seed..seed + 1));
    let (summary, began, allowed) =
        (Mutex::new(Summary::default()), Instant::now(), sched_getaffinity(None)?);
    let cores = Vec::from_iter((0..CpuSet::MAX_CPU).filter(|&core| allowed.is_set(core)));
    let work = |core: usize| {
        // A run switches between two threads at every system call, which is several times as fast on one core.
        let mut set = CpuSet::new();
        set.set(core);
        sched_setaffinity(None, &set).expect("the core is allowed");
        while let Some(seed) = { seeds.lock().expect("no panic").next() } {
            let run = run::run(seed, only, &options);
            let mut summary = summary.lock().expect("no panic");
            summary.add(seed, run);
            if fail_fast && summary.failures > 0 {
                return;
            }
        }
    };
    thread::scope(|scope| {
        // Programs that run side by side begin at different cores.
        let turns = cores.iter().cycle().skip(std::process::id() as usize % cores.len());
        for &core in turns.take(jobs.map_or(cores.len(), NonZero::get)) {
            scope.spawn(move || work(core));
        }
    });
    let mut summary = summary.into_inner()?;
    summary.print(began.elapsed());
    Ok(if summary.failures == 0 { ExitCode::SUCCESS } else { ExitCode::from(10) })
}

impl Summary {
    fn add(&mut self, seed: u64, run: Run) {
        let Run { description, simulated, fingerprint: (calls, digest), pauses, outcome } = run;
        let verdict =
            outcome.as_ref().map_or_else(|failure| format!("FAILED: {failure:#}"), |()| "ok".to_owned());
        println!(
            "seed {seed}: {description}; {simulated:.1?}, {calls} calls, trace {digest:016x}: {verdict}"
        );
        self.runs += 1;
        self.failures += u64::from(outcome.is_err());
        self.simulated += simulated;
        for (episode, pause) in pauses {
            self.pauses.entry(episode).or_default().push(pause);
        }
    }

    fn print(&mut self, took: Duration) {
        for (episode, pauses) in &mut self.pauses {
            pauses.sort_unstable();
            let (count, median, longest) = (pauses.len(), pauses[pauses.len() / 2], pauses[pauses.len() - 1]);
            println!(
                "{count:5} × {episode:?}: the longest time without a write is {median:.1?} at the median, and {longest:.1?} at most"
            );
        }
        println!(
            "{} of {} runs have failed; {:.0?} simulated in {took:.0?}",
            self.failures, self.runs, self.simulated
        );
    }
}

//! Many seeds, on all cores.

use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use quorumkv_simulator::{Failure, Reduction, Summary, Trace};

use crate::ensembles::Kind;

/// Interval between progress reports.
const PROGRESS: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct Many {
    /// The first seed.
    #[arg(long, default_value_t = 0, conflicts_with = "seed")]
    first: u64,
    /// Number of seeds.
    #[arg(long, default_value_t = 4000, value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "seed")]
    seeds: u64,
    /// Simulated time to run instead, in years of 365 days.
    #[arg(long, value_parser = years, conflicts_with_all = ["seeds", "seed"])]
    years: Option<f64>,
    /// Run only seeds with this initial cluster size: 1 to 5, or 7.
    #[arg(long, value_parser = nodes, conflicts_with = "seed")]
    nodes: Option<u64>,
    /// Number of parallel runs [default: the number of cores].
    #[arg(long, conflicts_with = "seed")]
    jobs: Option<NonZeroUsize>,
    /// Print a hash of the traces. A change that preserves behaviour preserves the hash.
    #[arg(long, conflicts_with_all = ["seed", "years"])]
    hash: bool,
}

#[derive(Default)]
struct Progress {
    next: AtomicU64,
    /// Number of runs started.
    begun: AtomicU64,
    failed: AtomicBool,
    total: Mutex<Total>,
}

#[derive(Default)]
struct Total {
    seeds: u64,
    summary: Summary,
    /// Total CPU time of the runs.
    busy: Duration,
    failures: Vec<Failure>,
    hash: u64,
}

impl Many {
    pub(crate) fn run_kind(&self, kind: Kind) -> Result<ExitCode> {
        Ok(kind.run(self.first..self.first.saturating_add(self.seeds), self.jobs()?))
    }

    fn jobs(&self) -> Result<usize> {
        Ok(self.jobs.unwrap_or(std::thread::available_parallelism()?).get())
    }

    pub(crate) fn run(&self) -> Result<ExitCode> {
        let jobs = self.jobs()?;
        let progress = Progress { next: AtomicU64::new(self.first), ..Progress::default() };
        std::thread::scope(|scope| {
            for _ in 0..jobs {
                scope.spawn(|| self.work(&progress));
            }
            scope.spawn(|| self.report(&progress));
        });
        let total = progress.total.into_inner().expect("no run panics");
        if self.hash {
            println!("trace hash of {} seeds: {:016x}", total.seeds, total.hash);
        } else {
            println!("{}", total.summary);
            println!("{}", total.speed());
        }
        let Some(failure) = total.failures.iter().min_by_key(|failure| failure.seed) else {
            println!("no failure");
            return Ok(ExitCode::SUCCESS);
        };
        println!("\n{failure}\n");
        smaller(failure.seed);
        println!("To see all that happens in the smaller run: just sim {}", failure.seed);
        println!("{}", failure.reminder("kvd"));
        Ok(ExitCode::from(10))
    }

    fn work(&self, progress: &Progress) {
        while !progress.failed.load(Ordering::Relaxed) && !self.is_done(&progress.lock()) {
            let seed = progress.next.fetch_add(1, Ordering::Relaxed);
            if self.nodes.is_some_and(|nodes| nodes != quorumkv_simulator::nodes(seed)) {
                continue;
            }
            if self.years.is_none() && progress.begun.fetch_add(1, Ordering::Relaxed) >= self.seeds {
                return;
            }
            let began = cpu_time();
            let ended = if self.hash {
                quorumkv_simulator::trace_hash(seed).map(|hash| (Summary::default(), hash))
            } else {
                quorumkv_simulator::run(seed, &Reduction::default(), Trace::Off).map(|summary| (summary, 0))
            };
            let mut total = progress.lock();
            total.busy += cpu_time().saturating_sub(began);
            total.seeds += 1;
            match ended {
                Ok((summary, hash)) => {
                    total.summary.add(&summary);
                    // Seeds finish in any order.
                    total.hash = total.hash.wrapping_add(hash.rotate_left((seed % 64) as u32));
                }
                Err(failure) => {
                    total.failures.push(failure);
                    progress.failed.store(true, Ordering::Relaxed);
                }
            }
        }
    }

    fn is_done(&self, total: &Total) -> bool {
        match self.years {
            Some(years) => total.summary.years() >= years,
            None => total.seeds >= self.seeds,
        }
    }

    fn report(&self, progress: &Progress) {
        let mut told = Instant::now();
        loop {
            std::thread::sleep(Duration::from_millis(50));
            let total = progress.lock();
            if progress.failed.load(Ordering::Relaxed) || self.is_done(&total) {
                return;
            }
            if told.elapsed() >= PROGRESS {
                told = Instant::now();
                eprintln!("{}", total.speed());
            }
        }
    }
}

/// Parses a finite, positive number of years.
fn years(text: &str) -> Result<f64, String> {
    let years = text.parse().ok().filter(|years: &f64| years.is_finite() && *years > 0.0);
    years.ok_or_else(|| "a number of years is above zero".to_owned())
}

/// Parses a supported cluster size.
fn nodes(text: &str) -> Result<u64, String> {
    let sizes = [1, 2, 3, 4, 5, 7];
    let nodes = text.parse().ok().filter(|nodes| sizes.contains(nodes));
    nodes.ok_or_else(|| "there are clusters of 1 to 5 nodes, and of 7".to_owned())
}

/// CPU time of this thread.
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

impl Progress {
    fn lock(&self) -> std::sync::MutexGuard<'_, Total> {
        self.total.lock().expect("no run panics")
    }
}

impl Total {
    fn speed(&self) -> String {
        let simulated = Duration::from_micros(self.summary.micros);
        let ratio = simulated.as_secs_f64() / self.busy.as_secs_f64().max(1e-9);
        format!(
            "{} seeds, {:.0} s simulated ({:.4} years) in {:.1} core-seconds: {ratio:.0} x",
            self.seeds,
            simulated.as_secs_f64(),
            self.summary.years(),
            self.busy.as_secs_f64(),
        )
    }
}

/// Shrinks a failing run and reports the result.
pub(crate) fn smaller(seed: u64) -> Reduction {
    let shrunk = quorumkv_simulator::shrink(seed);
    eprintln!(
        "shrunk in {} runs: {} faults are left of {}, and it ends after {:.3} s",
        shrunk.runs,
        shrunk.faults.1,
        shrunk.faults.0,
        Duration::from_micros(shrunk.failure.at).as_secs_f64(),
    );
    shrunk.reduction
}

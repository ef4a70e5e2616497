//! `sim`: runs simulated clusters.

use std::io::Write;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Parser};
use quorumkv_simulator::{Reduction, Trace};

use crate::ensembles::Kind;

mod ensembles;
mod many;
mod mutants;
mod witnesses;

/// Most of the time goes into small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates quorumkv clusters under faults, one per seed. Exits with status 10 on a failure.
#[derive(Parser)]
#[command(
    version,
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  sim                  the seeds from 0 to 3999\n  sim --years 0.1      as many as that takes\n  sim 4447             one seed, with all that happens\n  sim --keepers        ensembles of keeperd, with clients\n  sim --brokers 7      a cluster of brokerd, with all that happens"
)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    single: SingleRun,
    #[command(flatten)]
    many: many::Many,
    /// Simulate ensembles of keeperd and their clients instead.
    #[arg(long, conflicts_with_all = ["years", "nodes", "hash", "whole"])]
    keepers: bool,
    /// Simulate clusters of brokerd, with producers and consumers.
    #[arg(long, conflicts_with_all = ["years", "nodes", "hash", "whole", "keepers"])]
    brokers: bool,
    /// Simulate replicated databases (sequeld) instead.
    #[arg(long, conflicts_with_all = ["years", "nodes", "hash", "whole", "keepers", "brokers"])]
    databases: bool,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Enable each deliberate bug in turn and check that it is detected.
    Mutants(mutants::Mutants),
}

#[derive(Args)]
struct SingleRun {
    /// Run this seed and print its trace. A failing run is first shrunk to fewer faults, clients and steps.
    seed: Option<u64>,
    /// Do not shrink a failing run.
    #[arg(long, requires = "seed")]
    whole: bool,
}

fn main() -> Result<ExitCode> {
    let cli = Cli::parse();
    // Allows tracing a run with a deliberate bug enabled.
    quorumkv_mutants::switch_from_environment().map_err(anyhow::Error::msg)?;
    if let Some(Command::Mutants(mutants)) = cli.command {
        return mutants.run();
    }
    let kinds =
        [(cli.keepers, Kind::Keepers), (cli.brokers, Kind::Brokers), (cli.databases, Kind::Databases)];
    if let Some((_, kind)) = kinds.into_iter().find(|(is_wanted, _)| *is_wanted) {
        return match cli.single.seed {
            Some(seed) => Ok(kind.print(seed)),
            None => cli.many.run_kind(kind),
        };
    }
    match cli.single.seed {
        Some(seed) => Ok(cli.single.print(seed)),
        None => cli.many.run(),
    }
}

impl SingleRun {
    fn print(&self, seed: u64) -> ExitCode {
        let whole = Reduction::default();
        let fails = !self.whole && quorumkv_simulator::run(seed, &whole, Trace::Off).is_err();
        let reduction = if fails { many::smaller(seed) } else { whole };
        let (end, code) = match quorumkv_simulator::run(seed, &reduction, Trace::Print) {
            Ok(summary) => (format!("{summary}\nno failure"), ExitCode::SUCCESS),
            Err(failure) => (failure.to_string(), ExitCode::from(10)),
        };
        // The reader may have closed the pipe.
        let _ = writeln!(std::io::stdout(), "{end}");
        code
    }
}

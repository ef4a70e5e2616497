//! Runs the keeper, broker and database simulations: many seeds on all cores, or one seed with a trace.

use std::fmt::Display;
use std::ops::Range;
use std::process::ExitCode;

use quorumkv_simulator::{Failure, brokers, databases, keepers};

/// The system that is simulated.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Keepers,
    Brokers,
    Databases,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Keepers => "keepers",
            Self::Brokers => "brokers",
            Self::Databases => "databases",
        }
    }

    /// Runs one seed and prints its trace.
    pub(crate) fn print(self, seed: u64) -> ExitCode {
        let ended = match self {
            Self::Keepers => text(keepers::run(seed, true)),
            Self::Brokers => text(brokers::run(seed, true)),
            Self::Databases => text(databases::run(seed, true)),
        };
        match ended {
            Ok(summary) => {
                println!("{summary}\nno failure");
                ExitCode::SUCCESS
            }
            Err(failure) => {
                println!("{failure}");
                ExitCode::from(10)
            }
        }
    }

    /// Runs these seeds, stopping at the first failure.
    pub(crate) fn run(self, seeds: Range<u64>, jobs: usize) -> ExitCode {
        let count = seeds.end - seeds.start;
        let ended = match self {
            Self::Keepers => text(keepers::run_many(seeds, jobs)),
            Self::Brokers => text(brokers::run_many(seeds, jobs)),
            Self::Databases => text(databases::run_many(seeds, jobs)),
        };
        match ended {
            Ok(summary) => {
                println!("{count} seeds: {summary}\nno failure");
                ExitCode::SUCCESS
            }
            Err(failure) => {
                println!("{failure}\n\nTo see all that happens: just sim --{} {}", self.name(), failure.seed);
                println!("{}", failure.reminder(self.name()));
                ExitCode::from(10)
            }
        }
    }
}

fn text(ended: Result<impl Display, Failure>) -> Result<String, Failure> {
    ended.map(|summary| summary.to_string())
}

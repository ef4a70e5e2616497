//! Injects faults of every kind for a chosen time, and checks that the cluster stays correct.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::{Parser, ValueEnum};
use quorumkv_chaos::faults::Kind;
use quorumkv_chaos::load::Load;
use quorumkv_chaos::run::{Options, run};
use quorumkv_chaos::testbed::Coordination;

/// The exit status if the cluster misbehaved.
const VIOLATION: u8 = 10;

/// The exit status if the run was interrupted (Ctrl-C, SIGTERM) without a violation.
const INTERRUPTED: u8 = 130;

/// The default number of faults.
const FAULTS: u64 = 60;

/// Runs real kvd processes and ZooKeepers under real faults: killed and paused processes, partitions, disk
/// faults, clock skew, membership changes. Every request and response is recorded and checked. Needs root and
/// Docker.
///
/// Exits with status 0 on success, 10 if the cluster misbehaved, 1 if the faults could not be injected, and
/// 130 if it was interrupted. Builds kvd and kvctl first, unless KVD_BIN and KVCTL_BIN are set.
#[derive(Parser, Debug)]
#[command(name = "chaos", max_term_width = 110)]
struct CommandLine {
    /// Stop after this many faults [default: 60, unless a time is given]
    #[arg(long)]
    faults: Option<u64>,
    /// Stop after this many minutes
    #[arg(long, value_parser = time)]
    minutes: Option<f64>,
    /// Stop after this many hours
    #[arg(long, value_parser = time, conflicts_with = "minutes")]
    hours: Option<f64>,
    /// Seed of the fault schedule [default: random, and printed]
    #[arg(long)]
    seed: Option<u64>,
    /// Number of nodes in the cluster
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=9))]
    nodes: u8,
    /// Let the nodes run their own keepers, in the place of three ZooKeepers
    #[arg(long)]
    peers: bool,
    /// Saturate both ports, on a state that is larger than the cache, and damage that state too
    #[arg(long, conflicts_with = "keep_history")]
    full_speed: bool,
    /// With --full-speed: bypass the page cache, so that reads and restores are slow
    #[arg(long, requires = "full_speed")]
    cold_disks: bool,
    /// Begin with this kvd of an earlier release, and upgrade and downgrade nodes among the faults
    #[arg(long, value_name = "KVD", conflicts_with = "peers")]
    upgrade_from: Option<PathBuf>,
    /// Inject only these kinds of faults, such as kill-leader,disk-full
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', value_parser = Kind::named)]
    only: Vec<Kind>,
    /// Whether the cluster keeps history, with a small retention [default: true for odd seeds]
    #[arg(long, value_name = "BOOL")]
    keep_history: Option<bool>,
    /// Output format of the summary
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,
    /// Write the history to this file as JSON lines
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Copy the nodes' logs into this directory, even if the run passes
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// Output file for the HTML timeline of a violation
    #[arg(long, value_name = "FILE", default_value = "chaos-violation.html")]
    page: PathBuf,
}

impl CommandLine {
    fn kinds(&self, coordination: Coordination) -> Result<Vec<Kind>> {
        let mut kinds = Kind::all(coordination);
        if self.upgrade_from.is_some() {
            kinds.extend([Kind::Upgrade, Kind::Downgrade]);
        }
        if self.full_speed {
            kinds.push(Kind::CorruptState);
        }
        if let Some(kind) = self.only.iter().find(|kind| !kinds.contains(kind)) {
            bail!("{} cannot happen in this run: see --peers, --full-speed and --upgrade-from", kind.name());
        }
        Ok(if self.only.is_empty() { kinds } else { self.only.clone() })
    }
}

/// Output formats.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
enum Output {
    /// Human-readable tables.
    #[default]
    Table,
    /// Machine-readable JSON.
    Json,
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let line = CommandLine::parse();
    let minutes = line.minutes.or(line.hours.map(|hours| hours * 60.0));
    let duration = minutes.map(|minutes| Duration::try_from_secs_f64(minutes * 60.0)).transpose()?;
    let seed = line.seed.unwrap_or_else(|| fastrand::u64(..1 << 32));
    let coordination = if line.peers { Coordination::Peers } else { Coordination::ZooKeeper };
    let options = Options {
        coordination,
        kinds: line.kinds(coordination)?,
        load: if line.full_speed {
            Load { uses_page_cache: !line.cold_disks, ..Load::FULL }
        } else {
            Load::LIGHT
        },
        earlier: line.upgrade_from,
        nodes: usize::from(line.nodes),
        seed,
        keeps_history: line.keep_history.unwrap_or(line.full_speed || seed % 2 == 1),
        faults: line.faults.or(duration.is_none().then_some(FAULTS)),
        duration,
        history: line.history,
        logs: line.logs,
        page: line.page,
    };
    let report = run(&options).await?;
    match line.output {
        Output::Table => println!("{report}"),
        Output::Json => println!("{}", serde_json::to_string_pretty(&report)?),
    }
    if !report.is_good() {
        return Ok(ExitCode::from(VIOLATION));
    }
    if report.interrupted {
        eprintln!("interrupted after {} faults", report.faults);
        return Ok(ExitCode::from(INTERRUPTED));
    }
    Ok(ExitCode::SUCCESS)
}

/// A number of minutes or hours, up to a year of the latter.
fn time(text: &str) -> Result<f64, String> {
    let time = text.parse().ok().filter(|time| *time > 0.0 && *time < 8766.0);
    time.ok_or_else(|| "the time must be above zero and less than 8766".to_owned())
}

//! The arguments of `kvctl verify`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::exit::{Code, Failure};
use crate::options::ConsistencyLevel;

/// Examples and exit statuses.
pub(crate) const EXAMPLES: &str = "Examples:\n  kvctl verify\n  kvctl verify --seconds 60 --clients 32 --history history.jsonl\n  \
    kvd dev &\n  kvctl verify --chaos\n\n\
    Reads, writes, deletes and compares-and-sets keys under a unique prefix, records every request and response, and\n\
    checks that the history is linearizable. Pass all nodes with -e: reads go to all of them. Other keys are not touched, and its own\n\
    are deleted at the end. Exits with status 10 on a violation, which the --html page shows, and with 7 if too many\n\
    writes have an unknown outcome to decide. Transactions, watches, leases and a lock are checked too: see --workload.";

/// How to verify
#[derive(Args, Clone, Debug)]
pub(crate) struct VerifyArguments {
    /// Duration of the workload
    #[arg(long, value_name = "S", default_value_t = 10.0)]
    pub(crate) seconds: f64,
    /// Number of clients, each with one request in flight
    #[arg(long, value_name = "N", default_value_t = 12)]
    pub(crate) clients: u32,
    /// Read consistency level; stale local reads are counted and are not violations
    #[arg(long, value_enum, default_value = "quorum", value_name = "HOW")]
    pub(crate) consistency: ConsistencyLevel,
    /// Number of active keys; a few of them get most operations, and the set rotates over time
    #[arg(long, value_name = "N", default_value_t = 12)]
    pub(crate) keys: usize,
    /// Whether to also run transactions, watches, leases and a lock
    #[arg(long, value_enum, default_value = "auto", value_name = "WHICH")]
    pub(crate) workload: WorkloadChoice,
    /// Pause and kill a minority of the nodes at a time; only for a local `kvd dev` cluster
    #[arg(long)]
    pub(crate) chaos: bool,
    /// Output file for the HTML timeline of a violation
    #[arg(long, value_name = "PATH", default_value = "kvctl-verify.html")]
    pub(crate) html: PathBuf,
    /// Output file for all requests and responses, as JSON lines
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Option<PathBuf>,
    /// Output file for the history of transactions, watches, leases and the lock, as one JSON object
    #[arg(long, value_name = "FILE")]
    pub(crate) transactional_history: Option<PathBuf>,
}

/// The workloads of a run
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum WorkloadChoice {
    /// Full if the cluster answers a request for its settings; otherwise basic
    Auto,
    /// Only get, put, delete and compare-and-set
    Basic,
    /// Also transactions, watches, leases and a lock
    Full,
}

impl VerifyArguments {
    /// Validates the arguments.
    pub(crate) fn check(self) -> Result<Self, Failure> {
        let usage = |message: &str| Err(Failure::new(Code::Usage, message));
        if !(0.1..=86_400.0).contains(&self.seconds) {
            return usage("--seconds must be from 0.1 to 86400");
        }
        if !(1..=10_000).contains(&self.clients) {
            return usage("--clients must be from 1 to 10000");
        }
        if !(1..=100_000).contains(&self.keys) {
            return usage("--keys must be from 1 to 100000");
        }
        Ok(self)
    }
}

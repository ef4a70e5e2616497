//! The arguments of `kvctl bench`.

use clap::{Args, Subcommand, ValueEnum};
use quorumkv_records::error::MAX_VALUE_BYTES;

use super::api::ApiArguments;
use super::etcd::EtcdArguments;
use super::peers::Peer;
use crate::exit::{Code, Failure};
use crate::options::usage;

/// The workload of a benchmark
#[derive(Args, Clone, Debug)]
pub(crate) struct BenchArguments {
    /// Operation to measure; mixed is 90 % get and 10 % put
    #[arg(long, value_enum, default_value = "mixed")]
    pub(crate) op: Op,
    /// Number of clients, each with one request in flight
    #[arg(long, value_name = "N", default_value_t = 64)]
    pub(crate) clients: usize,
    /// Number of connections that the clients share, spread evenly over the endpoints
    #[arg(long, value_name = "K", default_value_t = 12)]
    pub(crate) connections: usize,
    /// Duration of the measurement, after one second of warm-up
    #[arg(long, value_name = "S", default_value_t = 8.0)]
    pub(crate) seconds: f64,
    /// Value size in bytes
    #[arg(long, value_name = "B", default_value_t = 256)]
    pub(crate) value_size: usize,
    /// Number of distinct keys, chosen uniformly at random
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pub(crate) keys: usize,
    /// Number of worker threads
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) threads: usize,
    /// Then run the same workload against another system: etcd, zookeeper or redis, with comma-separated
    /// client addresses. Can be repeated
    #[arg(long, value_name = "SYSTEM=HOST:PORT,…", value_parser = Peer::parse)]
    pub(crate) compare: Vec<Peer>,
    /// Skip kvd, which need not be running, so that only one system is up at a time
    #[arg(long, requires = "compare")]
    pub(crate) only_compared: bool,
    /// Assume that the keys exist, and skip the initial fill
    #[arg(long)]
    pub(crate) filled: bool,
    /// Send writes to all endpoints of kvd, which forward them, instead of to the leader
    #[arg(long)]
    pub(crate) spread_writes: bool,
}

impl BenchArguments {
    /// Validates the arguments.
    pub(crate) fn check(self) -> Result<Self, Failure> {
        let limits = [
            ("--clients", self.clients, 100_000),
            ("--connections", self.connections, 10_000),
            ("--keys", self.keys, 1_000_000_000),
            ("--threads", self.threads, 1024),
        ];
        if let Some((name, _, max)) = limits.iter().find(|(_, number, max)| !(1..=*max).contains(number)) {
            return Err(usage(format!("{name} must be from 1 to {max}")));
        }
        if self.value_size > MAX_VALUE_BYTES {
            return Err(Failure::new(Code::Limit, format!("a value has at most {MAX_VALUE_BYTES} bytes")));
        }
        if !(0.1..=86_400.0).contains(&self.seconds) {
            return Err(usage("--seconds must be from 0.1 to 86400"));
        }
        Ok(self)
    }
}

/// Other measurements
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum BenchCommand {
    /// Measure write unavailability during a leader failover
    #[command(after_help = "Example:\n  kvd dev --restart &\n  kvctl bench election --rounds 20\n\n\
        Drains and kills the leader, so use it only on a test cluster. With `--how kill`, nodes must be\n\
        restarted when they exit. One client writes continuously. The phases end when another node has noticed (and the\n\
        client has found it), ZooKeeper has elected it, a quorum has promised to follow it, it has caught up,\n\
        and its first write is committed.")]
    Election(ElectionArguments),
    /// Measure transactions, watches and leases, of kvd or of etcd
    #[command(
        after_help = "Examples:\n  kvctl bench api txn --count 256\n  kvctl bench api fan-out --etcd 127.0.0.1:2379\n\n\
        Use it only on a test cluster. It leaves keys under bench/ and leases of one hour."
    )]
    Api(ApiArguments),
    /// Measure etcd's gRPC API, on kvd or on etcd
    #[command(after_help = "Examples:\n  kvctl bench etcd txn --etcd 127.0.0.1:2379\n  \
        kvctl bench etcd list --keys 10000 --etcd 127.0.0.1:2379\n\n\
        Use it only on a test cluster. It leaves keys under bench/.")]
    Etcd(EtcdArguments),
}

/// How to measure elections
#[derive(Args, Clone, Debug)]
pub(crate) struct ElectionArguments {
    /// Number of failovers for each method
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) rounds: u32,
    /// Methods of stopping the leader
    #[arg(long = "how", value_enum, value_delimiter = ',', default_values = ["drain", "kill"], value_name = "HOW,…")]
    pub(crate) ways: Vec<StopMethod>,
}

/// How a leader stops
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum StopMethod {
    /// Transfer leadership gracefully
    Drain,
    /// Exit immediately, as with SIGKILL
    Kill,
}

/// An operation to measure
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Op {
    /// Overwrite values
    Put,
    /// Linearizable reads
    Get,
    /// Reads of the contacted node's applied state
    GetLocal,
    /// 90 % get, 10 % put
    Mixed,
}

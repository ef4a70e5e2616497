//! The arguments of `kvctl bench etcd`.

use clap::{Args, ValueEnum, value_parser};
use quorumkv_client::Endpoint;

/// How to measure etcd's API
#[derive(Args, Clone, Debug)]
pub(crate) struct EtcdArguments {
    /// Load to measure
    #[arg(value_enum)]
    pub(super) load: EtcdLoad,
    /// Addresses that serve etcd's API, of kvd or of etcd
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    pub(super) etcd: Vec<Endpoint>,
    /// Number of clients, each with one request in flight; failover has one for each connection
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = value_parser!(u32).range(1..=100_000))]
    pub(super) clients: u32,
    /// Number of connections, spread evenly over the addresses
    #[arg(long, value_name = "K", default_value_t = 12, value_parser = value_parser!(u32).range(1..=10_000))]
    pub(super) connections: u32,
    /// Duration of the measurement, after one second of warm-up
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = value_parser!(u32).range(1..=86_400))]
    pub(super) seconds: u32,
    /// Number of distinct keys [default: 100000 for list, else 10000]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000_000))]
    pub(super) keys: Option<u32>,
    /// Value size in bytes
    #[arg(long, value_name = "B", default_value_t = 256, value_parser = value_parser!(u32).range(..=1 << 20))]
    pub(super) value_size: u32,
    /// Prefix of the keys; no other key may have it [default: a new one under bench/]
    #[arg(long, value_name = "PREFIX")]
    pub(super) prefix: Option<String>,
    /// Assume that the keys exist, and skip the initial fill of put, get and list
    #[arg(long, requires = "prefix")]
    pub(super) filled: bool,
    /// Number of keys in a page of a list
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = value_parser!(u32).range(1..))]
    pub(super) page: u32,
    /// Puts per second during a list
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) rate: u32,
}

/// A load
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum EtcdLoad {
    /// Keys per second while each is written once, in transactions
    Fill,
    /// Puts per second
    Put,
    /// Kubernetes' transactions per second: compare the revision, put, else get
    Txn,
    /// Linearizable gets per second
    Get,
    /// Time to list all keys in pages, while they are written
    List,
    /// Failed transactions and pauses while nodes are killed, each announced by its address on stdin
    Failover,
}

impl EtcdArguments {
    pub(super) fn keys(&self) -> usize {
        let keys = self.keys.unwrap_or(if self.load == EtcdLoad::List { 100_000 } else { 10_000 });
        // Comparisons hold only if each client has a key of its own.
        keys.max(if self.load == EtcdLoad::Txn { self.clients } else { 1 }) as usize
    }

    pub(super) const fn value_size(&self) -> usize {
        self.value_size as usize
    }
}

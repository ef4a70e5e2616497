//! The arguments of `kvctl bench api`.

use std::num::NonZeroUsize;

use clap::{Args, ValueEnum, value_parser};
use quorumkv_client::Endpoint;

/// How to measure transactions, watches and leases
#[derive(Args, Clone, Debug)]
pub(crate) struct ApiArguments {
    /// Load to measure
    #[arg(value_enum)]
    pub(super) load: ApiLoad,
    /// Size of the load [default: 256 clients for txn, 1000 watchers for fan-out, 1000 puts per second for
    /// latency, 100000 idle watches or leases]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) count: Option<u32>,
    /// Duration of the measurement; for idle-watches, how long they are kept after the result is printed
    #[arg(long, value_name = "S", default_value_t = 5, value_parser = value_parser!(u32).range(1..=86_400))]
    pub(super) seconds: u32,
    /// Number of connections for writes, and for watches, spread evenly over the endpoints
    #[arg(long, value_name = "K", default_value = "12", value_parser = connections)]
    pub(super) connections: NonZeroUsize,
    /// Value size in bytes
    #[arg(long, value_name = "B", default_value_t = 256, value_parser = value_parser!(u32).range(8..=1 << 20))]
    pub(super) value_size: u32,
    /// Measure etcd at these client addresses instead of kvd
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    pub(super) etcd: Vec<Endpoint>,
}

/// A load
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(super) enum ApiLoad {
    /// Compare-and-put transactions per second
    Txn,
    /// Events per second that watchers of one prefix receive
    FanOut,
    /// Time from a put to its event, at a fixed rate
    Latency,
    /// Create watches of keys that do not change
    IdleWatches,
    /// Grant leases of one hour
    Leases,
}

impl ApiArguments {
    pub(super) fn count(&self) -> usize {
        let default = match self.load {
            ApiLoad::Txn => 256,
            ApiLoad::FanOut | ApiLoad::Latency => 1000,
            ApiLoad::IdleWatches | ApiLoad::Leases => 100_000,
        };
        self.count.unwrap_or(default) as usize
    }
}

fn connections(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().ok().filter(|count: &NonZeroUsize| count.get() <= 10_000).ok_or("it must be from 1 to 10000")
}

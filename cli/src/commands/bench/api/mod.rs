//! `kvctl bench api`: transactions, watches and leases, with the same load for kvd and for etcd.

mod arguments;
mod kvd;
mod loads;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

pub(crate) use arguments::ApiArguments;
pub(super) use watchers::Watchers;

use super::figures;
use super::peers::etcd::Kv;
use crate::exit::Failure;
use crate::options::ClientOptions;
use crate::output::Output;
use arguments::ApiLoad;
use loads::Bench;

/// One connection to a system that has transactions, watches and leases.
pub(super) trait Store: Clone + Send + Sync + 'static {
    /// Sets a key, and returns its version.
    fn put(&self, key: Bytes, value: Bytes) -> impl Future<Output = Result<u64, Failure>> + Send;

    /// Sets a key in a transaction if it has the expected version, or is absent for zero. Returns its new
    /// version; `None` if the test failed.
    fn compare_and_put(
        &self,
        key: Bytes,
        expected: u64,
        value: Bytes,
    ) -> impl Future<Output = Result<Option<u64>, Failure>> + Send;

    /// Creates a lease.
    fn grant(&self, ttl: Duration) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Watches prefixes that end with a slash, on one stream, and reports to `watchers` under the numbers from
    /// `first` on. Returns only with an error.
    fn watch(
        &self,
        prefixes: Vec<Bytes>,
        first: usize,
        watchers: Arc<Watchers>,
    ) -> impl Future<Output = Result<std::convert::Infallible, Failure>> + Send;
}

pub(crate) async fn run(
    options: &ClientOptions,
    arguments: &ApiArguments,
    output: &mut Output,
) -> Result<(), Failure> {
    if arguments.etcd.is_empty() {
        let (writers, watchers) = kvd::connect(options, arguments.connections.get()).await?;
        return measure("kvd", Bench::new(arguments, options.timeout, writers, watchers), output).await;
    }
    let (mut writers, mut watchers) = (Vec::new(), Vec::new());
    for endpoint in arguments.etcd.iter().cycle().take(arguments.connections.get()) {
        writers.push(Kv::connect(endpoint, options.timeout).await?);
        watchers.push(Kv::connect(endpoint, options.timeout).await?);
    }
    measure("etcd", Bench::new(arguments, options.timeout, writers, watchers), output).await
}

async fn measure(system: &str, mut bench: Bench<'_, impl Store>, output: &mut Output) -> Result<(), Failure> {
    let load = bench.arguments.load;
    let figures = match load {
        ApiLoad::Txn => bench.transactions().await?,
        ApiLoad::FanOut => bench.fan_out().await?,
        ApiLoad::Latency => bench.latency().await?,
        ApiLoad::IdleWatches => bench.idle_watches().await?,
        ApiLoad::Leases => bench.leases().await?,
    };
    figures::show(Some(system), figures, output)?;
    if load == ApiLoad::IdleWatches {
        // The caller measures the memory of the servers meanwhile.
        bench.hold().await?;
    }
    Ok(())
}

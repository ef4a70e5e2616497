//! `kvctl bench api`: transactions, watches and leases, with the same load for kvd and for etcd.

mod arguments;
mod kvd;
mod loads;
mod watchers;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Map, Value};

pub(crate) use arguments::ApiArguments;
pub(super) use watchers::Watchers;

use super::peers::etcd::Kv;
use crate::exit::Failure;
use crate::options::ClientOptions;
use crate::output::{Format, Output, number, text};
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
    let figures = figures.into_iter().map(|(name, figure)| (name, (figure * 1000.0).round() / 1000.0));
    if output.format == Format::Json {
        let mut object = Map::from_iter([("system".to_owned(), Value::from(system))]);
        object.extend(figures.map(|(name, figure)| (name.to_owned(), figure.into())));
        output.json(&object)?;
    } else {
        let rows: Vec<_> = figures.map(|(name, figure)| vec![name.to_owned(), figure.to_string()]).collect();
        output.rows(&[text("FIGURE"), number("VALUE")], &rows)?;
    }
    output.show_now()?;
    if load == ApiLoad::IdleWatches {
        // The caller measures the memory of the servers meanwhile.
        bench.hold().await?;
    }
    Ok(())
}

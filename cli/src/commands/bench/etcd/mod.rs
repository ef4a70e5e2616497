//! `kvctl bench etcd`: loads through etcd's gRPC API. They do not know whether kvd or etcd answers.

mod arguments;
mod connector;
mod failover;
mod list;
mod rates;

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::response_op::Response;
use quorumkv_etcd::messages::{Compare, PutRequest, RangeRequest, TxnRequest, TxnResponse};
use quorumkv_etcd::status::Status;

pub(crate) use arguments::EtcdArguments;

use super::{figures, values};
use crate::exit::{Code, Failure};
use crate::options::ClientOptions;
use crate::output::Output;
use arguments::EtcdLoad;
use connector::Connector;

/// The most puts and bytes of one transaction of the initial fill. etcd accepts 128 and 1.5 MiB.
const FILL_PUTS: usize = 100;
const FILL_BYTES: usize = 1 << 20;

/// The transactions in flight during the initial fill.
const FILL_CONCURRENCY: usize = 8;

pub(crate) async fn run(
    options: &ClientOptions,
    arguments: &EtcdArguments,
    output: &mut Output,
) -> Result<(), Failure> {
    let bench = Bench::connect(arguments, options).await?;
    let figures = match arguments.load {
        EtcdLoad::Put | EtcdLoad::Txn | EtcdLoad::Get => bench.closed_loop().await?,
        EtcdLoad::Fill => {
            let begun = Instant::now();
            bench.fill().await?;
            vec![("keys_per_s", figures::rate(arguments.keys() as u64, begun.elapsed()))]
        }
        EtcdLoad::List => bench.lists().await?,
        EtcdLoad::Failover => bench.failovers(output).await?,
    };
    figures::show(None, figures, output)
}

/// A cluster under load.
struct Bench<'a> {
    arguments: &'a EtcdArguments,
    connector: Connector,
    /// Connection `i` goes to address `i` modulo their number.
    connections: Vec<Client>,
    /// The prefix of all keys. No other run has the same.
    prefix: String,
}

impl<'a> Bench<'a> {
    async fn connect(arguments: &'a EtcdArguments, options: &ClientOptions) -> Result<Self, Failure> {
        let connector = Connector::new(options);
        let mut connections = Vec::new();
        for endpoint in arguments.etcd.iter().cycle().take(arguments.connections as usize) {
            connections.push(connector.connect(endpoint).await?);
        }
        let prefix = arguments.prefix.clone().unwrap_or_else(|| format!("bench/{:08x}/", fastrand::u32(..)));
        Ok(Self { arguments, connector, connections, prefix })
    }

    async fn ensure_filled(&self) -> Result<(), Failure> {
        if !self.arguments.filled {
            self.fill().await?;
        }
        Ok(())
    }

    /// Writes each key once, and returns the revision of each.
    async fn fill(&self) -> Result<Vec<i64>, Failure> {
        let (keys, step) =
            (self.arguments.keys(), (FILL_BYTES / self.arguments.value_size().max(1)).min(FILL_PUTS));
        let transactions = (0..keys).step_by(step).enumerate().map(|(number, first)| {
            let put = |key| PutRequest::new(self.key(key), self.value()).into();
            let success = (first..keys.min(first + step)).map(put).collect();
            self.connection(number).call(TxnRequest { success, ..TxnRequest::default() })
        });
        let mut responses = stream::iter(transactions).buffered(FILL_CONCURRENCY);
        let mut revisions = Vec::with_capacity(keys);
        while let Some(response) = responses.try_next().await? {
            revisions.resize(keys.min(revisions.len() + step), revision_after(&response));
        }
        Ok(revisions)
    }

    fn value(&self) -> Bytes {
        values::fresh(self.arguments.value_size())
    }

    fn connection(&self, number: usize) -> &Client {
        &self.connections[number % self.connections.len()]
    }

    fn key(&self, number: usize) -> Bytes {
        format!("{}{number:08}", self.prefix).into()
    }

    fn time(&self) -> Duration {
        Duration::from_secs(self.arguments.seconds.into())
    }
}

/// Kubernetes' update of a key that has this revision.
fn update(key: &Bytes, revision: i64, value: Bytes) -> TxnRequest {
    TxnRequest {
        compare: vec![Compare::mod_revision(key.clone(), revision)],
        success: vec![PutRequest::new(key.clone(), value).into()],
        failure: vec![RangeRequest::key(key.clone()).into()],
    }
}

/// The revision of the key after an [`update`].
fn revision_after(response: &TxnResponse) -> i64 {
    match response.responses.first().and_then(|first| first.response.as_ref()) {
        Some(Response::ResponseRange(range)) => range.kvs.first().map_or(0, |item| item.mod_revision),
        _ => response.header.as_ref().map_or(0, |header| header.revision),
    }
}

fn wrong_answer(what: impl Into<String>) -> Failure {
    Failure::new(Code::Unhealthy, what)
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Self::new(Code::Other, format!("a request has failed: {}", status.message))
    }
}

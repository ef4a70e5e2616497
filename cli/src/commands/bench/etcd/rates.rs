//! Puts, transactions and gets in a closed loop. Any failed request fails the measurement.

use std::time::Instant;

use bytes::Bytes;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{PutRequest, RangeRequest};
use tokio::task::JoinSet;

use super::{Bench, EtcdLoad, revision_after, update, wrong_answer};
use crate::commands::bench::closed_loop::{WARM_UP, histogram};
use crate::commands::bench::figures::{Figures, percentiles, rate};
use crate::commands::bench::values;
use crate::exit::Failure;

impl Bench<'_> {
    /// The clients share out the keys, so every comparison must hold. Each request takes one at random.
    pub(super) async fn closed_loop(&self) -> Result<Figures, Failure> {
        let (load, clients) = (self.arguments.load, self.arguments.clients as usize);
        let all = self.arguments.keys();
        let revisions = if load == EtcdLoad::Txn {
            self.fill().await?
        } else {
            self.ensure_filled().await?;
            vec![0; all]
        };
        let begin = Instant::now() + WARM_UP;
        let (end, mut tasks) = (begin + self.time(), JoinSet::new());
        for client in 0..clients {
            let numbers = (client % all..all).step_by(clients);
            let mut keys = Vec::from_iter(numbers.map(|key| (self.key(key), revisions[key])));
            let (connection, value_size) = (self.connection(client).clone(), self.arguments.value_size());
            tasks.spawn(async move {
                let (mut latencies, mut sent) = (Vec::new(), Instant::now());
                while sent < end {
                    let chosen = fastrand::usize(..keys.len());
                    let (key, revision) = &mut keys[chosen];
                    request(&connection, load, key, revision, value_size).await?;
                    let now = Instant::now();
                    if (begin..end).contains(&now) {
                        latencies.push(u32::try_from((now - sent).as_micros()).unwrap_or(u32::MAX));
                    }
                    sent = now;
                }
                Ok::<_, Failure>(latencies)
            });
        }
        let mut latencies = histogram();
        for of_client in tasks.join_all().await {
            of_client?.into_iter().for_each(|us| latencies.saturating_record(u64::from(us).max(1)));
        }
        let mut figures = vec![("ops_per_s", rate(latencies.len(), self.time()))];
        figures.extend(percentiles(&latencies));
        Ok(figures)
    }
}

async fn request(
    connection: &Client,
    load: EtcdLoad,
    key: &Bytes,
    revision: &mut i64,
    value_size: usize,
) -> Result<(), Failure> {
    if load == EtcdLoad::Put {
        connection.call(PutRequest::new(key.clone(), values::fresh(value_size))).await?;
    } else if load == EtcdLoad::Txn {
        let response = connection.call(update(key, *revision, values::fresh(value_size))).await?;
        if !response.succeeded {
            return Err(wrong_answer("a key has changed without a transaction"));
        }
        *revision = revision_after(&response);
    } else if connection.call(RangeRequest::key(key.clone())).await?.kvs.is_empty() {
        return Err(wrong_answer("a key that was written is missing"));
    }
    Ok(())
}

//! Calls that travel in one block get their own results.

use anyhow::Result;
use futures::future::join_all;
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{Compare, PutRequest, RangeRequest, TxnRequest};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT};

use crate::etcd::support::{client, start};

/// More calls than one block takes.
const CALLS: usize = 600;

/// Kubernetes' creation of an object.
fn create(key: &'static str, value: String) -> TxnRequest {
    TxnRequest {
        compare: vec![Compare::mod_revision(key, 0)],
        success: vec![PutRequest::new(key, value).into()],
        failure: vec![RangeRequest::key(key).into()],
    }
}

/// A connection to each node, so that blocks are both forwarded and handled in place.
async fn clients(cluster: &Cluster) -> Vec<Client> {
    join_all((0..3).map(async |node| client(cluster, node).await.with_timeout(WAIT_TIMEOUT))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_many_simultaneous_calls_gets_the_result_of_its_own_entry() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let clients = clients(&cluster).await;
    let puts = (0..3 * CALLS).map(async |number| {
        // Every seventh names a lease that does not exist, and every 100th is too large for a block.
        let value = format!("{number}{}", " ".repeat(if number % 100 == 0 { 40_000 } else { 0 }));
        let lease = if number % 7 == 0 { 99 } else { 0 };
        let (client, key) = (&clients[number % 3], format!("key/{number}"));
        let put = client.call(PutRequest { lease, ..PutRequest::new(key.clone(), value.clone()) }).await;
        // The node has applied the write before it answers.
        let read = client.call(RangeRequest { serializable: true, ..RangeRequest::key(key) }).await?;
        let stored =
            Vec::from_iter(read.kvs.into_iter().map(|item| (item.mod_revision, item.version, item.value)));
        match lease {
            0 => assert_eq!(stored, [(put?.header.expect("a header").revision, 1, value.into())]),
            _ => assert_eq!((put, stored), (Err(Status::LEASE_NOT_FOUND), Vec::new())),
        }
        anyhow::Ok(())
    });
    join_all(puts).await.into_iter().collect::<Result<()>>()?;

    let rivals =
        (0..3 * CALLS).map(|number| clients[number % 3].call(create("contested", number.to_string())));
    let responses = join_all(rivals).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let winners = Vec::from_iter((0..responses.len()).filter(|&number| responses[number].succeeded));
    let stored = clients[0].call(RangeRequest::key("contested")).await?.kvs;
    assert_eq!((winners.len(), stored[0].version), (1, 1));
    assert_eq!(stored[0].value, winners[0].to_string());
    Ok(cluster.end().await?)
}

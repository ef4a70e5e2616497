//! Requests beyond the native limits, which `--max-request-bytes` and `--max-txn-ops` admit.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorumkv_etcd::messages::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, WatchCreateRequest, WatchRequest,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT};
use quorumkv_tests::zookeeper::ZooKeeper;

use crate::etcd::requests::{get, put};
use crate::etcd::support::client;

#[tokio::test(flavor = "multi_thread")]
async fn large_requests_are_forwarded_replicated_and_recovered() -> Result<()> {
    let zookeeper = ZooKeeper::start(1)?;
    let builder =
        Cluster::builder().nodes(2).etcd().arg("--max-request-bytes=104857600").arg("--max-txn-ops=16384");
    let cluster = builder.start(&zookeeper).await?;
    let (follower, native) = (1 - cluster.leader().await?, cluster.client().with_timeout(4 * WAIT_TIMEOUT));
    let etcd = client(&cluster, follower).await.with_timeout(4 * WAIT_TIMEOUT);
    put(&etcd, "many/", "").await?;

    let creation = |count| {
        let keys = (0..count).map(|key| format!("many/{key}"));
        let compare = keys.clone().map(|key| Compare::mod_revision(key, 0)).collect();
        TxnRequest {
            compare,
            success: keys.map(|key| PutRequest::new(key, "").into()).collect(),
            failure: Vec::new(),
        }
    };
    assert_eq!(etcd.call(creation(16_385)).await.err(), Some(Status::TOO_MANY_OPERATIONS));
    assert_eq!(etcd.call(creation(16_384)).await?.responses.len(), 16_384);
    etcd.call(TxnRequest {
        success: vec![DeleteRangeRequest::prefix("many/").into()],
        ..TxnRequest::default()
    })
    .await?;
    assert_eq!(etcd.call(RangeRequest::prefix("many/")).await?.count, 0);

    let value = Bytes::from(vec![7; 32 << 20]);
    let start_revision = put(&etcd, "large", value.clone()).await?;
    cluster.kill(follower)?;
    cluster.start_node(follower)?;
    let etcd = client(&cluster, follower).await.with_timeout(4 * WAIT_TIMEOUT);
    ensure!(get(&etcd, "large").await?.value.eq(&value));
    ensure!(native.get("large").await?.value.is_some_and(|found| found.value == value));
    let (mut requests, mut answers) = etcd.stream::<WatchRequest>().await?;
    requests.send(WatchCreateRequest { start_revision, ..WatchCreateRequest::key("large") }.into()).await?;
    answers.next().await?;
    let events = answers.next().await?.context("an answer")?.events;
    ensure!(events[0].kv.as_ref().is_some_and(|found| found.value == value));
    native.put("native", value.slice(..11 << 20)).await?;
    Ok(cluster.end().await?)
}

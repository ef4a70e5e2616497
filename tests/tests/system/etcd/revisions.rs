//! A new cluster has revision 1, each change of keys adds one, and nothing else does.

use anyhow::Result;
use quorumkv_client::Version;
use quorumkv_etcd::messages::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, StatusRequest, TxnRequest,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::WAIT_TIMEOUT;

use crate::etcd::requests::{put, revision};
use crate::etcd::support::{client, compact_by_age, start};

#[tokio::test(flavor = "multi_thread")]
async fn only_a_change_of_a_key_moves_the_revision() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let etcd = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    assert_eq!(revision(etcd.call(RangeRequest::all()).await?.header.as_ref()), 1);
    put(&etcd, "key", "").await?;
    let last = revision(etcd.call(DeleteRangeRequest::key("key")).await?.header.as_ref());
    assert_eq!(last, 3);
    let failing = TxnRequest {
        compare: vec![Compare::mod_revision("key", 1)],
        success: vec![PutRequest::new("key", "").into()],
        failure: Vec::new(),
    };
    let headers = [
        etcd.call(LeaseGrantRequest { id: 7, ttl: 600 }).await?.header,
        etcd.call(LeaseRevokeRequest { id: 7 }).await?.header,
        etcd.call(failing).await?.header,
        etcd.call(DeleteRangeRequest::key("key")).await?.header,
        etcd.call(RangeRequest::key("key")).await?.header,
        etcd.call(StatusRequest {}).await?.header,
    ];
    assert_eq!(headers.map(|header| revision(header.as_ref())), [last; 6]);

    assert!(cluster.terminate(0).await?.success());
    cluster.start_node(0)?;
    let etcd = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    compact_by_age(&cluster, last).await?;
    let read = |revision| etcd.call(RangeRequest { revision, ..RangeRequest::all() });
    let compact = |revision| etcd.call(CompactionRequest { revision, physical: false });
    assert_eq!(read(last + 1).await, Err(Status::FUTURE_REVISION));
    let success = vec![
        PutRequest::new("key", "").into(),
        RangeRequest { revision: last + 1, ..RangeRequest::all() }.into(),
    ];
    assert_eq!(
        etcd.call(TxnRequest { success, ..TxnRequest::default() }).await,
        Err(Status::FUTURE_REVISION)
    );
    assert_eq!(compact(last + 1).await, Err(Status::FUTURE_REVISION));
    assert_eq!(revision(compact(last).await?.header.as_ref()), last);
    assert_eq!(compact(last).await, Err(Status::COMPACTED));
    assert_eq!(revision(read(last).await?.header.as_ref()), last);
    assert_eq!(put(&etcd, "key", "").await?, last + 1);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ports_count_together_through_a_takeover() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let (native, leader) = (cluster.client(), cluster.leader().await?);
    let follower = (leader + 1) % 3;
    let etcd = client(&cluster, follower).await.with_timeout(WAIT_TIMEOUT);
    assert_eq!(put(&etcd, "key", "").await?, 2);
    assert_eq!(native.put("key", "").await?.version.get(), 3);
    assert_eq!(native.compare_and_set("key", Version::ZERO, "").await?.version.get(), 3);
    cluster.kill(leader)?;
    assert_eq!(put(&etcd, "key", "").await?, 4);
    assert_eq!(cluster.status(follower).await?.last.get(), 4);
    // The client's own number must stay one that reads can wait for.
    assert_eq!(
        native.get_at("key", native.read_your_writes()).await?.map(|item| item.created.get()),
        Some(2)
    );
    Ok(cluster.end().await?)
}

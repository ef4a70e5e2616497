//! A header has the revision of the last change of a key.

use anyhow::Result;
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
    Ok(cluster.end().await?)
}

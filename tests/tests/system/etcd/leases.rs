//! The Lease service: etcd's edge cases, an expiry, a takeover, and more keys than one entry deletes.

use anyhow::{Context, Result, ensure};
use quorumkv_etcd::client::Client;
use quorumkv_etcd::messages::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest,
};
use quorumkv_etcd::status::Status;
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};

use crate::etcd::requests::{fill, get, revision};
use crate::etcd::support::{client, start};

/// A TTL that no test outlasts.
const LONG: i64 = 3600;

async fn attach(client: &Client, key: &'static str, lease: i64) -> Result<()> {
    client.call(PutRequest { lease, ..PutRequest::new(key, "v") }).await?;
    Ok(())
}

/// Sends all keep-alives and closes the stream before it reads. Returns the TTLs.
async fn keep_alive(client: &Client, ids: &[i64]) -> Result<Vec<i64>> {
    let (mut sender, mut receiver) = client.stream::<LeaseKeepAliveRequest>().await?;
    for &id in ids {
        sender.send(LeaseKeepAliveRequest { id }).await?;
    }
    drop(sender);
    let mut ttls = Vec::new();
    for &id in ids {
        let response = receiver.next().await?.context("the stream has ended early")?;
        assert_eq!(response.id, id);
        ttls.push(response.ttl);
    }
    assert_eq!(receiver.next().await?, None);
    Ok(ttls)
}

/// The number of keys with a prefix that the node has applied; at the present if `revision` is 0.
async fn local_count(client: &Client, prefix: &'static str, revision: i64) -> Result<i64> {
    let request =
        RangeRequest { revision, count_only: true, serializable: true, ..RangeRequest::prefix(prefix) };
    Ok(client.call(request).await?.count)
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_answer_as_in_etcd_at_a_follower_and_after_a_takeover() -> Result<()> {
    let (_zookeeper, cluster) = start(3).await;
    let leader = cluster.leader().await?;
    let client = client(&cluster, (leader + 1) % 3).await.with_timeout(WAIT_TIMEOUT);
    attachments(&client).await?;
    grants(&client).await?;
    expiry(&client).await?;

    let id = client.call(LeaseGrantRequest::new(LONG)).await?.id;
    let time_to_live =
        async || anyhow::Ok(client.call(LeaseTimeToLiveRequest { id, keys: false }).await?.ttl);
    let (before, started) = (time_to_live().await?, std::time::Instant::now());
    cluster.kill(leader)?;
    let after = time_to_live().await?;
    ensure!(
        after >= before - started.elapsed().as_secs().cast_signed() - 2,
        "{before} s have become {after} s"
    );
    assert_eq!(keep_alive(&client, &[id]).await?, [LONG]);
    Ok(cluster.end().await?)
}

async fn attachments(client: &Client) -> Result<()> {
    for (id, ttl) in [(-5, LONG), (6, 2 * LONG), (7, LONG / 2)] {
        assert_eq!(client.call(LeaseGrantRequest { id, ttl }).await?.id, id);
    }
    let listed = client.call(LeaseLeasesRequest {}).await?.leases;
    assert_eq!(listed.iter().map(|lease| lease.id).collect::<Vec<_>>(), [7, -5, 6]);
    for key in ["a/kept", "a/first", "a/detached", "a/moved"] {
        attach(client, key, -5).await?;
    }
    attach(client, "a/detached", 0).await?;
    client.call(PutRequest { ignore_lease: true, ..PutRequest::new("a/kept", "new") }).await?;
    client.call(PutRequest { ignore_value: true, lease: 6, ..PutRequest::new("a/moved", "") }).await?;
    assert_eq!([get(client, "a/kept").await?.lease, get(client, "a/moved").await?.lease], [-5, 6]);
    let status = client.call(LeaseTimeToLiveRequest { id: -5, keys: true }).await?;
    ensure!(status.granted_ttl == LONG && (LONG - 600..=LONG).contains(&status.ttl), "{status:?}");
    assert_eq!(status.keys, ["a/first", "a/kept"]);

    let revoked = revision(client.call(LeaseRevokeRequest { id: -5 }).await?.header.as_ref());
    assert_eq!(
        [local_count(client, "a/", revoked - 1).await?, local_count(client, "a/", revoked).await?],
        [4, 2]
    );
    for id in [-5, 0, 5] {
        assert_eq!(client.call(LeaseRevokeRequest { id }).await, Err(Status::LEASE_NOT_FOUND));
        let status = client.call(LeaseTimeToLiveRequest { id, keys: true }).await?;
        assert_eq!((status.id, status.ttl, status.granted_ttl, status.keys.len()), (id, -1, 0, 0));
    }
    let ttls = keep_alive(client, &[7, -5, 6, 6, 0].repeat(300)).await?;
    assert_eq!(ttls, [LONG / 2, 0, 2 * LONG, 2 * LONG, 0].repeat(300));
    Ok(())
}

async fn grants(client: &Client) -> Result<()> {
    for (ttl, granted) in [(1, 2), (0, 2), (-3, 2), (9_000_000_000, 9_000_000_000)] {
        let response = client.call(LeaseGrantRequest::new(ttl)).await?;
        ensure!(response.id > 0 && response.ttl == granted, "{response:?}");
    }
    for ttl in [9_000_000_001, i64::MAX] {
        assert_eq!(client.call(LeaseGrantRequest::new(ttl)).await, Err(Status::LEASE_TTL_TOO_LARGE));
    }
    assert_eq!(client.call(LeaseGrantRequest { id: 6, ttl: LONG }).await, Err(Status::LEASE_EXISTS));
    Ok(())
}

async fn expiry(client: &Client) -> Result<()> {
    // A slow machine may take longer than the TTL for the put.
    let grant = async || {
        let id = client.call(LeaseGrantRequest::new(2)).await?.id;
        attach(client, "brief", id).await.map(|()| id)
    };
    let id = wait_until(WAIT_TIMEOUT, "a key has a brief lease", grant).await?;
    let has_expired = async || {
        let status = client.call(LeaseTimeToLiveRequest { id, keys: false }).await?;
        ensure!(status.ttl == -1, "{status:?}");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the lease has expired", has_expired).await?;
    assert_eq!(keep_alive(client, &[id]).await?, [0]);
    assert_eq!(local_count(client, "brief", 0).await?, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_returns_when_all_keys_are_gone() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    let id = client.call(LeaseGrantRequest::new(LONG)).await?.id;
    fill(&client, "many/", 17_000, id).await?;
    assert_eq!(client.call(LeaseTimeToLiveRequest { id, keys: true }).await?.keys.len(), 17_000);
    let revoked = revision(client.call(LeaseRevokeRequest { id }).await?.header.as_ref());
    assert_eq!(local_count(&client, "many/", revoked).await?, 0);
    Ok(cluster.end().await?)
}

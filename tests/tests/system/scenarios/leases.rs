//! A lease takes its keys with it when it ends, and no failure of a leader ends it early.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorumkv_client::{Client, LeaseId, ReadPoint, Rejection, Retention, Span};
use quorumkv_protocol::client::{Write, WriteRequest};
use quorumkv_protocol::lease::{LeaseKeysRequest, LeaseQuery};
use quorumkv_protocol::watch::EventKind;
use quorumkv_protocol::{ClientId, Request, RequestId, Response};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use crate::scenarios::transactions::rejection;
use crate::scenarios::wire::Connection;

/// A TTL that no test outlasts.
const LONG: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_deletes_the_keys_that_are_still_attached_in_one_version() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let follower = (cluster.leader().await? + 1) % 3;
    let client = cluster.client_of(&[follower]);
    client.enable_history(Retention::default()).await?;
    let (lease, unknown) = (client.grant(LONG).await?, LeaseId::new(7));
    ensure!(rejection(client.grant_with_id(lease, LONG).await) == Some(Rejection::LeaseExists(lease)));
    for key in ["c", "detached", "a", "b"] {
        client.put_with_lease(key, "leased", lease).await?;
    }
    let write = Write::Put { key: "detached".into(), value: "plain".into() };
    let (request, since) = (RequestId { client: ClientId::new(1), sequence: 1 }, client.seen_version());
    let mut writer = Connection::open(cluster.endpoint(follower)).await?;
    writer.request(Request::Write(WriteRequest { request, floor: 1, since, write })).await?;
    let detached = client.get_at("detached", ReadPoint::Quorum).await?.context("absent")?;
    ensure!(detached.value == "plain" && detached.lease.is_none() && detached.count == 2, "{detached:?}");

    ensure!(client.lease_keys(lease).await?.iter().map(|item| &item.key).eq(["a", "b", "c"]));
    let mut connection = Connection::open(cluster.endpoint(follower)).await?;
    for (after, keys, more) in [(b"a".to_vec(), 1, true), (vec![b'z'; 65_535], 0, false)] {
        let request = Request::LeaseKeys(LeaseKeysRequest { lease, after: Some(after.into()), limit: 1 });
        let Response::Keys(page) = connection.request(request).await? else { bail!("no keys") };
        ensure!(page.items.len() == keys && page.more == more, "{page:?}");
    }
    let renewal =
        connection.request(Request::Lease(LeaseQuery::Renew { leases: vec![unknown, lease] })).await?;
    let Response::Lease(answer) = renewal else { bail!("answered {renewal:?}") };
    ensure!(
        answer.leases.iter().map(|status| (status.id, status.ttl_ms)).eq([(lease, 3_600_000)]),
        "{answer:?}"
    );

    let revoked = client.revoke(lease).await?;
    ensure!(revoked.deleted == 3 && client.range(Span::ALL).fetch().await?.items == [detached]);
    for key in ["a", "b", "c"] {
        let last = client.key_history(key, None, 1).await?.events.remove(0);
        ensure!((last.kind, last.item.version) == (EventKind::Delete, revoked.version), "{last:?}");
    }
    let gone = Some(Rejection::LeaseNotFound(lease));
    ensure!(
        rejection(client.revoke(lease).await) == gone && rejection(client.lease_keys(lease).await) == gone
    );
    ensure!(client.time_to_live(lease).await?.is_none() && client.leases().await?.is_empty());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_that_meets_the_expiry_of_its_lease_never_stays() -> Result<()> {
    let cluster = Cluster::builder().nodes(3).start_with_zookeeper().await?;
    let client = cluster.client();
    let lease = client.grant(Duration::from_secs(1)).await?;
    let put_until_expired = async |writer: u32| {
        for round in 0.. {
            match client.put_with_lease(format!("{writer}/{}", round % 500), "", lease).await {
                Err(error) if error.rejection() == Some(Rejection::LeaseNotFound(lease)) => break,
                result => drop(result?),
            }
        }
        anyhow::Ok(())
    };
    let writers =
        async { tokio::try_join!(put_until_expired(0), put_until_expired(1), put_until_expired(2)) };
    tokio::time::timeout(WAIT_TIMEOUT, writers).await.context("the lease does not expire")??;
    for node in 0..3 {
        ensure!(cluster.client_of(&[node]).range(Span::ALL).count().await?.keys == 0);
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_lasts_its_ttl_from_the_last_renewal_across_a_killed_and_a_paused_leader() -> Result<()> {
    let cluster = Cluster::builder().fast_failover().nodes(3).start_with_zookeeper().await?;
    let ttl = Duration::from_secs(2);
    for is_killed in [false, true] {
        let leader = cluster.leader().await?;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        let client = cluster.client_of(&others);
        let (_, lasting) = client.put_with_ttl("lasting", "", LONG).await?;
        let mut promised_until = Instant::now() + ttl;
        let (_, lease) = client.put_with_ttl("expiring", "", ttl).await?;
        if is_killed {
            cluster.kill(leader)?;
        } else {
            cluster.pause(leader)?;
        }
        cluster.leader_among(&others).await?;
        // The new leader knows nothing of the old one's timers, and the old one nothing of this renewal.
        let sent = Instant::now();
        if client.renew(&[lasting, lease]).await?.len() == 2 {
            promised_until = sent + ttl;
        }
        if !is_killed {
            cluster.resume(leader)?;
        }
        wait_until_absent(&client, "expiring").await?;
        ensure!(Instant::now() >= promised_until, "the lease ended early");
        ensure!(client.renew(&[lease]).await?.is_empty() && client.revoke(lasting).await?.deleted == 1);
    }
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_does_not_renew_a_lease_that_its_successor_has_revoked() -> Result<()> {
    let cluster = Cluster::builder().fast_failover().nodes(3).proxied().start_with_zookeeper().await?;
    let lease = cluster.client().grant(LONG).await?;
    let leader = cluster.leader().await?;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let mut connection = Connection::open(cluster.endpoint(leader)).await?;
    // No message of the others tells it of the takeover when it wakes up.
    for other in others {
        cluster.cut(leader, other).await?;
        cluster.cut(other, leader).await?;
    }
    cluster.pause(leader)?;
    cluster.leader_among(&others).await?;
    cluster.client_of(&others).revoke(lease).await?;

    connection.timeout_ms = 500;
    let renewal = connection.request(Request::Lease(LeaseQuery::Renew { leases: vec![lease] }));
    let (response, resumed) = tokio::join!(biased; renewal, async { cluster.resume(leader) });
    resumed?;
    ensure!(matches!(response?, Response::Failed(_)), "the renewal was answered");
    cluster.heal_all();
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pause_of_a_single_node_does_not_count_for_its_leases() -> Result<()> {
    let cluster = Cluster::builder().nodes(1).arg("--session-timeout=30s").start_with_zookeeper().await?;
    let (client, ttl) = (cluster.client(), Duration::from_secs(3));
    let granted = Instant::now();
    let (_, lease) = client.put_with_ttl("key", "", ttl).await?;
    cluster.pause(0)?;
    let paused = Instant::now();
    tokio::time::sleep(ttl).await;
    let pause = paused.elapsed();
    cluster.resume(0)?;
    // The pause counts as half a second. The rest is time in which the node ran.
    let remaining = client.time_to_live(lease).await?.map_or(0, |status| status.remaining_ms);
    let counted = granted.elapsed().saturating_sub(pause) + Duration::from_millis(510);
    ensure!(
        Duration::from_millis(remaining) >= ttl.saturating_sub(counted),
        "{remaining} ms remain after {counted:?}"
    );
    Ok(cluster.end().await?)
}

async fn wait_until_absent(client: &Client, key: &'static str) -> Result<()> {
    let is_absent = async || {
        ensure!(client.get_at(key, ReadPoint::Quorum).await?.is_none(), "it exists");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, &format!("{key} is deleted"), is_absent).await?)
}

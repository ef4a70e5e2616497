//! The Lock and Election services.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorumkv_client::{Election, Lock};
use quorumkv_etcd::client::{Client, Receiver};
use quorumkv_etcd::messages::{
    CampaignRequest, CompactionRequest, DeleteRangeRequest, KeyValue, LeaderKey, LeaderRequest,
    LeaderResponse, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, LockRequest, LockResponse,
    OBSERVE_PATH, ProclaimRequest, PutRequest, RangeRequest, ResignRequest, Rpc, StatusRequest,
    UnlockRequest,
};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use crate::etcd::support::{client, start};

/// The name of the lock or election in each test. It is `am9i` in base64.
const NAME: Bytes = Bytes::from_static(b"job");

fn key_of(lease: i64) -> Bytes {
    format!("job/{lease:x}").into()
}

fn lock(lease: i64) -> LockRequest {
    LockRequest { name: NAME, lease }
}

fn campaign(lease: i64, value: &'static str) -> CampaignRequest {
    CampaignRequest { name: NAME, lease, value: value.into() }
}

/// An error of a recipe, which has no code of its own.
fn error<T>(text: &'static str) -> Result<T, Status> {
    Err(Status::new(Code::Unknown, text))
}

/// Grants the leases from 1 to `last`, for longer than a test takes.
async fn grant(client: &Client, last: i64) -> Result<()> {
    for id in 1..=last {
        client.call(LeaseGrantRequest { ttl: 600, id }).await?;
    }
    Ok(())
}

async fn item(client: &Client, lease: i64) -> Result<Option<KeyValue>> {
    Ok(client.call(RangeRequest::key(key_of(lease))).await?.kvs.pop())
}

/// Waits until the key of a lease has been put so many times; 0 for none.
async fn wait_puts(client: &Client, lease: i64, puts: i64) -> Result<()> {
    let has_them = async || -> Result<()> {
        let found = item(client, lease).await?;
        ensure!(found.as_ref().map_or(0, |found| found.version) == puts, "{found:?}");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, &format!("the key of lease {lease} has {puts} puts"), has_them).await?)
}

/// A call that waits in the background.
struct Waiter<R: Rpc>(JoinHandle<Result<R::Response, Status>>);

impl<R: Rpc> Waiter<R> {
    fn start(client: &Client, request: R) -> Self {
        let client = client.clone();
        Self(tokio::spawn(async move { client.call(request).await }))
    }

    /// Starts the call, and waits for the key of its lease.
    async fn enqueue(client: &Client, lease: i64, request: R) -> Result<Self> {
        let waiter = Self::start(client, request);
        wait_puts(client, lease, 1).await?;
        Ok(waiter)
    }

    async fn outcome(self) -> Result<Result<R::Response, Status>> {
        Ok(timeout(WAIT_TIMEOUT, self.0).await.context("the call still waits")??)
    }
}

fn revision_of(granted: &LockResponse) -> i64 {
    granted.header.as_ref().map_or(0, |header| header.revision)
}

async fn next_value(leaders: &mut Receiver<LeaderResponse>) -> Result<Bytes> {
    let next = timeout(WAIT_TIMEOUT, leaders.next()).await??.context("the stream has ended")?;
    Ok(next.kv.context("a key")?.value)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_passes_on_in_the_order_of_its_keys() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    grant(&client, 4).await?;
    // This is how clientv3 takes a lock by itself.
    client.call(PutRequest { lease: 4, ..PutRequest::new(key_of(4), "") }).await?;
    let mut waiters = Vec::new();
    for lease in [3, 1, 2] {
        waiters.push((lease, Waiter::enqueue(&client, lease, lock(lease)).await?));
    }
    let unrelated = client.call(LockRequest { name: "jobs".into(), lease: 1 }).await?;
    ensure!(unrelated.key == "jobs/1");
    client.call(CompactionRequest { revision: revision_of(&unrelated), physical: false }).await?;
    let mut held = key_of(4);
    for (lease, waiter) in waiters {
        ensure!(!waiter.0.is_finished(), "lease {lease} did not wait");
        let released = client.call(UnlockRequest { key: held }).await?.header.context("a header")?;
        let granted = waiter.outcome().await??;
        ensure!(granted.key == key_of(lease) && revision_of(&granted) >= released.revision, "{granted:?}");
        let key = item(&client, lease).await?.context("the holder's key")?;
        ensure!(key.lease == lease && key.value.is_empty() && key.version == 1, "{key:?}");
        held = granted.key;
    }
    ensure!(client.call(lock(2)).await?.key == held, "the holder gets its lock again");

    ensure!(client.call(lock(77)).await == error("etcdserver: requested lease not found"));
    ensure!(client.call(UnlockRequest::default()).await == error("etcdserver: key is not provided"));
    let own = client.call(LockRequest { name: "without".into(), lease: 0 }).await?.key;
    let id = client.call(RangeRequest::key(own.clone())).await?.kvs.pop().context("its key")?.lease;
    ensure!(own == format!("without/{id:x}"));
    ensure!(client.call(LeaseTimeToLiveRequest { id, keys: false }).await?.granted_ttl == 60);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_goes_away_leaves_no_key() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    grant(&client, 3).await?;
    client.call(lock(1)).await?;

    Waiter::enqueue(&client, 2, lock(2)).await?.0.abort();
    wait_puts(&client, 2, 0).await?;
    Waiter::enqueue(&client, 2, campaign(2, "value")).await?.0.abort();
    wait_puts(&client, 2, 0).await?;

    let mut connection = TcpStream::connect(cluster.etcd_url(0).trim_start_matches("http://")).await?;
    let body = r#"{"name":"am9i","lease":"2"}"#;
    let request =
        format!("POST /v3/lock/lock HTTP/1.1\r\nHost: kvd\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    connection.write_all(request.as_bytes()).await?;
    wait_puts(&client, 2, 1).await?;
    drop(connection);
    wait_puts(&client, 2, 0).await?;

    // The shortest of these deadlines pass while the key is being put.
    for micros in [200, 500, 1000, 2000, 5000, 20_000] {
        ensure!(client.with_timeout(Duration::from_micros(micros)).call(lock(2)).await.is_err());
    }
    let last = Waiter::enqueue(&client, 3, lock(3)).await?;
    client.call(UnlockRequest { key: key_of(1) }).await?;
    ensure!(last.outcome().await??.key == key_of(3));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_call_does_not_release_the_key_of_its_retry() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    grant(&client, 3).await?;
    client.call(lock(1)).await?;
    let first = Waiter::enqueue(&client, 2, lock(2)).await?;
    let later = Waiter::enqueue(&client, 3, lock(3)).await?;
    let retry = Waiter::start(&client, lock(2));
    wait_puts(&client, 2, 2).await?;

    // Its attempt to delete the key is the next entry in the log.
    let before = client.call(StatusRequest {}).await?.raft_index;
    first.0.abort();
    let has_tried = async || -> Result<()> {
        ensure!(client.call(StatusRequest {}).await?.raft_applied_index > before, "nothing was logged");
        Ok(())
    };
    wait_until(WAIT_TIMEOUT, "the first call has ended", has_tried).await?;
    client.call(UnlockRequest { key: key_of(1) }).await?;
    ensure!(retry.outcome().await??.key == key_of(2), "the retry keeps the place");
    ensure!(!later.0.is_finished());
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_that_has_lost_its_key_wins_nothing() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    grant(&client, 4).await?;
    client.call(lock(1)).await?;
    let locker = Waiter::enqueue(&client, 2, lock(2)).await?;
    let candidate = Waiter::enqueue(&client, 3, campaign(3, "value")).await?;
    client.call(LeaseRevokeRequest { id: 2 }).await?;
    ensure!(locker.outcome().await? == error("mutex: session is expired"));
    client.call(LeaseRevokeRequest { id: 3 }).await?;
    ensure!(candidate.outcome().await? == error("election: not leader"));

    // The holder's key and the waiter's go in one revision.
    let locker = Waiter::enqueue(&client, 4, lock(4)).await?;
    ensure!(client.call(DeleteRangeRequest::prefix("job/")).await?.deleted == 2);
    ensure!(locker.outcome().await? == error("mutex: session is expired"));
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn contenders_on_two_nodes_exclude_each_other_while_the_leader_is_killed() -> Result<()> {
    const CONTENDERS: usize = 6;
    let (_zookeeper, cluster) = start(3).await;
    let leader = cluster.leader().await?;
    let clients = [client(&cluster, (leader + 1) % 3).await, client(&cluster, (leader + 2) % 3).await];
    grant(&clients[0], i64::try_from(CONTENDERS)?).await?;
    let shared = Arc::new((AtomicBool::new(false), AtomicUsize::new(0), AtomicBool::new(false)));
    let mut contenders = JoinSet::new();
    for (lease, client) in (1..).zip(clients.iter().cycle().take(CONTENDERS).cloned()) {
        let shared = Arc::clone(&shared);
        contenders.spawn(async move {
            let (is_held, rounds, is_over) = &*shared;
            while !is_over.load(Ordering::SeqCst) {
                let key = client.call(lock(lease)).await?.key;
                ensure!(!is_held.swap(true, Ordering::SeqCst), "two holders");
                client.call(PutRequest::new("work", key.clone())).await?;
                rounds.fetch_add(1, Ordering::SeqCst);
                is_held.store(false, Ordering::SeqCst);
                client.call(UnlockRequest { key }).await?;
            }
            Ok(())
        });
    }
    for _ in 0..2 {
        let (shared, native) = (Arc::clone(&shared), cluster.client());
        contenders.spawn(async move {
            let (is_held, _, is_over) = &*shared;
            let session = native.session(Duration::from_secs(600)).await?;
            while !is_over.load(Ordering::SeqCst) {
                let held = Lock::acquire(&session, NAME).await?;
                ensure!(!is_held.swap(true, Ordering::SeqCst), "two holders");
                native.put("work", "native").await?;
                is_held.store(false, Ordering::SeqCst);
                held.release().await?;
            }
            Ok(())
        });
    }
    let (_, rounds, is_over) = &*shared;
    let progress = async || {
        let target = rounds.load(Ordering::SeqCst) + 4 * CONTENDERS;
        let is_reached =
            async || if rounds.load(Ordering::SeqCst) >= target { Ok(()) } else { Err("too few") };
        wait_until(WAIT_TIMEOUT, "the lock passes on", is_reached).await
    };
    progress().await?;
    cluster.kill(leader)?;
    let progressed = progress().await;
    is_over.store(true, Ordering::SeqCst);
    while let Some(ended) = timeout(WAIT_TIMEOUT, contenders.join_next()).await? {
        ended??;
    }
    progressed?;
    ensure!(clients[0].call(RangeRequest::prefix("job/")).await?.count == 0);
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_election_has_one_leader_whose_values_are_observed() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    grant(&client, 3).await?;
    let leader = async || client.call(LeaderRequest { name: NAME }).await;
    let proclaim = async |leader: &LeaderKey, value: &'static str| {
        client.call(ProclaimRequest { leader: Some(leader.clone()), value: value.into() }).await
    };
    let resign = async |leader: &LeaderKey| client.call(ResignRequest { leader: Some(leader.clone()) }).await;
    ensure!(leader().await == error("election: no leader"));
    ensure!(client.call(ProclaimRequest::default()).await == error(r#""leader" field must be provided"#));
    ensure!(client.call(ResignRequest::default()).await == error(r#""leader" field must be provided"#));
    let (mut sender, mut leaders) = client.stream_at(OBSERVE_PATH).await?;
    sender.send(LeaderRequest { name: NAME }).await?;
    drop(sender);

    let won = client.call(campaign(1, "one")).await?;
    let (first, rev) = (won.leader.context("a leader")?, won.header.context("a header")?.revision);
    ensure!(first == LeaderKey { name: NAME, key: key_of(1), rev, lease: 1 }, "{first:?}");
    ensure!(next_value(&mut leaders).await? == "one");
    let second = Waiter::enqueue(&client, 2, campaign(2, "two")).await?;
    proclaim(&first, "uno").await?;
    proclaim(&LeaderKey { lease: 0, ..first.clone() }, "eins").await?;
    ensure!(next_value(&mut leaders).await? == "uno" && next_value(&mut leaders).await? == "eins");
    let found = leader().await?.kv.context("a key")?;
    ensure!(found.value == "eins" && found.create_revision == rev && found.lease == 1, "{found:?}");

    let stale = LeaderKey { rev: rev - 1, ..first.clone() };
    ensure!(proclaim(&stale, "never").await == error("election: not leader"));
    resign(&stale).await?;
    ensure!(item(&client, 1).await?.is_some() && !second.0.is_finished(), "a stale leader has resigned");
    resign(&first).await?;
    ensure!(second.outcome().await??.leader.context("a leader")?.key == key_of(2));
    ensure!(next_value(&mut leaders).await? == "two");
    ensure!(proclaim(&first, "never").await == error("election: not leader"));

    client.call(LeaseRevokeRequest { id: 2 }).await?;
    client.call(campaign(3, "three")).await?;
    ensure!(next_value(&mut leaders).await? == "three");
    Ok(cluster.end().await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ports_see_one_leader_and_its_proclamations() -> Result<()> {
    let (_zookeeper, cluster) = start(1).await;
    let (client, native) = (client(&cluster, 0).await, cluster.client());
    let (session, election) = (native.session(Duration::from_secs(600)).await?, Election::new(&native, NAME));
    grant(&client, 2).await?;
    let leader = client.call(campaign(1, "first")).await?.leader;
    ensure!(Lock::try_acquire(&session, NAME).await?.is_none());

    let second = Waiter::enqueue(&client, 2, campaign(2, "second")).await?;
    client.call(ProclaimRequest { leader: leader.clone(), value: "still first".into() }).await?;
    let seen = election.leader().await?.context("a leader")?;
    ensure!(seen.key == key_of(1) && seen.value == "still first", "{seen:?}");
    ensure!(Some(seen.fencing_version.get().cast_signed()) == leader.as_ref().map(|leader| leader.rev));
    client.call(ResignRequest { leader }).await?;
    client.call(ResignRequest { leader: second.outcome().await??.leader }).await?;

    let leadership = election.campaign(&session, "native").await?;
    leadership.proclaim("later").await?;
    let seen = client.call(LeaderRequest { name: NAME }).await?.kv.context("a leader")?;
    ensure!(seen.key == leadership.key() && seen.value == "later", "{seen:?}");
    let (mut sender, mut leaders) = client.stream_at(OBSERVE_PATH).await?;
    sender.send(LeaderRequest { name: NAME }).await?;
    drop(sender);
    ensure!(next_value(&mut leaders).await? == "later");
    leadership.proclaim("last").await?;
    ensure!(next_value(&mut leaders).await? == "last");
    Ok(cluster.end().await?)
}

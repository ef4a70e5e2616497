//! Requests that are too large or too many, or whose answers are never read.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use quorumkv_client::Client;
use quorumkv_protocol::client::{Consistency, Write};
use quorumkv_protocol::entry::MAX_KEY_LENGTH;
use quorumkv_protocol::frame::{CLIENT_FRAME_LIMIT, PEER_FRAME_LIMIT};
use quorumkv_protocol::hello::{Limits, Role};
use quorumkv_protocol::{ErrorCode, Request, RequestEnvelope, Response, ResponseEnvelope, Version};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT, wait_until};

use crate::bad_input::healthy_client::Bystander;
use crate::bad_input::process::resident_mib;
use crate::bad_input::raw::{Raw, put, write};

const MAX_VALUE: usize = Limits::DEFAULT.value as usize;

/// Keys with a large value, so that answers do not share memory.
const BIG_KEYS: u64 = 16;

/// Large enough that a full pipeline of responses far exceeds the memory limit, yet can be read in seconds.
const BIG_VALUE: usize = 2 << 20;

/// Maximum memory growth of a node under any client behaviour, in MiB.
const MAX_GROWTH_MIB: u64 = 600;

#[tokio::test(flavor = "multi_thread")]
async fn size_limits_are_exact() -> Result<()> {
    let cluster = Cluster::builder().start_with_zookeeper().await?;
    let mut bystander = Bystander::start(&cluster.endpoints())?;
    for node in 0..cluster.size() {
        let mut raw = Raw::client(cluster.endpoint(node))?;
        for (correlation, request) in (1..).zip(too_large()) {
            match raw.ask(correlation, request)? {
                Response::Failed(failure) if failure.code == ErrorCode::TooLarge => {
                    ensure!(failure.message.contains("bytes"), "no clear message: {}", failure.message);
                }
                other => bail!("node {node} answered {correlation} with {other:?}"),
            }
        }
        invalid_keys(&mut raw).with_context(|| format!("node {node}"))?;
        bystander.is_served()?;
    }
    let key = Bytes::from(vec![b'k'; MAX_KEY_LENGTH]);
    let value: Bytes = (0..MAX_VALUE).map(|i| i.to_le_bytes()[i % 3]).collect();
    for node in 0..cluster.size() {
        let mut raw = Raw::client(cluster.endpoint(node))?;
        let written = raw.ask(1, put(key.clone(), value.clone()))?;
        ensure!(matches!(written, Response::Written(_)), "node {node} answered {written:?}");
        let next = (node + 1) % cluster.size();
        let got = cluster.client_of(&[next]).get(key.clone()).await?.value.context("it is not there")?;
        ensure!(got.value == value, "the longest value came back changed");
    }
    bystander.finish()?;
    Ok(cluster.end().await?)
}

/// Writes that are over a limit by one byte, or without a key.
fn too_large() -> Vec<Request> {
    let long = Bytes::from(vec![b'k'; MAX_KEY_LENGTH + 1]);
    let big = Bytes::from(vec![b'v'; MAX_VALUE + 1]);
    let expected = Version::ZERO;
    vec![
        put(long.clone(), "v"),
        put("", "v"),
        put("too-large", big.clone()),
        write(Write::Delete { key: long.clone() }),
        write(Write::Delete { key: Bytes::new() }),
        write(Write::CompareAndSet { key: long, expected, value: Bytes::new() }),
        write(Write::CompareAndSet { key: Bytes::from_static(b"too-large"), expected, value: big }),
    ]
}

/// Reads of invalid keys return "not found".
fn invalid_keys(raw: &mut Raw) -> Result<()> {
    let long = Bytes::from(vec![b'k'; MAX_KEY_LENGTH + 1]);
    for consistency in [Consistency::Local, Consistency::Quorum] {
        for key in [Bytes::new(), long.clone(), Bytes::from_static(b"too-large")] {
            let answer = raw.ask(1, Request::Get { key, consistency, evidence: false })?;
            ensure!(matches!(&answer, Response::Got(got) if got.value.is_none()), "answered {answer:?}");
        }
        for (prefix, after) in
            [(long.clone(), None), (Bytes::new(), Some(long.clone())), (long.clone(), Some(long.clone()))]
        {
            let answer = raw.ask(1, Request::Scan { prefix, after, limit: u32::MAX, consistency })?;
            ensure!(matches!(&answer, Response::Scanned(page) if !page.more), "answered {answer:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn greedy_clients_do_not_exhaust_memory() -> Result<()> {
    let cluster = Cluster::builder().start_with_zookeeper().await?;
    let mut bystander = Bystander::start(&cluster.endpoints())?;
    for i in 0..BIG_KEYS {
        let first = u8::try_from(i)?;
        cluster.client().put(format!("big-{i}"), vec![first; BIG_VALUE]).await?;
    }
    let before = memory(&cluster)?;

    let announced = announced_only(&cluster, &mut bystander).await.context("announced and never sent")?;
    let many_connections = many_connections(&cluster).context("five hundred connections")?;
    bystander.is_served()?;
    drop(many_connections);
    for node in 0..cluster.size() {
        two_thousand_in_flight(cluster.endpoint(node))
            .with_context(|| format!("2,000 in flight at node {node}"))?;
    }
    bystander.is_served()?;
    let mut uncollected = Vec::new();
    for consistency in [Consistency::Local, Consistency::Quorum] {
        for node in 0..cluster.size() {
            let raw = request_without_reading(cluster.endpoint(node), consistency)?;
            if consistency == Consistency::Local {
                something_large_is_read(&cluster, node).await?;
            }
            uncollected.push(raw);
            bystander.is_served()?;
            is_reasonable(&cluster, &before)
                .with_context(|| format!("{consistency:?} reads never collected at {node}"))?;
        }
    }
    for mut raw in announced {
        raw.expect_closed().context("a frame that was announced, begun, and never finished")?;
    }
    drop(uncollected);
    bystander.finish()?;
    Ok(cluster.end().await?)
}

/// A full disk blocks writes that add data only while the other nodes are no quorum. Other requests still
/// succeed then.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_blocks_only_puts_and_only_if_a_quorum_needs_it() -> Result<()> {
    let cluster = Cluster::builder().arg_of(2, "--min-free-mib=1000000000").start_with_zookeeper().await?;
    let is_refused = async |client: &Client, key: &'static str| match client.put(key, "data").await {
        Err(error) if error.code() == Some(ErrorCode::DiskFull) => Ok(()),
        other => bail!("answered {other:?}"),
    };
    let client = cluster.client();
    let leader = wait_until(WAIT_TIMEOUT, "only the full node complains, and puts succeed", async || {
        ensure!(cluster.status(2).await?.remarks.contains("disk"), "it is not noticed");
        let leader = cluster.leader().await?;
        let remarks = cluster.status(leader).await?.remarks;
        ensure!(remarks.is_empty(), "the leader says {remarks:?}");
        client.put("first", "data").await?;
        Ok(leader)
    })
    .await?;
    cluster.kill(1 - leader)?;
    wait_until(WAIT_TIMEOUT, "no quorum has space", async || is_refused(&client, "first").await).await?;
    for node in [leader, 2] {
        let client = cluster.client_of(&[node]);
        is_refused(&client, "more").await.with_context(|| format!("node {node}"))?;
        client.delete("whatever").await?;
        ensure!(client.get("more").await?.value.is_none(), "a write that was refused is there");
    }
    let remarks = cluster.status(2).await?.remarks;
    ensure!(remarks.contains("disk"), "the node itself says {remarks:?}");
    cluster.start_node(1 - leader)?;
    wait_until(WAIT_TIMEOUT, "puts succeed again", async || client.put("more", "data").await).await?;
    Ok(cluster.end().await?)
}

fn memory(cluster: &Cluster) -> Result<Vec<u64>> {
    (0..cluster.size()).map(|node| resident_mib(cluster, node)).collect()
}

fn is_reasonable(cluster: &Cluster, before: &[u64]) -> Result<()> {
    for (node, (before, now)) in before.iter().zip(memory(cluster)?).enumerate() {
        ensure!(now < before + MAX_GROWTH_MIB, "node {node} took {before} MiB, and takes {now} MiB now");
    }
    Ok(())
}

/// Announces maximum-size frames on many connections without sending them. Returns the connections.
async fn announced_only(cluster: &Cluster, bystander: &mut Bystander) -> Result<Vec<Raw>> {
    const CONNECTIONS: usize = 200;
    let before = memory(cluster)?;
    let other = cluster.status(1).await?.node;
    let mut waiting = Vec::new();
    for i in 0..CONNECTIONS {
        let (role, limit) = match i % 2 {
            0 => (Role::Client { name: "x".to_owned() }, CLIENT_FRAME_LIMIT),
            _ => (Role::Peer { node: other }, PEER_FRAME_LIMIT),
        };
        let (mut raw, _) = Raw::introduced(cluster.endpoint(0), role)?;
        raw.send_bytes(&limit.to_be_bytes())?;
        raw.send_bytes(&[0; 1024])?;
        waiting.push(raw);
    }
    bystander.is_served()?;
    // They do not block other large requests.
    cluster.client_of(&[0]).put("large", vec![b'v'; 1 << 20]).await?;
    let (before, now) = (before[0], resident_mib(cluster, 0)?);
    // All that was announced would be over 2 GiB.
    ensure!(
        now < before + 128,
        "took {before} MiB before, and {now} MiB with frames that were only announced"
    );
    Ok(waiting)
}

/// Many connections at once, each of which is served.
fn many_connections(cluster: &Cluster) -> Result<Vec<Raw>> {
    let connect = |i: usize| Raw::client(cluster.endpoint(i % cluster.size()));
    let mut many_connections = (0..500).map(connect).collect::<Result<Vec<_>>>()?;
    for (i, raw) in many_connections.iter_mut().enumerate() {
        let key = format!("crowd-{i}");
        let answer = raw.ask(1, put(key, "here"))?;
        ensure!(matches!(answer, Response::Written(_)), "connection {i} was answered {answer:?}");
    }
    Ok(many_connections)
}

/// More requests than the in-flight limit of a connection: the node applies backpressure and answers all.
fn two_thousand_in_flight(address: &str) -> Result<()> {
    const REQUESTS: u64 = 2_000;
    let mut raw = Raw::client(address)?;
    for correlation in 1..=REQUESTS {
        let body = put(format!("flight-{correlation}"), "v");
        raw.send(&RequestEnvelope { correlation, timeout_ms: 30_000, body })?;
    }
    let mut answered = std::collections::BTreeSet::new();
    for _ in 0..REQUESTS {
        let answer: ResponseEnvelope = raw.receive()?.context("the connection was closed")?;
        ensure!(matches!(answer.body, Response::Written(_)), "{answer:?}");
        ensure!(answered.insert(answer.correlation), "{} was answered twice", answer.correlation);
    }
    ensure!(answered.into_iter().eq(1..=REQUESTS), "some were not answered");
    Ok(())
}

/// A client that does not read its responses does not starve others, who need no retry.
async fn something_large_is_read(cluster: &Cluster, node: usize) -> Result<()> {
    let mut raw = Raw::client(cluster.endpoint(node))?;
    for i in 0..BIG_KEYS {
        let key = format!("big-{i}").into();
        let answer = raw.ask(i, Request::Get { key, consistency: Consistency::Local, evidence: false })?;
        ensure!(matches!(answer, Response::Got(_)), "node {node} answered another's question so: {answer:?}");
    }
    Ok(())
}

/// Fills a connection's pipeline with requests for 2 GiB of responses, and reads none.
fn request_without_reading(address: &str, consistency: Consistency) -> Result<Raw> {
    let mut raw = Raw::client(address)?;
    for correlation in 1..=u64::from(Limits::DEFAULT.in_flight) {
        let key = format!("big-{}", correlation % BIG_KEYS).into();
        let body = Request::Get { key, consistency, evidence: false };
        raw.send(&RequestEnvelope { correlation, timeout_ms: u32::MAX, body })?;
    }
    Ok(raw)
}

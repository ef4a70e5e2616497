//! Connections that send invalid messages after the handshake.

use anyhow::{Context, Result, bail, ensure};
use quorumkv_protocol::client::Consistency;
use quorumkv_protocol::frame::{CLIENT_FRAME_LIMIT, PEER_FRAME_LIMIT};
use quorumkv_protocol::hello::Role;
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{Heartbeat, HeartbeatReply, PeerEnvelope, PeerMessage, ReadSample, Vote};
use quorumkv_protocol::{
    EntryId, Epoch, ErrorCode, LogIndex, NodeId, Request, RequestEnvelope, Response, ResponseEnvelope,
};
use quorumkv_tests::cluster::Cluster;

use crate::bad_input::healthy_client::Bystander;
use crate::bad_input::raw::{Raw, frame_of, framed, put};

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_frame_closes_its_connection_and_loses_nothing() -> Result<()> {
    let cluster = Cluster::builder().start_with_zookeeper().await?;
    let mut bystander = Bystander::start(&cluster.endpoints())?;
    for node in 0..cluster.size() {
        let address = cluster.endpoint(node);
        for (name, bytes) in malformed_requests() {
            let refused = (|| {
                let mut raw = Raw::client(address)?;
                raw.send_bytes(&bytes)?;
                raw.expect_malformed()
            })();
            refused.with_context(|| format!("node {node}: {name}"))?;
        }
        answered_before(address, &format!("answered-{node}"))?;
        bystander.is_served()?;
    }
    for node in 0..cluster.size() {
        let got = cluster.client_of(&[node]).get(format!("answered-{node}")).await?;
        ensure!(got.value.is_some_and(|value| value.value == "kept"), "what was acknowledged is gone");
    }
    as_a_peer(&cluster).await?;
    bystander.finish()?;
    Ok(cluster.end().await?)
}

/// Frames that no client may send, by name.
fn malformed_requests() -> Vec<(&'static str, Vec<u8>)> {
    let status = framed(&RequestEnvelope { correlation: 1, timeout_ms: 1, body: Request::Status });
    vec![
        ("4 GiB", u32::MAX.to_be_bytes().to_vec()),
        ("just over the limit", (CLIENT_FRAME_LIMIT + 1).to_be_bytes().to_vec()),
        ("a browser", b"GET / HTTP/1.1\r\n\r\n".to_vec()),
        ("an empty frame", frame_of(&[])),
        ("a truncated request", frame_of(&status[4..status.len() - 1])),
        ("trailing bytes", frame_of(&[&status[4..], &[0]].concat())),
        ("an overlong number", frame_of(&[0x81, 0, 1, 3])),
        ("a number over 64 bits", frame_of(&[&[0xff; 10][..], &[1, 3]].concat())),
        ("an unknown request", frame_of(&[1, 1, 8])),
        ("an unknown write", frame_of(&[1, 1, 0, 1, 1, 0, 0, 3, 1, b'k'])),
        ("an unknown consistency", frame_of(&[1, 1, 1, 1, b'k', 2, 0])),
        ("neither true nor false", frame_of(&[1, 1, 1, 1, b'k', 0, 2])),
        ("a key that is not there", frame_of(&[1, 1, 1, 127, b'k', 0, 0])),
        ("a key of 4 GiB", frame_of(&[1, 1, 1, 0xff, 0xff, 0xff, 0xff, 0x0f, b'k', 0, 0])),
        ("a heartbeat", framed(&heartbeat())),
        ("a vote", framed(&PeerEnvelope { correlation: 1, body: PeerMessage::Vote(lead()) })),
        ("a sample", framed(&sample())),
    ]
}

fn heartbeat() -> PeerEnvelope<Mutation> {
    let heartbeat =
        Heartbeat { epoch: epoch(), committed: LogIndex::new(3), last: LogIndex::new(3), compare: None };
    PeerEnvelope { correlation: 1, body: PeerMessage::Heartbeat(heartbeat) }
}

fn lead() -> Vote<Mutation> {
    Vote::Prepare { epoch: epoch(), configuration: EntryId::ZERO }
}

fn sample() -> PeerEnvelope<Mutation> {
    let sample = ReadSample { configuration: EntryId::ZERO, pass: None, keys: Vec::new() };
    PeerEnvelope { correlation: 1, body: PeerMessage::ReadSample(sample) }
}

fn epoch() -> Epoch {
    Epoch::new(7, NodeId::new(0x0123_4567_89ab_cdef))
}

/// The requests pipelined before the malformed frame are each answered once.
fn answered_before(address: &str, key: &str) -> Result<()> {
    const REQUESTS: u64 = 100;
    let request = |correlation| {
        let get = |consistency| Request::Get { key: key.to_owned().into(), consistency, evidence: false };
        let body = match correlation % 3 {
            0 => get(Consistency::Local),
            1 => put(key.to_owned(), "kept"),
            _ => get(Consistency::Quorum),
        };
        framed(&RequestEnvelope { correlation, timeout_ms: 30_000, body })
    };
    let mut raw = Raw::client(address)?;
    raw.send_bytes(&[(1..=REQUESTS).flat_map(request).collect(), frame_of(&[0xff; 64])].concat())?;
    let mut answers = Vec::new();
    while let Some(answer) = raw.receive::<ResponseEnvelope>()? {
        let is_expected = match (answer.correlation, &answer.body) {
            (0, Response::Failed(failure)) => failure.code == ErrorCode::Malformed,
            (correlation, Response::Written(_)) => correlation % 3 == 1,
            (correlation, Response::Got(_)) => correlation % 3 != 1,
            _ => false,
        };
        ensure!(is_expected, "{address} answered {answer:?}");
        answers.push(answer.correlation);
    }
    answers.sort_unstable();
    ensure!(answers.iter().copied().eq(0..=REQUESTS), "{address} answered {answers:?}");
    Ok(())
}

/// A peer connection accepts only peer messages.
async fn as_a_peer(cluster: &Cluster) -> Result<()> {
    let (here, there) = (cluster.status(0).await?, cluster.status(1).await?);
    let mut raw = Raw::connect(cluster.endpoint(0))?;
    raw.send(&quorumkv_protocol::hello::Hello::new(here.cluster, Role::Peer { node: here.node }))?;
    raw.expect_refusal(ErrorCode::NotPermitted)?;
    // A non-member may ask about its membership, and is told that it is none.
    let stranger = Role::Peer { node: NodeId::new(!here.node.get()) };
    let (mut raw, _) = Raw::introduced(cluster.endpoint(0), stranger)?;
    raw.send(&sample())?;
    let answer: PeerEnvelope<Mutation> = raw.receive()?.context("the connection was closed")?;
    ensure!(matches!(answer.body, PeerMessage::NotMember { .. }), "it was answered {answer:?}");
    let reply = HeartbeatReply {
        epoch: here.epoch,
        promise: here.epoch,
        durable: EntryId::ZERO,
        applied: LogIndex::ZERO,
        restoring: false,
        disk_full: false,
        damaged: false,
        compared: None,
    };
    let request = RequestEnvelope { correlation: 1, timeout_ms: 1, body: put("as-a-peer", "never") };
    let forbidden = [
        ("a client's request", framed(&request)),
        (
            "a reply",
            framed(&PeerEnvelope::<Mutation> { correlation: 1, body: PeerMessage::HeartbeatReply(reply) }),
        ),
        ("just over the limit", (PEER_FRAME_LIMIT + 1).to_be_bytes().to_vec()),
        ("an unknown message", frame_of(&[1, 8, 0])),
    ];
    for (name, bytes) in forbidden {
        let (mut raw, _) = Raw::introduced(cluster.endpoint(0), Role::Peer { node: there.node })?;
        raw.send_bytes(&bytes)?;
        if let Some(answer) = raw.receive::<PeerEnvelope<Mutation>>()? {
            bail!("{name} was answered: {answer:?}");
        }
    }
    let got = cluster.client().get("as-a-peer").await?;
    ensure!(got.value.is_none(), "a request of a client was taken from a peer");
    Ok(())
}

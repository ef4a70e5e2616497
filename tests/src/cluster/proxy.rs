//! Partitionable links between nodes. Every node advertises a proxy, which identifies the initiator of a
//! connection from its first frame.

use std::collections::{HashMap, HashSet};
use std::io;

use bytes::BytesMut;
use parking_lot::Mutex;
use quorumkv_client::NodeId;
use quorumkv_protocol::frame::{self, FrameDecoder, HELLO_FRAME_LIMIT};
use quorumkv_protocol::hello::{Hello, Role};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use anyhow::Context;

use crate::zookeeper::ReservedPort;

/// The size of a proxy's read buffer.
const BUFFER: usize = 64 << 10;

/// Links that are cut: the node that opened the connection, and the node at its other end.
type Cuts = HashSet<(NodeId, usize)>;

/// All links of a cluster. Dropping this ends the proxies and their connections.
#[derive(Debug)]
pub(super) struct Links {
    cuts: watch::Sender<Cuts>,
    ids: Mutex<HashMap<usize, NodeId>>,
    _proxies: JoinSet<()>,
    _ports: Vec<ReservedPort>,
}

impl Links {
    /// Starts a proxy per node: `targets` are the proxies' ports and the nodes' own.
    pub(super) async fn start(targets: Vec<(ReservedPort, u16)>) -> anyhow::Result<Self> {
        let (cuts, watched) = watch::channel(Cuts::new());
        let (mut proxies, mut ports) = (JoinSet::new(), Vec::new());
        for (node, (reserved, target)) in targets.into_iter().enumerate() {
            let listener = TcpListener::bind(("127.0.0.1", reserved.port())).await;
            let listener = listener.with_context(|| format!("cannot listen for node {node}"))?;
            proxies.spawn(serve(listener, node, target, watched.clone()));
            ports.push(reserved);
        }
        Ok(Self { cuts, ids: Mutex::default(), _proxies: proxies, _ports: ports })
    }

    /// The id of a node, if one of its links has been cut before.
    pub(super) fn id(&self, node: usize) -> Option<NodeId> {
        self.ids.lock().get(&node).copied()
    }

    pub(super) fn cut(&self, from: usize, id: NodeId, to: usize) {
        self.ids.lock().insert(from, id);
        self.cuts.send_if_modified(|cuts| cuts.insert((id, to)));
    }

    pub(super) fn heal(&self, from: usize, to: usize) {
        if let Some(id) = self.id(from) {
            self.cuts.send_if_modified(|cuts| cuts.remove(&(id, to)));
        }
    }

    pub(super) fn heal_all(&self) {
        self.cuts.send_modify(Cuts::clear);
    }
}

async fn serve(listener: TcpListener, node: usize, target: u16, cuts: watch::Receiver<Cuts>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                let Ok((stream, _)) = accepted else { continue };
                let cuts = cuts.clone();
                connections.spawn(async move {
                    // Either side may close the connection at any time; dropping it closes the other side.
                    let _ = forward(stream, node, target, cuts).await;
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn forward(
    mut opener: TcpStream,
    node: usize,
    target: u16,
    cuts: watch::Receiver<Cuts>,
) -> io::Result<()> {
    opener.set_nodelay(true)?;
    let (who, first) = read_hello(&mut opener).await?;
    let gate = Gate { link: who.map(|who| (who, node)), cuts };
    let mut target = TcpStream::connect(("127.0.0.1", target)).await?;
    target.set_nodelay(true)?;
    gate.clone().open().await;
    target.write_all(&first).await?;
    let (opener_reads, opener_writes) = opener.split();
    let (target_reads, target_writes) = target.split();
    tokio::select! {
        ended = pump(opener_reads, target_writes, gate.clone()) => ended,
        ended = pump(target_reads, opener_writes, gate.clone()) => ended,
    }
}

/// Reads the first frame: the node that has opened the connection, and all bytes that were read.
async fn read_hello(opener: &mut TcpStream) -> io::Result<(Option<NodeId>, BytesMut)> {
    let mut received = BytesMut::new();
    loop {
        let malformed = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let body = FrameDecoder::new(HELLO_FRAME_LIMIT).decode(&mut received.clone()).map_err(malformed)?;
        if let Some(body) = body {
            let hello: Hello = frame::decode(&body).map_err(malformed)?;
            return Ok(match hello.role {
                Role::Peer { node } | Role::Forwarder { node } => (Some(node), received),
                Role::Client { .. } => (None, received),
            });
        }
        if opener.read_buf(&mut received).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Passes bytes on in one direction, as long as the link is not cut.
async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut gate: Gate,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        let count = from.read(&mut buffer).await?;
        if count == 0 {
            return Ok(());
        }
        gate.open().await;
        to.write_all(&buffer[..count]).await?;
    }
}

/// Whether one connection's link is cut.
#[derive(Clone)]
struct Gate {
    link: Option<(NodeId, usize)>,
    cuts: watch::Receiver<Cuts>,
}

impl Gate {
    /// Waits until the link is healed.
    async fn open(&mut self) {
        let Some(link) = self.link else { return };
        // This fails only when the cluster is dropped.
        let _ = self.cuts.wait_for(|cuts| !cuts.contains(&link)).await;
    }
}

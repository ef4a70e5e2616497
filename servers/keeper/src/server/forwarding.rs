//! Forwarding links: the connections over which followers forward their clients' requests to the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use quorumkv_links::Peers;
use quorumkv_links::frames::{self, ConnectionError, Reader, Writer};
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::{ClusterId, Epoch, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::PeerEvent;
use super::owner::ServerEvent;
use crate::core::txn::LoggedTxn;
use crate::core::{Forward, LeaderReply};

/// The maximum number of batches queued for a link. A link that falls further behind is closed.
const QUEUED_BATCHES: usize = 1 << 14;

/// The delay before reconnecting a link.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A leader's message over a link.
#[derive(Debug, Serialize, Deserialize)]
enum FromLeader {
    /// The link is open.
    Welcome(Epoch, u32),
    /// A message for the core.
    LeaderReply(LeaderReply),
}

/// An event of this server's link.
#[derive(Debug)]
pub(super) enum LinkEvent {
    /// The leader of this epoch accepted the link under this number. The queue takes messages for the leader.
    Opened(Epoch, u32, mpsc::Sender<Vec<Forward>>),
    /// A message from the leader arrived.
    Reply(LeaderReply),
    /// The link was closed.
    Ended,
}

/// This server's link to the leader, closed on drop.
#[derive(Debug)]
pub(super) struct ForwardingLink {
    pub(super) leader: Member,
    /// Identifies this link in events.
    pub(super) number: u64,
    forwards: Option<mpsc::Sender<Vec<Forward>>>,
    is_dialing: Arc<AtomicBool>,
    _end: DropGuard,
}

impl ForwardingLink {
    /// Opens a link to the leader, and reconnects whenever it is closed.
    pub(super) fn open(
        peers: &Peers<PeerEvent, LoggedTxn>,
        cluster: ClusterId,
        leader: Member,
        number: u64,
        events: mpsc::Sender<ServerEvent>,
    ) -> Self {
        let end = CancellationToken::new();
        let is_dialing = Arc::<AtomicBool>::default();
        let run = run(peers.clone(), cluster, leader.clone(), number, events, Arc::clone(&is_dialing));
        peers.tasks.spawn_until(end.clone(), run);
        Self { leader, number, forwards: None, is_dialing, _end: end.drop_guard() }
    }

    /// Whether the leader has yet to accept a connection.
    pub(super) fn is_dialing(&self) -> bool {
        self.is_dialing.load(Ordering::Relaxed)
    }

    pub(super) fn opened(&mut self, forwards: mpsc::Sender<Vec<Forward>>) {
        self.forwards = Some(forwards);
    }

    pub(super) fn ended(&mut self) {
        self.forwards = None;
    }

    /// Sends messages to the leader. If the queue is full, the link is closed.
    pub(super) fn send(&mut self, forwards: Vec<Forward>) {
        if self.forwards.as_ref().is_some_and(|queue| queue.try_send(forwards).is_err()) {
            self.forwards = None;
        }
    }
}

async fn run(
    peers: Peers<PeerEvent, LoggedTxn>,
    cluster: ClusterId,
    leader: Member,
    number: u64,
    events: mpsc::Sender<ServerEvent>,
    is_dialing: Arc<AtomicBool>,
) {
    let hello = Hello::new(Some(cluster), Role::Forwarder { node: peers.me });
    loop {
        // Only the address that the replication link has reached is tried. If two addresses led to the
        // leader, it would close the first forwarding link in favour of the second, whichever this server
        // keeps.
        let address = peers.address_book.address_of(leader.node).unwrap_or_else(|| leader.address.clone());
        is_dialing.store(true, Ordering::Relaxed);
        let opened = peers.dialer.connect(&address, &hello, PEER_FRAME_LIMIT).await;
        is_dialing.store(opened.is_err(), Ordering::Relaxed);
        let ended = match opened {
            Ok((reader, writer, _)) => serve(reader, writer, number, &events).await,
            Err(error) => error,
        };
        tracing::debug!(leader = %leader.node, "no forwarding link to the leader: {ended}");
        sleep(RETRY_PAUSE).await;
    }
}

async fn serve(
    mut reader: Reader,
    mut writer: Writer,
    number: u64,
    events: &mpsc::Sender<ServerEvent>,
) -> ConnectionError {
    let (epoch, link) = match frames::receive(&mut reader).await {
        Ok(FromLeader::Welcome(epoch, link)) => (epoch, link),
        Ok(FromLeader::LeaderReply(_)) => return ConnectionError::Closed,
        Err(error) => return error,
    };
    let (to_forwards, mut forwards) = mpsc::channel(QUEUED_BATCHES);
    let send = async |event| events.send(ServerEvent::ForwardingLink { number, event }).await;
    if send(LinkEvent::Opened(epoch, link, to_forwards)).await.is_err() {
        return ConnectionError::Closed;
    }
    let read = async {
        loop {
            match frames::receive(&mut reader).await {
                Ok(FromLeader::LeaderReply(reply)) => {
                    if send(LinkEvent::Reply(reply)).await.is_err() {
                        return ConnectionError::Closed;
                    }
                }
                Ok(FromLeader::Welcome(..)) => return ConnectionError::Closed,
                Err(error) => return error,
            }
        }
    };
    let write = async {
        let mut buffer = BytesMut::new();
        while let Some(batch) = forwards.recv().await {
            if let Err(error) = frames::send_all_to_peer(&mut writer, batch, &mut buffer).await {
                return error;
            }
        }
        ConnectionError::Closed
    };
    let ended = tokio::select! { ended = read => ended, ended = write => ended };
    // The owner may have exited.
    let _ = send(LinkEvent::Ended).await;
    ended
}

/// Serves a follower's link, if this server leads.
pub(super) async fn accept(
    server: NodeId,
    mut reader: Reader,
    mut writer: Writer,
    events: &mpsc::Sender<ServerEvent>,
) -> Result<(), ConnectionError> {
    let (to_replies, mut leader_replies) = mpsc::channel(QUEUED_BATCHES);
    let (reply, opened) = oneshot::channel();
    let closed = |_| ConnectionError::Closed;
    events
        .send(ServerEvent::LinkRequested { server, leader_replies: to_replies, reply })
        .await
        .map_err(|_| ConnectionError::Closed)?;
    let Some((epoch, link)) = opened.await.map_err(closed)? else { return Ok(()) };
    frames::send(&mut writer, &FromLeader::Welcome(epoch, link)).await?;
    reader.set_limit(PEER_FRAME_LIMIT, None);
    let read = async {
        loop {
            let forward: Forward = frames::receive(&mut reader).await?;
            events
                .send(ServerEvent::Forwarded { link, forward })
                .await
                .map_err(|_| ConnectionError::Closed)?;
        }
    };
    let write = async {
        let mut buffer = BytesMut::new();
        while let Some(batch) = leader_replies.recv().await {
            let batch = Vec::<LeaderReply>::into_iter(batch).map(FromLeader::LeaderReply);
            frames::send_all_to_peer(&mut writer, batch, &mut buffer).await?;
        }
        Ok(())
    };
    let ended: Result<(), ConnectionError> = tokio::select! { ended = read => ended, ended = write => ended };
    // The owner may have exited.
    let _ = events.send(ServerEvent::LinkClosed { link }).await;
    ended
}

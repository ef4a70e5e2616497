//! Lanes: connections over which a server has its clients' requests decided by the leader.

use std::time::Duration;

use bytes::BytesMut;
use quorumkv_node::Peers;
use quorumkv_node::frames::{self, ConnectionError, Reader};
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::{ClusterId, Epoch, NodeId};
use serde::{Deserialize, Serialize};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::PeerEvent;
use super::owner::Event;
use crate::core::{Ask, Tell};
use crate::txn::Logged;

/// The most batches that wait for a lane. A lane that is slower than that ends.
const QUEUED_BATCHES: usize = 1 << 14;

/// The pause before a lane is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A leader's message over a lane.
#[derive(Debug, Serialize, Deserialize)]
enum FromLeader {
    /// The lane is open.
    Welcome(Epoch, u32),
    /// The leader says something.
    Tell(Tell),
}

/// An event of this server's lane.
#[derive(Debug)]
pub(super) enum LaneEvent {
    /// The leader of this epoch has given it this number. Messages for the leader go into the queue.
    Opened(Epoch, u32, mpsc::Sender<Vec<Ask>>),
    /// The leader has said something.
    Told(Tell),
    /// It has ended.
    Ended,
}

/// The lane of this server. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Lane {
    pub(super) leader: Member,
    /// Names this lane in events.
    pub(super) number: u64,
    asks: Option<mpsc::Sender<Vec<Ask>>>,
    _end: DropGuard,
}

impl Lane {
    /// Opens a lane to the leader, and opens it again whenever it ends.
    pub(super) fn open(
        peers: &Peers<PeerEvent, Logged>,
        cluster: ClusterId,
        leader: Member,
        number: u64,
        events: mpsc::Sender<Event>,
    ) -> Self {
        let end = CancellationToken::new();
        let run = run(peers.clone(), cluster, leader.clone(), number, events);
        peers.tasks.spawn_until(end.clone(), run);
        Self { leader, number, asks: None, _end: end.drop_guard() }
    }

    pub(super) fn opened(&mut self, asks: mpsc::Sender<Vec<Ask>>) {
        self.asks = Some(asks);
    }

    pub(super) fn ended(&mut self) {
        self.asks = None;
    }

    /// Says something to the leader. If the queue is full, the lane ends.
    pub(super) fn say(&mut self, asks: Vec<Ask>) {
        if self.asks.as_ref().is_some_and(|queue| queue.try_send(asks).is_err()) {
            self.asks = None;
        }
    }
}

async fn run(
    peers: Peers<PeerEvent, Logged>,
    cluster: ClusterId,
    leader: Member,
    number: u64,
    events: mpsc::Sender<Event>,
) {
    let hello = Hello::new(Some(cluster), Role::Forwarder { node: peers.me });
    loop {
        // Only the address that the link has reached is tried. If two addresses led to the leader, it would
        // end the first lane for the second, whichever this server keeps.
        let address = peers.address_book.address_of(leader.node).unwrap_or_else(|| leader.address.clone());
        let ended = match frames::connect(&address, &hello, PEER_FRAME_LIMIT).await {
            Ok((reader, writer, _)) => serve(reader, writer, number, &events).await,
            Err(error) => error,
        };
        tracing::debug!(leader = %leader.node, "no lane to the leader: {ended}");
        sleep(RETRY_PAUSE).await;
    }
}

async fn serve(
    mut reader: Reader,
    mut writer: OwnedWriteHalf,
    number: u64,
    events: &mpsc::Sender<Event>,
) -> ConnectionError {
    let (epoch, lane) = match frames::receive(&mut reader).await {
        Ok(FromLeader::Welcome(epoch, lane)) => (epoch, lane),
        Ok(FromLeader::Tell(_)) => return ConnectionError::Closed,
        Err(error) => return error,
    };
    let (to_asks, mut asks) = mpsc::channel(QUEUED_BATCHES);
    let say = async |event| events.send(Event::Lane { number, event }).await;
    if say(LaneEvent::Opened(epoch, lane, to_asks)).await.is_err() {
        return ConnectionError::Closed;
    }
    let read = async {
        loop {
            match frames::receive(&mut reader).await {
                Ok(FromLeader::Tell(tell)) => {
                    if say(LaneEvent::Told(tell)).await.is_err() {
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
        while let Some(batch) = asks.recv().await {
            if let Err(error) = frames::send_all_to_peer(&mut writer, batch, &mut buffer).await {
                return error;
            }
        }
        ConnectionError::Closed
    };
    let ended = tokio::select! { ended = read => ended, ended = write => ended };
    // If the owner has ended, it needs no event.
    let _ = say(LaneEvent::Ended).await;
    ended
}

/// Serves the lane of another server, if this one leads.
pub(super) async fn accept(
    server: NodeId,
    mut reader: Reader,
    mut writer: OwnedWriteHalf,
    events: &mpsc::Sender<Event>,
) -> Result<(), ConnectionError> {
    let (to_tells, mut tells) = mpsc::channel(QUEUED_BATCHES);
    let (reply, opened) = oneshot::channel();
    let closed = |_| ConnectionError::Closed;
    events
        .send(Event::LaneWanted { server, tells: to_tells, reply })
        .await
        .map_err(|_| ConnectionError::Closed)?;
    let Some((epoch, lane)) = opened.await.map_err(closed)? else { return Ok(()) };
    frames::send(&mut writer, &FromLeader::Welcome(epoch, lane)).await?;
    reader.set_limit(PEER_FRAME_LIMIT, None);
    let read = async {
        loop {
            let ask: Ask = frames::receive(&mut reader).await?;
            events.send(Event::Asked { lane, ask }).await.map_err(|_| ConnectionError::Closed)?;
        }
    };
    let write = async {
        let mut buffer = BytesMut::new();
        while let Some(batch) = tells.recv().await {
            let batch = Vec::<Tell>::into_iter(batch).map(FromLeader::Tell);
            frames::send_all_to_peer(&mut writer, batch, &mut buffer).await?;
        }
        Ok(())
    };
    let ended: Result<(), ConnectionError> = tokio::select! { ended = read => ended, ended = write => ended };
    // If the owner has ended, it needs no event.
    let _ = events.send(Event::LaneClosed { lane }).await;
    ended
}

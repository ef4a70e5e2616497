//! The events that other tasks send to the owner.

use std::net::SocketAddr;
use std::sync::Arc;

use quorumkv_protocol::{Epoch, NodeId};
use tokio::sync::{mpsc, oneshot};

use crate::core::{ConnectionId, Forward, LeaderReply, LoginStep};
use crate::server::admin::MetricsSnapshot;
use crate::server::connection::{ConnectionHandle, Peer};
use crate::server::discovery::JoiningServer;
use crate::server::forwarding::LinkEvent;
use crate::server::four_letter::Word;
use crate::server::frames::Batch;
use crate::server::locator::ProbeResponse;

/// An event for the owner.
#[derive(Debug)]
pub(in crate::server) enum ServerEvent {
    /// A new connection has sent its first packet.
    Opened {
        /// The client.
        peer: Peer,
        /// Random bytes.
        entropy: [u8; 16],
        /// The handle of the connection.
        handle: Arc<ConnectionHandle>,
    },
    /// Packets were received. They hold one permit of the connection's gate.
    Packets { connection: ConnectionId, batch: Batch },
    /// A SASL token was decided.
    Login(ConnectionId, LoginStep),
    /// The outbox has capacity again.
    Capacity(ConnectionId),
    /// The connection was closed. Sent once for each opened one.
    Closed(ConnectionId),
    /// The metrics are requested.
    Metrics { reply: oneshot::Sender<MetricsSnapshot> },
    /// A four-letter word was received.
    Word { word: Word, from: SocketAddr, reply: oneshot::Sender<String> },
    /// An event of this server's forwarding link with this number.
    ForwardingLink { number: u64, event: LinkEvent },
    /// A follower requests a forwarding link, which is accepted if this server leads.
    LinkRequested {
        server: NodeId,
        leader_replies: mpsc::Sender<Vec<LeaderReply>>,
        reply: oneshot::Sender<Option<(Epoch, u32)>>,
    },
    /// A follower has forwarded a message.
    Forwarded { link: u32, forward: Forward },
    /// A follower's link was closed.
    LinkClosed { link: u32 },
    /// A server was discovered at a target address.
    JoiningServer(JoiningServer),
    /// A member has responded at a listed address.
    Located(ProbeResponse),
}

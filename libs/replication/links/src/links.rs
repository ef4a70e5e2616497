//! The connections that this node keeps open to the other members, for its requests and their replies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::BytesMut;
use quorumkv_net::Backoff;
use quorumkv_protocol::entry::Payload;
use quorumkv_protocol::frame::LARGE_FRAME_LIMIT;
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{AUXILIARY, Hello, HelloError, Role};
use quorumkv_protocol::membership::Member;
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage, Vote};
use quorumkv_protocol::{ClusterId, Epoch, NodeId};
use quorumkv_secure::TlsFailure;
use quorumkv_server::Tasks;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::address_book::AddressBook;
use crate::dial::Dialer;
use crate::frames::{self, COALESCED_MESSAGES, ConnectionError, Reader, Writer};
use crate::routes::{Inbound, OutgoingFrame, Routes};
use crate::traffic::{HeartbeatTimer, PeerTraffic};

/// The bounds of the exponential backoff between connection attempts.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

/// The events of a connection to another node, for the owner of a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerEvent<P = Mutation> {
    /// The link to it is open.
    Up(NodeId),
    /// The handshake of the link has agreed on a protocol version. It precedes [`Up`](Self::Up).
    Protocol {
        /// The node.
        node: NodeId,
        /// The version.
        protocol: u16,
    },
    /// The link to it broke.
    Down(NodeId),
    /// Its host refused a connection.
    Refused(NodeId),
    /// A keepalive, or a part of a large message, was received from it.
    Heard(NodeId),
    /// It sent a message.
    Message {
        /// The node.
        from: NodeId,
        /// The message.
        envelope: PeerEnvelope<P>,
    },
}

impl<P> PeerEvent<P> {
    /// The sender, if this is a message that calls for an election or asks for a promise.
    pub fn canvasser(&self) -> Option<NodeId> {
        let Self::Message { from, envelope } = self else { return None };
        matches!(envelope.body, PeerMessage::Leaderless { .. } | PeerMessage::Vote(Vote::Prepare { .. }))
            .then_some(*from)
    }
}

/// The context of all connections with other nodes: this node's identity, the others' addresses, and the
/// receiver of their messages.
#[derive(Debug)]
pub struct Peers<E, P = Mutation> {
    /// This node.
    pub me: NodeId,
    /// The routes for this node's messages.
    pub routes: Arc<Routes<P>>,
    /// The members' addresses.
    pub address_book: Arc<AddressBook>,
    /// Opens this node's connections.
    pub dialer: Dialer,
    /// The queue of the owner.
    pub events: Sender<E>,
    /// The tasks of the links run here.
    pub tasks: Tasks,
}

impl<E, P> Clone for Peers<E, P> {
    fn clone(&self) -> Self {
        Self {
            me: self.me,
            routes: Arc::clone(&self.routes),
            address_book: Arc::clone(&self.address_book),
            dialer: self.dialer.clone(),
            events: self.events.clone(),
            tasks: self.tasks.clone(),
        }
    }
}

/// An event for the queue of an owner.
pub trait OwnerEvent<P>: From<PeerEvent<P>> + Send + 'static {}

impl<P, E: From<PeerEvent<P>> + Send + 'static> OwnerEvent<P> for E {}

/// The links to the other members, one for each.
#[derive(Debug)]
pub struct Links<E, P = Mutation> {
    peers: Peers<E, P>,
    /// Ends all links when it is cancelled.
    closing: CancellationToken,
    open: BTreeMap<NodeId, CancellationToken>,
}

impl<E: OwnerEvent<P>, P: Payload> Links<E, P> {
    /// No links yet. All of them end when `closing` is cancelled.
    pub const fn new(peers: Peers<E, P>, closing: CancellationToken) -> Self {
        Self { peers, closing, open: BTreeMap::new() }
    }

    /// Opens links to new members, and closes those to nodes that are no longer members. Returns the latter.
    pub fn reconcile(&mut self, cluster: ClusterId, members: &BTreeMap<NodeId, Member>) -> Vec<NodeId> {
        let me = self.peers.me;
        let gone: Vec<_> = self.open.extract_if(.., |node, _| !members.contains_key(node)).collect();
        gone.iter().for_each(|(_, link)| link.cancel());
        for member in members.values().filter(|member| member.node != me) {
            self.open.entry(member.node).or_insert_with(|| {
                let until = self.closing.child_token();
                let run = run(self.peers.clone(), cluster, member.clone());
                self.peers.tasks.spawn_until(until.clone(), run);
                until
            });
        }
        gone.into_iter().map(|(node, _)| node).collect()
    }

    /// Whether there should be a link to this node.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.open.contains_key(&node)
    }
}

/// Keeps the link to `member` open forever. Notifies the owner when it opens and when it breaks.
async fn run<E: OwnerEvent<P>, P: Payload>(peers: Peers<E, P>, cluster: ClusterId, member: Member) {
    let hello = Hello::new(Some(cluster), Role::Peer { node: peers.me });
    let (events, traffic) = (&peers.events, peers.routes.traffic.with(member.node));
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    let mut reported = None;
    loop {
        match peers.address_book.reach(&member, |member| open(&peers.dialer, &hello, member)).await {
            Ok(((mut reader, writer, protocol), member)) => {
                reader.set_limit(LARGE_FRAME_LIMIT, None);
                reader.notify(report_liveness(member.node, events.clone()));
                tracing::info!(peer = %member.node, address = member.address, "connected");
                backoff.reset();
                reported = None;
                let (connection, messages) = peers.routes.connect(member.node);
                for event in [PeerEvent::Protocol { node: member.node, protocol }, PeerEvent::Up(member.node)]
                {
                    if events.send(event.into()).await.is_err() {
                        return;
                    }
                }
                let timer = HeartbeatTimer::default();
                let ended = tokio::select! {
                    ended = read(reader, member.node, events, &traffic, &timer) => ended,
                    ended = write(writer, messages, &traffic, Some(&timer)) => ended,
                    () = peers.address_book.left(&member) => ConnectionError::Closed,
                };
                drop(connection);
                traffic.disconnections.fetch_add(1, Relaxed);
                tracing::info!(peer = %member.node, address = member.address, "disconnected: {ended}");
                if events.send(PeerEvent::Down(member.node).into()).await.is_err() {
                    return;
                }
            }
            Err(error) => {
                traffic.failures.fetch_add(1, Relaxed);
                log_failure(&member, &error, &mut reported);
                if error.is_connection_refused()
                    && events.send(PeerEvent::Refused(member.node).into()).await.is_err()
                {
                    return;
                }
            }
        }
        sleep(backoff.pause()).await;
    }
}

/// Why an attempt to connect failed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Network,
    Refusal,
    Certificate,
}

/// Logs the first failure of a series, and a later one that is more likely to need an operator: a member is
/// often unreachable before it comes up with a wrong certificate.
fn log_failure(member: &Member, error: &ConnectionError, reported: &mut Option<Obstacle>) {
    let obstacle = match error {
        ConnectionError::Io(error) if TlsFailure::of(error).is_some() => Obstacle::Certificate,
        ConnectionError::Refused(_) => Obstacle::Refusal,
        _ => Obstacle::Network,
    };
    let (peer, address) = (member.node, &member.address);
    if Some(obstacle) <= *reported {
        tracing::debug!(%peer, "cannot connect: {error}");
    } else if obstacle == Obstacle::Certificate {
        tracing::warn!(%peer, address, "cannot connect, retrying: {error}");
    } else {
        tracing::info!(%peer, address, "cannot connect, retrying: {error}");
    }
    *reported = Some(obstacle).max(*reported);
}

async fn open(
    dialer: &Dialer,
    hello: &Hello,
    member: Member,
) -> Result<(Reader, Writer, u16), ConnectionError> {
    let (reader, writer, welcome) = dialer.connect(&member.address, hello, PEER_FRAME_LIMIT).await?;
    if welcome.node != member.node {
        let message = format!("{} is node {}, not {}", member.address, welcome.node, member.node);
        return Err(ConnectionError::Refused(message));
    }
    Ok((reader, writer, welcome.version))
}

/// Tells the owner that a member is alive.
fn report_liveness<E: OwnerEvent<P>, P>(member: NodeId, owner: Sender<E>) -> impl Fn() + Send + 'static {
    move || {
        // If the owner's queue is full, it has enough other messages of this member.
        let _ = owner.try_send(PeerEvent::Heard(member).into());
    }
}

/// Hands the member's replies to the owner until the connection ends.
async fn read<E: OwnerEvent<P>, P: Payload>(
    mut reader: Reader,
    from: NodeId,
    events: &Sender<E>,
    traffic: &PeerTraffic,
    timer: &HeartbeatTimer,
) -> ConnectionError {
    loop {
        match frames::receive_entries::<PeerEnvelope<P>>(&mut reader, &traffic.received).await {
            Ok(envelope) if envelope.body.is_reply() => {
                if matches!(envelope.body, PeerMessage::HeartbeatReply(_))
                    && let Some(took) = timer.answered(envelope.correlation)
                {
                    traffic.round_trips.lock().record(took);
                }
                if events.send(PeerEvent::Message { from, envelope }.into()).await.is_err() {
                    return ConnectionError::Closed;
                }
            }
            Ok(_) => return ConnectionError::Refused("expected a reply, received a request".to_owned()),
            Err(error) => return error,
        }
    }
}

/// Writes the queued messages until the connection ends.
async fn write<P: Payload>(
    mut writer: Writer,
    mut messages: Receiver<OutgoingFrame<P>>,
    traffic: &PeerTraffic,
    timer: Option<&HeartbeatTimer>,
) -> ConnectionError {
    let (mut batch, mut buffer) = (Vec::new(), BytesMut::new());
    while messages.recv_many(&mut batch, COALESCED_MESSAGES).await > 0 {
        if let Some(timer) = timer
            && let Some(correlation) = batch.iter().find_map(OutgoingFrame::heartbeat)
        {
            timer.sent(correlation);
        }
        if let Err(error) =
            frames::send_to_member(&mut writer, batch.drain(..), &mut buffer, &traffic.sent).await
        {
            return error;
        }
    }
    ConnectionError::Closed
}

/// Serves a connection that another node has opened: hands its requests to the owner, and sends the replies,
/// until the connection ends.
pub async fn serve<E: OwnerEvent<P>, P: Payload>(
    peers: &Peers<E, P>,
    from: NodeId,
    version: u16,
    inbound: Inbound<P>,
    replies: Receiver<OutgoingFrame<P>>,
    mut reader: Reader,
    writer: Writer,
) -> ConnectionError {
    reader.notify(report_liveness(from, peers.events.clone()));
    let traffic = peers.routes.traffic.with(from);
    tokio::select! {
        ended = read_requests(reader, from, version, &inbound, &peers.events, &traffic) => ended,
        ended = write(writer, replies, &traffic, None) => ended,
    }
}

/// Hands a member's requests to the owner until the connection ends.
async fn read_requests<E: OwnerEvent<P>, P: Payload>(
    mut reader: Reader,
    from: NodeId,
    version: u16,
    inbound: &Inbound<P>,
    events: &Sender<E>,
    traffic: &PeerTraffic,
) -> ConnectionError {
    loop {
        match frames::receive_entries::<PeerEnvelope<P>>(&mut reader, &traffic.received).await {
            Ok(envelope) if is_keepalive(&envelope.body) => {
                if events.send(PeerEvent::Heard(from).into()).await.is_err() {
                    return ConnectionError::Closed;
                }
            }
            Ok(_) if version == AUXILIARY.highest => {
                return refuse_old_link::<P>(reader, from, traffic).await;
            }
            Ok(mut envelope) if !envelope.body.is_reply() => {
                if !inbound.mark(&mut envelope) {
                    return ConnectionError::Refused("correlation id is too large".to_owned());
                }
                if events.send(PeerEvent::Message { from, envelope }.into()).await.is_err() {
                    return ConnectionError::Closed;
                }
            }
            Ok(_) => return ConnectionError::Refused("expected a request, received a reply".to_owned()),
            Err(error) => return error,
        }
    }
}

/// Discards the requests of a node from before 0.3.0. Its link makes the same offer as the keepalives of
/// 0.3.0, so only its first request reveals it. The connection stays open, because the node would reconnect
/// at once.
async fn refuse_old_link<P: Payload>(
    mut reader: Reader,
    from: NodeId,
    traffic: &PeerTraffic,
) -> ConnectionError {
    tracing::warn!(peer = %from, "refused a link: {}", HelloError::Version { theirs: AUXILIARY });
    loop {
        if let Err(error) = frames::receive_entries::<PeerEnvelope<P>>(&mut reader, &traffic.received).await {
            return error;
        }
    }
}

/// Whether a message is a keepalive: a `Doubt` about no epoch, which older versions ignore.
pub(crate) fn is_keepalive<P>(message: &PeerMessage<P>) -> bool {
    matches!(message, PeerMessage::Doubt { epoch } if *epoch == Epoch::ZERO)
}

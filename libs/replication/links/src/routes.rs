//! Sends messages to the other members over the right connections.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use parking_lot::RwLock;
use quorumkv_protocol::entry::Payload;
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage};
use quorumkv_protocol::{NodeId, frame};
use quorumkv_replica::Outgoing;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use crate::traffic::Traffic;

/// The maximum number of queued messages per connection. Further ones are dropped; the protocol retransmits
/// what matters.
pub const QUEUED_MESSAGES: usize = 4096;

/// The maximum number of inbound connections from members. Each member needs one.
const MAX_INBOUND: usize = 1024;

/// Copying this many bytes takes longer than another system call.
const LONG_BODY_BYTES: usize = 64 << 10;

/// The bits of a correlation that belong to the sender. The bits above them hold the number of the
/// connection.
const CORRELATION_BITS: u32 = 48;

/// A message that waits for its connection.
#[derive(Debug)]
pub enum OutgoingFrame<P = Mutation> {
    /// A message for one member.
    Single(PeerEnvelope<P>),
    /// A message for several members.
    Shared {
        /// The correlation id for this member.
        correlation: u64,
        /// The body that all of them get.
        body: Arc<SharedBody<P>>,
    },
}

/// The body of a message for several members. The first connection that sends it encodes it for all.
#[derive(Debug)]
pub struct SharedBody<P = Mutation> {
    message: PeerMessage<P>,
    encoded: OnceLock<Bytes>,
}

impl<P: Payload> SharedBody<P> {
    fn encoded(&self) -> &Bytes {
        self.encoded.get_or_init(|| {
            let mut encoded = BytesMut::with_capacity(frame::encoded_length(&self.message));
            frame::encode_body(&self.message, &mut encoded);
            encoded.freeze()
        })
    }
}

impl<P: Payload> OutgoingFrame<P> {
    /// The correlation id, if the message is a heartbeat.
    pub(crate) fn heartbeat(&self) -> Option<u64> {
        let (correlation, message) = match self {
            Self::Single(envelope) => (envelope.correlation, &envelope.body),
            Self::Shared { correlation, body } => (*correlation, &body.message),
        };
        matches!(message, PeerMessage::Heartbeat(_)).then_some(correlation)
    }

    /// Appends the message as one frame. The end of a large message is returned instead of copied, and has to
    /// be sent after the rest.
    pub fn encode(&self, out: &mut BytesMut) -> Option<Bytes> {
        match self {
            Self::Single(envelope) => frame::encode(envelope, out),
            Self::Shared { correlation, body } => {
                let body = body.encoded();
                if body.len() >= LONG_BODY_BYTES {
                    frame::encode_head(correlation, body.len(), out);
                    return Some(body.clone());
                }
                frame::encode_before(correlation, body, out);
            }
        }
        None
    }
}

#[cfg(test)]
impl From<OutgoingFrame> for PeerEnvelope<Mutation> {
    /// The message as the member decodes it.
    fn from(frame: OutgoingFrame) -> Self {
        let mut encoded = BytesMut::new();
        let rest = frame.encode(&mut encoded);
        encoded.extend_from_slice(&rest.unwrap_or_default());
        frame::decode(&encoded[frame::HEADER_LENGTH..]).expect("a whole message")
    }
}

/// The connections with each member. Requests go over the connection that this node opened, and a reply over
/// the one that its request came on. Messages without a connection are dropped, as if it had broken.
///
/// A member may have several connections open to this node: while it replaces a broken one, or when another
/// process claims to be that member. Its replies must not be misrouted, because another request may have the
/// same correlation there.
#[derive(Debug)]
pub struct Routes<P = Mutation> {
    connections: RwLock<Connections<P>>,
    /// The counters of these connections.
    pub traffic: Traffic,
}

#[derive(Debug)]
struct Connections<P> {
    requests: HashMap<NodeId, Sender<OutgoingFrame<P>>>,
    /// When each of those connections was opened.
    opened: HashMap<NodeId, Instant>,
    replies: HashMap<u16, (NodeId, Sender<OutgoingFrame<P>>)>,
    /// The number for the next connection, unless it is taken. Numbers are used again as late as possible.
    next: u16,
}

impl<P> Default for Routes<P> {
    fn default() -> Self {
        let connections = Connections {
            requests: HashMap::new(),
            opened: HashMap::new(),
            replies: HashMap::new(),
            next: 0,
        };
        Self { connections: RwLock::new(connections), traffic: Traffic::default() }
    }
}

impl<P: Payload> Routes<P> {
    /// Sends a message without waiting.
    pub fn send(&self, message: Outgoing<P>) {
        let Outgoing { to, mut envelope } = message;
        let connections = self.connections.read();
        if envelope.body.is_reply() {
            let connection = take_connection(&mut envelope);
            let sender = connections
                .replies
                .get(&connection)
                .filter(|(node, _)| *node == to)
                .map(|(_, sender)| sender);
            self.queue(to, sender, OutgoingFrame::Single(envelope));
        } else {
            self.queue(to, connections.requests.get(&to), OutgoingFrame::Single(envelope));
        }
    }

    /// Sends messages without waiting. Consecutive messages with the same body are encoded once.
    pub fn send_all(&self, messages: Vec<Outgoing<P>>) {
        let mut messages = messages.into_iter().peekable();
        let mut shared: Option<Arc<SharedBody<P>>> = None;
        while let Some(message) = messages.next() {
            let body = &message.envelope.body;
            let is_repeated =
                messages.peek().is_some_and(|next| !body.is_reply() && next.envelope.body == *body);
            if !is_repeated && shared.is_none() {
                self.send(message);
                continue;
            }
            let Outgoing { to, envelope: PeerEnvelope { correlation, body } } = message;
            let body = shared
                .take()
                .unwrap_or_else(|| Arc::new(SharedBody { message: body, encoded: OnceLock::new() }));
            shared = is_repeated.then(|| Arc::clone(&body));
            self.queue(
                to,
                self.connections.read().requests.get(&to),
                OutgoingFrame::Shared { correlation, body },
            );
        }
    }

    fn queue(&self, to: NodeId, sender: Option<&Sender<OutgoingFrame<P>>>, frame: OutgoingFrame<P>) {
        match sender.map(|sender| sender.try_send(frame).is_ok()) {
            Some(true) => return,
            Some(false) => tracing::debug!(%to, "dropped a message: the connection is closed or too slow"),
            None => {}
        }
        self.traffic.with(to).failures.fetch_add(1, Relaxed);
    }

    /// Whether this node's connection to another is open.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.connections.read().requests.contains_key(&node)
    }

    /// For how long this node's connection to another has been open, if it is.
    pub fn connected_for(&self, node: NodeId) -> Option<Duration> {
        self.connections.read().opened.get(&node).map(Instant::elapsed)
    }

    /// From now on, requests to the node go over this connection, until it ends.
    pub fn connect(self: &Arc<Self>, node: NodeId) -> (Outbound<P>, Receiver<OutgoingFrame<P>>) {
        let (sender, requests) = channel(QUEUED_MESSAGES);
        let mut connections = self.connections.write();
        connections.requests.insert(node, sender.clone());
        connections.opened.insert(node, Instant::now());
        (Outbound { routes: Arc::clone(self), node, sender }, requests)
    }

    /// Another node has opened a connection. The returned queue has the replies to its requests. `None` if
    /// there are more connections than members ever need.
    pub fn accept(self: &Arc<Self>, node: NodeId) -> Option<(Inbound<P>, Receiver<OutgoingFrame<P>>)> {
        let (sender, replies) = channel(QUEUED_MESSAGES);
        let mut connections = self.connections.write();
        if connections.replies.len() >= MAX_INBOUND {
            return None;
        }
        while connections.replies.contains_key(&connections.next) {
            connections.next = connections.next.wrapping_add(1);
        }
        let connection = connections.next;
        connections.next = connections.next.wrapping_add(1);
        connections.replies.insert(connection, (node, sender));
        Some((Inbound { routes: Arc::clone(self), connection }, replies))
    }
}

/// A connection to another node. Dropping this ends its use for requests, unless another one has replaced it.
#[derive(Debug)]
pub struct Outbound<P = Mutation> {
    routes: Arc<Routes<P>>,
    node: NodeId,
    sender: Sender<OutgoingFrame<P>>,
}

impl<P> Drop for Outbound<P> {
    fn drop(&mut self) {
        let Connections { requests, opened, .. } = &mut *self.routes.connections.write();
        if requests.get(&self.node).is_some_and(|sender| sender.same_channel(&self.sender)) {
            requests.remove(&self.node);
            opened.remove(&self.node);
        }
    }
}

/// A connection that another node has opened. Dropping this ends its use for replies.
#[derive(Debug)]
pub struct Inbound<P = Mutation> {
    routes: Arc<Routes<P>>,
    connection: u16,
}

impl<P> Inbound<P> {
    /// Records in a request that it came over this connection. Returns false if its correlation has no spare
    /// bits for that. Members count from 1, so theirs always do.
    pub fn mark(&self, request: &mut PeerEnvelope<P>) -> bool {
        let is_small = request.correlation >> CORRELATION_BITS == 0;
        request.correlation |= u64::from(self.connection) << CORRELATION_BITS;
        is_small
    }
}

impl<P> Drop for Inbound<P> {
    fn drop(&mut self) {
        let mut connections = self.routes.connections.write();
        connections.replies.remove(&self.connection);
    }
}

/// Takes the connection's number out of the correlation, which is then as the member chose it.
fn take_connection<P>(reply: &mut PeerEnvelope<P>) -> u16 {
    let connection = reply.correlation >> CORRELATION_BITS;
    reply.correlation &= (1 << CORRELATION_BITS) - 1;
    u16::try_from(connection).expect("64 - 48 bits are left")
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::peer::HeartbeatReply;
    use quorumkv_protocol::{EntryId, Epoch, LogIndex};

    use super::*;

    fn reply(correlation: u64) -> PeerEnvelope<Mutation> {
        let (epoch, promise) = (Epoch::ZERO, Epoch::ZERO);
        let (durable, applied) = (EntryId::ZERO, LogIndex::ZERO);
        let reply = HeartbeatReply {
            epoch,
            promise,
            durable,
            applied,
            restoring: false,
            disk_full: false,
            damaged: false,
            compared: None,
        };
        PeerEnvelope { correlation, body: PeerMessage::HeartbeatReply(reply) }
    }

    #[test]
    fn a_reply_goes_back_over_the_connection_that_its_request_came_on() {
        let (routes, member) = (Arc::<Routes>::default(), NodeId::new(7));
        let (first, mut first_replies) = routes.accept(member).expect("a connection");
        let (second, mut second_replies) = routes.accept(member).expect("another");
        let (mut one, mut two) = (reply(1), reply(1));
        assert!(first.mark(&mut one) && second.mark(&mut two));
        routes.send(Outgoing { to: NodeId::new(8), envelope: two.clone() });
        routes.send(Outgoing { to: member, envelope: two });
        assert!(first_replies.try_recv().is_err());
        assert_eq!(PeerEnvelope::from(second_replies.try_recv().expect("a reply")), reply(1));

        drop(second);
        routes.send(Outgoing { to: member, envelope: one });
        assert_eq!(PeerEnvelope::from(first_replies.try_recv().expect("a reply")), reply(1));
        assert!(!first.mark(&mut reply(1 << CORRELATION_BITS)));
    }

    #[test]
    fn shared_and_single_messages_reach_their_recipients() {
        let routes = Arc::<Routes>::default();
        let mut connections: Vec<_> = (0..4).map(|node| routes.connect(NodeId::new(node))).collect();
        let doubt = |counter| PeerMessage::Doubt { epoch: Epoch::new(counter, NodeId::new(9)) };
        // For each message: the member, the correlation, and the epoch, which makes one body differ from
        // another.
        let sent = [(0, 1, 5), (1, 2, 5), (2, 3, 5), (3, 4, 6), (0, 5, 7), (1, 6, 8), (2, 7, 8), (2, 8, 8)];
        let outgoing = sent.map(|(to, correlation, epoch)| Outgoing {
            to: NodeId::new(to),
            envelope: PeerEnvelope { correlation, body: doubt(epoch) },
        });
        routes.send_all(outgoing.to_vec());
        for (to, correlation, epoch) in sent {
            let (_, messages) = &mut connections[usize::try_from(to).expect("a small number")];
            let frame = messages.try_recv().expect("a message");
            assert_eq!(
                PeerEnvelope::<Mutation>::from(frame),
                PeerEnvelope { correlation, body: doubt(epoch) }
            );
        }
        assert!(connections.iter_mut().all(|(_, messages)| messages.try_recv().is_err()));
    }

    #[test]
    fn connections_are_bounded_and_their_numbers_are_used_again() {
        let routes = Arc::<Routes>::default();
        let held: Vec<_> = (0..MAX_INBOUND).map_while(|_| routes.accept(NodeId::new(7))).collect();
        assert!(held.len() == MAX_INBOUND && routes.accept(NodeId::new(7)).is_none());
        drop(held);
        for _ in 0..=u32::from(u16::MAX) {
            assert!(routes.accept(NodeId::new(7)).is_some());
        }
    }
}

//! Serves clients: receives and checks the requests of each connection, and answers them in any order.

mod control;
mod dispatch;
mod leader;
mod local;
mod permits;
mod reads;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorumkv_links::budget::{Budget, Charge};
use quorumkv_links::frames::{self, COALESCED_MESSAGES, ConnectionError, Reader, Writer};
use quorumkv_protocol::frame::LARGE_FRAME_LIMIT;
use quorumkv_protocol::hello::Limits;
use quorumkv_protocol::{ErrorCode, Limit, Request, RequestEnvelope, Response};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

pub(crate) use self::local::LocalClient;
use super::Forwarder;
use super::commit_times::CommitTimes;
use super::keepalive::Keepalive;
use super::origin::Origin;
use crate::metrics::{Kind, Metrics, Received};
use crate::shared::replies::{Audit, CLIENT_MEMORY, Connection, Queued, ReplyTo, RequestSlot};
use crate::shared::{Event, Node, Principal, Session};
use crate::watch::Hub;

/// The maximum number of requests in one event for the owner. They arrived in one read from the socket.
const MAX_REQUESTS_PER_EVENT: usize = 32;

/// Serves the clients of this node.
#[derive(Clone, Debug)]
pub(crate) struct Clients {
    pub(crate) node: Arc<Node>,
    forwarder: Forwarder,
    hub: Arc<Hub>,
    times: Arc<CommitTimes>,
    memory: Budget,
    /// The longest value of a put.
    max_value: u32,
}

/// The message of a node that reaches too few others.
pub(crate) const CUT_OFF: &str = "this node cannot reach a majority of the members, or its disk is stalled or full; the request was not applied: try another node";

/// The other end of a connection, as the handshake has established it.
pub(super) struct Remote {
    pub(super) origin: Origin,
    pub(super) principal: Principal,
    pub(super) forwarded: bool,
    pub(super) is_node: bool,
    pub(super) version: u16,
}

/// One connection of a client.
struct ClientConnection {
    clients: Clients,
    origin: Origin,
    session: Session,
    /// Whether another node forwards the requests. They are never forwarded twice.
    forwarded: bool,
    /// Whether the client counts as a node that speaks for itself, on a port where nodes have no login.
    is_node: bool,
}

/// The client has turned its connection into a watch stream.
struct WatchStreamOpened;

impl Clients {
    /// A put may be as large as a request of etcd's clients, so that kvctl can write back whatever they have written.
    pub(crate) fn new(
        node: Arc<Node>,
        forwarder: Forwarder,
        hub: Arc<Hub>,
        etcd_request_bytes: usize,
    ) -> Self {
        let max_value = u32::try_from(etcd_request_bytes).expect("it is capped").max(Limits::DEFAULT.value);
        Self { node, forwarder, hub, times: Arc::default(), memory: Budget::new(CLIENT_MEMORY), max_value }
    }

    /// The task that records when versions are committed, in a file in the log's folder.
    pub(crate) fn record_times(&self, log: PathBuf) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.times).record(Arc::clone(&self.node), log)
    }

    /// The limits of a connection. A node that forwards has applied its own.
    pub(super) fn limits(&self, forwarded: bool) -> Limits {
        let usual = Limits::DEFAULT;
        if forwarded {
            let value = u32::try_from(Limit::LargeValueBytes.value()).expect("it fits a frame");
            Limits { value, frame: LARGE_FRAME_LIMIT, ..usual }
        } else {
            Limits { value: self.max_value, frame: usual.frame - usual.value + self.max_value, ..usual }
        }
    }

    /// Serves one connection until it closes, its login ends or the node stops. Queued responses are still
    /// sent then.
    pub(super) async fn serve(
        &self,
        mut reader: Reader,
        mut writer: Writer,
        remote: Remote,
        stop: &CancellationToken,
    ) -> Result<(), ConnectionError> {
        let Remote { origin, principal, forwarded, is_node, version } = remote;
        reader.set_limit(self.limits(forwarded).frame, Some(self.memory.clone()));
        #[expect(clippy::disallowed_methods, reason = "it holds no more than may be in flight")]
        let (responses, queue) = unbounded_channel();
        let mut session = Session::new(&self.node, principal, origin.peer);
        let client =
            ClientConnection { clients: self.clone(), origin, session: session.clone(), forwarded, is_node };
        let connection = Connection::new(self.memory.clone(), session.clone());
        let keepalive = Keepalive::new(Arc::clone(&connection), version);
        let WatchStreamOpened = {
            let written = write(&mut writer, queue, keepalive, &self.node.metrics);
            tokio::pin!(written);
            tokio::select! {
                // Comes first, because the requests that were read may need it.
                biased;
                read = client.read(&mut reader, &connection, responses) => {
                    // The responses to the last requests must still be sent.
                    written.await?;
                    read?
                }
                written = &mut written => return written,
                () = stop.cancelled() => return written.await,
                () = session.ended() => return written.await,
            }
        };
        // Boxed, because its future would enlarge that of every connection.
        Box::pin(self.hub.serve(reader, writer, session)).await
    }
}

/// Writes responses until their queue is closed.
async fn write(
    writer: &mut Writer,
    mut queue: UnboundedReceiver<Queued>,
    mut keepalive: Keepalive,
    metrics: &Metrics,
) -> Result<(), ConnectionError> {
    let (mut batch, mut buffer) = (Vec::new(), BytesMut::new());
    loop {
        let count = tokio::select! {
            biased;
            count = queue.recv_many(&mut batch, COALESCED_MESSAGES) => count,
            () = keepalive.due() => {
                keepalive.send(writer).await?;
                continue;
            }
        };
        if count == 0 {
            return Ok(());
        }
        let now = Instant::now();
        for Queued { response, received, .. } in &batch {
            metrics.answered(*received, now, &response.body);
        }
        frames::send_all(writer, batch.drain(..).map(|queued: Queued| queued.response), &mut buffer).await?;
    }
}

impl ClientConnection {
    /// Reads requests until the connection fails, or becomes a watch stream.
    async fn read(
        &self,
        reader: &mut Reader,
        connection: &Arc<Connection>,
        responses: UnboundedSender<Queued>,
    ) -> Result<WatchStreamOpened, ConnectionError> {
        let (mut events, mut is_first) = (Vec::new(), true);
        loop {
            let (slot, received) = self.next(reader, connection, &mut events).await;
            let (envelope, charge) = match received {
                Ok(received) => received,
                Err(error) => {
                    self.send_events(&mut events).await;
                    if let ConnectionError::Frame(_) = &error {
                        // No request can be recognised in this frame, so the response has the correlation
                        // that no request has.
                        let received = Received { at: Instant::now(), kind: Kind::Other };
                        let reply = ReplyTo::new(responses, 0, received, slot, None);
                        reply.fail(ErrorCode::Malformed, format!("{error}; the connection is closed"));
                    }
                    return Err(error);
                }
            };
            let (request, actor) = self.split_actor(envelope.body);
            let received = Received { at: Instant::now(), kind: Kind::of(&request) };
            let reply = ReplyTo::new(responses.clone(), envelope.correlation, received, slot, charge);
            if std::mem::take(&mut is_first) && matches!(request, Request::OpenWatchStream) {
                self.clients.node.metrics.request(&request);
                let permitted = self.permit_on_port(&request).and_then(|()| self.session.permit(&request));
                match (permitted, self.clients.hub.refusal()) {
                    (Err(refusal), _) => {
                        reply.audited(Audit::Refusal("watch")).send(Response::Failed(refusal));
                    }
                    (Ok(()), Some(reason)) => {
                        reply.fail(ErrorCode::NotReady, format!("{reason}: try another node"));
                    }
                    (Ok(()), None) => {
                        reply.send(Response::WatchStreamOpened);
                        return Ok(WatchStreamOpened);
                    }
                }
                continue;
            }
            // The client's timeout has been running since it started sending.
            let timeout = Duration::from_millis(u64::from(envelope.timeout_ms)).saturating_sub(reader.took());
            self.handle(request, actor, received.at, timeout, reply, &mut events).await;
        }
    }

    /// Receives the next request, and a slot for it. Before this waits for a slot or for the socket, it hands
    /// the earlier requests to the owner, because their responses may free the slot.
    async fn next(
        &self,
        reader: &mut Reader,
        connection: &Arc<Connection>,
        events: &mut Vec<Event>,
    ) -> (RequestSlot, Result<(RequestEnvelope, Option<Charge>), ConnectionError>) {
        if events.len() < MAX_REQUESTS_PER_EVENT
            && let Some(slot) = connection.slot_now()
            && let Some(received) = frames::receive_ready(reader)
        {
            if events.len() == 1 {
                events.reserve(MAX_REQUESTS_PER_EVENT);
            }
            return (slot, received);
        }
        self.send_events(events).await;
        let slot = connection.slot().await;
        connection.set_awaiting(true);
        let started = reader.begin().await;
        connection.set_awaiting(false);
        match started {
            Ok(()) => (slot, frames::receive_charged(reader).await),
            Err(error) => (slot, Err(error)),
        }
    }

    /// Hands the events to the owner.
    async fn send_events(&self, events: &mut Vec<Event>) {
        let event = match events.len() {
            0 => return,
            1 => events.remove(0),
            _ => Event::Batch(std::mem::take(events)),
        };
        // The owner stops only when the process is about to exit. The connection ends with it.
        let _ = self.clients.node.events.send(event).await;
    }
}

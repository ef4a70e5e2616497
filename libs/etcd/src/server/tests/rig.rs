//! A server on a node that only reads, and clients that are connected to it in memory.

use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use h2::SendStream;
use h2::client::SendRequest;
use quorumkv_protocol::access::{AccessTable, Actor, Identity};
use quorumkv_protocol::command::{Command, CommandResult};
use quorumkv_protocol::lease::{LeaseAnswer, LeaseQuery};
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{LeaseId, Rejection, Version};
use quorumkv_secure::{Mode, Security};
use tokio::io::{AsyncWrite, DuplexStream, WriteHalf};
use tokio::sync::{RwLock, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::grpc;
use crate::login::Peer;
use crate::messages::RangeRequest;
use crate::server::Server;
use crate::server::limits::Limits;
use crate::service::{RequestLimits, Service};
use crate::status::{Code, Status};
use crate::store::{
    Accounts, Cluster, ClusterMember, CurrentRights, Events, Feed, MemberChange, NodeStatus, Pending,
    PortTraffic, Position, Snapshot, Store, View,
};

/// The start of a connection of HTTP/2, with empty settings.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Where all clients seem to be.
pub(super) const ADDRESS: SocketAddr =
    SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

pub(super) struct Rig {
    pub(super) node: Arc<Node>,
    pub(super) server: Arc<Server>,
    pub(super) stop: CancellationToken,
    outcomes: Arc<Mutex<Vec<(&'static str, Code)>>>,
}

/// Each key is a number, and has a value of that length.
#[derive(Default)]
pub(super) struct Node {
    /// Linearizable reads wait while this is locked for writing.
    pub(super) gate: RwLock<()>,
    /// The reads that have come to the gate.
    pub(super) waiting: AtomicUsize,
    /// The deadline of the last of them.
    pub(super) deadline: Mutex<Option<Instant>>,
    /// Logins are required while it has rows.
    pub(super) table: watch::Sender<Arc<AccessTable>>,
    security: Security,
    /// That of the next stream of watches.
    pub(super) feed: Mutex<Option<Box<dyn Feed>>>,
}

/// A connection of HTTP/2. A response is read only as its outcome is polled.
pub(super) struct Client {
    pub(super) requests: SendRequest<Bytes>,
    pub(super) served: JoinHandle<()>,
    /// The server's writes to the socket.
    pub(super) writes: Arc<AtomicUsize>,
    /// It is sent with each call. An empty one is none.
    pub(super) token: String,
    /// The compression that each call names.
    pub(super) encoding: &'static str,
}

pub(super) type Outcome = BoxFuture<'static, Result<(), Status>>;

struct Counted(WriteHalf<DuplexStream>, Arc<AtomicUsize>);

/// A request for a value of so many bytes.
pub(super) fn get(bytes: usize) -> Bytes {
    grpc::encode(&RangeRequest::key(bytes.to_string()))
}

/// A frame of HTTP/2.
pub(super) fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let [high, low] = u16::try_from(payload.len()).unwrap().to_be_bytes();
    [&[0, high, low, kind, flags, 0, 0, 0, stream], payload].concat()
}

/// The encoded headers of a Range, with this field as its authority.
pub(super) fn range_fields(authority: &[u8]) -> Vec<u8> {
    let rest = b"\x04\x16/etcdserverpb.KV/Range\x0f\x10\x10application/grpc\x00\x0cgrpc-timeout\x0390S";
    [b"\x83\x86", authority, rest].concat()
}

pub(super) async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "the condition never held");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

impl Rig {
    pub(super) fn new(limits: Limits) -> Self {
        let node = Arc::new(Node::default());
        Self::with_store(node.clone(), node, limits)
    }

    /// `node` serves everything but the keys.
    pub(super) fn with_store(store: Arc<dyn Store>, node: Arc<Node>, limits: Limits) -> Self {
        let outcomes = Arc::new(Mutex::new(Vec::new()));
        let service =
            Arc::new(Service::new(store, node.clone(), node.clone(), node.clone(), RequestLimits::DEFAULT));
        let noted = Arc::clone(&outcomes);
        let observer = Box::new(move |path, code, _| noted.lock().unwrap().push((path, code)));
        Self {
            node,
            server: Server::with_limits(service, observer, limits),
            stop: CancellationToken::new(),
            outcomes,
        }
    }

    pub(super) fn outcomes(&self) -> Vec<(&'static str, Code)> {
        self.outcomes.lock().unwrap().clone()
    }

    /// The client's end of a socket, the task that serves it, and the number of that one's writes.
    pub(super) fn socket(&self) -> (DuplexStream, JoinHandle<()>, Arc<AtomicUsize>) {
        let ((near, far), writes) = (tokio::io::duplex(1 << 20), Arc::default());
        let (reader, writer) = tokio::io::split(far);
        let far = tokio::io::join(reader, Counted(writer, Arc::clone(&writes)));
        let (server, stop) = (Arc::clone(&self.server), self.stop.clone());
        let peer = Peer::new(ADDRESS, None);
        (near, tokio::spawn(async move { server.serve_connection(far, peer, &stop).await }), writes)
    }

    pub(super) async fn connect(&self) -> Client {
        let (socket, served, writes) = self.socket();
        let handshake = h2::client::Builder::new().initial_connection_window_size(1 << 30).handshake(socket);
        let (requests, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Client { requests, served, writes, token: String::new(), encoding: "identity" }
    }
}

impl Client {
    pub(super) fn open(&mut self, path: &str) -> (Outcome, SendStream<Bytes>) {
        let request = http::Request::post(format!("http://kvd{path}"))
            .header("content-type", grpc::CONTENT_TYPE)
            .header(grpc::ENCODING, self.encoding)
            .header("token", &self.token);
        let (response, body) = self.requests.clone().send_request(request.body(()).unwrap(), false).unwrap();
        let outcome = async {
            let (head, mut body) = response.await.unwrap().into_parts();
            if let Some(outcome) = grpc::read_status(&head.headers) {
                return outcome;
            }
            while let Some(data) = body.data().await {
                body.flow_control().release_capacity(data.unwrap().len()).unwrap();
            }
            grpc::read_status(&body.trailers().await.unwrap().unwrap()).unwrap()
        };
        (Box::pin(outcome), body)
    }

    pub(super) fn call(&mut self, path: &str, request: Bytes) -> Outcome {
        let (outcome, mut body) = self.open(path);
        body.send_data(request, true).unwrap();
        outcome
    }
}

impl AsyncWrite for Counted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.1.fetch_add(1, Relaxed);
        Pin::new(&mut self.0).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

pub(super) fn item(key: &Bytes) -> Option<KeyValue> {
    let bytes = str::from_utf8(key).ok()?.parse().ok().filter(|&bytes| bytes < 4 << 20)?;
    let version = Version::new(1);
    Some(KeyValue {
        key: key.clone(),
        value: vec![0; bytes].into(),
        version,
        created: version,
        count: 1,
        lease: None,
    })
}

pub(super) fn refused<T>() -> Pending<'static, T> {
    Box::pin(async { Err(Status::NO_LEADER) })
}

impl Store for Node {
    fn position(&self) -> Position {
        Position::default()
    }

    fn execute(&self, _: Command, _: Actor, _: Instant) -> Pending<'_, CommandResult> {
        refused()
    }

    fn leases(&self, _: LeaseQuery, _: Actor, _: Instant) -> Pending<'_, LeaseAnswer> {
        refused()
    }

    fn barrier(&self, deadline: Instant) -> Pending<'_, ()> {
        *self.deadline.lock().unwrap() = Some(deadline);
        self.waiting.fetch_add(1, Relaxed);
        Box::pin(async {
            drop(self.gate.read().await);
            Ok(())
        })
    }

    fn item(&self, key: &Bytes, _: Projection) -> Result<(Option<KeyValue>, Version), Status> {
        Ok((item(key), Version::ZERO))
    }

    fn view(&self, _: Instant) -> Result<Box<dyn View>, Status> {
        Ok(Box::new(Self::default()))
    }

    fn spawn_blocking(&self, _: Box<dyn FnOnce() + Send>, _: Instant) -> Pending<'_, ()> {
        refused()
    }
}

impl View for Node {
    fn version(&self) -> Version {
        Version::ZERO
    }

    fn compacted(&self) -> Version {
        Version::ZERO
    }

    fn at(&self, _: Version) -> Result<Box<dyn View>, Status> {
        Err(Status::FUTURE_REVISION)
    }

    fn before(&self, version: Version) -> Result<Box<dyn View>, Status> {
        self.at(version)
    }

    fn scan(
        &self,
        span: &Span,
        _: Order,
        _: Projection,
        visit: &mut dyn FnMut(KeyValue) -> ControlFlow<()>,
    ) -> Result<(), Status> {
        let _ = item(span.start()).map(visit);
        Ok(())
    }

    fn count(&self, _: &Span) -> Result<u64, Status> {
        Ok(1)
    }

    fn attached(&self, _: LeaseId, _: &mut dyn FnMut(Bytes) -> ControlFlow<()>) -> Result<(), Status> {
        Ok(())
    }
}

/// A feed without events.
struct Idle;

impl Feed for Idle {
    fn create(&mut self, _: WatchId, _: &WatchFilter, _: Option<Version>) -> Result<Version, Rejection> {
        Ok(Version::ZERO)
    }

    fn cancel(&mut self, _: WatchId) {}

    fn ready(&mut self, _: Option<Version>) -> BoxFuture<'_, ()> {
        Box::pin(std::future::pending())
    }

    fn read(&mut self) -> Pending<'_, Vec<WatchResponse>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn cursor(&mut self, _: Option<WatchId>) -> Option<Version> {
        None
    }
}

impl Events for Node {
    fn open(&self) -> Box<dyn Feed> {
        self.feed.lock().unwrap().take().unwrap_or_else(|| Box::new(Idle))
    }

    fn skip_compacted(&self, _: Span, _: Version) -> Pending<'_, Option<crate::store::Skip>> {
        Box::pin(async { Ok(None) })
    }

    fn outage(&self, _: bool) -> BoxFuture<'_, Status> {
        Box::pin(std::future::pending())
    }
}

impl Accounts for Node {
    fn security(&self) -> &Security {
        &self.security
    }

    fn login(&self) -> Mode {
        if self.table.borrow().is_empty() { Mode::Off } else { Mode::Require }
    }

    fn table(&self) -> Result<Arc<AccessTable>, Status> {
        Ok(Arc::clone(&self.table.borrow()))
    }

    fn tables(&self) -> watch::Receiver<Arc<AccessTable>> {
        self.table.subscribe()
    }

    fn current_rights(&self, user: Identity, _: SocketAddr) -> Result<CurrentRights, Status> {
        let rights = self.table()?.rights(&user).map_err(|_| Status::PERMISSION_DENIED)?;
        Ok(CurrentRights { rights, actor: user.into() })
    }

    fn exposed_port(&self) -> Option<SocketAddr> {
        None
    }
}

impl Cluster for Node {
    fn version(&self) -> &str {
        "3.6.0"
    }

    fn status(&self) -> NodeStatus {
        NodeStatus { is_reliable: true, ..NodeStatus::default() }
    }

    fn state_bytes(&self) -> BoxFuture<'_, u64> {
        Box::pin(async { 0 })
    }

    fn members(&self) -> BoxFuture<'_, Vec<ClusterMember>> {
        Box::pin(async { Vec::new() })
    }

    fn awaits_promotion(&self) -> bool {
        false
    }

    fn change(&self, _: MemberChange, _: Actor, _: Instant) -> Pending<'_, u64> {
        Box::pin(async { Err(Status::NO_LEADER) })
    }

    fn move_leader(&self, _: u64, _: Instant) -> Pending<'_, ()> {
        Box::pin(async { Err(Status::NOT_LEADER) })
    }

    fn snapshot(&self) -> Pending<'_, Snapshot> {
        Box::pin(async { Err(Status::UNHEALTHY) })
    }

    fn metrics<'a>(&'a self, _: &'a PortTraffic) -> BoxFuture<'a, String> {
        Box::pin(async { String::new() })
    }
}

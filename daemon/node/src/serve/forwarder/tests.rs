//! The forwarder in front of a leader that has stopped reading or answering.

use bytes::Bytes;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::client::Write;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::hello::{HelloReply, VERSIONS, Welcome};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::{ClientId, Epoch, LeaseId, NodeId, RequestId, Version};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::shared::replies::failure;
use crate::shared::{Arrival, ReplyTo, for_tests};

/// More than the buffers of a connection hold.
const PUTS: usize = 128;

/// Longer than any test.
const PATIENT: Duration = Duration::from_hours(1);

/// A forwarder whose write is blocked: the leader has read only the first of its puts.
struct Blocked {
    forwarder: Forwarder,
    responses: Vec<oneshot::Receiver<Response>>,
    /// The leader accepts a second connection only if a test does.
    listener: TcpListener,
    /// The leader's side of the connection.
    reader: Reader,
    writer: Writer,
    first: u64,
    _leadership: watch::Sender<Leadership>,
    _task: AbortOnDropHandle<()>,
    _directory: TempDir,
}

impl Blocked {
    async fn start() -> Self {
        let directory = TempDir::new().expect("a directory");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let (leadership, watched) = watch::channel(Leadership::Following { epoch: Epoch::ZERO, address });
        let (forwarder, queues) = Forwarder::new(TaskTracker::new());
        let value = Bytes::from(vec![7; 1 << 20]);
        let responses = (0..PUTS).map(|_| put(&forwarder, value.clone(), PATIENT)).collect();
        let task = tokio::spawn(serve(for_tests::node(directory.path()), queues, watched));

        let (mut reader, writer) = welcome(&listener).await;
        let first: RequestEnvelope = frames::receive(&mut reader).await.expect("a request");
        Self {
            forwarder,
            responses,
            listener,
            reader,
            writer,
            first: first.correlation,
            _leadership: leadership,
            _task: AbortOnDropHandle::new(task),
            _directory: directory,
        }
    }

    /// Reads the other puts, and returns the request after them. Fails if the forwarder has given up the connection.
    async fn drain(&mut self) -> RequestEnvelope {
        let last = put(&self.forwarder, Bytes::new(), PATIENT);
        self.responses.push(last);
        let mut requests = 1;
        loop {
            let request: RequestEnvelope = frames::receive(&mut self.reader).await.expect("a request");
            requests += usize::from(request.correlation != PROBE_CORRELATION);
            if requests > PUTS {
                return request;
            }
        }
    }
}

/// Accepts the forwarder's connection as its leader.
async fn welcome(listener: &TcpListener) -> (Reader, Writer) {
    let (stream, _) = listener.accept().await.expect("the forwarder connects");
    let (mut reader, mut writer) = frames::split(stream.into()).expect("a connection");
    reader.set_limit(PEER_FRAME_LIMIT, None);
    frames::receive::<Hello>(&mut reader).await.expect("a handshake");
    let (node, limits) = (NodeId::new(2), Limits::DEFAULT);
    let welcome = Welcome { version: VERSIONS.lowest, cluster: None, node, committed: Version::ZERO, limits };
    frames::send(&mut writer, &HelloReply::Welcome(welcome)).await.expect("it is sent");
    (reader, writer)
}

fn put(forwarder: &Forwarder, value: Bytes, timeout: Duration) -> oneshot::Receiver<Response> {
    let request = CommandRequest {
        request: RequestId { client: ClientId::new(1), sequence: 1 },
        floor: 1,
        since: Version::ZERO,
        command: Command::Write(Write::Put { key: "key".into(), value }),
    };
    let (reply, response) = oneshot::channel();
    forwarder.forward(LeaderCall {
        operation: LeaderOperation::Command(request),
        actor: Actor::Anonymous,
        deadline: Instant::now() + timeout,
        arrival: Arrival::Direct,
        reply: ReplyTo::Task(reply),
    });
    response
}

async fn code(response: oneshot::Receiver<Response>) -> ErrorCode {
    match response.await {
        Ok(Response::Failed(failure)) => failure.code,
        other => panic!("not a failure: {other:?}"),
    }
}

/// A leader reads no further requests while too many responses are unread, so both would wait for each other.
#[tokio::test]
async fn responses_are_read_while_a_write_blocks() {
    let mut blocked = Blocked::start().await;
    let body = failure(ErrorCode::Overloaded, "later");
    let response = ResponseEnvelope { correlation: blocked.first, body };
    frames::send(&mut blocked.writer, &response).await.expect("it is sent");
    assert_eq!(code(blocked.responses.remove(0)).await, ErrorCode::Overloaded);
    assert_eq!(blocked.drain().await.correlation, blocked.first + PUTS as u64);
}

#[tokio::test]
async fn an_idle_forwarder_notices_a_silent_leader_and_reports_that_it_dials() {
    let directory = TempDir::new().expect("a directory");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (_leadership, watched) = watch::channel(Leadership::Following { epoch: Epoch::ZERO, address });
    let ((_forwarder, queues), node) =
        (Forwarder::new(TaskTracker::new()), for_tests::node(directory.path()));
    let _task = AbortOnDropHandle::new(tokio::spawn(serve(Arc::clone(&node), queues, watched)));

    let (mut reader, _writer) = welcome(&listener).await;
    let probe: RequestEnvelope = frames::receive(&mut reader).await.expect("a request");
    assert!(probe.correlation == PROBE_CORRELATION && node.topology.dialing_leader().is_none());
    let _unanswered = listener.accept().await.expect("the forwarder connects again");
    assert_eq!(node.topology.dialing_leader(), Some(LEADER_TIMEOUT));
}

#[tokio::test]
async fn a_link_whose_handshake_was_slow_may_answer_as_slowly() {
    let directory = TempDir::new().expect("a directory");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let (_leadership, watched) = watch::channel(Leadership::Following { epoch: Epoch::ZERO, address });
    let (_forwarder, queues) = Forwarder::new(TaskTracker::new());
    let _task =
        AbortOnDropHandle::new(tokio::spawn(serve(for_tests::node(directory.path()), queues, watched)));

    sleep(LEADER_TIMEOUT * 2).await;
    let (mut reader, mut writer) = welcome(&listener).await;
    let RequestEnvelope { correlation, .. } = frames::receive(&mut reader).await.expect("a probe");
    sleep(LEADER_TIMEOUT).await;
    let response = ResponseEnvelope { correlation, body: failure(ErrorCode::Overloaded, "late") };
    frames::send(&mut writer, &response).await.expect("it is sent");
    frames::receive::<RequestEnvelope>(&mut reader).await.expect("the next probe uses the same connection");
}

#[tokio::test]
async fn a_renewal_does_not_wait_behind_writes() {
    let blocked = Blocked::start().await;
    let (reply, _response) = oneshot::channel();
    blocked.forwarder.forward(LeaderCall {
        operation: LeaderOperation::Lease(LeaseQuery::Renew { leases: vec![LeaseId::new(1)] }),
        actor: Actor::Node,
        deadline: Instant::now() + PATIENT,
        arrival: Arrival::Direct,
        reply: ReplyTo::Task(reply),
    });
    let (mut reader, _writer) = welcome(&blocked.listener).await;
    let first: RequestEnvelope = frames::receive(&mut reader).await.expect("a request");
    assert!(format!("{:?}", first.body).contains("Renew"), "{:?}", first.body);
}

#[tokio::test]
async fn a_request_behind_a_blocked_write_expires_and_is_never_sent() {
    let mut blocked = Blocked::start().await;
    let hasty = put(&blocked.forwarder, Bytes::new(), Duration::from_millis(50));
    assert_eq!(code(hasty).await, ErrorCode::NoQuorum);
    assert_eq!(blocked.drain().await.correlation, blocked.first + PUTS as u64 + 1);
}

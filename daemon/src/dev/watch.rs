//! Polls a node's status.

use std::time::Duration;

use quorumkv_links::dial::{Opened, greet};
use quorumkv_links::frames::{self, ConnectionError, HELLO_TIMEOUT};
use quorumkv_protocol::client::NodeStatus;
use quorumkv_protocol::frame::CLIENT_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::{Request, RequestEnvelope, Response, ResponseEnvelope};
use quorumkv_secure::{ClientTls, alpn};
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep, timeout};

use super::cluster_dir::ClusterDir;
use super::flags::HOST;

/// The pause between two requests. It is short, so that an election is reported when it happens.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// A node that has not answered for this long is reported as silent. A busy machine should not cause that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A node's port, and the administrator's certificate if the cluster is closed.
#[derive(Debug)]
pub(super) struct Endpoint {
    address: String,
    tls: Option<ClientTls>,
}

impl Endpoint {
    pub(super) fn of(cluster_dir: &ClusterDir, node: usize) -> Self {
        let tls = cluster_dir.certificates().map(|certificates| certificates.tls.clone());
        Self { address: cluster_dir.shape().endpoint(node), tls }
    }

    async fn connect(&self) -> Result<Opened, ConnectionError> {
        let connecting = async {
            let socket = quorumkv_net::connect(&self.address).await?;
            let stream = match &self.tls {
                Some(tls) => tls.handshake(socket, HOST, alpn::QUORUMKV).await?,
                None => socket.into(),
            };
            let hello = Hello::new(None, Role::Client { name: "kvd dev".to_owned() });
            greet(stream, &hello, CLIENT_FRAME_LIMIT).await
        };
        timeout(HELLO_TIMEOUT, Box::pin(connecting)).await.unwrap_or(Err(ConnectionError::Silent))
    }
}

/// One observation of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Observation {
    pub(super) node: usize,
    /// When the request was sent. The response cannot come from a process that exited before then.
    pub(super) asked: Instant,
    pub(super) seen: ProbeResult,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ProbeResult {
    /// The node's status.
    Status(Box<NodeStatus>),
    /// Nobody listens at its endpoint.
    Gone,
    /// The endpoint accepts connections, but does not respond.
    Silent,
}

/// Sends observations of `node` until the receiver is dropped.
pub(super) async fn watch(node: usize, endpoint: Endpoint, observations: Sender<Observation>) {
    loop {
        let mut asked = Instant::now();
        let seen = match follow(node, &endpoint, &mut asked, &observations).await {
            Ok(()) => return,
            Err(ConnectionError::Silent | ConnectionError::Stalled) => ProbeResult::Silent,
            Err(_) => ProbeResult::Gone,
        };
        if observations.send(Observation { node, asked, seen }).await.is_err() {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Polls over one connection until it breaks or the receiver is dropped. Stores the time of the last request
/// in `asked`.
async fn follow(
    node: usize,
    endpoint: &Endpoint,
    asked: &mut Instant,
    observations: &Sender<Observation>,
) -> Result<(), ConnectionError> {
    let (mut reader, mut writer, _) = endpoint.connect().await?;
    for correlation in 0.. {
        *asked = Instant::now();
        let answer = async {
            frames::send(&mut writer, &request(correlation, Request::Status)).await?;
            frames::receive_skipping_keepalives::<ResponseEnvelope>(&mut reader).await
        };
        let answer = timeout(RESPONSE_TIMEOUT, answer).await.map_err(|_| ConnectionError::Stalled)??;
        let Response::Status(status) = answer.body else {
            return Err(ConnectionError::Refused("it sent an unexpected answer".to_owned()));
        };
        if observations
            .send(Observation { node, asked: *asked, seen: ProbeResult::Status(status) })
            .await
            .is_err()
        {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Sends a stop request. Returns whether the node accepted it.
pub(super) async fn request_stop(endpoint: &Endpoint) -> bool {
    let asked = async {
        let (mut reader, mut writer, _) = endpoint.connect().await?;
        frames::send(&mut writer, &request(0, Request::Stop { at_once: false })).await?;
        frames::receive_skipping_keepalives::<ResponseEnvelope>(&mut reader).await
    };
    matches!(
        timeout(RESPONSE_TIMEOUT, asked).await,
        Ok(Ok(ResponseEnvelope { body: Response::Stopping, .. }))
    )
}

fn request(correlation: u64, body: Request) -> RequestEnvelope {
    let timeout_ms = u32::try_from(RESPONSE_TIMEOUT.as_millis()).expect("a few seconds");
    RequestEnvelope { correlation, timeout_ms, body }
}

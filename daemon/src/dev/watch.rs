//! Asks a node for its status, again and again.

use std::time::Duration;

use quorumkv_node::frames::{self, ConnectionError};
use quorumkv_protocol::client::{NodeStatus, Request, RequestEnvelope, Response, ResponseEnvelope};
use quorumkv_protocol::frame::CLIENT_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep, timeout};

/// The pause between two requests. It is short, so that an election is reported when it happens.
const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// A node that has not answered for this long is reported as silent. A busy machine should not cause that.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// One observation of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Observation {
    pub(super) node: usize,
    /// When the node was asked. A process that ended before then has not answered.
    pub(super) asked: Instant,
    pub(super) seen: ProbeResult,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ProbeResult {
    /// The node's status.
    Status(Box<NodeStatus>),
    /// Nobody listens at its endpoint.
    Gone,
    /// Somebody accepts connections there, but does not answer.
    Silent,
}

/// Reports what is seen of node `node` until nobody listens any more.
pub(super) async fn watch(node: usize, endpoint: String, observations: Sender<Observation>) {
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

/// Asks over one connection until it breaks, or until nobody listens any more. Stores in `asked` when it last
/// asked.
async fn follow(
    node: usize,
    endpoint: &str,
    asked: &mut Instant,
    observations: &Sender<Observation>,
) -> Result<(), ConnectionError> {
    let (mut reader, mut writer, _) = frames::connect(endpoint, &hello(), CLIENT_FRAME_LIMIT).await?;
    for correlation in 0.. {
        *asked = Instant::now();
        let answer = async {
            frames::send(&mut writer, &request(correlation, Request::Status)).await?;
            frames::receive::<ResponseEnvelope>(&mut reader).await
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

/// Asks a node to stop. Returns whether it will.
pub(super) async fn request_stop(endpoint: &str) -> bool {
    let asked = async {
        let (mut reader, mut writer, _) = frames::connect(endpoint, &hello(), CLIENT_FRAME_LIMIT).await?;
        frames::send(&mut writer, &request(0, Request::Stop { at_once: false })).await?;
        frames::receive::<ResponseEnvelope>(&mut reader).await
    };
    matches!(
        timeout(RESPONSE_TIMEOUT, asked).await,
        Ok(Ok(ResponseEnvelope { body: Response::Stopping, .. }))
    )
}

fn hello() -> Hello {
    Hello::new(None, Role::Client { name: "kvd dev".to_owned() })
}

fn request(correlation: u64, body: Request) -> RequestEnvelope {
    let timeout_ms = u32::try_from(RESPONSE_TIMEOUT.as_millis()).expect("a few seconds");
    RequestEnvelope { correlation, timeout_ms, body }
}

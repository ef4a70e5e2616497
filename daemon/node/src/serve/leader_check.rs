//! Checks that this node's writes would reach a leader, even while no client writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorumkv_protocol::access::Actor;
use quorumkv_protocol::{ErrorCode, Response};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::Forwarder;
use crate::shared::{Arrival, LeaderCall, LeaderOperation, Leadership, Node, ReplyTo};

/// The pause after a check that has succeeded.
const INTERVAL: Duration = Duration::from_secs(1);

/// The pause after one that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long one check waits for its answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Records for ever when a leader has answered.
pub(crate) async fn check_leader(node: Arc<Node>, forwarder: Forwarder) {
    let mut leadership = node.topology.watch_leadership();
    loop {
        if leadership.wait_for(|known| *known != Leadership::Unknown).await.is_err() {
            return;
        }
        if node.topology.leadership() == Leadership::Leading || is_answered(&forwarder).await {
            node.write_path.leader_answered(Instant::now());
            sleep(INTERVAL).await;
        } else {
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Asks for the members. That request takes the way of a write to the leader's owner, in every release, but logs
/// nothing.
async fn is_answered(forwarder: &Forwarder) -> bool {
    let (reply, response) = oneshot::channel();
    forwarder.forward(LeaderCall {
        operation: LeaderOperation::Members,
        actor: Actor::Node,
        deadline: Instant::now() + TIMEOUT,
        arrival: Arrival::Direct,
        reply: ReplyTo::Task(reply),
    });
    match response.await {
        // An overloaded cluster must not lose all its nodes to a load balancer.
        Ok(Response::Failed(failure)) => {
            matches!(failure.code, ErrorCode::Overloaded | ErrorCode::NotPermitted)
        }
        Ok(_) => true,
        Err(_) => false,
    }
}

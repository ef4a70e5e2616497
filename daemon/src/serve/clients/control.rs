//! Answers the requests about the node itself: status, stop and drain.

use quorumkv_protocol::ErrorCode;
use quorumkv_protocol::client::Response;
use quorumkv_protocol::request::NodeRequest;
use quorumkv_server::logging;

use super::ClientConnection;
use crate::shared::{Event, ReplyTo};

const REMOTE_STOP_REFUSED: &str = "this node is stopped and drained only from its own machine, unless it was started with --allow-remote-kill";

impl ClientConnection {
    /// Answers a request about this node.
    pub(super) async fn handle_node_request(
        &self,
        request: NodeRequest,
        reply: ReplyTo,
        events: &mut Vec<Event>,
    ) {
        match request {
            NodeRequest::Status => reply.send(Response::Status(Box::new(self.clients.node.status()))),
            NodeRequest::Stop { at_once } => self.stop(at_once, reply),
            NodeRequest::Drain { undo } => self.drain(undo, reply, events).await,
        }
    }

    /// Whether this client may stop the node.
    fn may_stop(&self) -> bool {
        self.clients.node.allow_remote_kill || self.origin.is_this_machine()
    }

    fn stop(&self, at_once: bool, reply: ReplyTo) {
        let node = &self.clients.node;
        if !self.may_stop() {
            return reply.fail(ErrorCode::NotPermitted, REMOTE_STOP_REFUSED);
        }
        if at_once {
            die_at_once();
        }
        tracing::info!(from = %self.origin.peer, "shutdown requested");
        reply.send(Response::Stopping);
        node.stopping.cancel();
    }

    async fn drain(&self, undo: bool, reply: ReplyTo, events: &mut Vec<Event>) {
        let node = &self.clients.node;
        if !self.may_stop() {
            return reply.fail(ErrorCode::NotPermitted, REMOTE_STOP_REFUSED);
        }
        if !undo && node.configurations().latest.voters.len() < 2 {
            return reply
                .fail(ErrorCode::NotPermitted, "this node is the only voter: no other node could serve");
        }
        tracing::info!(from = %self.origin.peer, "{}", if undo { "undrain requested" } else { "drain requested" });
        events.push(Event::Drain { undo });
        self.send_events(events).await;
        reply.send(Response::Draining);
    }
}

/// Terminates the process as SIGKILL from outside does.
fn die_at_once() -> ! {
    logging::flush();
    let sent = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
    // The first process of a container cannot kill itself by a signal.
    tracing::warn!("SIGKILL had no effect ({sent:?}); exiting");
    logging::flush();
    std::process::exit(137)
}

//! Answers the requests about the node itself: status, security, stop and drain.

use std::time::{Duration, Instant, UNIX_EPOCH};

use quorumkv_protocol::access::{SecurityMode, SecurityStatus};
use quorumkv_protocol::{ErrorCode, Response, Version};
use quorumkv_secure::Mode;
use quorumkv_server::logging;
use tokio::time::timeout_at;

use super::ClientConnection;
use crate::serve::operation::NodeOperation;
use crate::shared::replies::Audit;
use crate::shared::{Event, ReplyTo};

const REMOTE_STOP_REFUSED: &str = "this node is stopped and drained only from its own machine, unless it was started with --allow-remote-kill";

/// How long a report of the security waits for a quorum. A node without one reports the rest all the same.
const ENFORCEMENT_TIMEOUT: Duration = Duration::from_millis(500);

impl ClientConnection {
    /// Answers a request about this node.
    pub(super) async fn control(&self, operation: NodeOperation, reply: ReplyTo, events: &mut Vec<Event>) {
        match operation {
            NodeOperation::Status => reply.send(Response::Status(Box::new(self.clients.node.status()))),
            NodeOperation::Security => {
                self.send_events(events).await;
                reply.send(Response::Security(self.security_status(self.enforced_version().await)));
            }
            NodeOperation::Whoami => self.whoami(reply, events).await,
            NodeOperation::Stop { at_once } => {
                self.stop(at_once, reply.audited(Audit::Change("stop".to_owned())));
            }
            NodeOperation::Drain { undo } => {
                let action = if undo { "undrain" } else { "drain" };
                self.drain(undo, reply.audited(Audit::Change(action.to_owned())), events).await;
            }
        }
    }

    /// Tells a client who it is, with every grant that was acknowledged before.
    async fn whoami(&self, reply: ReplyTo, events: &mut Vec<Event>) {
        if self.session.has_stored_rights() {
            self.send_events(events).await;
            if let Err(failure) = self.clients.node.users.refresh_access().await {
                return reply.send(Response::Failed(failure));
            }
        }
        match self.session.whoami() {
            Ok(whoami) => reply.send(Response::Whoami(whoami)),
            Err(failure) => reply.send(Response::Failed(failure)),
        }
    }

    /// Changes of users and roles have no version of their own, so only a barrier shows that this node has those of
    /// the present one.
    async fn enforced_version(&self) -> Version {
        let (node, deadline) = (&self.clients.node, Instant::now() + ENFORCEMENT_TIMEOUT);
        let barrier = timeout_at(deadline.into(), node.freshness.barrier(deadline));
        let is_fresh = node.availability.has_joined() && matches!(barrier.await, Ok(Ok(())));
        if is_fresh { node.state().version() } else { node.state().version().previous() }
    }

    fn security_status(&self, enforced: Version) -> SecurityStatus {
        let node = &self.clients.node;
        let mode = |mode| match mode {
            Mode::Off => SecurityMode::Off,
            Mode::Allow => SecurityMode::Allow,
            Mode::Require => SecurityMode::Require,
        };
        let statistics = node.security.statistics();
        let expiry = statistics.certificate_expiry.and_then(|expiry| expiry.duration_since(UNIX_EPOCH).ok());
        let access = node.state().access();
        SecurityStatus {
            tls: mode(node.security.tls()),
            login: mode(node.users.login_mode()),
            plain_connections: statistics.plain_connections,
            anonymous_connections: statistics.anonymous_connections,
            certificate_expiry: expiry.map(|since_epoch| since_epoch.as_secs()),
            enforced,
            has_users: access.users().next().is_some() || access.roles().next().is_some(),
        }
    }

    /// Whether this client may stop the node. A user has shown its right to operate, so its address is irrelevant.
    fn may_stop(&self) -> bool {
        self.session.name().is_some()
            || self.clients.node.settings.allow_remote_kill
            || self.origin.is_this_machine()
    }

    fn stop(&self, at_once: bool, reply: ReplyTo) {
        let node = &self.clients.node;
        if !self.may_stop() {
            return reply.fail(ErrorCode::NotPermitted, REMOTE_STOP_REFUSED);
        }
        if at_once {
            self.session.audit_change("kill", true);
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
        if !undo && node.topology.configurations().latest.voters.len() < 2 {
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

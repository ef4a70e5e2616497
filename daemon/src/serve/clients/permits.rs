//! Passes every request of the native port through the check of rights.

use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{AccessChange, Identity, Rights};
use quorumkv_protocol::client::{Failure, Request};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::extension::{AnyRequest, ExtensionRequest};
use quorumkv_protocol::membership::Change;
use quorumkv_protocol::request::Needs;
use quorumkv_protocol::{ErrorCode, Version};
use quorumkv_secure::Mode;

use super::ClientConnection;
use crate::node::replies::failure_of;
use crate::node::{Event, LeaderOperation, Node, Principal, not_permitted, users_unknown};

const NO_SUCH_USER: &str = "no user has this name: ask an administrator to add it with `kvctl user add`";

impl ClientConnection {
    /// Takes the user out of a forwarded `As` or block. From any other connection, these stay, and are refused.
    pub(super) fn split_user(&self, request: AnyRequest) -> (AnyRequest, Option<Identity>) {
        let is_readable = request.since() <= self.version;
        match request {
            AnyRequest::Extension(ExtensionRequest::As { user, request })
                if is_readable && mutant!(ClientMaySendAs => true, else self.forwarded) =>
            {
                (request.into(), mutant!(ForwardedUserDropped => None, else Some(user)))
            }
            AnyRequest::Extension(ExtensionRequest::Block(mut block)) if self.forwarded => {
                let user = block.user.take();
                (ExtensionRequest::Block(block).into(), mutant!(ForwardedUserDropped => None, else user))
            }
            request => (request, None),
        }
    }

    /// Checks a request. Returns the user whose rights the leader has to check instead, if there is one.
    pub(super) fn authorize(&self, request: &AnyRequest) -> Result<Option<Identity>, Failure> {
        if self.forwarded && (request.needs() == Needs::Leader || is_probe(request)) {
            self.permit_forwarded(request).map(|()| None)
        } else if self.depends_on_unknown_mode(request) {
            Err(users_unknown())
        } else if is_evaluated_by_leader(request) {
            match self.session.authorize(request)? {
                // Leases need no right to any key, so the certificate of a removed user could still use them.
                Some(user) if user.created == Version::ZERO => {
                    self.session.permit_without_leases(request)?;
                    Err(failure_of(ErrorCode::NotPermitted, NO_SUCH_USER))
                }
                user => Ok(user),
            }
        } else {
            self.session.permit_without_leases(request).map(|()| None)
        }
    }

    /// Checks a refused request again with the latest rights, so that a grant takes effect at once at any node.
    pub(super) async fn reauthorize(
        &self,
        request: &AnyRequest,
        refusal: Failure,
        events: &mut Vec<Event>,
    ) -> Result<Option<Identity>, Failure> {
        if !self.session.has_stored_rights() && refusal.code != ErrorCode::NotReady {
            return Err(refusal);
        }
        self.send_events(events).await;
        self.clients.node.users.refresh_access().await?;
        self.authorize(request)
    }

    /// Whether an anonymous request would reach other nodes although this one cannot know if a login is required.
    /// The leader does not check it again. Requests about members are how a node without TLS rejoins.
    fn depends_on_unknown_mode(&self, request: &AnyRequest) -> bool {
        let node = &self.clients.node;
        let is_for_rejoining = || {
            matches!(request, AnyRequest::Base(Request::Members | Request::Change { .. }))
                && node.security.tls() == Mode::Off
        };
        node.users.may_miss_auth_enabled()
            && matches!(self.session.principal(), Principal::Anonymous)
            && request.needs() != Needs::Nobody
            && !is_for_rejoining()
    }

    /// Whether the client has to go to the leader itself, which takes changes of users only from proven nodes.
    pub(super) fn is_unforwardable(&self, operation: &LeaderOperation) -> bool {
        matches!(operation.command(), Some(Command::Access(_)))
            && self.clients.node.security.tls() == Mode::Off
    }

    /// The action under which a valid operation is audited, if it changes users or members.
    pub(super) fn audited_action(&self, operation: &LeaderOperation) -> Option<String> {
        match operation {
            // The node that the client has reached audits it.
            _ if self.forwarded => None,
            LeaderOperation::Command(CommandRequest { command: Command::Access(change), .. }) => {
                Some(describe_access_change(change, &self.clients.node))
            }
            LeaderOperation::Change { request, dry_run: false } => {
                Some(describe_member_change(&request.change))
            }
            _ => None,
        }
    }

    /// The node that a client has reached has applied its own `--login` and `--admins`, and a proven one is
    /// believed. Any other gets what an anonymous client gets without logins: the user that it names can only
    /// narrow that.
    fn permit_forwarded(&self, request: &AnyRequest) -> Result<(), Failure> {
        let is_proven = mutant!(UnprovenForwarderBelieved => true, else matches!(self.session.principal(), Principal::Node));
        if is_proven || self.clients.node.settings.trusts_forwarders {
            return Ok(());
        }
        let rights = Rights::anonymous();
        match request {
            AnyRequest::Extension(ExtensionRequest::Block(block)) => {
                block.requests.iter().try_for_each(|request| rights.check(&request.command).map(drop))
            }
            request => rights.check(request).map(drop),
        }
        .map_err(not_permitted)
    }
}

/// Whether the leader checks the rights for this request, since it evaluates it against uncommitted entries.
const fn is_evaluated_by_leader(request: &AnyRequest) -> bool {
    matches!(
        request,
        AnyRequest::Base(Request::Write(_))
            | AnyRequest::Extension(ExtensionRequest::Command(_) | ExtensionRequest::Lease(_))
    )
}

/// Whether the request is a forwarder's check that the leader is alive.
const fn is_probe(request: &AnyRequest) -> bool {
    matches!(request, AnyRequest::Base(Request::Status))
}

/// Describes a change of the members for the audit log.
fn describe_member_change(change: &Change) -> String {
    match change {
        Change::AddLearner(new) => format!("add member {} at {}", new.node, new.address),
        Change::Promote(node) => format!("promote member {node}"),
        Change::Remove(node) => format!("remove member {node}"),
        Change::Replace { old, new } => format!("replace member {old} by {} at {}", new.node, new.address),
    }
}

/// Describes a valid change of users and roles for the audit log.
fn describe_access_change(change: &AccessChange, node: &Node) -> String {
    let table = node.state().access();
    change.edits.iter().map(|edit| edit.describe(&table)).collect::<Vec<_>>().join("; ")
}

//! Passes every request of the native port through the check of rights.

use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{AccessChange, Actor, Rights};
use quorumkv_protocol::client::{Failure, Needs};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::membership::{Change, ChangeRequest};
use quorumkv_protocol::{ErrorCode, Request, Version};
use quorumkv_secure::Mode;

use super::ClientConnection;
use crate::shared::replies::failure_of;
use crate::shared::{Event, LeaderOperation, Node, Principal, not_permitted, users_unknown};

const NO_SUCH_USER: &str = "no user has this name: ask an administrator to add it with `kvctl user add`";

impl ClientConnection {
    /// Takes the actor out of a forwarded request. On any other connection, such a request stays whole, and is refused.
    pub(super) fn split_actor(&self, request: Request) -> (Request, Option<Actor>) {
        let is_forwarded = mutant!(ClientMaySendAs => true, else self.forwarded);
        let (request, actor) = match request {
            Request::Forwarded { actor, request } if is_forwarded => (request.into(), Some(actor)),
            Request::As { user, request } if is_forwarded => (request.into(), Some(user.into())),
            Request::Block(mut block) if self.forwarded => {
                let actor = block.user.take().map(Actor::from);
                (Request::Block(block), actor)
            }
            request => (request, None),
        };
        (request, mutant!(ForwardedUserDropped => None, else actor))
    }

    /// Checks a request, as far as this node has to. Returns the actor that the leader judges.
    pub(super) fn authorize(&self, request: &Request) -> Result<Actor, Failure> {
        if self.forwarded && (request.needs() == Needs::Leader || is_probe(request)) {
            // A forwarder of 0.3.0 names no actor for a request that it has checked itself.
            return self.permit_forwarded(request).map(|()| Actor::Node);
        }
        if self.is_node && is_self_repair(request) {
            return Ok(Actor::Node);
        }
        self.permit_on_port(request)?;
        if self.depends_on_unknown_mode(request) {
            return Err(users_unknown());
        }
        if !is_evaluated_by_leader(request) {
            return self.session.permit_without_leases(request).map(|()| self.session.actor());
        }
        match self.session.authorize(request)? {
            // Leases need no right to any key, so the certificate of a removed user could still use them.
            Actor::User { identity, .. } if identity.created == Version::ZERO => {
                self.session.permit_without_leases(request)?;
                Err(failure_of(ErrorCode::NotPermitted, NO_SUCH_USER))
            }
            actor => Ok(actor),
        }
    }

    /// Under etcd's command line, clients have a port of their own, whose rules they must not evade here.
    pub(super) fn permit_on_port(&self, request: &Request) -> Result<(), Failure> {
        if self.clients.node.security.policy().is_none() {
            return Ok(());
        }
        Rights::node().check(request).map(drop).map_err(not_permitted)
    }

    /// Checks a refused request again with the latest rights, so that a grant takes effect at once at any node.
    pub(super) async fn reauthorize(
        &self,
        request: &Request,
        refusal: Failure,
        events: &mut Vec<Event>,
    ) -> Result<Actor, Failure> {
        if !self.session.has_stored_rights() && refusal.code != ErrorCode::NotReady {
            return Err(refusal);
        }
        self.send_events(events).await;
        self.clients.node.users.refresh_access().await?;
        self.authorize(request)
    }

    /// Whether an anonymous request would reach other nodes although this one cannot know if a login is required.
    fn depends_on_unknown_mode(&self, request: &Request) -> bool {
        self.clients.node.users.may_miss_auth_enabled()
            && matches!(self.session.principal(), Principal::Anonymous)
            && request.needs() != Needs::Nobody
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
    fn permit_forwarded(&self, request: &Request) -> Result<(), Failure> {
        let is_proven = mutant!(UnprovenForwarderBelieved => true, else matches!(self.session.principal(), Principal::Node));
        if is_proven || self.clients.node.settings.trusts_forwarders {
            return Ok(());
        }
        let rights = Rights::anonymous();
        match request {
            Request::Block(block) => {
                block.requests.iter().try_for_each(|request| rights.check(&request.command).map(drop))
            }
            request => rights.check(request).map(drop),
        }
        .map_err(not_permitted)
    }
}

/// Whether the leader checks the rights for this request, since it evaluates it against uncommitted entries.
const fn is_evaluated_by_leader(request: &Request) -> bool {
    matches!(request, Request::Write(_) | Request::Command(_) | Request::Lease(_))
}

/// Whether a node needs this request to watch the others, to replace its lost self, or to report its new address.
const fn is_self_repair(request: &Request) -> bool {
    matches!(
        request,
        Request::Status
            | Request::Members
            | Request::Change { request: ChangeRequest { change: Change::Replace { .. }, .. }, .. }
    )
}

/// Whether the request is a forwarder's check that the leader is alive.
const fn is_probe(request: &Request) -> bool {
    matches!(request, Request::Status)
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

//! Users and their rights: an administrator keeps changing them while the applications run as those users.
//!
//! The invariant `rights` checks the commands that are committed. This module checks the refusals.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;
use kvd_machine::StateView;
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::{
    AccessChange, AccessSettings, AccessTable, Actor, Denial, Edit, ForwardedRequest, Grant, Hidden,
    ROOT_ROLE, Record, Role, Scope, Stamp, User, UserRequest,
};
use quorumkv_protocol::client::WriteRequest;
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::{Epoch, NodeId, Request, Version, frame};
use quorumkv_replica::requests::RequestStatus;
use quorumkv_replica::{Proposal, Reply, Token};

use super::Operation;
use crate::kvd::invariants::rights::Rows;
use crate::kvd::world::World;
use crate::model::store::{ReadAhead, Shared};

const USERS: [&str; 2] = ["u0", "u1"];
const ROLES: [&str; 2] = ["r0", "r1"];

/// What the applications of a run with users remember.
#[derive(Default)]
pub(crate) struct Users {
    /// The login of each client. It outlives the removal of its user, and its password.
    logins: BTreeMap<u64, Actor>,
    attempts: BTreeMap<Token, Attempt>,
}

/// What a node knew when an attempt reached it.
struct Attempt {
    /// Whether its state had the result of the request.
    was_applied: bool,
    /// Its promise with its users and roles, unless its log had later changes.
    settled: Option<(Epoch, Arc<AccessTable>)>,
}

impl World {
    /// The actor of a client's next request. The node that it reaches may lag, so it can be outdated in any way.
    pub(super) fn compose_actor(&mut self, client: u64) -> Actor {
        if self.applications.users.is_none() {
            return Actor::Anonymous;
        }
        if self.chance(1, 4) {
            return if self.rng.bool() { Actor::Node } else { Actor::Anonymous };
        }
        let (name, reconnects) = (self.one_of(USERS), self.chance(1, 6));
        let table: AccessTable = self.invariants.serial.rows.0.values().cloned().collect();
        let stamp =
            self.one_of([None, Some(Stamp::of_password(&table, name)), Some(Stamp::of_token(&table, name))]);
        let logins = &mut self.applications.users.as_mut().expect("the run has users").logins;
        if reconnects {
            logins.remove(&client);
        }
        logins.entry(client).or_insert(Actor::User { identity: table.identity(name), stamp }).clone()
    }

    /// A change that is based on the committed rows, so that concurrent ones conflict.
    pub(super) fn compose_access_change(&mut self) -> Command {
        let mut edits: Vec<Edit> = Vec::new();
        for _ in 0..self.rng.u8(1..3) {
            let record = match self.rng.u8(0..9) {
                0 => Record::Settings(AccessSettings {
                    auth_enabled: self.rng.bool(),
                    token_key: self.compose_secret(),
                }),
                1..5 => self.compose_role(),
                _ => self.compose_user_record(),
            };
            let key = record.key();
            let expected = self.invariants.serial.rows.0.get(&key).map_or(Version::ZERO, |row| row.version);
            if edits.iter().all(|edit| edit.key() != key) {
                edits.push(if self.chance(1, 6) {
                    Edit::remove(expected, key)
                } else {
                    Edit::put(expected, record)
                });
            }
        }
        Command::Access(AccessChange { edits })
    }

    fn compose_role(&mut self) -> Record {
        let mut role =
            Role { operate: self.rng.bool(), admin: self.chance(1, 20), ..Role::new(self.one_of(ROLES)) };
        for _ in 0..self.rng.u8(0..5) {
            let key = self.some_key();
            let scope = match self.rng.u8(0..7) {
                0 => Scope::Prefix(self.one_of(["", "a"]).into()),
                1 => Scope::Prefix([&key[..], b"x"].concat().into()),
                2 | 3 => Scope::Prefix(key),
                4 => Scope::Range { from: key, to: Some(self.some_key()).filter(|_| self.rng.bool()) },
                _ => Scope::Key(key),
            };
            role.grants.push(Grant { scope, read: self.chance(4, 5), write: self.chance(4, 5) });
        }
        Record::Role(role)
    }

    fn compose_user_record(&mut self) -> Record {
        let mut roles: Vec<&str> = ROLES.into_iter().filter(|_| self.chance(2, 3)).collect();
        roles.extend(self.chance(1, 20).then_some(ROOT_ROLE));
        let roles = roles.into_iter().map(str::to_owned).collect();
        Record::User(User { roles, verifier: self.compose_secret(), ..User::new(self.one_of(USERS)) })
    }

    /// Most changes keep a secret, so that logins last.
    fn compose_secret(&mut self) -> Option<Hidden> {
        self.chance(1, 4).then(|| Hidden::new("another"))
    }

    /// An operation has reached a running node.
    pub(super) fn attempt_arrives(&mut self, id: NodeId, token: Token, operation: &Operation) {
        if self.applications.users.is_none() {
            return;
        }
        let state =
            Shared(self.nodes[&id].process.as_ref().expect("it runs").store.clone(), ReadAhead::default());
        let was_applied = matches!(operation, Operation::Command(Proposal { request, .. })
            if matches!(state.lookup(request.request, request.since), RequestStatus::Done(_)));
        let attempt = Attempt { was_applied, settled: self.settled_access(id) };
        self.applications.users.as_mut().expect("the run has users").attempts.insert(token, attempt);
    }

    /// Checks that a refusal is justified, and that a removed user renews no lease.
    pub(super) fn check_permission(
        &mut self,
        id: NodeId,
        token: Token,
        operation: &Operation,
        reply: &Reply,
    ) {
        let attempt = self.applications.users.as_mut().and_then(|users| users.attempts.remove(&token));
        let is_refusal = matches!(reply, Reply::NotPermitted(_));
        let (Some(attempt), Some(actor)) = (attempt, operation.actor()) else {
            return assert!(!is_refusal, "{operation:?} has no actor, and is refused");
        };
        self.summary.denials += u64::from(is_refusal);
        self.summary.permitted += u64::from(matches!(reply, Reply::Written { .. }));
        assert!(!(is_refusal && attempt.was_applied), "{operation:?} was executed, and its retry is refused");
        // Otherwise it is unknown which rights the leader has seen.
        let Some((_, table)) = attempt.settled.filter(|then| self.settled_access(id).as_ref() == Some(then))
        else {
            return;
        };
        let rows: Rows = table.rows().collect();
        let is_right = match (operation, reply) {
            // The keys of the lease may have changed since.
            (_, Reply::NotPermitted(Denial::Lease(..))) => true,
            (Operation::Command(proposal), Reply::NotPermitted(_)) => {
                !rows.permit(actor, &proposal.request.command, |_| Vec::new())
            }
            (_, Reply::NotPermitted(_)) => rows.roles_of(actor).is_none(),
            (_, Reply::Lease(_)) => rows.roles_of(actor).is_some(),
            _ => true,
        };
        assert!(is_right, "{id} answers {operation:?} with {reply:?}, and has {rows:?}");
    }

    /// The users and roles of a node, unless its log has changes that it has not applied. Under one promise, a
    /// leader drops no entries.
    fn settled_access(&self, id: NodeId) -> Option<(Epoch, Arc<AccessTable>)> {
        let node = &self.nodes[&id];
        let store = node.process.as_ref()?.store.borrow();
        let entries = node.disk.written.entries.iter().rev();
        let mut unapplied = entries.take_while(|entry| entry.id.index > store.applied.index);
        let has_changes = |entry: &Arc<Entry>| entry.access_changes().next().is_some();
        (!unapplied.any(has_changes)).then(|| (node.disk.written.promise, Arc::clone(&store.access)))
    }
}

/// A command as the leader receives it from a node that forwards it.
pub(super) fn forwarded(actor: Actor, request: CommandRequest) -> Proposal {
    let request = ForwardedRequest::Single(match request {
        CommandRequest { request, floor, since, command: Command::Write(write) } => {
            UserRequest::Write(WriteRequest { request, floor, since, write })
        }
        request => UserRequest::Command(request),
    });
    let mut body = BytesMut::new();
    frame::encode_body(&Request::Forwarded { actor, request }, &mut body);
    let Ok(Request::Forwarded { actor, request }) = frame::decode(&body) else {
        panic!("a forwarded command is decoded as something else")
    };
    let request = match request {
        ForwardedRequest::Single(UserRequest::Write(write)) => write.into(),
        ForwardedRequest::Single(UserRequest::Command(command)) => command,
        other => panic!("a forwarded command is decoded as {other:?}"),
    };
    Proposal { request, actor: mutant!(ForwardedUserIgnored => Actor::Node, else actor) }
}

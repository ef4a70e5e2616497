//! Samples of users, roles, and the messages about them.

use bytes::Bytes;
use quorumkv_protocol::access::{
    AccessChange, AccessRows, AccessSettings, Actor, Edit, ForwardedRequest, Grant, Hidden, Identity, Proof,
    Record, Role, Row, RowChange, RowKey, Scope, SecurityMode, SecurityStatus, Stamp, User, UserRequest,
    Whoami,
};
use quorumkv_protocol::client::{Write, WriteRequest};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::{Request, Response, Version};

use super::{key, request_id};

const AT: Version = Version::new(300);
const CREATED: Version = Version::new(40);

pub(crate) fn scopes() -> Vec<Scope> {
    vec![Scope::Key(key()), Scope::Prefix(key()), Scope::Range { from: key(), to: Some(Bytes::from("z")) }]
}

fn grants() -> Vec<Grant> {
    scopes().into_iter().map(|scope| Grant { scope, read: true, write: false }).collect()
}

pub(crate) fn records() -> Vec<Record> {
    vec![
        Record::Settings(AccessSettings { auth_enabled: true, token_key: Some(Hidden::new("signing")) }),
        Record::Role(Role { grants: grants(), operate: true, ..Role::new("app") }),
        Record::User(User {
            name: "web".into(),
            verifier: Some(Hidden::new("scram")),
            roles: vec!["app".into()],
        }),
    ]
}

fn rows() -> Vec<Row> {
    records().into_iter().map(|record| Row { version: AT, created: CREATED, record }).collect()
}

pub(crate) fn row_changes() -> Vec<RowChange> {
    vec![RowChange::Put(rows().remove(2)), RowChange::Remove(RowKey::Role("old".into()))]
}

pub(crate) fn change() -> AccessChange {
    let removal = Edit::remove(AT, RowKey::Role("old".into()));
    AccessChange { edits: vec![Edit::put(Version::ZERO, records().remove(2)), removal] }
}

pub(crate) fn user_requests() -> Vec<UserRequest> {
    let (request, floor, since) = (request_id(), 127, CREATED);
    vec![
        UserRequest::Write(WriteRequest { request, floor, since, write: Write::Delete { key: key() } }),
        UserRequest::Command(CommandRequest { request, floor, since, command: Command::Access(change()) }),
        UserRequest::Lease(LeaseQuery::Renew { leases: Vec::new() }),
    ]
}

pub(super) fn requests() -> Vec<Request> {
    let user = Identity { name: "web".into(), created: CREATED };
    let forwarded = user_requests().into_iter().map(|request| Request::As { user: user.clone(), request });
    let own = [Request::ReadAccess { keeps_snapshot: true }, Request::Whoami, Request::Security];
    own.into_iter().chain(forwarded).collect()
}

pub(super) fn responses() -> Vec<Response> {
    vec![
        Response::Access(AccessRows { at: AT, rows: rows(), snapshot: Some(70_000) }),
        Response::Whoami(Whoami {
            name: Some("web".into()),
            proof: Proof::Password,
            roles: vec!["app".into()],
            grants: grants(),
            operate: true,
            admin: false,
        }),
        Response::Security(SecurityStatus {
            tls: SecurityMode::Require,
            login: SecurityMode::Allow,
            plain_connections: 3,
            anonymous_connections: 300,
            certificate_expiry: Some(1_800_000_000),
            enforced: AT,
            has_users: true,
        }),
    ]
}

/// Each actor and each kind of request.
pub(crate) fn forwarded_requests() -> Vec<Request> {
    let user = |stamp| Actor::User { identity: Identity { name: "web".into(), created: CREATED }, stamp };
    let actors = [
        Actor::Node,
        Actor::Anonymous,
        user(None),
        user(Some(Stamp::Password(7))),
        user(Some(Stamp::Token(7))),
    ];
    let change = super::requests().into_iter().find_map(|request| match request {
        Request::Change { request, dry_run } => Some(ForwardedRequest::Change { request, dry_run }),
        _ => None,
    });
    let singles = user_requests().into_iter().map(ForwardedRequest::Single);
    let requests =
        change.into_iter().chain([ForwardedRequest::Block(super::block::block().requests)]).chain(singles);
    let forwarded = |(request, actor)| Request::Forwarded { actor, request };
    requests.zip(actors.into_iter().cycle()).map(forwarded).collect()
}

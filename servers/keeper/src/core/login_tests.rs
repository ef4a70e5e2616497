//! Every operation with every kind of login and permission, and the order of requests around a login.

use quorumkv_mutants::{Mutant, switch_for_this_thread};

use super::acl::Subject;
use super::harness::{Harness, Packet};
use super::*;
use crate::wire::jute::{Decoder, Encoder};
use crate::wire::permission::{ADMIN, CREATE, DELETE, READ, WRITE};
use crate::wire::{ErrorCode, op};

const NO_AUTH: i32 = ErrorCode::NoAuth.number();
const LOGIN_REQUIRED: i32 = ErrorCode::LoginRequired.number();

/// How a client identifies itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Identity {
    Anonymous,
    Digest,
    Certificate,
    Sasl(&'static str),
}

const OWNER: Identity = Identity::Sasl("owner");
const SUPER_USER: Identity = Identity::Sasl("admin");
const IDENTITIES: [Identity; 6] = [
    Identity::Anonymous,
    Identity::Digest,
    Identity::Certificate,
    Identity::Sasl("other"),
    OWNER,
    SUPER_USER,
];

/// A request on `/a`, and the permissions on `/a` of which it needs one; 0 if it needs none.
type Operation = (i32, i32, fn(&mut Encoder<'_>));

const OPERATIONS: [Operation; 24] = [
    (op::CREATE, CREATE, |it| _ = creation(it).int(0)),
    (op::CREATE2, CREATE, |it| _ = creation(it).int(0)),
    (op::CREATE_CONTAINER, CREATE, |it| _ = creation(it).int(4)),
    (op::CREATE_TTL, CREATE, |it| _ = creation(it).int(5).long(1000)),
    (op::DELETE, DELETE, |it| _ = it.string("/a/child").int(-1)),
    (op::SET_DATA, WRITE, |it| _ = it.string("/a").buffer(None).int(-1)),
    (op::SET_ACL, ADMIN, |it| _ = acl(it.string("/a"), 31, "world", "anyone").int(-1)),
    (op::EXISTS, READ, |it| _ = it.string("/a").boolean(false)),
    (op::GET_DATA, READ, |it| _ = it.string("/a").boolean(false)),
    (op::GET_CHILDREN, READ, |it| _ = it.string("/a").boolean(false)),
    (op::GET_CHILDREN2, READ, |it| _ = it.string("/a").boolean(false)),
    (op::GET_ALL_CHILDREN_NUMBER, READ, |it| _ = it.string("/a")),
    (op::GET_ACL, READ | ADMIN, |it| _ = it.string("/a")),
    (op::MULTI, READ, |it| end(it.int(op::CHECK).boolean(false).int(-1).string("/a").int(-1))),
    (op::MULTI_READ, READ, |it| end(it.int(op::GET_DATA).boolean(false).int(-1).string("/a").boolean(false))),
    (op::SYNC, 0, |it| _ = it.string("/a")),
    (op::GET_EPHEMERALS, 0, |it| _ = it.string("/a")),
    (op::ADD_WATCH, 0, |it| _ = it.string("/a").int(0)),
    (op::CHECK_WATCHES, 0, |it| _ = it.string("/a").int(3)),
    (op::REMOVE_WATCHES, 0, |it| _ = it.string("/a").int(3)),
    (op::SET_WATCHES, 0, |it| _ = it.long(0).length(0).length(0).length(0)),
    (op::WHO_AM_I, 0, |_| ()),
    (op::PING, 0, |_| ()),
    (op::CLOSE_SESSION, 0, |_| ()),
];

fn acl<'a, 'b>(
    encoder: &'a mut Encoder<'b>,
    permissions: i32,
    scheme: &str,
    id: &str,
) -> &'a mut Encoder<'b> {
    encoder.length(1).int(permissions).string(scheme).string(id)
}

fn creation<'a, 'b>(encoder: &'a mut Encoder<'b>) -> &'a mut Encoder<'b> {
    acl(encoder.string("/a/new").buffer(None), 31, "world", "anyone")
}

fn end(encoder: &mut Encoder<'_>) {
    encoder.int(-1).boolean(true).int(-1);
}

fn token() -> SaslToken {
    SaslToken("token".into())
}

impl Harness {
    fn with_logins(is_login_required: bool) -> Self {
        let mut harness = Self::new();
        let settings = &mut harness.keeper.settings;
        (settings.sasl_enabled, settings.is_audited, settings.is_login_required) =
            (true, true, is_login_required);
        harness
    }

    fn send_token(&mut self, client: ConnectionId) {
        self.frame(client, |encoder| _ = encoder.int(1).int(op::SASL).buffer(None));
    }

    fn identified(&mut self, number: u64, identity: Identity) -> ConnectionId {
        let (client, _) = self.client(number);
        let user = |name: &str| User { name: name.to_owned(), is_admin: name == "admin" };
        match identity {
            Identity::Anonymous => {}
            Identity::Digest => self.frame(client, |encoder| {
                encoder.int(-4).int(op::AUTH).int(0).string("digest").buffer(Some(b"owner:anything"));
            }),
            // The name of a certificate is not a SASL identity.
            Identity::Certificate => {
                let subject = Subject { name: "CN=owner".to_owned(), legacy: "CN=owner".to_owned() };
                self.keeper.connections.get_mut(&client).unwrap().ids.extend(subject.ids());
                self.input(Input::Login(client, LoginStep::Certified(user("owner"))));
            }
            Identity::Sasl(name) => {
                self.send_token(client);
                self.input(Input::Login(client, LoginStep::Accepted(user(name), token())));
            }
        }
        self.take(client);
        client
    }

    /// The error of a request, or of the first operation of a `multi`.
    fn error_of(&mut self, client: ConnectionId, op: i32, write: impl FnOnce(&mut Encoder<'_>)) -> i32 {
        self.frame(client, |encoder| write(encoder.int(7).int(op)));
        self.durable();
        let reply = self.take(client).pop().unwrap();
        let int_at = |offset: usize| Decoder::new(&reply[offset..]).int().unwrap();
        let is_failed_multi =
            int_at(12) == 0 && matches!(op, op::MULTI | op::MULTI_READ) && int_at(16) == op::ERROR;
        int_at(if is_failed_multi { 25 } else { 12 })
    }

    fn audited(&self) -> Vec<(&'static str, AuditOutcome)> {
        let audited = |notice: &Notice| match notice {
            Notice::Audited(request) => Some((request.operation, request.outcome)),
            _ => None,
        };
        self.notices.iter().filter_map(audited).collect()
    }
}

/// The first case in which a request is refused although it should be served, or the reverse.
fn first_wrong_answer() -> Option<String> {
    for (is_required, identity) in
        [true, false].into_iter().flat_map(|it| IDENTITIES.map(|identity| (it, identity)))
    {
        for (op, needed, write) in OPERATIONS {
            for granted in [READ, WRITE, CREATE, DELETE, ADMIN] {
                let mut harness = Harness::with_logins(is_required);
                let admin = harness.identified(1, SUPER_USER);
                for path in ["/a", "/a/child"] {
                    let create = |it: &mut Encoder<'_>| {
                        _ = acl(it.string(path).buffer(None), granted, "sasl", "owner").int(0);
                    };
                    assert_eq!(harness.error_of(admin, op::CREATE, create), 0);
                }
                let client = harness.identified(2, identity);
                let expected = match identity {
                    Identity::Anonymous | Identity::Digest if is_required => Some(LOGIN_REQUIRED),
                    _ if needed == 0
                        || identity == SUPER_USER
                        || (identity == OWNER && needed & granted != 0) =>
                    {
                        None
                    }
                    _ => Some(NO_AUTH),
                };
                let logged = harness.logged;
                let found = Some(harness.error_of(client, op, write))
                    .filter(|it| [NO_AUTH, LOGIN_REQUIRED].contains(it));
                let case = format!(
                    "operation {op} by {identity:?} with {granted}, required: {is_required}: {found:?}"
                );
                if found != expected {
                    return Some(case);
                }
                if found.is_some() {
                    assert_eq!((harness.logged, harness.audited().len()), (logged, 1), "{case}");
                    assert_eq!(harness.closed.contains(&client), found == Some(LOGIN_REQUIRED), "{case}");
                }
            }
        }
    }
    None
}

#[test]
fn each_operation_needs_a_login_and_its_permission() {
    assert_eq!(first_wrong_answer(), None);
}

#[test]
fn deliberate_bugs_in_logins_are_found() {
    for mutant in [Mutant::DigestIsLogin, Mutant::EveryLoginIsSuper] {
        switch_for_this_thread(Some(mutant));
        assert!(first_wrong_answer().is_some(), "{mutant:?}");
    }
    switch_for_this_thread(None);
}

#[test]
fn nothing_is_read_while_a_token_is_decided_or_after_a_failure() {
    let mut harness = Harness::with_logins(false);
    let (client, _) = harness.client(1);
    harness.send_token(client);
    assert!(harness.keeper.is_busy(client));
    harness.input(Input::Login(client, LoginStep::Challenge(token())));
    assert!(!harness.keeper.is_busy(client));
    harness.take(client);

    // The refusal waits behind an earlier write.
    harness.create(client, 2, "/a", 0);
    harness.send_token(client);
    harness.input(Input::Login(client, LoginStep::Failed));
    assert!(harness.keeper.is_busy(client) && harness.closed.is_empty());
    harness.durable();
    let failed = Packet::Reply { xid: 1, error: ErrorCode::AuthFailed.number() };
    assert_eq!(harness.packets(client), [Packet::Reply { xid: 2, error: 0 }, failed]);
    assert_eq!(harness.closed, [client]);
}

#[test]
fn a_resumed_session_has_to_log_in_again() {
    let mut harness = Harness::with_logins(true);
    let first = harness.identified(1, OWNER);
    let session = harness.keeper.connections[&first].session().unwrap();
    let second = harness.open(2);
    harness.connect(second, session, &[7; 16]);
    harness.durable();
    assert_eq!(harness.connect_response(second).1, session);
    assert_eq!(harness.error_of(second, op::PING, |_| ()), LOGIN_REQUIRED);
}

#[test]
fn without_logins_sasl_and_its_acls_are_refused() {
    let mut harness = Harness::new();
    let (client, _) = harness.client(1);
    let create = |it: &mut Encoder<'_>| _ = acl(it.string("/a").buffer(None), 31, "sasl", "owner").int(0);
    assert_eq!(harness.error_of(client, op::CREATE, create), ErrorCode::InvalidAcl.number());
    let error = harness.error_of(client, op::SASL, |it| _ = it.buffer(None));
    assert_eq!(error, ErrorCode::Unimplemented.number());
}

#[test]
fn changes_are_audited_even_if_the_client_leaves_before_the_reply() {
    let mut harness = Harness::with_logins(true);
    let client = harness.identified(1, OWNER);
    let set_acl = |it: &mut Encoder<'_>| _ = acl(it.string("/"), 31, "auth", "").int(-1);
    assert_eq!(harness.error_of(client, op::SET_ACL, set_acl), 0);
    harness.error_of(client, op::RECONFIG, |it| _ = it.string("").string("2").string("").long(-1));
    harness
        .frame(client, |it| _ = acl(it.int(8).int(op::SET_ACL).string("/"), 3, "digest", "bob:hash").int(-1));
    harness.input(Input::Closed { connection: client });
    let expected = [
        ("setACL", AuditOutcome::Changed),
        ("reconfig", AuditOutcome::Failed),
        ("setACL", AuditOutcome::Unknown),
    ];
    assert_eq!(harness.audited(), expected);
    let detail = |notice: &Notice| match notice {
        Notice::Audited(request) => request.detail.clone(),
        _ => None,
    };
    let details: Vec<_> = harness.notices.iter().filter_map(detail).collect();
    assert_eq!(details, [" / to auth::cdrwa", " remove 2", " / to digest:bob:rw"]);
}

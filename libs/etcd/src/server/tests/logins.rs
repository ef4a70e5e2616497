//! Tokens, and the moments at which rights are checked, which only a node under the test's control can show.

use std::panic::AssertUnwindSafe;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::BoxFuture;
use quorumkv_mutants::{Mutant, switch_for_this_thread};
use quorumkv_protocol::access::{
    AccessSettings, Grant, Hidden, Record, Role, Row, RowChange, RowKey, Scope, User,
};
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::watch::{Event, WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{Rejection, Version};
use quorumkv_secure::scram::{Hash, Verifier};

use super::rig::{Client, Node, Rig, get, until};
use super::{Limits, RANGE};
use crate::call::Call;
use crate::grpc;
use crate::login::Credential;
use crate::login::token::{self, Claims, Presented};
use crate::login::{Audience, Origin, Peer, auth_revision};
use crate::messages::{
    AuthUserAddRequest, AuthenticateRequest, HEALTH_WATCH_PATH, LeaseKeepAliveRequest, PutRequest,
    RangeRequest, Rpc, TxnRequest, WatchCreateRequest, WatchRequest,
};
use crate::port::{JwtKeys, PortRules, TokenScheme};
use crate::status::Status;
use crate::store::{Accounts, Feed, Pending};

pub(super) const USER: &str = "web";
pub(super) const PASSWORD: &str = "correct horse";

fn verifier(password: &str) -> Hidden {
    Hidden::new(Verifier::new(Hash::Sha256, password.as_bytes(), 4096).to_text())
}

fn user(verifier: Hidden) -> Record {
    Record::User(User { verifier: Some(verifier), roles: vec!["app".to_owned()], ..User::new(USER) })
}

fn role(read: bool) -> Record {
    let grants = vec![Grant { scope: Scope::Prefix("1".into()), read, write: true }];
    Record::Role(Role { grants, ..Role::new("app") })
}

fn settings(key: &str) -> Record {
    Record::Settings(AccessSettings { auth_enabled: true, token_key: Some(Hidden::new(key)) })
}

fn apply(rig: &Rig, change: &RowChange) {
    rig.node.table.send_modify(|table| Arc::make_mut(table).apply(change));
}

fn put(rig: &Rig, record: Record) {
    apply(rig, &RowChange::Put(Row { version: Version::new(1), created: Version::new(1), record }));
}

/// A node that requires logins, with a user of the keys that begin with `1`.
pub(super) fn closed_rig() -> Rig {
    static VERIFIER: LazyLock<Hidden> = LazyLock::new(|| verifier(PASSWORD));
    let rig = Rig::new(Limits::DEFAULT);
    for record in [settings("key"), role(true), user(VERIFIER.clone())] {
        put(&rig, record);
    }
    rig
}

pub(super) fn claims() -> Claims {
    Claims { version: Version::ZERO, expiry: u64::MAX, user: USER.to_owned() }
}

pub(super) fn sign(rig: &Rig, claims: &Claims) -> String {
    let (security, table) = (rig.node.security(), rig.node.table().unwrap());
    let credential = Credential::of(USER, security, &security.users(), &table).unwrap();
    claims.sign(table.settings().unwrap().token_key.as_ref().unwrap(), &credential.fingerprint)
}

async fn log_in(rig: &Rig, claims: &Claims) -> Client {
    Client { token: sign(rig, claims), ..rig.connect().await }
}

/// Runs a scenario, and then requires that it fails or hangs with each of these bugs.
async fn guards(mutants: &[Mutant], scenario: impl AsyncFn()) {
    scenario().await;
    for &mutant in mutants {
        switch_for_this_thread(Some(mutant));
        let outcome =
            tokio::time::timeout(Duration::from_secs(5), AssertUnwindSafe(scenario()).catch_unwind()).await;
        switch_for_this_thread(None);
        assert!(!matches!(outcome, Ok(Ok(()))), "{mutant:?} is not found");
    }
}

#[tokio::test(start_paused = true)]
async fn rights_hold_at_every_moment_and_each_deliberate_bug_is_found() {
    let stale = [Mutant::EtcdLoginOutlivesChange, Mutant::EtcdCheckedOnlyAtStart];
    guards(&stale, a_token_ends_with_its_password_its_user_or_the_key).await;
    guards(&stale, a_read_obeys_what_its_barrier_brings).await;
    guards(&[Mutant::EtcdNestedTxnUnchecked, Mutant::EtcdPreviousValueUnchecked], a_writer_reads_nothing)
        .await;
    guards(&[Mutant::EtcdEventsSentUnreviewed], no_event_follows_a_revocation).await;
}

async fn a_writer_reads_nothing() {
    let rig = closed_rig();
    put(&rig, role(false));
    let mut client = log_in(&rig, &claims()).await;
    let nest = |operation| TxnRequest { failure: vec![operation], ..TxnRequest::default() };
    let previous = PutRequest { prev_kv: true, ..PutRequest::new("1", "") };
    for txn in [nest(previous.into()), nest(nest(RangeRequest::key("1").into()).into())] {
        assert_eq!(client.call(TxnRequest::PATH, grpc::encode(&txn)).await, Err(Status::PERMISSION_DENIED));
    }
}

/// Has one event, and its node applies a revocation just before that is read.
struct Revoking {
    node: Arc<Node>,
    watch: Option<WatchId>,
}

impl Feed for Revoking {
    fn create(&mut self, watch: WatchId, _: &WatchFilter, _: Option<Version>) -> Result<Version, Rejection> {
        self.watch = Some(watch);
        Ok(Version::ZERO)
    }

    fn cancel(&mut self, _: WatchId) {}

    fn ready(&mut self, _: Option<Version>) -> BoxFuture<'_, ()> {
        if self.watch.is_some() { Box::pin(async {}) } else { Box::pin(std::future::pending()) }
    }

    fn read(&mut self) -> Pending<'_, Vec<WatchResponse>> {
        let version = Version::new(2);
        let revocation = RowChange::Put(Row { version, created: version, record: role(false) });
        self.node.table.send_modify(|table| Arc::make_mut(table).apply(&revocation));
        let item = KeyValue {
            key: "1".into(),
            value: "hidden".into(),
            version,
            created: version,
            count: 1,
            lease: None,
        };
        let watches = self.watch.take().into_iter().collect();
        Box::pin(async move {
            Ok(vec![WatchResponse::Events { watches, events: vec![Event::put(item)], upto: version }])
        })
    }

    fn cursor(&mut self, _: Option<WatchId>) -> Option<Version> {
        None
    }
}

async fn no_event_follows_a_revocation() {
    let rig = closed_rig();
    *rig.node.feed.lock().unwrap() = Some(Box::new(Revoking { node: Arc::clone(&rig.node), watch: None }));
    let mut client = log_in(&rig, &claims()).await;
    let request = http::Request::post(format!("http://kvd{}", WatchRequest::PATH))
        .header("content-type", grpc::CONTENT_TYPE)
        .header("token", &client.token);
    let (response, mut requests) = client.requests.send_request(request.body(()).unwrap(), false).unwrap();
    requests.send_data(grpc::encode(&WatchRequest::from(WatchCreateRequest::key("1"))), true).unwrap();
    let (mut answers, mut received) = (response.await.unwrap().into_body(), String::new());
    while !received.contains("permission denied") {
        received += &String::from_utf8_lossy(&answers.data().await.unwrap().unwrap());
    }
    assert!(!received.contains("hidden"));
}

async fn a_token_ends_with_its_password_its_user_or_the_key() {
    let changes: [fn(&Rig); 4] = [
        |rig| put(rig, user(verifier(PASSWORD))),
        |rig| apply(rig, &RowChange::Remove(RowKey::User(USER.to_owned()))),
        |rig| put(rig, settings("another key")),
        |rig| {
            let record = Record::User(rig.node.table().unwrap().user(USER).unwrap().clone());
            apply(rig, &RowChange::Put(Row { version: Version::new(2), created: Version::new(2), record }));
        },
    ];
    for change in changes {
        let rig = closed_rig();
        let mut client = log_in(&rig, &claims()).await;
        let (stream, _requests) = client.open(LeaseKeepAliveRequest::PATH);
        assert_eq!(client.call(RANGE, get(1)).await, Ok(()));
        change(&rig);
        assert_eq!(stream.await, Err(Status::INVALID_AUTH_TOKEN));
        assert_eq!(client.call(RANGE, get(1)).await, Err(Status::INVALID_AUTH_TOKEN));
    }
}

#[tokio::test]
async fn an_expired_token_and_one_of_another_name_are_refused() {
    let rig = closed_rig();
    for claims in
        [Claims { expiry: token::now(), ..claims() }, Claims { user: "root".to_owned(), ..claims() }]
    {
        assert_eq!(log_in(&rig, &claims).await.call(RANGE, get(1)).await, Err(Status::INVALID_AUTH_TOKEN));
    }
}

/// Whether a token is accepted on a new connection to a port with this scheme.
async fn accepts(rig: &Rig, scheme: &TokenScheme, token: &str) -> Result<(), Status> {
    accepts_at(rig, scheme, token, RangeRequest::PATH).await
}

async fn accepts_at(rig: &Rig, scheme: &TokenScheme, token: &str, path: &'static str) -> Result<(), Status> {
    let rules = Arc::new(PortRules { tokens: scheme.clone(), ..PortRules::default() });
    let peer = Peer::at_port(([127, 0, 0, 1], 1).into(), None, rules, false);
    let mut call = Call::new(Instant::now() + Duration::from_secs(60));
    call.origin = Some(Origin::new(peer, path, Audience::Clients, Presented::in_header(token.as_bytes())));
    rig.server.service.admit(&call).await
}

#[tokio::test]
async fn a_simple_token_lasts_from_its_last_use_on_any_connection() {
    let rig = closed_rig();
    let scheme = |seconds| TokenScheme::Simple(Duration::from_secs(seconds));
    let two_hours_old = sign(&rig, &Claims { expiry: token::now() - 3600, ..claims() });
    assert_eq!(accepts(&rig, &scheme(300), &two_hours_old).await, Err(Status::INVALID_AUTH_TOKEN));
    assert_eq!(accepts(&rig, &scheme(86_400), &two_hours_old).await, Ok(()));
    assert_eq!(accepts(&rig, &scheme(300), &two_hours_old).await, Ok(()));
}

#[tokio::test]
async fn a_json_web_token_ends_with_its_key_or_with_a_change_of_the_users() {
    let rig = closed_rig();
    let keys = |secret: &str| Arc::new(JwtKeys::new("HS256", Some(secret.as_bytes()), None, 300).unwrap());
    let (ours, theirs) = (keys("ours"), keys("theirs"));
    let revision = auth_revision(&rig.node.table().unwrap());
    let jwt = |keys: &JwtKeys, revision| keys.sign(USER, revision, token::now()).unwrap().unwrap();
    let scheme = TokenScheme::Jwt(Arc::clone(&ours));
    assert_eq!(accepts(&rig, &scheme, &jwt(&ours, revision)).await, Ok(()));
    assert_eq!(accepts(&rig, &scheme, &jwt(&ours, revision - 1)).await, Err(Status::AUTH_OLD_REVISION));
    for token in [jwt(&theirs, revision), sign(&rig, &claims())] {
        assert_eq!(accepts(&rig, &scheme, &token).await, Err(Status::INVALID_AUTH_TOKEN));
    }
    apply(
        &rig,
        &RowChange::Put(Row { version: Version::new(9), created: Version::new(1), record: role(true) }),
    );
    let token = jwt(&ours, revision);
    assert_eq!(accepts(&rig, &scheme, &token).await, Err(Status::AUTH_OLD_REVISION));
    assert_eq!(accepts_at(&rig, &scheme, &token, AuthUserAddRequest::PATH).await, Ok(()));
}

#[tokio::test]
async fn a_node_catches_up_before_it_judges_a_newer_token_or_refuses_a_user() {
    let (ahead, rig) = (closed_rig(), closed_rig());
    put(&ahead, settings("newer key"));
    let token = sign(&ahead, &Claims { version: Version::new(1), ..claims() });
    let mut client = Client { token, ..rig.connect().await };
    for (before, after) in [(settings("key"), settings("newer key")), (role(false), role(true))] {
        put(&rig, before);
        let (closed, waiting) = (rig.node.gate.write().await, rig.node.waiting.load(Relaxed));
        let call = client.call(RANGE, get(1));
        until(|| rig.node.waiting.load(Relaxed) > waiting).await;
        put(&rig, after);
        drop(closed);
        assert_eq!(call.await, Ok(()));
    }
}

async fn a_read_obeys_what_its_barrier_brings() {
    let (open, rig) = (Rig::new(Limits::DEFAULT), closed_rig());
    let cases = [
        (open.connect().await, &open, settings("key"), Status::USER_EMPTY),
        (log_in(&rig, &claims()).await, &rig, role(false), Status::PERMISSION_DENIED),
    ];
    for (mut client, rig, change, refusal) in cases {
        let closed = rig.node.gate.write().await;
        let range = grpc::encode(&RangeRequest::prefix("1"));
        let calls = [client.call(RANGE, get(1)), client.call(RANGE, range)];
        until(|| rig.node.waiting.load(Relaxed) == 2).await;
        put(rig, change);
        drop(closed);
        for call in calls {
            assert_eq!(call.await, Err(refusal.clone()));
        }
    }
}

#[tokio::test]
async fn little_is_taken_before_a_login() {
    let rig = closed_rig();
    let mut stranger = rig.connect().await;
    // The refusal does not wait for the body.
    let (call, _body) = stranger.open(PutRequest::PATH);
    assert_eq!(call.await, Err(Status::USER_EMPTY));
    let long = AuthenticateRequest { name: USER.to_owned(), password: "x".repeat(9_000) };
    assert_eq!(
        stranger.call(AuthenticateRequest::PATH, grpc::encode(&long)).await,
        Err(Status::REQUEST_TOO_LARGE)
    );
    let _streams: Vec<_> = (0..128).map(|_| stranger.open(HEALTH_WATCH_PATH)).collect();
    assert_eq!(stranger.call(RANGE, get(1)).await, Err(Status::TOO_MANY_REQUESTS));
    assert_eq!(log_in(&rig, &claims()).await.call(RANGE, get(1)).await, Ok(()));
}

#[test]
fn passwords_are_not_in_debug_output() {
    let (name, password) = (USER.to_owned(), PASSWORD.to_owned());
    let add = AuthUserAddRequest { password: password.clone(), ..AuthUserAddRequest::default() };
    assert!(!format!("{add:?} {:?}", AuthenticateRequest { name, password }).contains(PASSWORD));
}

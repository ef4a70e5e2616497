//! Every request against every right, compared with an oracle that enumerates keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use quorumkv_protocol::access::{Denial, Grant, Right, Rights, Role, Scope};
use quorumkv_protocol::client::{Consistency, Write, WriteRequest};
use quorumkv_protocol::command::{Command, CommandRequest};
use quorumkv_protocol::export::ExportRequest;
use quorumkv_protocol::history::HistoryRequest;
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::range::{RangeOptions, RangeRequest, ReadPoint, Span};
use quorumkv_protocol::transaction::{LeaseUpdate, Step, Test, Transaction};
use quorumkv_protocol::watch::WatchFilter;
use quorumkv_protocol::{ClientId, LeaseId, Request, RequestId, Version};

use crate::samples;

/// The bytes of generated keys: neighbours, and the two that have only one neighbour.
const BYTES: [u8; 4] = [0, b'/', b'0', 0xff];

/// A key with a right that a request needs on it.
type Needed = BTreeSet<(Vec<u8>, Right)>;

/// All keys at which a generated span or scope can begin or end. Each has at most three bytes.
fn universe() -> Vec<Vec<u8>> {
    let mut keys = vec![Vec::new()];
    for length in 0..3 {
        let shorter: Vec<Vec<u8>> = keys.iter().filter(|key| key.len() == length).cloned().collect();
        keys.extend(
            shorter
                .iter()
                .flat_map(|key| [0, 1, b'/', b'0', b'1', 0xff].map(|byte| [key, &[byte][..]].concat())),
        );
    }
    keys
}

fn needs(right: Right, is_named: impl Fn(&[u8]) -> bool) -> Needed {
    universe().into_iter().filter(|key| is_named(key)).map(|key| (key, right)).collect()
}

fn needs_span(right: Right, span: &Span) -> Needed {
    match span {
        Span::Key(only) => needs(right, |key| key == only),
        Span::Range { from, to } => needs(right, |key| key >= &from[..] && to.iter().all(|to| key < &to[..])),
    }
}

fn is_granted(grants: &[Grant], needed: &Needed) -> bool {
    let covers = |grant: &Grant, key: &[u8], right| {
        let has_right = if right == Right::Read { grant.read } else { grant.write };
        has_right
            && match &grant.scope {
                Scope::Key(only) => key == only,
                Scope::Prefix(prefix) => key.starts_with(prefix),
                Scope::Range { from, to } => key >= &from[..] && to.iter().all(|to| key < &to[..]),
            }
    };
    needed.iter().all(|(key, right)| grants.iter().any(|grant| covers(grant, key, *right)))
}

fn rights(grants: &[Grant]) -> Rights {
    let (first, second) = grants.split_at(grants.len() / 2);
    let role = |grants: &[Grant]| Role { grants: grants.to_vec(), ..Role::new("role") };
    Rights::of(&[&role(first), &role(second)])
}

fn key(shortest: usize) -> impl Strategy<Value = Bytes> {
    vec(select(&BYTES[..]), shortest..3).prop_map(Bytes::from)
}

fn span() -> impl Strategy<Value = Span> {
    prop_oneof![
        key(1).prop_map(Span::Key),
        key(0).prop_map(Span::prefix),
        (key(0), option::of(key(0))).prop_map(|(from, to)| Span::Range { from, to }),
    ]
}

fn grants() -> impl Strategy<Value = Vec<Grant>> {
    let scope = prop_oneof![
        key(1).prop_map(Scope::Key),
        key(0).prop_map(Scope::Prefix),
        (key(0), option::of(key(0))).prop_map(|(from, to)| Scope::Range { from, to }),
    ];
    vec((scope, any::<(bool, bool)>()).prop_map(|(scope, (read, write))| Grant { scope, read, write }), 0..10)
}

fn command(command: Command) -> Request {
    let request = RequestId { client: ClientId::new(1), sequence: 1 };
    Request::Command(CommandRequest { request, floor: 1, since: Version::ZERO, command })
}

fn write(write: Write) -> Request {
    let request = RequestId { client: ClientId::new(1), sequence: 1 };
    Request::Write(WriteRequest { request, floor: 1, since: Version::ZERO, write })
}

/// Every request that names a key, a prefix or a span, with what it needs.
fn requests_on(key: &Bytes, prefix: &Bytes, span: &Span) -> Vec<(Request, Needed)> {
    let (k, p, value) = (|| key.clone(), || prefix.clone(), Bytes::new);
    let (consistency, limit, after) = (Consistency::Local, 1, || Some(key.clone()));
    let [reads, writes] = [Right::Read, Right::Write].map(|right| needs(right, |other| other == key));
    let scans = needs(Right::Read, |other| other.starts_with(prefix));
    let range = RangeRequest {
        span: span.clone(),
        options: RangeOptions::default(),
        at: ReadPoint::Local,
        continues: false,
    };
    vec![
        (write(Write::Put { key: k(), value: value() }), writes.clone()),
        (write(Write::Delete { key: k() }), writes.clone()),
        (write(Write::CompareAndSet { key: k(), expected: Version::ZERO, value: value() }), &reads | &writes),
        (Request::Get { key: k(), consistency, evidence: false }, reads.clone()),
        (Request::History(HistoryRequest { key: k(), before: None, limit }), reads),
        (Request::Scan { prefix: p(), after: after(), limit, consistency }, scans.clone()),
        (Request::ScanSnapshot { snapshot: Some(1), prefix: p(), after: after(), limit }, scans.clone()),
        (Request::ScanKeys { prefix: p(), after: after(), limit, consistency }, scans.clone()),
        (Request::Count { prefix: p(), cursor: None, limit, consistency }, scans.clone()),
        (Request::Export(ExportRequest { prefix: p(), cursor: None }), scans),
        (Request::Range(range), needs_span(Right::Read, span)),
    ]
}

/// Every step that names a key or a span, with what it needs.
fn steps_on(key: &Bytes, span: &Span) -> Vec<(Step, Needed)> {
    let writes = needs(Right::Write, |other| other == key);
    let mut steps = vec![
        (Step::Put { key: key.clone(), value: Bytes::new(), lease: None }, writes.clone()),
        (Step::Update { key: key.clone(), value: None, lease: LeaseUpdate::Keep }, writes.clone()),
        (Step::Update { key: key.clone(), value: None, lease: LeaseUpdate::Set(None) }, writes),
        (Step::Delete { span: span.clone() }, needs_span(Right::Write, span)),
        (Step::Get { span: span.clone(), options: RangeOptions::default() }, needs_span(Right::Read, span)),
    ];
    for test in samples::version4::tests() {
        let tests = vec![Test { span: span.clone(), ..test }];
        steps.push((Step::If { tests, then: 0, otherwise: 0 }, needs_span(Right::Read, span)));
    }
    steps
}

/// Wraps a step in conditions, each of which has it in its first branch or its second.
fn nested(step: Step, branches: &[bool]) -> Transaction {
    let mut steps = vec![step];
    for (&is_first, inner) in branches.iter().zip(1..) {
        let (then, otherwise) = if is_first { (inner, 0) } else { (0, inner) };
        steps.insert(0, Step::If { tests: Vec::new(), then, otherwise });
    }
    Transaction { steps }
}

proptest! {
    #[test]
    fn a_request_is_permitted_if_every_key_that_it_can_reach_is(
        grants in grants(), key in key(1), prefix in key(0), span in span(), branches in vec(any::<bool>(), 0..4),
    ) {
        let rights = rights(&grants);
        let mut requests = requests_on(&key, &prefix, &span);
        for (step, needed) in steps_on(&key, &span) {
            let is_get = matches!(step, Step::Get { .. });
            let transaction = nested(step, &branches);
            prop_assert_eq!(rights.permits_gets(&transaction), !is_get || is_granted(&grants, &needed));
            requests.push((command(Command::Transaction(transaction.clone())), needed.clone()));
            requests.push((Request::Query { transaction, at: ReadPoint::Local }, needed));
        }
        for (request, needed) in requests {
            prop_assert_eq!(rights.check(&request).is_ok(), is_granted(&grants, &needed), "{:?}", request);
        }
        let watch = WatchFilter { spans: vec![Span::Key(key.clone()), span.clone()], previous: false };
        let needed = &needs(Right::Read, |other| other == key) | &needs_span(Right::Read, &span);
        prop_assert_eq!(rights.check(&watch).is_ok(), is_granted(&grants, &needed));
    }

    #[test]
    fn the_scope_of_a_span_has_its_keys(span in span()) {
        // No key is empty.
        let keys = |span: &Span| &needs_span(Right::Read, span) - &needs(Right::Read, <[u8]>::is_empty);
        prop_assert_eq!(Scope::of(&span).map(|scope| keys(&scope.span())).unwrap_or_default(), keys(&span));
    }
}

/// The golden tests ensure that the samples have every variant.
#[test]
fn each_kind_of_caller_may_make_exactly_its_requests() {
    let everything = Grant { scope: Scope::ALL, read: true, write: true };
    let operator = Rights::of(&[&Role { operate: true, ..Role::new("operator") }]);
    let callers = [
        Rights::node(),
        Rights::none(),
        rights(&[everything]),
        operator,
        Rights::anonymous(),
        Rights::admin(),
    ];
    let base = samples::requests().into_iter();
    let extensions = samples::extension::requests().into_iter();
    for request in base.chain(extensions).chain(samples::version4::commands().into_iter().map(command)) {
        let is_forwarded =
            matches!(request, Request::As { .. } | Request::Block(_) | Request::Forwarded { .. });
        // A node, a user without rights, one with all keys, an operator, an anonymous caller, an administrator.
        let expected = match request.operation() {
            _ if is_forwarded => "------",
            "status" | "members" | "whoami" | "security" => "++++++",
            "change" => "+--+++",
            "stop" | "drain" | "history_set" | "compact" => "---+++",
            "history_status" | "commit_times" | "watch" | "lease_grant" | "lease_list" => "-+++++",
            // The keys of the lease decide.
            "lease_renew" | "lease_revoke" | "lease_keys" => "-?+?++",
            "write" | "get" | "get_local" | "scan" | "scan_snapshot" | "scan_keys" | "count"
            | "transaction" | "query" | "range" | "history" | "export" => "--+-++",
            "access_read" | "access_change" => "-----+",
            operation => panic!("state who may {operation}"),
        };
        let verdict = |rights: &Rights| match rights.check(&request) {
            Ok(leases) if leases.is_empty() => '+',
            Ok(_) => '?',
            Err(_) => '-',
        };
        assert_eq!(callers.iter().map(verdict).collect::<String>(), expected, "{request:?}");
    }
}

#[test]
fn attaching_renewing_and_revoking_need_all_keys_of_the_lease() {
    let rights = rights(&[Grant { scope: Scope::Prefix("app/".into()), read: true, write: true }]);
    let (lease, key) = (LeaseId::new(7), || Bytes::from("app/k"));
    let put = Step::Put { key: key(), value: Bytes::new(), lease: Some(lease) };
    let update = Step::Update { key: key(), value: None, lease: LeaseUpdate::Set(Some(lease)) };
    for request in [
        command(Command::Transaction(nested(put, &[false, true]))),
        command(Command::Transaction(nested(update, &[]))),
        command(Command::Revoke { lease }),
        Request::Lease(LeaseQuery::Renew { leases: vec![lease, lease] }),
    ] {
        assert_eq!(rights.check(&request), Ok(vec![(lease, Right::Write)]), "{request:?}");
    }
}

#[test]
fn ranges_are_joined_only_where_they_touch() {
    let read = |prefix: &'static str| Grant { scope: Scope::Prefix(prefix.into()), read: true, write: false };
    let rights = rights(&[read("a"), read("b"), read("d"), read("x/")]);
    assert!(rights.permits(&Span::range("a", "c"), Right::Read));
    for span in [Span::range("a", "e"), Span::ALL, Span::prefix("x"), Span::key("x0")] {
        assert!(!rights.permits(&span, Right::Read), "{span:?}");
    }
    assert_eq!(rights.check(&write(Write::Delete { key: "a".into() })), Err(Denial::Keys(Right::Write)));
}

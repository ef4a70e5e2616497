//! Samples of the messages that version 4 adds.

use bytes::Bytes;
use quorumkv_protocol::command::{Command, CommandRequest, CommandResult};
use quorumkv_protocol::export::{ExportCursor, ExportPage, ExportRequest};
use quorumkv_protocol::history::{ClusterSettings, HistoryPage, HistoryRequest, HistoryStatus, Retention};
use quorumkv_protocol::lease::{Lease, LeaseAnswer, LeaseKeysRequest, LeasePhase, LeaseQuery, LeaseStatus};
use quorumkv_protocol::range::{
    KeyValue, Order, Projection, RangeOptions, RangePage, RangeRequest, RangeResult, ReadPoint, Span,
};
use quorumkv_protocol::transaction::{
    Comparison, LeaseUpdate, Operand, Path, Step, Test, Transaction, TransactionResult,
};
use quorumkv_protocol::watch::{Event, WatchFilter, WatchId, WatchRequest, WatchResponse};
use quorumkv_protocol::{LeaseId, Limit, Rejection, Request, Response, Version};

use super::{key, leader, request_id, value};

pub(super) const LEASE: LeaseId = LeaseId::new(0x0102_0304_0506_0708);
const AT: Version = Version::new(300);
const RETENTION: Retention = Retention { keep_ms: 60_000, max_bytes: 1 << 30 };
pub(super) const SETTINGS: ClusterSettings =
    ClusterSettings { protocol: 4, history: Some(RETENTION), compacted: Version::new(200) };
const OPTIONS: RangeOptions =
    RangeOptions { limit: 500, order: Order::Descending, projection: Projection::Keys };

pub(crate) fn spans() -> Vec<Span> {
    vec![Span::Key(key()), Span::range("a", "b"), Span::ALL]
}

pub(crate) fn read_points() -> Vec<ReadPoint> {
    vec![
        ReadPoint::Quorum,
        ReadPoint::Local,
        ReadPoint::Since(AT),
        ReadPoint::At(AT),
        ReadPoint::Snapshot(70_000),
    ]
}

pub(crate) fn tests() -> Vec<Test> {
    let test = |(comparison, operand)| Test { span: Span::Key(key()), comparison, operand };
    let tests = [
        (Comparison::Equal, Operand::Version(AT)),
        (Comparison::NotEqual, Operand::Created(AT)),
        (Comparison::Less, Operand::Count(3)),
        (Comparison::Equal, Operand::Lease(Some(LEASE))),
        (Comparison::Greater, Operand::Value(value())),
    ];
    tests.map(test).into()
}

/// A valid transaction.
pub(crate) fn transaction() -> Transaction {
    let steps = vec![
        Step::If { tests: tests(), then: 2, otherwise: 1 },
        Step::Put { key: key(), value: value(), lease: Some(LEASE) },
        Step::Delete { span: Span::range("a", "b") },
        Step::Get { span: Span::ALL, options: OPTIONS },
    ];
    Transaction { steps }
}

/// Every kind of step.
pub(crate) fn steps() -> Vec<Step> {
    let mut steps = transaction().steps;
    steps.extend([
        Step::Update { key: key(), value: Some(value()), lease: LeaseUpdate::Keep },
        Step::Update { key: key(), value: None, lease: LeaseUpdate::Set(Some(LEASE)) },
        Step::RequireVersion { version: AT },
    ]);
    steps
}

pub(crate) fn commands() -> Vec<Command> {
    vec![
        Command::Transaction(transaction()),
        Command::Grant { lease: LEASE, ttl_ms: 15_000 },
        Command::Revoke { lease: LEASE },
        Command::SetHistory(Some(RETENTION)),
        Command::SetHistory(None),
        Command::Compact { version: AT },
        Command::Access(super::access::change()),
        Command::LargeTransaction { transaction: transaction(), max_keys: 9 },
    ]
}

pub(crate) fn lease_queries() -> Vec<LeaseQuery> {
    vec![
        LeaseQuery::Renew { leases: vec![LEASE, LeaseId::new(1)] },
        LeaseQuery::List { from: LEASE, limit: 500 },
    ]
}

pub(crate) fn leases() -> Vec<Lease> {
    let phases = [LeasePhase::Fresh, LeasePhase::Checkpointed { remaining_ms: 7000 }, LeasePhase::Ending];
    phases.map(|phase| Lease { id: LEASE, ttl_ms: 15_000, phase }).into()
}

pub(crate) fn limits() -> Vec<Limit> {
    use Limit::*;
    vec![
        KeyBytes,
        TrackedKeyBytes,
        ValueBytes,
        Steps,
        Tests,
        Nesting,
        Conditions,
        TransactionBytes,
        ChangedKeys,
        TestedKeys,
        TestedBytes,
        MinTtl,
        MaxTtl,
        Leases,
        LeasesPerRequest,
        Watches,
        WatchBytes,
        WatchSpans,
        AccessRows,
        AccessBytes,
        RolesPerUser,
        GrantsPerRole,
        LargeValueBytes,
        LargeSteps,
        LargeTests,
        LargeTransactionBytes,
        LargeKeys,
        LargeNesting,
    ]
}

pub(crate) fn rejections() -> Vec<Rejection> {
    vec![
        Rejection::NotUpgraded,
        Rejection::LimitExceeded(Limit::Steps),
        Rejection::MalformedTransaction,
        Rejection::DuplicateKey { step: 300 },
        Rejection::HistoryOff,
        Rejection::Compacted { oldest: AT },
        Rejection::FutureVersion { newest: AT },
        Rejection::LeaseNotFound(LEASE),
        Rejection::LeaseExists(LEASE),
        Rejection::KeyNotFound,
        Rejection::NotPermitted,
        Rejection::AccessChanged,
        Rejection::RoleNotFound,
        Rejection::InvalidName,
        Rejection::MalformedAccess,
    ]
}

fn item() -> KeyValue {
    let (version, created) = (Version::new(42), Version::new(40));
    KeyValue { key: key(), value: value(), version, created, count: 3, lease: Some(LEASE) }
}

fn events() -> Vec<Event> {
    vec![Event { previous: Some(Box::new(item())), ..Event::delete(key(), AT) }, Event::put(item())]
}

fn export_cursor() -> ExportCursor {
    ExportCursor { snapshot: 70_000, lease: Some(LEASE), key: Some(key()) }
}

pub(crate) fn requests() -> Vec<Request> {
    let (request, since) = (request_id(), Version::new(40));
    let command = Command::Transaction(transaction());
    let get = Step::Get { span: Span::Key(key()), options: RangeOptions::default() };
    let range = RangeRequest {
        span: Span::range("a", "b"),
        options: OPTIONS,
        at: ReadPoint::At(AT),
        continues: true,
    };
    let mut requests = vec![
        Request::Command(CommandRequest { request, floor: 127, since, command }),
        Request::Query { transaction: Transaction { steps: vec![get] }, at: ReadPoint::Since(AT) },
        Request::Range(range),
        Request::LeaseKeys(LeaseKeysRequest { lease: LEASE, after: Some(key()), limit: 500 }),
        Request::History(HistoryRequest { key: key(), before: Some(AT), limit: 500 }),
        Request::HistoryStatus,
        Request::Export(ExportRequest { prefix: Bytes::from_static(b"k"), cursor: Some(export_cursor()) }),
        Request::OpenWatchStream,
    ];
    requests.extend(lease_queries().into_iter().map(Request::Lease));
    requests
}

pub(crate) fn responses() -> Vec<Response> {
    let result = || RangeResult { items: vec![item()], count: 1, more: true };
    let (path, reads) = (Path(0b101), vec![result(), RangeResult::default()]);
    let status = LeaseStatus { id: LEASE, ttl_ms: 15_000, remaining_ms: 7000 };
    let export = ExportPage {
        at: AT,
        settings: SETTINGS,
        leases: leases(),
        items: vec![item()],
        next: Some(export_cursor()),
    };
    let executed = CommandResult {
        version: AT,
        path,
        deleted: 2,
        reads: reads.clone(),
        reads_lost: false,
        leader: leader(),
    };
    vec![
        Response::Rejected { reason: Rejection::LeaseNotFound(LEASE), message: "gone".to_owned() },
        Response::Executed(executed),
        Response::Queried(TransactionResult { at: AT, path, reads }),
        Response::Range(RangePage { result: result(), at: AT, snapshot: Some(70_000) }),
        Response::Lease(LeaseAnswer { leases: vec![status], more: true }),
        Response::History(HistoryPage { events: events(), more: true, compacted: Version::new(200), at: AT }),
        Response::HistoryStatus(HistoryStatus { settings: SETTINGS, at: AT, bytes: 70_000 }),
        Response::Exported(export),
        Response::WatchStreamOpened,
    ]
}

pub(crate) fn watch_requests() -> Vec<WatchRequest> {
    let (watch, filter) = (WatchId(129), WatchFilter { spans: spans(), previous: true });
    vec![
        WatchRequest::Create { watch, filter, after: Some(AT) },
        WatchRequest::Cancel { watch },
        WatchRequest::Progress,
    ]
}

pub(crate) fn watch_responses() -> Vec<WatchResponse> {
    let watch = WatchId(129);
    vec![
        WatchResponse::Created { watch, after: AT },
        WatchResponse::Events { watches: vec![watch, WatchId(1)], events: events(), upto: AT },
        WatchResponse::Progress { upto: AT, except: vec![watch] },
        WatchResponse::Ended { watch, reason: Rejection::Compacted { oldest: AT } },
    ]
}

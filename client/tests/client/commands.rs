//! Commands, ranges and sessions: their retries, and what their errors guarantee.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorumkv_client::{
    Certainty, ErrorCode, KeyValue, LeaseId, LeaseLost, LeaseStatus, Limit, Op, Path, RangeResult, ReadPoint,
    Rejection, RequestError, Span, Txn, Version,
};
use quorumkv_protocol::command::CommandResult;
use quorumkv_protocol::hello::HelloReply;
use quorumkv_protocol::lease::{LeaseAnswer, LeaseQuery};
use quorumkv_protocol::range::RangePage;
use quorumkv_protocol::{Request, Response};
use tokio::task::block_in_place;

use crate::fake::{FakeNode, alone, client, failed};

fn swap() -> Txn {
    Txn::new().then([Op::get("a"), Op::put("a", "new")])
}

fn executed(reads_lost: bool) -> Option<Response> {
    let reads = if reads_lost { Vec::new() } else { vec![RangeResult::default()] };
    let result = CommandResult {
        version: Version::new(700),
        path: Path(0),
        deleted: 0,
        reads,
        reads_lost,
        leader: None,
    };
    Some(Response::Executed(result))
}

fn rejected(reason: Rejection) -> Option<Response> {
    Some(Response::from(reason))
}

pub(crate) fn renewed(request: Request, ttl_ms: u64) -> Option<Response> {
    let Request::Lease(LeaseQuery::Renew { leases }) = request else { panic!("{request:?}") };
    let leases = leases.into_iter().map(|id| LeaseStatus { id, ttl_ms, remaining_ms: ttl_ms }).collect();
    Some(Response::Lease(LeaseAnswer { leases, more: false }))
}

#[tokio::test]
async fn lost_reads_are_requested_from_another_node_under_the_same_id() {
    let ids = Arc::new(Mutex::new(Vec::new()));
    let script = || {
        let ids = Arc::clone(&ids);
        move |request| {
            let Request::Command(command) = request else { panic!("{request:?}") };
            let mut ids = ids.lock().unwrap();
            ids.push(command.request);
            executed(ids.len() == 1)
        }
    };
    let nodes = [FakeNode::responding(script()).await, FakeNode::responding(script()).await];
    let client = client(&[&nodes[0], &nodes[1]]);
    let response = client.txn(swap()).await.unwrap();
    assert_eq!((response.reads_lost, response.reads.len()), (false, 1));
    assert!(matches!(ids.lock().unwrap()[..], [first, second] if first == second));
    assert!(nodes.iter().all(|node| node.hellos().len() == 1), "both nodes were asked");
    assert_eq!(client.read_your_writes(), ReadPoint::Since(Version::new(700)));
}

#[tokio::test]
async fn a_command_stays_committed_when_no_node_has_its_reads() {
    let (losing, failing) =
        (FakeNode::responding(|_| executed(true)).await, FakeNode::responding(|_| None).await);
    let response = client(&[&losing, &failing]).txn(swap()).await.unwrap();
    assert_eq!((response.version, response.reads_lost), (Version::new(700), true));
}

#[tokio::test]
async fn only_a_logged_rejection_settles_an_attempt_that_is_in_doubt() {
    for (reason, certainty) in
        [(Rejection::HistoryOff, Certainty::NotApplied), (Rejection::NotUpgraded, Certainty::Unknown)]
    {
        let mut is_first = true;
        let node =
            FakeNode::responding(move |_| rejected(reason).filter(|_| !std::mem::take(&mut is_first))).await;
        assert_eq!(client(&[&node]).txn(swap()).await.unwrap_err().certainty(), certainty, "{reason}");
    }
    let node = FakeNode::responding(|_| rejected(Rejection::NotUpgraded)).await;
    assert_eq!(client(&[&node]).txn(swap()).await.unwrap_err().rejection(), Some(Rejection::NotUpgraded));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_unlogged_rejection_does_not_cancel_the_hedge() {
    let attempts = Arc::new(AtomicUsize::new(0));
    let script = || {
        let attempts = Arc::clone(&attempts);
        move |_| {
            block_in_place(|| {
                if attempts.fetch_add(1, Ordering::SeqCst) == 1 {
                    std::thread::sleep(Duration::from_millis(100));
                    return executed(false);
                }
                // The first attempt is answered while the hedge is in flight.
                let started = Instant::now();
                while attempts.load(Ordering::SeqCst) < 2 && started.elapsed() < Duration::from_secs(30) {
                    std::thread::sleep(Duration::from_millis(1));
                }
                rejected(Rejection::NotUpgraded)
            })
        }
    };
    let nodes = [FakeNode::responding(script()).await, FakeNode::responding(script()).await];
    let response = client(&[&nodes[0], &nodes[1]]).txn(swap()).await.unwrap();
    assert_eq!(response.version, Version::new(700));
}

#[tokio::test]
async fn an_older_node_is_skipped_and_named_if_there_is_no_other() {
    let message = "no common protocol version: this node speaks 1 to 4, the other side 5 to 6".to_owned();
    let refusal = HelloReply::Refused { code: ErrorCode::UnsupportedVersion, message };
    let old = FakeNode::start_with(Some(refusal), alone).await;
    let new = FakeNode::responding(|_| executed(false)).await;
    for _ in 0..8 {
        client(&[&old, &new]).txn(swap()).await.unwrap();
    }
    let client = client(&[&old]);
    let watch = client.watch("key").start().await.unwrap_err();
    for error in [client.txn(swap()).await.unwrap_err(), client.history_status().await.unwrap_err(), watch] {
        assert!(matches!(error, RequestError::Unsupported(_)), "{error}");
        assert!(error.to_string().contains("upgrade through 0.3.0"), "{error}");
    }
    assert!(old.seen().is_empty());
}

#[tokio::test]
async fn an_invalid_request_is_rejected_without_a_connection() {
    let node = FakeNode::start(alone).await;
    let client = client(&[&node]);
    let twice = client.txn(swap().then([Op::delete(Span::ALL)])).await;
    assert_eq!(twice.unwrap_err().rejection(), Some(Rejection::DuplicateKey { step: 1 }));
    let short = client.grant(Duration::from_millis(10)).await;
    assert_eq!(short.unwrap_err().rejection(), Some(Rejection::LimitExceeded(Limit::MinTtl)));
    let writing = client.query(swap(), ReadPoint::Local).await;
    assert_eq!(writing.unwrap_err().rejection(), Some(Rejection::MalformedTransaction));
    assert!(node.hellos().is_empty());
}

#[tokio::test]
async fn a_range_restarts_when_its_snapshot_is_gone() {
    let mut snapshots = 0;
    let node = FakeNode::responding(move |request| {
        let Request::Range(request) = request else { panic!("{request:?}") };
        let key = match request.at {
            ReadPoint::Snapshot(1) => return Some(Response::SnapshotGone),
            ReadPoint::Snapshot(_) if request.span.start() == "a\0" => "b",
            _ => "a",
        };
        snapshots += u64::from(key == "a");
        let at = Version::new(snapshots);
        let items = vec![KeyValue {
            key: key.into(),
            value: "".into(),
            version: at,
            created: at,
            count: 1,
            lease: None,
        }];
        let result = RangeResult { items, count: 1, more: key == "a" };
        Some(Response::Range(RangePage { result, at, snapshot: Some(snapshots) }))
    })
    .await;
    let range = client(&[&node]).range(Span::ALL).fetch().await.unwrap();
    assert_eq!(range.at, Version::new(2));
    assert!(range.items.iter().map(|item| &item.key).eq(["a", "b"]), "{range:?}");
}

#[tokio::test]
async fn a_session_counts_from_the_first_attempt_of_a_renewal() {
    let attempts = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&attempts);
    let node = FakeNode::responding(move |request| {
        let mut seen = seen.lock().unwrap();
        seen.push(Instant::now());
        if seen.len() < 4 { Some(failed(ErrorCode::NotLeader, None)) } else { renewed(request, 600_000) }
    })
    .await;
    let session = client(&[&node]).keep_alive(LeaseId::new(1)).await.unwrap();
    assert!(session.valid_until().unwrap() <= attempts.lock().unwrap()[0] + session.ttl());
}

#[tokio::test]
async fn a_session_is_lost_when_its_renewals_are_not_answered() {
    let node = FakeNode::responding(|request| renewed(request, 2000)).await;
    let session = client(&[&node]).keep_alive(LeaseId::new(1)).await.unwrap();
    let first = session.valid_until().unwrap();
    session.renewed().await.unwrap();
    let second = session.valid_until().unwrap();
    node.stop_responding();
    assert_eq!(session.lost().await, LeaseLost::Unconfirmed);
    assert!(first < second && second <= Instant::now());
}

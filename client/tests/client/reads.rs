//! Reads: load balancing, failover, and accurate errors.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorumkv_client::{
    Client, Consistency, ErrorCode, Evidence, GetOptions, Item, ReadError, ScanOptions, Scanned, Version,
    Versioned,
};
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::{Request, Response};

use crate::fake;
use crate::fake::{Action, FakeNode, answer, client, failed, got, silence, status};

const SHORT_DEADLINE: Duration = Duration::from_secs(1);

async fn healthy() -> FakeNode {
    FakeNode::start(|request| answer(request, got(1, "value"))).await
}

#[tokio::test]
async fn reads_are_spread_over_all_nodes() {
    let nodes = [healthy().await, healthy().await, healthy().await];
    let client = client(&[&nodes[0], &nodes[1], &nodes[2]]);
    for _ in 0..96 {
        client.get("key").await.unwrap();
    }
    assert_eq!(nodes.each_ref().map(|node| node.seen().len()), [32, 32, 32]);
}

#[tokio::test]
async fn a_read_carries_its_options() {
    let node = healthy().await;
    let options = GetOptions { consistency: Consistency::Local, evidence: true };
    client(&[&node]).get_with("key", options).await.unwrap();
    let expected = Request::Get { key: "key".into(), consistency: Consistency::Local, evidence: true };
    assert_eq!(node.seen()[0].body, expected);
}

#[tokio::test]
async fn a_read_moves_on_when_a_connection_is_lost_or_a_node_is_not_ready() {
    let closing = FakeNode::start(|_| Action::Close).await;
    let unready = FakeNode::start(|request| answer(request, failed(ErrorCode::NotReady, None))).await;
    let fine = healthy().await;
    let client = client(&[&closing, &unready, &fine]);
    for _ in 0..48 {
        client.get("key").await.unwrap();
    }
    assert_eq!(fine.seen().len(), 48);
    assert!(
        unready.seen().len() <= 6,
        "a read that it does not answer goes elsewhere, and so do those that follow"
    );
    assert!(!closing.seen().is_empty() && !unready.seen().is_empty());
}

#[tokio::test]
async fn an_unavailable_node_is_avoided_temporarily() {
    let newcomer = FakeNode::start(|request| answer(request, failed(ErrorCode::NotMember, None))).await;
    let fine = healthy().await;
    let client = client(&[&newcomer, &fine]);
    let begun = Instant::now();
    for _ in 0..500 {
        client.get("key").await.unwrap();
    }
    let rests = begun.elapsed().as_millis() / 500;
    let asked = newcomer.seen().len() as u128;
    assert!((1..=1 + rests).contains(&asked), "it was asked {asked} times in {rests} half seconds");
}

#[tokio::test]
async fn a_node_that_is_down_does_not_stop_reads() {
    let fine = healthy().await;
    let client = Client::builder([fake::unused_address(), fine.address.clone()]).connect().unwrap();
    for _ in 0..9 {
        client.get("key").await.unwrap();
    }
    assert_eq!(fine.seen().len(), 9);
}

#[tokio::test]
async fn a_node_that_came_back_is_reused() {
    let mut requests = 0;
    let flaky = FakeNode::start(move |request| {
        requests += 1;
        if requests == 1 { Action::Close } else { answer(request, got(1, "value")) }
    })
    .await;
    let fine = healthy().await;
    let client = client(&[&flaky, &fine]);
    let reuse = async {
        while flaky.seen().len() < 3 {
            client.get("key").await.unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(30), reuse).await.expect("the node is asked again");
}

#[tokio::test]
async fn a_conflict_shows_its_evidence() {
    let evidence =
        Evidence { witnesses: Vec::new(), quorum: 2, rounds: 5, conflicts: 5, elapsed_us: 9, rule: None };
    let seen = evidence.clone();
    let node = FakeNode::start(move |request| {
        let (code, message) = (ErrorCode::Conflict, "no agreement".to_owned());
        let failure = Failure { code, message, leader: None, evidence: Some(seen.clone()) };
        answer(request, Response::Failed(failure))
    })
    .await;
    let error = client(&[&node]).get("key").await.unwrap_err();
    assert!(matches!(error, ReadError::Conflict(_)), "{error:?}");
    assert_eq!(error.evidence(), Some(&evidence));
    assert_eq!(node.seen().len(), 1, "the node has tried for as long as there was time");
}

#[tokio::test]
async fn reads_return_the_error_of_the_node() {
    let of = async |code| {
        let node = FakeNode::start(move |request| answer(request, failed(code, None))).await;
        client(&[&node]).with_timeout(SHORT_DEADLINE).get("key").await.unwrap_err()
    };
    assert!(matches!(of(ErrorCode::ReadTimedOut).await, ReadError::TimedOut { .. }));
    assert!(matches!(of(ErrorCode::Corruption).await, ReadError::Refused(_)));
    let unready = of(ErrorCode::NotReady).await;
    assert!(matches!(unready, ReadError::Refused(_)), "{unready:?}");
    assert_eq!(unready.code(), Some(ErrorCode::NotReady));
}

#[tokio::test]
async fn reads_without_a_node_or_a_response_end_at_the_deadline() {
    let client = Client::builder([fake::unused_address()]).timeout(SHORT_DEADLINE).connect().unwrap();
    let error = client.get("key").await.unwrap_err();
    assert!(matches!(error, ReadError::Unreachable(_)), "{error:?}");

    let node = FakeNode::start(|_| silence()).await;
    let error = fake::client(&[&node]).with_timeout(SHORT_DEADLINE).get("key").await.unwrap_err();
    assert!(matches!(error, ReadError::TimedOut { .. }), "{error:?}");
}

#[tokio::test]
async fn a_silent_node_is_disconnected_and_its_reads_fail_over() {
    // It reads everything and answers nothing, like a stopped process.
    let stopped = FakeNode::start(|_| silence()).await;
    let fine = healthy().await;
    let client = fake::builder(&[&stopped, &fine]).silence_timeout(SHORT_DEADLINE).connect().unwrap();
    let results = join_all((0..32).map(|_| client.get("key"))).await;
    assert!(results.iter().all(Result::is_ok));
    assert!(!stopped.seen().is_empty());
}

#[tokio::test]
async fn a_suspected_node_keeps_its_connection_and_is_used_once_it_responds() {
    // The unanswered requests, and whether it answers again.
    let owed = Arc::new(Mutex::new((Vec::new(), false)));
    let paused = FakeNode::start({
        let owed = Arc::clone(&owed);
        move |request| {
            let (waiting, answers) = &mut *owed.lock().unwrap();
            let body = if request.body == Request::Status { status(1) } else { got(1, "late") };
            waiting.push((request.correlation, body));
            if *answers { Action::Answer(std::mem::take(waiting)) } else { silence() }
        }
    })
    .await;
    let fine = healthy().await;
    // Its connection would be closed much later.
    let client = fake::builder(&[&paused, &fine]).silence_timeout(12 * SHORT_DEADLINE).connect().unwrap();
    let results = join_all((0..32).map(|_| client.get("key"))).await;
    assert!(results.iter().all(Result::is_ok));
    let asked = paused.seen().len();
    assert!(asked > 0);
    join_all((0..32).map(|_| client.get("key"))).await;
    assert_eq!(paused.seen().len(), asked, "another node is there");
    owed.lock().unwrap().1 = true;
    // A request that only this node can answer is the first that it answers.
    client.status(&paused.address).await.unwrap();
    join_all((0..32).map(|_| client.get("key"))).await;
    assert!(paused.seen().len() > asked, "it is asked again");
    assert_eq!(paused.hellos().len(), 1, "its connection was kept");
}

#[tokio::test]
async fn a_partitioned_node_is_bypassed_and_avoided() {
    let (cut_off, fine) = (FakeNode::start(fake::alone).await, healthy().await);
    let client = fake::builder(&[&cut_off, &fine]).silence_timeout(SHORT_DEADLINE).connect().unwrap();
    let results = join_all((0..32).map(|_| client.get("key"))).await;
    assert!(results.iter().all(Result::is_ok));
    let asked = cut_off.seen().len();
    assert!(asked > 0);
    join_all((0..32).map(|_| client.get("key"))).await;
    assert_eq!(cut_off.seen().len(), asked, "it is asked again much later");
    assert_eq!(cut_off.hellos().len(), 1, "its connection was kept");
}

#[tokio::test]
async fn a_node_that_has_refused_is_asked_again_while_a_partitioned_one_holds_the_read() {
    let mut refusals = 0..3;
    let starting = FakeNode::start(move |request| match refusals.next() {
        Some(_) => answer(request, failed(ErrorCode::NotReady, None)),
        None => answer(request, got(1, "value")),
    })
    .await;
    let cut_off = FakeNode::start(fake::alone).await;
    client(&[&cut_off, &starting]).get("key").await.unwrap();
}

#[tokio::test]
async fn if_all_nodes_are_slow_each_is_tried_once() {
    let slow = async || {
        let (mut waiting, mut probes) = (Vec::new(), 0);
        FakeNode::start(move |request| {
            if request.body != Request::Status {
                waiting.push((request.correlation, got(1, "value")));
                return silence();
            }
            probes += 1;
            let late = if probes == 6 { std::mem::take(&mut waiting) } else { Vec::new() };
            Action::Answer([(request.correlation, status(1))].into_iter().chain(late).collect())
        })
        .await
    };
    let nodes = [slow().await, slow().await, slow().await];
    // There are six probes in half a second, and a node is waited for alone for a third of one.
    let client =
        fake::builder(&[&nodes[0], &nodes[1], &nodes[2]]).silence_timeout(SHORT_DEADLINE).connect().unwrap();
    client.get("key").await.unwrap();
    let asked = nodes.each_ref().map(|node| node.seen().len());
    assert!(asked.iter().sum::<usize>() > 1 && asked.iter().all(|requests| *requests <= 1), "{asked:?}");
}

#[tokio::test]
async fn a_node_that_answers_others_of_the_kind_is_waited_for() {
    let mut waiting = Vec::new();
    let busy = async || {
        FakeNode::start(move |request| match &request.body {
            Request::Status => answer(request, status(1)),
            Request::Get { key, .. } if key == "long" => {
                waiting.push(request.correlation);
                silence()
            }
            Request::Get { key, .. } if key == "last" => {
                let answers = waiting.drain(..).chain([request.correlation]);
                Action::Answer(answers.map(|correlation| (correlation, got(1, "value"))).collect())
            }
            _ => answer(request, got(1, "value")),
        })
        .await
    };
    let (busy, fine) = (busy().await, healthy().await);
    let client = client(&[&busy, &fine]);
    let long = join_all((0..32).map(|_| client.get("long")));
    let others = async {
        let begun = Instant::now();
        while begun.elapsed() < 2 * SHORT_DEADLINE {
            client.get("short").await.unwrap();
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        join_all((0..32).map(|_| client.get("last"))).await
    };
    let (long, _) = tokio::join!(long, others);
    assert!(long.iter().all(Result::is_ok));
    let is_long = |request: &quorumkv_protocol::RequestEnvelope| matches!(&request.body, Request::Get { key, .. } if key == "long");
    let asked = |node: &FakeNode| node.seen().iter().filter(|request| is_long(request)).count();
    assert!(asked(&busy) > 0);
    assert_eq!(asked(&busy) + asked(&fine), 32, "each was asked for once");
}

#[tokio::test]
async fn a_node_that_answers_probes_may_take_its_time() {
    let mut waiting = None;
    let mut probes = 0;
    let node = FakeNode::start(move |request| {
        if request.body != Request::Status {
            waiting = Some(request.correlation);
            return silence();
        }
        probes += 1;
        let mut answers = vec![(request.correlation, status(1))];
        if probes == 4 {
            answers.push((waiting.unwrap(), got(1, "value")));
        }
        Action::Answer(answers)
    })
    .await;
    let client = fake::builder(&[&node]).silence_timeout(SHORT_DEADLINE).connect().unwrap();
    client.get("key").await.unwrap();
    assert_eq!(node.seen().len(), 1, "the connection was kept");
}

fn page(keys: &[&'static str], more: bool) -> Response {
    let value = Versioned { version: Version::new(1), value: "value".into() };
    let item = |key: &&'static str| Item { key: (*key).into(), value: value.clone() };
    Response::Scanned(Scanned { items: keys.iter().map(item).collect(), more, at: Version::new(9) })
}

#[tokio::test]
async fn pages_continue_after_the_last_key_until_there_are_no_more() {
    let node = FakeNode::start(|request| {
        let Request::Scan { after, .. } = &request.body else { panic!("not a scan: {request:?}") };
        let page = match after.as_deref() {
            None => page(&["a", "b"], true),
            Some(b"b") => page(&["c"], false),
            Some(after) => panic!("after {after:?}"),
        };
        answer(request, page)
    })
    .await;
    let mut pages = client(&[&node]).pages("", ScanOptions { limit: 2, ..ScanOptions::default() });
    let mut keys = Vec::new();
    while let Some(page) = pages.next().await {
        keys.extend(page.unwrap().items.into_iter().map(|item| item.key));
    }
    assert_eq!(keys, ["a", "b", "c"]);
}

#[tokio::test]
async fn an_empty_page_that_promises_more_is_refused() {
    let node = FakeNode::start(|request| answer(request, page(&[], true))).await;
    let error = client(&[&node]).scan("", ScanOptions::default()).await.unwrap_err();
    assert!(matches!(error, ReadError::UnexpectedAnswer(_)), "{error:?}");
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn a_stalled_handshake_delays_no_read() {
        let (mute, fine) = (FakeNode::start_with(None, |_| silence()).await, healthy().await);
        let client = fake::builder(&[&mute, &fine]).connect().unwrap();
        let begun = Instant::now();
        let results = join_all((0..32).map(|_| client.get("key"))).await;
        assert!(results.iter().all(Result::is_ok));
        assert!(begun.elapsed() < 3 * SHORT_DEADLINE, "{:?}", begun.elapsed());
    }
}

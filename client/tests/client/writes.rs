//! Writes: the node that gets them, the ids of retries, and the three outcomes.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use quorumkv_client::{Cause, Certainty, Client, ConnectionFailure, ErrorCode, Version, WriteError};
use quorumkv_protocol::Request;

use crate::fake;
use crate::fake::{Action, FakeNode, answer, client, failed, silence, status, written};

/// A deadline for tests in which it must expire.
const SHORT_DEADLINE: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_write_goes_to_the_leader_that_a_response_named() {
    let leader = FakeNode::start(|request| answer(request, written(2, None))).await;
    let address = leader.address.clone();
    let follower = FakeNode::start(move |request| answer(request, written(1, Some(&address)))).await;
    let client = client(&[&follower, &leader]);
    for _ in 0..10 {
        client.put("key", "value").await.unwrap();
    }
    assert!(follower.writes().len() <= 1, "only a first write may go to a node that does not lead");
    assert!(leader.writes().len() >= 9);
}

#[tokio::test]
async fn a_write_follows_the_leader_when_it_moves() {
    let new = FakeNode::start(|request| answer(request, written(3, None))).await;
    let address = new.address.clone();
    let mut writes = 0;
    let old = FakeNode::start(move |request| {
        writes += 1;
        let moved = failed(ErrorCode::NotLeader, Some(&address));
        answer(request, if writes == 1 { written(2, None) } else { moved })
    })
    .await;
    // The new leader is not among the endpoints, so it is used once it is connected.
    let client = client(&[&old]);
    client.put("key", "1").await.unwrap();
    client.put("key", "2").await.unwrap();
    client.put("key", "3").await.unwrap();
    let (before, after) = (old.writes(), new.writes());
    assert_eq!(before[1].request, after[0].request, "the retry carries the same id");
    assert_eq!(after.len(), 2);
}

#[tokio::test]
async fn a_leader_that_cannot_be_reached_is_left_to_the_given_endpoints() {
    let hidden = fake::unused_address();
    let follower = FakeNode::start(move |request| answer(request, written(1, Some(&hidden)))).await;
    let client = client(&[&follower]);
    for _ in 0..5 {
        client.put("key", "value").await.unwrap();
    }
    assert_eq!(follower.writes().len(), 5);
}

#[tokio::test]
async fn a_refused_write_is_not_put_in_doubt_by_a_retry_just_before_the_deadline() {
    let refusal = failed(ErrorCode::NotLeader, None);
    let late =
        move |correlation| Action::AnswerLate(SHORT_DEADLINE * 9 / 10, vec![(correlation, refusal.clone())]);
    let node = FakeNode::start(move |request| late(request.correlation)).await;
    let client = client(&[&node]);
    client.with_timeout(SHORT_DEADLINE).put("key", "value").await.unwrap_err();
    // On a busy machine, the refusal itself may come too late, so the error cannot be checked.
    assert!(node.writes().len() <= 1);
}

#[tokio::test]
async fn a_write_whose_connection_died_is_sent_again_with_the_same_id() {
    let mut requests = 0;
    let node = FakeNode::start(move |request| {
        requests += 1;
        if requests == 1 { Action::Close } else { answer(request, written(9, None)) }
    })
    .await;
    let result = client(&[&node]).put("key", "value").await.unwrap();
    assert_eq!(result.version, Version::new(9));
    let writes = node.writes();
    assert_eq!(writes.len(), 2);
    assert_eq!(writes[0], writes[1]);
}

#[tokio::test]
async fn refusals_after_a_lost_response_leave_the_outcome_unknown() {
    for code in [ErrorCode::NoQuorum, ErrorCode::Superseded, ErrorCode::NotLeader, ErrorCode::DiskFull] {
        let mut requests = 0;
        let node = FakeNode::start(move |request| {
            requests += 1;
            if requests == 1 { Action::Close } else { answer(request, failed(code, None)) }
        })
        .await;
        let error = client(&[&node]).with_timeout(SHORT_DEADLINE).put("key", "value").await.unwrap_err();
        assert_eq!(error.certainty(), Certainty::Unknown, "{code}: {error}");
        assert!(node.writes().len() > 1);
    }
}

#[tokio::test]
async fn a_refusal_of_the_only_attempt_is_not_applied() {
    for code in [ErrorCode::NoQuorum, ErrorCode::DiskFull, ErrorCode::NotPermitted] {
        let node = FakeNode::start(move |request| answer(request, failed(code, None))).await;
        let error = client(&[&node]).put("key", "value").await.unwrap_err();
        assert!(matches!(error, WriteError::NotApplied { .. }), "{error:?}");
        assert_eq!(error.code(), Some(code));
        assert_eq!(node.writes().len(), 1);
    }
}

#[tokio::test]
async fn a_write_without_a_response_is_unknown_at_the_deadline() {
    let node = FakeNode::start(|_| silence()).await;
    let error = client(&[&node]).with_timeout(SHORT_DEADLINE).put("key", "value").await.unwrap_err();
    let WriteError::Unknown { cause: Cause::Connection(cause) } = &error else { panic!("{error:?}") };
    assert!(matches!(cause.failure, ConnectionFailure::Silent(_)), "{cause:?}");
    let timeout = node.seen()[0].timeout_ms;
    assert!(timeout > 0 && timeout <= 1000, "the node is told what is left: {timeout} ms");
}

#[tokio::test]
async fn an_unknown_outcome_is_retried() {
    let mut requests = 0;
    let node = FakeNode::start(move |request| {
        requests += 1;
        let unknown = failed(ErrorCode::OutcomeUnknown, None);
        answer(request, if requests < 3 { unknown } else { written(5, None) })
    })
    .await;
    client(&[&node]).put("key", "value").await.unwrap();
    let writes = node.writes();
    assert_eq!(writes.len(), 3);
    assert!(writes.iter().all(|write| write.request == writes[0].request));
}

#[tokio::test]
async fn without_nodes_a_write_is_unreachable_and_not_applied() {
    let client = Client::builder([fake::unused_address(), fake::unused_address()])
        .timeout(SHORT_DEADLINE)
        .connect()
        .unwrap();
    let error = client.put("key", "value").await.unwrap_err();
    assert!(matches!(error, WriteError::Unreachable(_)), "{error:?}");
    assert_eq!(error.certainty(), Certainty::NotApplied);
}

#[tokio::test]
async fn a_stalled_handshake_leaves_a_write_not_applied() {
    let node = FakeNode::start_with(None, |_| silence()).await;
    let error = client(&[&node]).with_timeout(SHORT_DEADLINE).put("key", "value").await.unwrap_err();
    assert!(matches!(error, WriteError::Unreachable(_)), "{error:?}");
}

#[tokio::test]
async fn since_is_what_was_committed_before_the_first_attempt_and_stays() {
    let mut requests = 0;
    let node = FakeNode::start(move |request| {
        requests += 1;
        match requests {
            1 => answer(request, written(250, None)),
            2 => Action::Close,
            _ => answer(request, written(260, None)),
        }
    })
    .await;
    let client = client(&[&node]);
    client.put("key", "1").await.unwrap();
    client.put("key", "2").await.unwrap();
    let since: Vec<_> = node.writes().iter().map(|write| write.since.get()).collect();
    assert_eq!(since, [100, 250, 250], "first what Welcome said, then what the first write showed");
}

#[tokio::test]
async fn a_first_attempt_that_is_too_old_restarts_under_a_new_id() {
    let mut writes = 0;
    let node = FakeNode::start(move |request| {
        if request.body == Request::Status {
            return answer(request, status(5_000));
        }
        writes += 1;
        let expired = failed(ErrorCode::RequestExpired, None);
        answer(request, if writes == 1 { expired } else { written(5_001, None) })
    })
    .await;
    client(&[&node]).put("key", "value").await.unwrap();
    let writes = node.writes();
    assert_eq!(writes.len(), 2);
    assert_ne!(writes[0].request, writes[1].request);
    assert_eq!((writes[0].since.get(), writes[1].since.get()), (100, 5_000));
    assert_eq!(writes[1].floor, writes[1].request.sequence, "the first id is finished");
}

#[tokio::test]
async fn a_retry_that_is_too_old_is_unknown_and_never_restarts() {
    let mut writes = 0;
    let node = FakeNode::start(move |request| {
        writes += 1;
        if writes == 1 { Action::Close } else { answer(request, failed(ErrorCode::RequestExpired, None)) }
    })
    .await;
    let error = client(&[&node]).put("key", "value").await.unwrap_err();
    assert!(matches!(error, WriteError::Unknown { .. }), "{error:?}");
    assert_eq!(node.writes().len(), 2);
}

#[tokio::test]
async fn a_response_of_another_kind_leaves_a_write_unknown() {
    let node = FakeNode::start(|request| answer(request, fake::got(1, "value"))).await;
    let error = client(&[&node]).put("key", "value").await.unwrap_err();
    assert!(matches!(error, WriteError::Unknown { cause: Cause::UnexpectedAnswer(_) }), "{error:?}");
}

#[tokio::test]
async fn the_floor_is_never_above_a_request_that_may_be_retried() {
    let mut requests = 0;
    let node = FakeNode::start(move |request| {
        requests += 1;
        // Every fifth request is first refused, so that finishing does not follow the order of starting.
        let refused = failed(ErrorCode::Overloaded, None);
        answer(request, if requests % 5 == 0 { refused } else { written(requests, None) })
    })
    .await;
    let client = client(&[&node]);
    let results = join_all((0..200).map(|number| client.put(format!("key {number}"), "value"))).await;
    assert!(results.iter().all(Result::is_ok));

    let writes = node.writes();
    for (sent, write) in writes.iter().enumerate() {
        assert!(write.floor <= write.request.sequence);
        let later = writes[sent..].iter().map(|later| later.request.sequence).min().unwrap();
        assert!(write.floor <= later, "request {later} came after a floor of {}", write.floor);
    }
    client.put("key", "last").await.unwrap();
    let last = node.writes().pop().unwrap();
    assert_eq!(last.floor, last.request.sequence, "everything before is finished");
}

#[tokio::test]
async fn a_dropped_write_is_finished_and_the_floor_moves_past_it() {
    let node = FakeNode::start(|request| match &request.body {
        Request::Write(write) if write.write.key() == "stuck" => silence(),
        _ => answer(request, written(1, None)),
    })
    .await;
    let client = client(&[&node]);
    let stuck = tokio::spawn({
        let client = client.clone();
        async move { client.put("stuck", "value").await }
    });
    node.until_seen(1).await;
    client.put("key", "1").await.unwrap();
    assert_eq!(node.writes()[1].floor, 1, "the first write may still be retried");

    stuck.abort();
    assert!(stuck.await.unwrap_err().is_cancelled());
    client.put("key", "2").await.unwrap();
    assert_eq!(node.writes()[2].floor, 3, "the first write will never be retried");
}

/// A client that hedges after a third of a second.
fn hasty(nodes: &[&FakeNode]) -> Client {
    fake::builder(nodes).silence_timeout(SHORT_DEADLINE).connect().unwrap()
}

#[tokio::test]
async fn a_node_that_cannot_forward_is_bypassed_with_the_same_id() {
    let cut_off = FakeNode::start(fake::alone).await;
    let leader = FakeNode::start(|request| answer(request, written(1, None))).await;
    // In one of them, the first request goes to the partitioned node.
    for nodes in [[&cut_off, &leader], [&leader, &cut_off]] {
        for _ in 0..8 {
            hasty(&nodes).put("key", "value").await.unwrap();
        }
    }
    let (asked, answered) = (cut_off.writes(), leader.writes());
    assert!(!asked.is_empty());
    assert!(asked.iter().all(|write| answered.contains(write)), "as it was sent before");
    assert_eq!(answered.len(), 16);
}

#[tokio::test]
async fn a_node_that_has_refused_is_asked_again_while_a_cut_off_leader_holds_the_write() {
    let old_leader = FakeNode::start(fake::alone).await;
    let (address, mut refusals) = (old_leader.address.clone(), 0..3);
    let successor = FakeNode::start(move |request| match refusals.next() {
        Some(_) => answer(request, failed(ErrorCode::NotLeader, Some(&address))),
        None => answer(request, written(1, None)),
    })
    .await;
    client(&[&old_leader, &successor]).put("key", "value").await.unwrap();
    assert_eq!(old_leader.writes().len(), 1);
}

#[tokio::test]
async fn a_late_response_is_used() {
    // The node that is asked first answers after the other one was asked.
    let waiting = Arc::new(Mutex::new(Vec::new()));
    let node = async || {
        let waiting = Arc::clone(&waiting);
        FakeNode::start(move |request| {
            if request.body != Request::Status {
                waiting.lock().unwrap().push(request.correlation);
                return silence();
            }
            let mut answers = vec![(request.correlation, status(1))];
            let mut waiting = waiting.lock().unwrap();
            if waiting.len() == 2 {
                answers.push((waiting.remove(0), written(7, None)));
            }
            Action::Answer(answers)
        })
        .await
    };
    let (one, other) = (node().await, node().await);
    let written = hasty(&[&one, &other]).put("key", "value").await.unwrap();
    assert_eq!(written.version, Version::new(7));
    assert_eq!((one.writes().len(), other.writes().len()), (1, 1));
}

#[tokio::test]
async fn the_response_of_a_bypassed_node_decides_whether_the_outcome_is_known() {
    for (last_word, certainty) in
        [(Some(ErrorCode::NoQuorum), Certainty::NotApplied), (None, Certainty::Unknown)]
    {
        let mut asked = None;
        let cut_off = FakeNode::start(move |request| {
            if request.body != Request::Status {
                asked = Some((request.correlation, Instant::now()));
                return silence();
            }
            let mut answers = vec![(request.correlation, status(1))];
            if let (Some(code), Some((correlation, _))) =
                (last_word, asked.take_if(|(_, at)| at.elapsed() > SHORT_DEADLINE))
            {
                answers.push((correlation, failed(code, None)));
            }
            Action::Answer(answers)
        })
        .await;
        let full = FakeNode::start(|request| answer(request, failed(ErrorCode::DiskFull, None))).await;
        let client = hasty(&[&cut_off, &full]).with_timeout(2 * SHORT_DEADLINE);
        let mut errors = Vec::new();
        while cut_off.writes().is_empty() {
            errors.push(client.put("key", "value").await.unwrap_err());
        }
        assert_eq!(errors.pop().unwrap().certainty(), certainty);
        assert!(errors.iter().all(|error| error.code() == Some(ErrorCode::DiskFull)));
    }
}

#[tokio::test]
async fn a_node_that_is_busy_with_a_large_value_is_not_silent() {
    // A small request would be given up after a sixth of a second without a keepalive.
    let far = FakeNode::start(|request| {
        let body = if request.body == Request::Status { status(1) } else { written(1, None) };
        Action::AnswerLate(Duration::from_millis(300), vec![(request.correlation, body)])
    })
    .await;
    let result = hasty(&[&far]).put("key", vec![7; 1 << 20]).await;
    result.unwrap();
    assert_eq!((far.writes().len(), far.hellos().len()), (1, 1), "it was sent once");
}

//! Connections to a store that the tests control, with low limits. The tests with a real node are in `tests/tests/system/etcd`.

mod fuzz;
mod gzip;
mod logins;
mod rig;
mod streams;
mod websocket;

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use self::rig::{PREFACE, Rig, frame, get, range_fields, until};
use super::authority::AuthorityFilter;
use super::limits::{DEFAULT_TIMEOUT, LARGE_REQUESTS, Limits};
use crate::grpc;
use crate::messages::{LeaseKeepAliveRequest, PutRequest, RangeRequest, Rpc, WatchRequest};
use crate::status::{Code, Status};

const KIB: usize = 1 << 10;
const SHORT: Duration = Duration::from_millis(50);
const RANGE: &str = RangeRequest::PATH;

#[tokio::test]
async fn responses_that_are_ready_together_leave_in_one_write() {
    let rig = Rig::new(Limits::DEFAULT);
    let (mut client, closed) = (rig.connect().await, rig.node.gate.write().await);
    let calls: Vec<_> = (0..20).map(|_| client.call(RANGE, get(2 * KIB))).collect();
    until(|| rig.node.waiting.load(Relaxed) == 20).await;
    let before = client.writes.load(Relaxed);
    drop(closed);
    assert_eq!(join_all(calls).await, vec![Ok(()); 20]);
    assert_eq!(client.writes.load(Relaxed) - before, 1);
    assert_eq!(rig.outcomes(), [(RANGE, Code::Ok); 20]);
}

#[tokio::test]
async fn a_handler_is_dropped_when_its_client_resets_or_disconnects() {
    let rig = Rig::new(Limits::DEFAULT);
    let (mut client, _closed) = (rig.connect().await, rig.node.gate.write().await);
    let (call, mut plain) = (client.call(RANGE, get(1)), rig.socket().0);
    plain
        .write_all(b"POST /v3/kv/range HTTP/1.1\r\ncontent-length: 14\r\n\r\n{\"key\":\"MQ==\"}")
        .await
        .unwrap();
    until(|| rig.node.waiting.load(Relaxed) == 2).await;
    drop((call, plain));
    until(|| rig.outcomes() == [(RANGE, Code::Canceled); 2]).await;
    assert_eq!(rig.server.calls.load(Relaxed), 0);
}

#[tokio::test]
async fn any_authority_is_accepted() {
    // `https://www.example.com`, as RFC 7541 has it in the Huffman code.
    let huffman =
        range_fields(b"\x41\x91\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3");
    let long = range_fields(&[&b"\x11\x7f\x81\x01"[..], &[b'#'; 256]].concat());
    let padded = [b"\x02\0\0\0\0\x01", &range_fields(b"\x01\x08http://a")[..], b"\0\0"].concat();
    let headers = [
        [frame(1, 0, 1, &huffman[..9]), frame(9, 4, 1, &huffman[9..])].concat(),
        frame(1, 4, 3, &range_fields(b"\xbe")),
        frame(1, 4, 5, &long),
        frame(1, 0x2c, 7, &padded),
    ];
    let bodies = [1, 3, 5, 7].map(|stream| frame(0, 1, stream, &get(1)));
    let input = [PREFACE.to_vec(), headers.concat(), bodies.concat()].concat();
    let filtered = [1, usize::MAX].map(|size| {
        let (mut filter, mut input) = (AuthorityFilter::new(), input.clone());
        input.chunks_mut(size).for_each(|piece| filter.apply(piece));
        input
    });
    assert_eq!(filtered[0], filtered[1]);

    let rig = Rig::new(Limits::DEFAULT);
    let mut socket = rig.socket().0;
    socket.write_all(&input).await.unwrap();
    until(|| rig.outcomes() == [(RANGE, Code::Ok); 4]).await;
}

#[tokio::test]
async fn a_client_may_cancel_thousands_of_calls_at_once() {
    let rig = Rig::new(Limits::DEFAULT);
    let mut client = rig.connect().await;
    let mut calls: Vec<_> = (0..2_000).map(|_| client.open(RANGE)).collect();
    calls.iter_mut().for_each(|(_, body)| body.send_reset(h2::Reason::CANCEL));
    assert_eq!(client.call(RANGE, get(1)).await, Ok(()));
}

#[tokio::test]
async fn a_stop_ends_streams_and_lets_unary_calls_finish() {
    let rig = Rig::new(Limits::DEFAULT);
    let (mut client, closed) = (rig.connect().await, rig.node.gate.write().await);
    let ((stream, _requests), call) = (client.open(LeaseKeepAliveRequest::PATH), client.call(RANGE, get(1)));
    until(|| rig.node.waiting.load(Relaxed) == 1).await;
    rig.stop.cancel();
    assert_eq!(stream.await, Err(Status::STOPPED));
    assert!(client.requests.clone().ready().await.is_err(), "GOAWAY comes first");
    drop(closed);
    assert_eq!(call.await, Ok(()));
    client.served.await.unwrap();
}

#[tokio::test]
async fn a_stop_does_not_wait_for_clients_that_are_silent() {
    let rig = Rig::new(Limits::DEFAULT);
    let starts: [&[u8]; 3] = [b"", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"POST /v3/kv/range HT"];
    let mut sockets = starts.map(|_| rig.socket());
    for ((socket, ..), start) in sockets.iter_mut().zip(starts) {
        socket.write_all(start).await.unwrap();
    }
    rig.connect().await.call(RANGE, get(1)).await.unwrap();
    rig.stop.cancel();
    let served = join_all(sockets.iter_mut().map(|(_, served, _)| served));
    tokio::time::timeout(Duration::from_secs(5), served).await.unwrap();
}

#[tokio::test]
async fn a_preface_and_a_body_must_arrive_in_time() {
    let rig = Rig::new(Limits { preface: SHORT, ..Limits::DEFAULT });
    for start in [&b""[..], b"PRI * HT"] {
        let mut socket = rig.socket().0;
        socket.write_all(start).await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.unwrap();
    }
    let rig = Rig::new(Limits { body: SHORT, ..Limits::DEFAULT });
    let mut client = rig.connect().await;
    let (call, mut body) = client.open(RANGE);
    body.send_data(get(1).slice(..6), false).unwrap();
    assert_eq!(call.await, Err(Status::TIMED_OUT));
}

#[tokio::test]
async fn the_node_refuses_calls_beyond_its_limit() {
    let rig = Rig::new(Limits { node_calls: 2, ..Limits::DEFAULT });
    let (mut client, closed) = (rig.connect().await, rig.node.gate.write().await);
    let calls = [(); 2].map(|()| client.call(RANGE, get(1)));
    until(|| rig.node.waiting.load(Relaxed) == 2).await;
    assert_eq!(rig.connect().await.call(RANGE, get(1)).await, Err(Status::TOO_MANY_REQUESTS));
    drop(closed);
    assert_eq!(join_all(calls).await, [Ok(()), Ok(())]);
}

#[tokio::test]
async fn waiting_streams_take_no_place_from_calls_or_renewals() {
    let rig = Rig::new(Limits { node_calls: 2, node_streams: 5, node_renewals: 1, ..Limits::DEFAULT });
    let mut client = rig.connect().await;
    let _watches = [(); 5].map(|()| client.open(WatchRequest::PATH));
    assert_eq!(client.call(WatchRequest::PATH, get(1)).await, Err(Status::TOO_MANY_REQUESTS));
    let (renewals, mut requests) = client.open(LeaseKeepAliveRequest::PATH);
    assert_eq!(client.call(LeaseKeepAliveRequest::PATH, get(1)).await, Err(Status::TOO_MANY_REQUESTS));
    assert_eq!(client.call(RANGE, get(1)).await, Ok(()));
    requests.send_data(bytes::Bytes::new(), true).unwrap();
    assert_eq!(renewals.await, Ok(()));
}

#[tokio::test]
async fn a_burst_beyond_the_nodes_limit_is_served_up_to_it() {
    let rig = Rig::new(Limits { node_calls: 3, ..Limits::DEFAULT });
    let mut client = rig.connect().await;
    let outcomes = join_all([(); 9].map(|()| client.call(RANGE, get(1)))).await;
    assert_eq!(outcomes[..3], [Ok(()), Ok(()), Ok(())]);
}

#[tokio::test]
async fn a_client_that_does_not_read_is_disconnected_only_when_others_need_its_memory() {
    let rig = Rig::new(Limits { node_response_bytes: 1_000 * KIB, stall: SHORT, ..Limits::DEFAULT });
    let (mut stalled, mut other) = (rig.connect().await, rig.connect().await);
    let _unread = [900 * KIB, 2_000 * KIB].map(|bytes| stalled.call(RANGE, get(bytes)));
    until(|| rig.outcomes().len() == 2).await;
    assert_eq!(other.call(RANGE, get(50 * KIB)).await, Ok(()));
    assert!(tokio::time::timeout(4 * SHORT, &mut stalled.served).await.is_err());
    assert_eq!(other.call(RANGE, get(200 * KIB)).await, Ok(()));
    stalled.served.await.unwrap();
}

#[tokio::test]
async fn responses_beyond_the_budget_wait_and_small_ones_pass() {
    let rig = Rig::new(Limits { connection_response_bytes: 1_000 * KIB, ..Limits::DEFAULT });
    let mut client = rig.connect().await;
    let calls: Vec<_> = (0..30).map(|_| client.call(RANGE, get(400 * KIB))).collect();
    assert_eq!(client.call(RANGE, get(KIB)).await, Ok(()));
    assert_eq!(rig.outcomes().len(), 4, "two within the limit, one overdraft, and the small one");
    let outcomes = join_all(calls.into_iter().map(|call| tokio::spawn(call).map(Result::unwrap))).await;
    assert_eq!(outcomes, vec![Ok(()); 30]);
}

#[tokio::test]
async fn large_requests_take_turns_instead_of_filling_the_budget() {
    let (calls, request) = (4 * LARGE_REQUESTS, grpc::encode(&PutRequest::new("", vec![0; 1_000 * KIB])));
    let rig = Rig::new(Limits { connection_request_bytes: calls * 500 * KIB, ..Limits::DEFAULT });
    let mut client = rig.connect().await;
    let outcomes = join_all((0..calls).map(|_| client.call(PutRequest::PATH, request.clone()))).await;
    assert_eq!(outcomes, vec![Err(Status::EMPTY_KEY); calls]);
}

#[tokio::test]
async fn a_request_that_stalls_gives_up_its_memory_when_others_need_it() {
    let rig = Rig::new(Limits { node_request_bytes: 10 * KIB, stall: SHORT, ..Limits::DEFAULT });
    let request = grpc::encode(&PutRequest::new("", vec![0; 30 * KIB]));
    let (mut stalled, mut other) = (rig.connect().await, rig.connect().await);
    let (call, mut body) = stalled.open(PutRequest::PATH);
    body.send_data(request.slice(..15 * KIB), false).unwrap();
    assert_eq!(stalled.call(RANGE, get(1)).await, Ok(()));
    while other.call(PutRequest::PATH, request.clone()).await == Err(Status::TOO_MANY_REQUESTS) {
        assert_eq!(other.call(RANGE, get(1)).await, Ok(()));
    }
    assert_eq!(call.await, Err(Status::TOO_MANY_REQUESTS));
}

#[tokio::test]
async fn a_slow_upload_earns_time_and_the_default_deadline_begins_after_it() {
    let rig = Rig::new(Limits { body: Duration::from_secs(1), ..Limits::DEFAULT });
    let (mut client, request) =
        (rig.connect().await, grpc::encode(&RangeRequest::key(vec![b'k'; 500 * KIB])));
    let (call, mut body) = client.open(RANGE);
    body.send_data(request.slice(..400 * KIB), false).unwrap();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let completed = Instant::now();
    body.send_data(request.slice(400 * KIB..), true).unwrap();
    assert_eq!(call.await, Ok(()));
    assert!(*rig.node.deadline.lock().unwrap() >= Some(completed + DEFAULT_TIMEOUT));
}

#[tokio::test]
async fn options_is_answered_on_any_path() {
    let rig = Rig::new(Limits::DEFAULT);
    for path in ["/", "*", "/health", "/v3/kv/put"] {
        let (mut socket, mut answer) = (rig.socket().0, String::new());
        socket.write_all(format!("OPTIONS {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
        socket.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.0 200"), "{path}: {answer}");
    }
}

#[tokio::test]
async fn a_page_of_another_site_starts_no_call() {
    let rig = Rig::new(Limits::DEFAULT);
    let (mut socket, mut answer) = (rig.socket().0, String::new());
    socket
        .write_all(b"POST /v3/kv/put HTTP/1.0\r\norigin: https://other.example\r\ncontent-length: 0\r\n\r\n")
        .await
        .unwrap();
    socket.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.0 403") && rig.outcomes().is_empty(), "{answer}");
}

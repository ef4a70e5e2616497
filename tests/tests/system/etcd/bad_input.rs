//! Malformed and oversized requests, and clients that take too much. The texts are etcd's.

use futures::future::{join_all, try_join_all};
use quorumkv_etcd::grpc;
use quorumkv_etcd::messages::{
    Json, LeaseKeepAliveRequest, PutRequest, RangeRequest, Rpc, TxnRequest, WatchCreateRequest, WatchRequest,
};
use quorumkv_etcd::status::{Code, Status};
use quorumkv_tests::cluster::{Cluster, WAIT_TIMEOUT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::etcd::raw::{Http1, Http2, outcome, socket};
use crate::etcd::support::{client, start};

const RANGE: &str = RangeRequest::PATH;
const MEGABYTE: usize = 1_000_000;

/// Without its budgets, a node would grow by a gigabyte or more in the tests of clients that stall.
const GROWTH_MIB: usize = 300;

#[track_caller]
fn check_growth(cluster: &Cluster, before: usize) {
    let growth = cluster.peak_mib(0).unwrap().saturating_sub(before);
    assert!(growth < GROWTH_MIB, "the node grew by {growth} MiB");
}

#[tokio::test]
async fn malformed_calls_fail_alone() {
    let (_zookeeper, cluster) = start(1).await;
    let (raw, get) = (Http2::connect(&cluster).await, grpc::encode(&RangeRequest::key("a")));
    let check = async |path, headers: &[_], body: &[u8], code, start| {
        let status = outcome(raw.post(path, headers, body.to_vec())).await.unwrap_err();
        assert!(status.code == code && status.message.starts_with(start), "{status:?} for {body:?}");
    };
    for path in [RANGE, WatchRequest::PATH] {
        check(path, &[], b"\0\0\0\0\x02\n\x05", Code::Internal, "grpc: error unmarshalling request: ").await;
        check(path, &[], b"\x01\0\0\0\0", Code::Internal, "grpc: compressed flag set with identity").await;
        check(path, &[], b"\0\0\0\0\x05\n", Code::Unknown, "unexpected EOF").await;
        let too_long = "grpc: received message larger than max (4294967295 vs. 2097152)";
        check(path, &[], b"\0\xff\xff\xff\xff", Code::ResourceExhausted, too_long).await;
    }
    check(RANGE, &[], b"", Code::Unknown, "EOF").await;
    let zstd = "grpc: Decompressor is not installed for grpc-encoding \"zstd\"";
    check(RANGE, &[("grpc-encoding", "zstd")], &get, Code::Unimplemented, zstd).await;
    check(RANGE, &[("grpc-timeout", "x")], &get, Code::Internal, "malformed grpc-timeout").await;
    let unknown = "unknown method Nope for service etcdserverpb.KV";
    check("/etcdserverpb.KV/Nope", &[], &get, Code::Unimplemented, unknown).await;
    check("/a.b/Nope", &[], &get, Code::Unimplemented, "unknown service a.b").await;
    let (response, _requests) = raw.open(LeaseKeepAliveRequest::PATH, &[("grpc-timeout", "1m")]);
    assert_eq!(outcome(response).await.unwrap_err().code, Code::DeadlineExceeded);
    assert_eq!(outcome(raw.post(RANGE, &[("grpc-timeout", "99999999H")], get)).await, Ok(()));

    for garbage in [
        &b"\x16\x03\x01\x02\0\x01"[..],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    ] {
        let mut socket = socket(&cluster).await;
        socket.write_all(garbage).await.unwrap();
        timeout(WAIT_TIMEOUT, socket.read_to_end(&mut Vec::new())).await.unwrap().unwrap();
    }
    cluster.end().await.unwrap();
}

#[tokio::test]
async fn oversized_requests_are_refused_in_both_encodings() {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await;
    let check = async |request: &dyn Fn() -> TxnRequest, http_status, code, start: &str| {
        let status = client.call(request()).await.unwrap_err();
        assert!(status.code == code && status.message.starts_with(start), "{status:?}");
        let json = String::from_utf8(request().to_json()).unwrap();
        let (found, error) = Http1::connect(&cluster).await.post("/v3/kv/txn", &json).await;
        assert!(found == http_status && error["message"].as_str().unwrap().starts_with(start), "{error}");
    };
    let txn = |success| TxnRequest { success, ..TxnRequest::default() };
    let put = |bytes| txn(vec![PutRequest::new("a", vec![0; bytes]).into()]);
    check(&|| put(1_600_000), 400, Code::InvalidArgument, &Status::REQUEST_TOO_LARGE.message).await;
    for bytes in [2_200_000, 4 * MEGABYTE] {
        check(&|| put(bytes), 429, Code::ResourceExhausted, "grpc: received message larger than max (").await;
    }
    let too_many = &Status::TOO_MANY_OPERATIONS.message;
    check(&|| txn(vec![Default::default(); 100_000]), 400, Code::InvalidArgument, too_many).await;
    check(
        &|| (0..200).fold(put(1), |inner, _| txn(vec![inner.into()])),
        400,
        Code::InvalidArgument,
        too_many,
    )
    .await;
    client.call(put(MEGABYTE)).await.unwrap();
    cluster.end().await.unwrap();
}

#[tokio::test]
async fn one_connection_carries_thousands_of_streams_and_calls() {
    let (_zookeeper, cluster) = start(1).await;
    let (client, before) = (client(&cluster, 0).await, cluster.peak_mib(0).unwrap());
    let mut watches = try_join_all((0..3_000).map(|_| client.stream::<WatchRequest>())).await.unwrap();
    for (sender, _) in &mut watches {
        sender.send(WatchCreateRequest::key("a").into()).await.unwrap();
    }
    for (_, receiver) in &mut watches {
        assert!(receiver.next().await.unwrap().unwrap().created);
    }
    // All together are more than the connection's budget for responses, twice over.
    client.call(PutRequest::new("a", vec![0; 15_000])).await.unwrap();
    let client = client.with_timeout(WAIT_TIMEOUT);
    let gets =
        try_join_all((0..6_000).map(|_| async { client.call(RangeRequest::key("a")).await.map(drop) }));
    gets.await.unwrap();
    for (_, receiver) in &mut watches {
        assert_eq!(receiver.next().await.unwrap().unwrap().events.len(), 1);
    }
    check_growth(&cluster, before);
    cluster.end().await.unwrap();
}

#[tokio::test]
async fn clients_that_never_read_take_bounded_memory_and_delay_nobody() {
    let (_zookeeper, cluster) = start(1).await;
    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    let put = || client.call(PutRequest::new("a", vec![0; MEGABYTE]));
    let start_revision = put().await.unwrap().header.unwrap().revision;
    let before = cluster.peak_mib(0).unwrap();

    // One leaves its windows closed. The other opens them, and does not read its socket.
    let closed = Http2::over(socket(&cluster).await, 0).await;
    let ((_unread, writer), (silence, _open)) = (socket(&cluster).await.into_split(), tokio::io::duplex(1));
    let deaf = Http2::over(tokio::io::join(silence, writer), 1 << 30).await;
    let watch = WatchRequest::from(WatchCreateRequest { start_revision, ..WatchCreateRequest::key("a") });
    let requests =
        [(RANGE, grpc::encode(&RangeRequest::key("a"))), (WatchRequest::PATH, grpc::encode(&watch))];
    let mut responses = Vec::new();
    for raw in [&deaf, &closed] {
        responses.extend(
            requests.iter().cycle().take(1_000).map(|(path, body)| raw.post(path, &[], body.clone())),
        );
    }
    // The headers of the last stream show that all calls have arrived.
    let _last = responses.pop().unwrap().await.unwrap();
    let small = closed.post(RANGE, &[], grpc::encode(&RangeRequest::key("b")));
    assert_eq!(small.await.unwrap().status(), 200);

    for _ in 0..5 {
        put().await.unwrap();
        assert_eq!(client.call(RangeRequest::key("a")).await.unwrap().kvs[0].value.len(), MEGABYTE);
    }
    check_growth(&cluster, before);
    cluster.end().await.unwrap();
}

#[tokio::test]
async fn requests_that_never_end_take_bounded_memory() {
    let (_zookeeper, cluster) = start(1).await;
    let (raw, before) = (Http2::connect(&cluster).await, cluster.peak_mib(0).unwrap());
    let start = grpc::encode(&PutRequest::new("a", vec![0; MEGABYTE])).slice(..MEGABYTE);
    let calls = (0..1_000).map(|_| {
        let (response, mut body) = raw.open(PutRequest::PATH, &[]);
        body.send_data(start.clone(), false).unwrap();
        Box::pin(async move { (outcome(response).await, body).0 })
    });
    let (refused, _, _others) = futures::future::select_all(calls).await;
    assert_eq!(refused, Err(Status::TOO_MANY_REQUESTS));

    let client = client(&cluster, 0).await.with_timeout(WAIT_TIMEOUT);
    let puts = join_all((0..4).map(|_| client.call(PutRequest::new("a", vec![0; MEGABYTE])))).await;
    assert!(puts.iter().all(Result::is_ok), "{puts:?}");
    assert_eq!(outcome(raw.post(RANGE, &[], grpc::encode(&RangeRequest::key("b")))).await, Ok(()));
    check_growth(&cluster, before);
    cluster.end().await.unwrap();
}

//! Arbitrary bytes as the body of a request, and as a connection.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use http::{HeaderMap, HeaderValue};
use prost::Message as _;
use quorumkv_fuzzing::{Case, Counting, fuzz, peak_of, texts};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::logins::{PASSWORD, USER, claims, closed_rig, sign};
use super::rig::{ADDRESS, PREFACE, Rig, frame, get, range_fields, until};
use crate::call::Call;
use crate::grpc;
use crate::login::token::Presented;
use crate::login::{Audience, Origin, Peer};
use crate::messages::{
    AuthenticateRequest, Compare, Json, PutRequest, RangeRequest, RequestOp, Rpc, TxnRequest,
    WatchCreateRequest, WatchRequest,
};
use crate::server::chunk::Encoding;
use crate::server::decode::Decoder;
use crate::server::limits::Limits;
use crate::server::routes::served_methods;
use crate::service::RequestLimits;
use crate::status::Status;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn txn() -> TxnRequest {
    let inner = TxnRequest { success: vec![PutRequest::new("k", "{\"").into()], ..TxnRequest::default() };
    TxnRequest {
        compare: vec![Compare::mod_revision("k", -1)],
        success: vec![inner.into(), RequestOp::default()],
        failure: vec![RangeRequest { sort_order: 2, ..RangeRequest::prefix("k") }.into()],
    }
}

fn watch() -> WatchRequest {
    WatchCreateRequest { filters: vec![1, 0, 9], ..WatchCreateRequest::prefix("k") }.into()
}

/// The requests of a body that arrives in pieces of a size, up to the first error.
fn decode<T: Rpc>(encoding: Encoding, body: &[u8], size: usize) -> Vec<Result<T, Status>> {
    let (mut decoder, mut requests) = (Decoder::new(encoding, RequestLimits::DEFAULT), Vec::new());
    for piece in body.chunks(size).chain([&[][..]]) {
        decoder.push(piece);
        while let Some(request) = decoder.pop(piece.is_empty()).transpose() {
            requests.push(request.map(|(request, _)| request));
            if requests.last().is_some_and(Result::is_err) {
                return requests;
            }
        }
    }
    requests
}

/// It does not matter how a body is cut, and each request in it survives both encodings.
fn check<T: Rpc + PartialEq + Debug>(encoding: Encoding, case: &Case) {
    let whole = decode::<T>(encoding, &case.bytes, usize::MAX);
    assert_eq!(decode::<T>(encoding, &case.bytes, usize::from(case.flavour) + 1), whole);
    for request in whole.into_iter().flatten() {
        let (protobuf, json) = (grpc::encode(&request), request.to_json());
        let expected = [Ok::<T, _>(request)];
        assert_eq!(decode(Encoding::Grpc, &protobuf, usize::MAX), expected);
        assert_eq!(decode(Encoding::Json, &json, usize::MAX), expected);
    }
}

#[test]
fn protobuf_body() {
    let samples = vec![grpc::encode(&txn()).to_vec(), grpc::encode(&watch()).repeat(2)];
    fuzz!(samples, |case: &mut Case| {
        check::<TxnRequest>(Encoding::Grpc, case);
        check::<WatchRequest>(Encoding::Grpc, case);
    });
}

#[test]
fn json_body() {
    let odd = br#" {"a\"}":[1.5,null],"createRequest":{"key":"-_8","watch_id":1e3}} {"#;
    fuzz!(vec![txn().to_json(), watch().to_json().repeat(2), odd.to_vec()], |case: &mut Case| {
        check::<TxnRequest>(Encoding::Json, case);
        check::<WatchRequest>(Encoding::Json, case);
    });
}

/// Whatever a client sends, its connection ends when it does, and leaves no call behind.
#[test]
fn connection() {
    let http2 =
        [PREFACE.to_vec(), frame(1, 4, 1, &range_fields(b"\x41\x03a/b")), frame(0, 1, 1, &get(5_000))];
    let http1 = b"POST /v3/kv/range HTTP/1.1\r\ncontent-length: 14\r\n\r\n{\"key\":\"MQ==\"}\
        POST /v3/lease/keepalive HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n4\r\n{}{}\r\n0\r\n\r\n\
        GET /readyz?verbose HTTP/1.1\r\n\r\n";
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    fuzz!(vec![http2.concat(), http1.to_vec()], |case: &mut Case| runtime.block_on(async {
        let rig = Rig::new(Limits::DEFAULT);
        let (mut socket, served, _) = rig.socket();
        socket.write_all(&case.bytes).await.unwrap();
        // The end of the input cancels the calls that have not been answered by then.
        for _ in 0..case.flavour % 8 {
            tokio::task::yield_now().await;
        }
        socket.shutdown().await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.unwrap();
        served.await.unwrap();
        assert_eq!(rig.server.calls.load(std::sync::atomic::Ordering::Relaxed), 0);
    }));
}

/// The first byte chooses the procedure, and the rest is its request. No call outlives its connection.
#[test]
fn any_procedure() {
    let paths = Vec::from_iter(served_methods().map(|(path, _)| path));
    let sample = |(number, &path): (u8, &&str)| {
        let requests = match path {
            TxnRequest::PATH => vec![txn().encode_to_vec()],
            WatchRequest::PATH => vec![watch().encode_to_vec()],
            // Most requests begin with two names, two numbers, or one of each.
            _ => texts(&["\n\x01a\x12\x01b", "\x08\x07\x10\x09", "\n\x01a\x10\x09"]),
        };
        requests.into_iter().map(move |request| [vec![number], request].concat())
    };
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    fuzz!((0..).zip(&paths).flat_map(sample).collect(), |case: &mut Case| runtime.block_on(async {
        let Some((&number, request)) = case.bytes.split_first() else { return };
        let rig = Rig::new(Limits::DEFAULT);
        let mut client = rig.connect().await;
        let call = client.call(paths[usize::from(number) % paths.len()], framed(request).into());
        // A stream need not end by itself. The time is paused, so this only waits until all tasks are idle.
        let _ = tokio::time::timeout(Duration::from_millis(10), call).await;
        drop(client);
        until(|| rig.server.calls.load(std::sync::atomic::Ordering::Relaxed) == 0).await;
    }));
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

/// The lines are a call's timeout, its status code and its message.
#[test]
fn grpc_metadata() {
    fuzz!(texts(&["99999999H\n14\nno%20leader %E2%82%AC", "5m\n0"]), |case: &mut Case| {
        let mut headers = HeaderMap::new();
        let values = case.bytes.split(|&byte| byte == b'\n').flat_map(HeaderValue::from_bytes);
        for (name, value) in ["grpc-timeout", "grpc-status", "grpc-message"].into_iter().zip(values) {
            headers.insert(name, value);
        }
        if let Some(timeout) = headers.get("grpc-timeout").and_then(grpc::parse_timeout) {
            assert_eq!(grpc::parse_timeout(&grpc::format_timeout(timeout)), Some(timeout));
        }
        if let Some(outcome) = grpc::read_status(&headers) {
            let mut again = HeaderMap::new();
            grpc::write_status(&mut again, outcome.as_ref().copied());
            assert_eq!(grpc::read_status(&again), Some(outcome));
        }
    });
}

/// A call from a new connection.
fn call(audience: Audience, token: &[u8]) -> Call {
    let origin = Origin::new(Peer::new(ADDRESS, None), "", audience, Presented::in_header(token));
    let mut call = Call::new(Instant::now());
    call.origin = Some(origin);
    call
}

/// Nothing is a login but the token that was signed.
#[test]
fn token() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let rig = closed_rig();
    let token = sign(&rig, &claims());
    let valid = vec![token.clone().into_bytes(), format!("Bearer {token}").into_bytes()];
    fuzz!(valid.clone(), |case: &mut Case| {
        let admitted = runtime.block_on(rig.server.service.admit(&call(Audience::Clients, &case.bytes)));
        assert_eq!(admitted.is_ok(), valid.contains(&case.bytes), "{admitted:?}");
    });
}

/// Only the right name and password get a token, and that is a login.
#[test]
fn authenticate() {
    // The time is paused, so that the throttle's delays take none.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let right = AuthenticateRequest { name: USER.to_owned(), password: PASSWORD.to_owned() };
    fuzz!(vec![grpc::encode(&right).to_vec(), right.to_json()], |case: &mut Case| runtime.block_on(async {
        for encoding in [Encoding::Grpc, Encoding::Json] {
            check::<AuthenticateRequest>(encoding, case);
            for request in
                decode::<AuthenticateRequest>(encoding, &case.bytes, usize::MAX).into_iter().flatten()
            {
                // HMAC pads a short key with zeros, so SCRAM cannot tell those at the end of a password.
                let is_right = request.name == USER && request.password.trim_end_matches('\0') == PASSWORD;
                let service = &closed_rig().server.service;
                match service.authenticate(&call(Audience::Anyone, b""), request).await {
                    Ok(response) if is_right => {
                        service.admit(&call(Audience::Clients, response.token.as_bytes())).await.unwrap();
                    }
                    outcome => assert_eq!((outcome, is_right), (Err(Status::AUTH_FAILED), false)),
                }
            }
        }
    }));
}

#[test]
fn a_request_of_empty_or_nested_operations_takes_little_memory() {
    let nest = |txn: TxnRequest| TxnRequest { failure: vec![txn.into()], ..TxnRequest::default() };
    let deep = (0..130).fold(txn(), |txn, _| nest(txn));
    let wide = nest(TxnRequest { success: vec![RequestOp::default(); 100_000], ..TxnRequest::default() });
    let bodies = [
        (Encoding::Grpc, framed(&b"\x12\x00".repeat(700_000))),
        (Encoding::Grpc, grpc::encode(&wide).to_vec()),
        (Encoding::Grpc, grpc::encode(&deep).to_vec()),
        (Encoding::Json, wide.to_json()),
        (Encoding::Json, deep.to_json()),
        (Encoding::Json, b"[".repeat(1_000_000)),
    ];
    for (encoding, body) in bodies {
        let (requests, peak) = peak_of(|| decode::<TxnRequest>(encoding, &body, usize::MAX));
        assert_eq!(requests, [Err(Status::TOO_MANY_OPERATIONS)]);
        assert!(peak < 2 * body.len() + 4096, "{peak} bytes for {}", body.len());
    }
}

#[test]
fn a_transaction_may_have_as_many_levels_as_in_etcd() {
    let nest = |txn: TxnRequest| TxnRequest { failure: vec![txn.into()], ..TxnRequest::default() };
    let deep = (0..126).fold(txn(), |txn, _| nest(txn));
    for (encoding, body) in [(Encoding::Grpc, grpc::encode(&deep).to_vec()), (Encoding::Json, deep.to_json())]
    {
        assert_eq!(decode::<TxnRequest>(encoding, &body, usize::MAX), [Ok(deep.clone())]);
    }
}

//! Calls whose messages are compressed.

use bytes::Bytes;
use futures::future::join_all;

use super::logins::closed_rig;
use super::rig::{Client, Rig, get};
use super::{KIB, LARGE_REQUESTS, Limits, RANGE};
use crate::grpc::{self, Deframer};
use crate::messages::{AuthenticateRequest, PutRequest, RangeResponse, Rpc};
use crate::status::{Code, Status};

async fn connect(rig: &Rig) -> Client {
    Client { encoding: "gzip", ..rig.connect().await }
}

fn compressed(message: &impl prost::Message) -> Bytes {
    let frame = grpc::compress(grpc::encode(message).into());
    assert_eq!(frame[0], 1);
    frame.into()
}

fn put(bytes: usize) -> Bytes {
    compressed(&PutRequest::new("", vec![0; bytes]))
}

#[tokio::test]
async fn the_limits_apply_to_the_decompressed_request() {
    let rig = Rig::new(Limits::DEFAULT);
    let mut client = connect(&rig).await;
    assert_eq!(client.call(PutRequest::PATH, put(1_500 * KIB)).await, Err(Status::EMPTY_KEY));
    assert_eq!(client.call(PutRequest::PATH, put(1_600 * KIB)).await, Err(Status::REQUEST_TOO_LARGE));
    let mut damaged = put(2 * KIB).to_vec();
    damaged[grpc::PREFIX_BYTES] = 0;
    for (request, code) in [(put(2_100 * KIB), Code::ResourceExhausted), (damaged.into(), Code::Internal)] {
        assert_eq!(client.call(PutRequest::PATH, request).await.unwrap_err().code, code);
    }
    for (encoding, code) in [("identity", Code::Internal), ("zstd", Code::Unimplemented)] {
        client.encoding = encoding;
        assert_eq!(client.call(PutRequest::PATH, put(2 * KIB)).await.unwrap_err().code, code);
    }

    let login = compressed(&AuthenticateRequest { name: "n".repeat(9 * KIB), ..Default::default() });
    let refused = connect(&closed_rig()).await.call(AuthenticateRequest::PATH, login).await;
    assert_eq!(refused.unwrap_err().code, Code::ResourceExhausted);
}

#[tokio::test]
async fn requests_that_grow_large_take_turns() {
    let rig =
        Rig::new(Limits { connection_request_bytes: 2 * LARGE_REQUESTS * 100 * KIB, ..Limits::DEFAULT });
    let (mut client, closed) = (connect(&rig).await, rig.node.gate.write().await);
    let request = compressed(&crate::messages::RangeRequest::key(vec![b'k'; 100 * KIB]));
    let calls = Vec::from_iter((0..4 * LARGE_REQUESTS).map(|_| client.call(RANGE, request.clone())));
    super::until(|| rig.node.waiting.load(super::Relaxed) >= LARGE_REQUESTS).await;
    drop(closed);
    assert_eq!(join_all(calls).await, vec![Ok(()); 4 * LARGE_REQUESTS]);
}

#[tokio::test]
async fn the_response_is_compressed_too() {
    let rig = Rig::new(Limits::DEFAULT);
    let request = http::Request::post(format!("http://kvd{RANGE}"))
        .header("content-type", grpc::CONTENT_TYPE)
        .header(grpc::ENCODING, grpc::GZIP);
    let (response, mut body) =
        rig.connect().await.requests.send_request(request.body(()).unwrap(), false).unwrap();
    body.send_data(get(100 * KIB), true).unwrap();
    let (head, mut body) = response.await.unwrap().into_parts();
    assert_eq!(head.headers[grpc::ENCODING], "gzip");
    let mut deframer = Deframer::new(10 * KIB);
    deframer.accept_gzip(200 * KIB);
    while let Some(data) = body.data().await {
        deframer.push(data.unwrap());
    }
    let range: RangeResponse = grpc::decode(deframer.pop().unwrap().unwrap()).unwrap();
    assert_eq!(range.kvs[0].value.len(), 100 * KIB);
}

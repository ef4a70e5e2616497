//! The client against servers that misbehave. The tests against kvd and etcd cover those that do not.

use h2::server::SendResponse;
use http::Response;
use tokio::net::TcpListener;

use super::*;
use crate::messages::{KeyValue, RangeRequest, RangeResponse};

/// A client of a server that answers each call so. The connection closes once `answer` returns false.
async fn client_of(answer: fn(&mut SendResponse<Bytes>) -> bool) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        let mut connection = h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        let mut calls = Vec::new();
        while let Some(Ok((request, mut respond))) = connection.accept().await
            && answer(&mut respond)
        {
            calls.push((request, respond));
        }
    });
    Client::connect(&address).await.unwrap()
}

fn answer_with(respond: &mut SendResponse<Bytes>, body: Bytes, outcome: Result<(), &Status>) -> bool {
    let mut stream = respond.send_response(Response::new(()), false).unwrap();
    stream.send_data(body, false).unwrap();
    let mut trailers = HeaderMap::new();
    grpc::write_status(&mut trailers, outcome);
    stream.send_trailers(trailers).is_ok()
}

fn response_of(bytes: usize) -> Bytes {
    let kvs = vec![KeyValue { value: vec![7; bytes].into(), ..KeyValue::default() }];
    grpc::encode(&RangeResponse { kvs, ..RangeResponse::default() })
}

async fn failure(client: &Client) -> (Code, bool) {
    let status = client.call(RangeRequest::all()).await.unwrap_err();
    (status.code, status.is_transport())
}

#[tokio::test]
async fn a_response_may_exceed_the_window_but_not_the_limit() {
    let client = client_of(|respond| answer_with(respond, response_of(9 << 20), Ok(()))).await;
    assert_eq!(failure(&client.with_response_limit(1 << 20)).await, (Code::ResourceExhausted, true));
    assert_eq!(client.call(RangeRequest::all()).await.unwrap().kvs[0].value.len(), 9 << 20);
}

#[tokio::test]
async fn a_broken_connection_differs_from_an_unavailable_server() {
    let client = client_of(|respond| answer_with(respond, Bytes::new(), Err(&Status::NO_LEADER))).await;
    assert_eq!(failure(&client).await, (Code::Unavailable, false));
    let client = client_of(|_| false).await;
    for _ in 0..2 {
        assert_eq!(failure(&client).await, (Code::Unavailable, true));
    }
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let client = client_of(|_| true).await.with_timeout(Duration::from_millis(10));
    assert_eq!(failure(&client).await, (Code::DeadlineExceeded, true));
}

#[tokio::test]
async fn a_missing_or_truncated_response_is_an_error() {
    let missing = client_of(|respond| answer_with(respond, Bytes::new(), Ok(()))).await;
    let truncated = client_of(|respond| answer_with(respond, response_of(9).slice(..8), Ok(()))).await;
    for client in [missing, truncated] {
        assert_eq!(failure(&client).await, (Code::Internal, true));
    }
}

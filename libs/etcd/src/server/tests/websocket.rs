//! The gateway's streams over a WebSocket.

use std::sync::atomic::Ordering::Relaxed;

use futures::{SinkExt, StreamExt};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::Limits;
use super::logins::{claims, closed_rig, sign};
use super::rig::{Rig, until};
use crate::server::limits::SOCKET_MESSAGE_BYTES;

type Socket = WebSocketStream<DuplexStream>;

/// A watch of the key `1`.
const CREATE: &str = r#"{"create_request":{"key":"MQ=="}}"#;

/// Returns the head of the response too. The key is the example of RFC 6455.
async fn open(rig: &Rig, path: &str, headers: &str) -> (String, Socket) {
    let (mut socket, mut head) = (rig.socket().0, String::new());
    let request = format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: keep-alive, Upgrade\r\nUpgrade: WebSocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    while !head.ends_with("\r\n\r\n") {
        head.push(socket.read_u8().await.unwrap().into());
    }
    (head, Socket::from_raw_socket(socket, Role::Client, None).await)
}

async fn next(socket: &mut Socket) -> Message {
    socket.next().await.unwrap().unwrap()
}

async fn answer(socket: &mut Socket) -> Value {
    let text = next(socket).await.into_text().unwrap();
    assert!(text.ends_with('}'), "{text}");
    serde_json::from_str(&text).unwrap()
}

async fn ask(socket: &mut Socket, request: &str) -> Value {
    socket.send(Message::text(request)).await.unwrap();
    answer(socket).await
}

#[tokio::test]
async fn each_request_and_each_answer_is_a_message() {
    let rig = Rig::new(Limits::DEFAULT);
    let (head, mut socket) = open(&rig, "/v3/watch", "").await;
    assert!(head.starts_with("HTTP/1.1 101") && head.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
    assert_eq!(ask(&mut socket, CREATE).await["result"]["created"], true);
    assert_eq!(ask(&mut socket, r#"{"cancel_request":{}}"#).await["result"]["canceled"], true);
    socket.send(Message::Ping("p".into())).await.unwrap();
    assert_eq!(next(&mut socket).await, Message::Pong("p".into()));
    socket.close(None).await.unwrap();
    assert!(next(&mut socket).await.is_close());
    until(|| rig.server.streams.load(Relaxed) == 0).await;
}

#[tokio::test]
async fn malformed_json_ends_only_the_requests_and_a_stop_ends_the_stream() {
    let rig = Rig::new(Limits::DEFAULT);
    let mut socket = open(&rig, "/v3beta/watch", "").await.1;
    assert_eq!(ask(&mut socket, &format!("{CREATE} {{nonsense}} {CREATE}")).await["result"]["created"], true);
    rig.stop.cancel();
    assert_eq!(answer(&mut socket).await["error"]["code"], 14);
    assert!(next(&mut socket).await.is_close());
}

#[tokio::test]
async fn a_message_that_is_too_long_closes_the_socket() {
    let rig = Rig::new(Limits::DEFAULT);
    let mut socket = open(&rig, "/v3/watch", "").await.1;
    socket.send(Message::text(" ".repeat(SOCKET_MESSAGE_BYTES + 1))).await.unwrap();
    assert!(matches!(next(&mut socket).await, Message::Close(Some(frame)) if frame.code == CloseCode::Size));
}

#[tokio::test]
async fn the_token_comes_as_a_subprotocol_or_a_cookie_but_not_from_another_site() {
    let rig = closed_rig();
    let token = sign(&rig, &claims());
    let cookie = format!("Cookie: a=b; token={token}\r\n");
    for (headers, is_admitted) in [
        (format!("Sec-WebSocket-Protocol: Bearer, {token}\r\n"), true),
        (cookie.clone(), true),
        ("Sec-WebSocket-Protocol: Bearer,wrong\r\n".to_owned(), false),
        (String::new(), false),
    ] {
        let (head, mut socket) = open(&rig, "/v3/watch", &headers).await;
        assert_eq!(head.contains("sec-websocket-protocol: Bearer\r\n"), headers.contains("Bearer"), "{head}");
        let result = &ask(&mut socket, CREATE).await["result"];
        assert_eq!(
            result["created"] == true && result["canceled"].is_null(),
            is_admitted,
            "{headers}: {result}"
        );
    }
    let (head, _) = open(&rig, "/v3/watch", &format!("{cookie}Origin: https://other.example\r\n")).await;
    assert!(head.starts_with("HTTP/1.1 403"), "{head}");
}

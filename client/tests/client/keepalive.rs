//! A busy node sends keepalives until it can respond.

use std::time::Duration;

use bytes::BytesMut;
use quorumkv_client::{Client, Outcome};
use quorumkv_protocol::client::Written;
use quorumkv_protocol::frame::{self, AT_WORK, CLIENT_FRAME_LIMIT, FrameDecoder};
use quorumkv_protocol::hello::{HelloReply, Limits, VERSIONS, Welcome};
use quorumkv_protocol::{ClusterId, NodeId, Request, RequestEnvelope, Response, ResponseEnvelope, Version};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, interval};

/// How long the client waits in silence: it moves on after a sixth.
const SILENCE: Duration = Duration::from_secs(3);

/// How long the node takes for a write.
const WRITE_TIME: Duration = Duration::from_secs(1);

#[tokio::test]
async fn keepalives_prevent_failover() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("its address").to_string();
    let node = async {
        let (stream, _) = listener.accept().await.expect("a client");
        serve(stream).await;
    };
    let client = Client::builder([address]).silence_timeout(SILENCE).connect().expect("a client");
    tokio::select! {
        written = client.put("key", "value") => {
            assert_eq!(written.expect("nothing is unknown").outcome, Outcome::Applied);
        }
        () = node => panic!("the connection was given up"),
    }
}

/// Reads requests sequentially, with a long pause in between, so that probes wait too.
async fn serve(mut stream: TcpStream) {
    let (mut inbox, mut out) = (BytesMut::new(), BytesMut::new());
    next(&mut stream, &mut inbox).await.expect("a Hello");
    let (cluster, node, committed) = (Some(ClusterId::new(1)), NodeId::new(1), Version::ZERO);
    let welcome = Welcome { version: VERSIONS.highest, cluster, node, committed, limits: Limits::DEFAULT };
    frame::encode(&HelloReply::Welcome(welcome), &mut out);
    stream.write_all(&out).await.expect("the client is there");
    while let Some(body) = next(&mut stream, &mut inbox).await {
        let RequestEnvelope { correlation, body, .. } = frame::decode(&body).expect("a request");
        if !matches!(body, Request::Write(_)) {
            continue;
        }
        let (done, mut pulse) = (Instant::now() + WRITE_TIME, interval(Duration::from_millis(200)));
        while pulse.tick().await < done {
            stream.write_all(&AT_WORK).await.expect("the client waits");
        }
        let written = Written { outcome: Outcome::Applied, version: Version::new(1), leader: None };
        out.clear();
        frame::encode(&ResponseEnvelope { correlation, body: Response::Written(written) }, &mut out);
        stream.write_all(&out).await.expect("the client waits");
    }
}

async fn next(stream: &mut TcpStream, inbox: &mut BytesMut) -> Option<bytes::Bytes> {
    loop {
        if let Some(body) = FrameDecoder::new(CLIENT_FRAME_LIMIT).decode(inbox).expect("a frame") {
            return Some(body);
        }
        if stream.read_buf(inbox).await.ok()? == 0 {
            return None;
        }
    }
}

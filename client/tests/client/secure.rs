//! TLS and logins against nodes that misbehave. Operations have a day, so one that is retried fails its test.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use quorumkv_client::{Client, ClientBuilder, ClientTls, ErrorCode, ReadError, Secret, Trust, WriteError};
use quorumkv_protocol::frame::{self, CLIENT_FRAME_LIMIT, FrameDecoder};
use quorumkv_protocol::hello::{Hello, HelloReply};
use quorumkv_protocol::login::{Credentials, LoginProof, ScramMessage};
use quorumkv_protocol::{Request, RequestEnvelope, ResponseEnvelope};
use quorumkv_secure::scram::{self, Binding, ClientFirst, Verifier};
use quorumkv_secure::{Security, Settings, Stream, alpn, certs};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::fake::{status, welcome};

const SECRET: &str = "qkv_0123456789012345678901234567890123456789";

#[derive(Clone, Copy, PartialEq, Debug)]
enum Behaviour {
    Correct,
    /// Refuses the first bytes in plain, as a node without TLS does.
    Plain,
    /// Closes its first connections before any byte, as a node that restarts does.
    Restarting,
    OmitsSignature,
    ForgesSignature,
    /// Has the verifier of exactly these bytes.
    Knows(&'static str),
}

/// A node with TLS that knows [`SECRET`]. Its tasks end with the test's runtime.
#[derive(Clone)]
struct Node {
    address: String,
    connections: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
}

impl Node {
    async fn start(authority: &TempDir, behaviour: Behaviour) -> Self {
        let security = Security::open(Settings::from_folder(&authority.path().join("localhost"))).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let node = Self { address, connections: Arc::default(), requests: Arc::default() };
        let shared = node.clone();
        tokio::spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                tokio::spawn(shared.clone().serve(socket, security.clone(), behaviour));
            }
        });
        node
    }

    async fn serve(self, socket: TcpStream, security: Security, behaviour: Behaviour) -> Option<()> {
        let earlier = self.connections.fetch_add(1, Ordering::SeqCst);
        if behaviour == Behaviour::Restarting && earlier < 3 {
            return None;
        }
        if behaviour == Behaviour::Plain {
            let mut peer = Peer(socket.into(), BytesMut::new());
            peer.send(&HelloReply::Refused { code: ErrorCode::Malformed, message: "no Hello".to_owned() })
                .await?;
            return peer.0.read_to_end(&mut Vec::new()).await.ok().map(drop);
        }
        let mut peer = Peer(security.accept(socket, alpn::QUORUMKV).await.ok()?, BytesMut::new());
        if let Some(Credentials::Scram { first }) =
            peer.receive::<Hello>().await?.decode_credentials().unwrap()
        {
            peer.log_in(&first, behaviour).await?;
        }
        peer.send(&HelloReply::Welcome(welcome())).await?;
        loop {
            let RequestEnvelope { correlation, body, .. } = peer.receive().await?;
            self.requests.fetch_add(1, Ordering::SeqCst);
            let body =
                if let Request::Write(_) = body { crate::fake::written(101, None) } else { status(100) };
            peer.send(&ResponseEnvelope { correlation, body }).await?;
        }
    }
}

struct Peer(Stream, BytesMut);

impl Peer {
    async fn log_in(&mut self, first: &ScramMessage, behaviour: Behaviour) -> Option<()> {
        let first = ClientFirst::parse(first.as_bytes()).unwrap();
        assert!(first.is_bound());
        let verifier = match behaviour {
            Behaviour::Knows(password) => Verifier::new(scram::Hash::Sha256, password.as_bytes(), 16),
            _ => Verifier::for_secret(&Secret::new(SECRET)),
        };
        let (server, challenge) =
            scram::Server::begin(first, verifier, Binding::exporter(&self.0).as_ref()).unwrap();
        let reply = |reply| -> HelloReply { reply };
        self.send(&reply(HelloReply::Challenge(ScramMessage(challenge)))).await?;
        let LoginProof(proof) = self.receive().await?;
        let signature = match (behaviour, server.finish(proof.as_bytes())) {
            (Behaviour::OmitsSignature, _) => return Some(()),
            (Behaviour::ForgesSignature, _) => format!("v={}=", "A".repeat(43)),
            (_, Ok(signature)) => signature,
            (_, Err(_)) => {
                self.send(&HelloReply::Refused {
                    code: ErrorCode::NotPermitted,
                    message: "wrong".to_owned(),
                })
                .await;
                return None;
            }
        };
        self.send(&reply(HelloReply::Signature(ScramMessage(signature)))).await
    }

    async fn send(&mut self, message: &impl Serialize) -> Option<()> {
        let mut out = BytesMut::new();
        frame::encode(message, &mut out);
        self.0.write_all(&out).await.ok()?;
        self.0.flush().await.ok()
    }

    async fn receive<T: Serialize + DeserializeOwned>(&mut self) -> Option<T> {
        loop {
            if let Some(body) = FrameDecoder::new(CLIENT_FRAME_LIMIT).decode(&mut self.1).unwrap() {
                return Some(frame::decode(&body).unwrap());
            }
            self.0.read_buf(&mut self.1).await.ok().filter(|&read| read > 0)?;
        }
    }
}

fn authority() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    certs::ensure_local(directory.path()).unwrap();
    directory
}

fn builder(nodes: &[&Node], trusted: &Path, secret: &str) -> ClientBuilder {
    Client::builder(nodes.iter().map(|node| &node.address))
        .timeout(Duration::from_secs(86_400))
        .connect_timeout(Duration::from_secs(60))
        .silence_timeout(Duration::from_secs(600))
        .tls(ClientTls::new(Trust::Authority(trusted.join("ca.pem")), None).unwrap())
        .login("web", Secret::new(secret))
}

/// One node of each kind that a client of `ours` must not trust.
async fn untrusted_nodes(ours: &TempDir) -> Vec<Node> {
    let mut nodes = vec![Node::start(&authority(), Behaviour::Correct).await];
    for behaviour in [Behaviour::Plain, Behaviour::OmitsSignature, Behaviour::ForgesSignature] {
        nodes.push(Node::start(ours, behaviour).await);
    }
    nodes
}

#[tokio::test]
async fn an_untrusted_node_gets_no_request_and_is_not_retried() {
    let ours = authority();
    let nodes = untrusted_nodes(&ours).await;
    for (node, sentence) in nodes.iter().zip(["trusted authority", "TLS", "did not prove", "did not prove"]) {
        let client = builder(&[node], ours.path(), SECRET).connect().unwrap();
        let Err(WriteError::Unreachable(error)) = client.put("k", "v").await else { panic!("{sentence}") };
        assert!(error.failure.is_untrusted() && error.to_string().contains(sentence), "{error}");
        assert!(
            matches!(client.get("k").await, Err(ReadError::Unreachable(error)) if error.failure.is_untrusted())
        );
        assert!(client.watch("k").start().await.is_err());
        assert_eq!(node.requests.load(Ordering::SeqCst), 0);
    }
}

#[tokio::test]
async fn untrusted_nodes_do_not_fail_what_another_can_serve() {
    let ours = authority();
    let (mut nodes, correct) = (untrusted_nodes(&ours).await, Node::start(&ours, Behaviour::Correct).await);
    nodes.push(correct);
    for _ in 0..5 {
        let client = builder(&nodes.iter().collect::<Vec<_>>(), ours.path(), SECRET).connect().unwrap();
        client.ready().await.unwrap();
        client.put("k", "v").await.unwrap();
    }
}

#[tokio::test]
async fn a_node_that_closes_before_its_first_byte_is_retried() {
    let ours = authority();
    let node = Node::start(&ours, Behaviour::Restarting).await;
    builder(&[&node], ours.path(), SECRET).connect().unwrap().ready().await.unwrap();
}

#[tokio::test]
async fn a_wrong_secret_and_a_foreign_certificate_are_refused_logins() {
    let (ours, other) = (authority(), authority());
    let node = Node::start(&ours, Behaviour::Correct).await;
    let client = builder(&[&node], ours.path(), "not the secret").connect().unwrap();
    assert_eq!(client.put("k", "v").await.unwrap_err().code(), Some(ErrorCode::NotPermitted));
    assert_eq!(node.connections.load(Ordering::SeqCst), 1);
    assert!(!format!("{client:?}").contains("not the secret"));

    let identity = (other.path().join("admin/cert.pem"), other.path().join("admin/key.pem"));
    let tls = ClientTls::new(Trust::Authority(ours.path().join("ca.pem")), Some(identity)).unwrap();
    let error = builder(&[&node], ours.path(), SECRET).tls(tls).connect().unwrap().ready().await.unwrap_err();
    assert_eq!(error.code(), Some(ErrorCode::NotPermitted), "{error}");
}

/// TLS keeps the end of such a request until it is flushed. Without that, only a probe would send it.
#[tokio::test]
async fn requests_larger_than_the_socket_buffers_are_sent_completely() {
    let ours = authority();
    let node = Node::start(&ours, Behaviour::Correct).await;
    let client = builder(&[&node], ours.path(), SECRET).connect().unwrap();
    for _ in 0..3 {
        client.put("k", vec![7; 8 << 20]).await.unwrap();
    }
    assert_eq!(node.requests.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_password_logs_in_whether_or_not_it_was_stored_normalised() {
    let (ours, given) = (authority(), "tre\u{300}s\u{a0}long");
    for (stored, is_right) in [("tr\u{e8}s long", true), (given, true), ("tres long", false)] {
        let node = Node::start(&ours, Behaviour::Knows(stored)).await;
        let client = builder(&[&node], ours.path(), given).connect().unwrap();
        assert_eq!(client.put("k", "v").await.is_ok(), is_right, "{stored}");
    }
}

use std::net::Ipv4Addr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorumkv_secure::{ClientTls, Secret, Settings, Stream, Trust, alpn, certs};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;

/// Is not ready, and knows the user `web`.
struct Waiting(Verifier);

impl Monitored for Waiting {
    async fn readiness(&self) -> Readiness {
        Readiness::NotReady("kv2 is silent".to_owned())
    }

    async fn metrics(&self) -> Option<impl Borrow<Registry>> {
        Some(Registry::default())
    }

    async fn verifier(&self, user: &str) -> Option<Verifier> {
        (user == "web").then(|| self.0.clone())
    }
}

fn start(settings: Settings, secret: &Secret) -> SocketAddr {
    let (listener, security) =
        (Listener::bind(Ipv4Addr::LOCALHOST.into(), 0).unwrap(), Security::open(settings).unwrap());
    let (address, routes) =
        (listener.address(), routes("x", Waiting(Verifier::for_secret(secret)), &security));
    tokio::spawn(serve(listener, routes, security, CancellationToken::new()));
    address
}

/// The status and the body.
async fn get(address: SocketAddr, tls: Option<&ClientTls>, path: &str, login: Option<&str>) -> (u16, String) {
    let socket = TcpStream::connect(address).await.unwrap();
    let mut stream = match tls {
        Some(tls) => tls.handshake(socket, "localhost", alpn::HTTP).await.unwrap(),
        None => Stream::from(socket),
    };
    let header =
        login.map(|login| format!("Authorization: Basic {}\r\n", STANDARD.encode(login))).unwrap_or_default();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n{header}\r\n").as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    (response[9..12].parse().unwrap(), response.split_once("\r\n\r\n").unwrap().1.to_owned())
}

#[tokio::test]
async fn a_closed_port_tells_strangers_its_health_and_nothing_else() {
    let (dir, secret) = (tempfile::tempdir().unwrap(), Secret::generate());
    let folders = certs::ensure_local(&dir).unwrap();
    let address = start(Settings::from_folder(&folders.node), &secret);
    let _silent = TcpStream::connect(address).await.unwrap();
    let stranger = ClientTls::new(Trust::Authority(dir.path().join("ca.pem")), None).unwrap();
    let [admin, node] = [folders.admin, folders.node].map(|folder| ClientTls::from_folder(folder).unwrap());
    let right = format!("web:{}", secret.expose());
    for (tls, login, status) in [
        (None, None, 403),
        (None, Some(&*right), 403),
        (Some(&stranger), None, 401),
        (Some(&stranger), Some("web:wrong"), 401),
        (Some(&stranger), Some(&*right), 200),
        (Some(&admin), None, 200),
        (Some(&node), None, 200),
    ] {
        let (found, metrics) = get(address, tls, "/metrics", login).await;
        assert_eq!(
            (found, metrics.contains("x_security_certificate_expiry_time_seconds")),
            (status, status == 200)
        );
        let readiness = if status == 200 { "not ready: kv2 is silent\n" } else { "not ready\n" };
        assert_eq!(get(address, tls, "/health/ready", login).await, (503, readiness.to_owned()));
        assert_eq!(get(address, tls, "/health/live", login).await.0, 200);
    }
}

#[tokio::test]
async fn without_tls_the_metrics_need_no_login() {
    let address = start(Settings { login: Mode::Require, ..Settings::default() }, &Secret::generate());
    assert_eq!(get(address, None, "/metrics", None).await.0, 200);
}

#[tokio::test]
async fn unfinished_requests_are_bounded_and_keep_no_health_check_out() {
    let address = start(Settings::default(), &Secret::generate());
    let mut stalled = Vec::new();
    for _ in 0..port::MAX_CONNECTIONS {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"G").await.unwrap();
        stalled.push(stream);
    }
    assert_eq!(get(address, None, "/health/live", None).await.0, 200);
    assert!(stalled[0].read_u8().await.is_err(), "the oldest was closed");
}

#[tokio::test]
async fn load_balancers_and_people_are_served_but_not_the_pages_of_other_sites() {
    let address = start(Settings::default(), &Secret::generate());
    for (head, status) in [
        ("OPTIONS /health/live HTTP/1.0", "200"),
        ("OPTIONS /health/ready HTTP/1.0", "503"),
        ("HEAD /health/live HTTP/1.0", "200"),
        ("GET / HTTP/1.0", "200"),
        ("GET /other HTTP/1.0", "404"),
        ("GET /metrics HTTP/1.0\r\nOrigin: http://other.example", "403"),
    ] {
        let (mut stream, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
        stream.write_all(format!("{head}\r\n\r\n").as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(&response[9..12], status, "{head}");
    }
}

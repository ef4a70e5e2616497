//! Health probes of a server that cannot serve.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use quorumkv_keeper::server::{Config, Server};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::ensemble::{Ensemble, list};
use crate::words::ask;

/// Waits until a page has this status.
async fn until_status(address: SocketAddr, path: &str, status: u16) {
    let request = format!("GET {path} HTTP/1.1\r\nHost: k\r\nConnection: close\r\n\r\n");
    let begun = Instant::now();
    while TcpStream::connect(address).await.is_err()
        || !ask(address, request.as_bytes()).await.starts_with(&format!("HTTP/1.1 {status}"))
    {
        assert!(begun.elapsed() < Duration::from_secs(60), "{path} does not answer {status}");
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_is_live_from_its_start_and_ready_only_with_a_leader() {
    // Two of the four free ports are for the probes.
    let mut servers = list(1..=4);
    let [clients, admin] = [3, 4]
        .map(|spare| SocketAddr::from(([127, 0, 0, 1], servers.0.remove(&spare).expect("listed").port)));
    let mut ensemble = Ensemble::plan(servers);
    let config = Config { port: clients.port(), admin_port: Some(admin.port()), ..ensemble.settings(1) };
    let first = tokio::spawn(Server::start(config));
    until_status(admin, "/health/live", 200).await;
    until_status(admin, "/health/ready", 503).await;
    assert_eq!(ask(clients, b"ruok\n").await, "imok");
    assert!(ask(clients, b"srvr").await.contains("not currently serving"));

    ensemble.restart(2).await;
    ensemble.servers.insert(1, first.await.expect("joined").expect("started"));
    until_status(admin, "/health/ready", 200).await;
    ensemble.stop(2).await;
    until_status(admin, "/health/ready", 503).await;
    ensemble.restart(2).await;
    until_status(admin, "/health/ready", 200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_standalone_at_first_is_not_ready_without_the_others() {
    let mut ensemble = Ensemble::plan(list(1..=3));
    ensemble.start_with(vec![Config { ensemble: None, ..ensemble.settings(1) }]).await;
    ensemble.until(1, b"srvr", "Mode: standalone").await;
    ensemble.stop_all().await;
    ensemble.start_all().await;
    ensemble.until(1, b"mntr", "zk_quorum_size\t3").await;
    ensemble.stop_all().await;
    // No snapshot has the new members, and no quorum confirms the log.
    ensemble.start_with(vec![Config { admin_port: Some(0), ..ensemble.settings(1) }]).await;
    let server = &ensemble.servers[&1];
    assert!(ask(server.address(), b"srvr").await.contains("not currently serving"));
    assert_eq!(ask(server.address(), b"isro").await, "null");
    until_status(server.admin_address().expect("a port"), "/health/ready", 503).await;
}

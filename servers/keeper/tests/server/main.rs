//! Tests of the server over real sockets.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

mod backup;
mod bad_input;
mod durability;
mod ensemble;
mod formation;
mod forwarding;
mod health;
mod keeperd;
mod limits;
mod membership;
mod raw;
mod reconnect;
mod secure;
mod seeds;
mod timeouts;
mod tls;
mod witnesses;
mod words;

use std::path::Path;
use std::time::Duration;

use quorumkv_keeper::server::{Config, Server, StartError, Whitelist};

/// A test server: any free port, all four-letter words, and ticks too long to affect a test.
fn config(dir: &Path) -> Config {
    Config {
        port: 0,
        tick: Duration::from_secs(60),
        four_letter_words: Whitelist::all(),
        ..Config::new(dir.join("data"))
    }
}

async fn start(config: Config) -> Server {
    Server::start(config).await.expect("started")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_in_use_is_reported() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = start(config(dir.path())).await;
    let second = Config { port: first.address().port(), ..Config::new(dir.path().join("other")) };
    let error = Server::start(second).await.expect_err("refused");
    assert!(matches!(error, StartError::Listen { address, .. } if address == first.address()));
    assert!(error.to_string().contains(&first.address().to_string()), "{error}");
    first.stop().await.expect("stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_in_use_is_reported_and_its_server_is_unaffected() {
    let dir = tempfile::tempdir().expect("a directory");
    let first = start(config(dir.path())).await;
    let error = Server::start(config(dir.path())).await.expect_err("refused");
    assert!(error.to_string().contains("in use by another server"), "{error}");
    let mut client = raw::Client::connect(first.address()).await;
    assert_eq!(client.create("/a", b"1").await, Ok("/a".to_owned()));
    first.stop().await.expect("stopped");
}

//! The links over which followers forward requests to the leader.

use std::time::Duration;

use quorumkv_keeper::core::ensemble::Introduction;
use quorumkv_links::{Dialer, frames};
use quorumkv_protocol::Epoch;
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_secure::Security;
use tokio::time::timeout;

use crate::ensemble::Ensemble;

/// A follower abandons a connection that is not answered in time, but its kernel still delivers the handshake.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_keeps_serving_after_its_abandoned_handshake_arrives() {
    let mut ensemble = Ensemble::start(3).await;
    let leader = ensemble.leader().await;
    let follower = leader % 3 + 1;
    let mut client = ensemble.client(follower).await;

    let (dialer, addresses) = (Dialer::new(Security::default(), None), ensemble.list.addresses());
    let connect = async |server: u8, hello: &Hello| {
        dialer.connect(&addresses[&server], hello, PEER_FRAME_LIMIT).await.expect("connected")
    };
    let mut probe = connect(follower, &Hello::new(None, Role::Client { name: "test".to_owned() })).await;
    let about: Introduction = frames::receive(&mut probe.0).await.expect("an introduction");
    let hello = Hello::new(about.ensemble.map(|(cluster, _)| cluster), Role::Forwarder { node: about.node });

    for attempt in 0..3 {
        let mut abandoned = connect(leader, &hello).await;
        let _welcome: (u8, Epoch, u32) = frames::receive(&mut abandoned.0).await.expect("a link");
        // The follower's next link replaces this one. A write before that could lose its connection.
        let closed = timeout(Duration::from_secs(20), frames::receive::<u8>(&mut abandoned.0)).await;
        closed.expect("the follower still uses a link that the leader ignores").expect_err("no message");
        client.create(&format!("/{attempt}"), b"").await.expect("created");
    }
    ensemble.stop_all().await;
}

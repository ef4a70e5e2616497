//! A server that has started votes only for peers with which it has tried to compare its start counter.

use std::time::Duration;

use quorumkv_keeper::core::ensemble::Introduction;
use quorumkv_keeper::core::txn::LoggedTxn;
use quorumkv_links::{Dialer, frames};
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{Hello, Role};
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage, Vote, VoteReply};
use quorumkv_protocol::{EntryId, Epoch};
use quorumkv_secure::Security;
use tokio::time::timeout;

use crate::ensemble::Ensemble;

/// The test takes the place of the second server, which is down when the first one starts.
#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_for_a_vote_waits_for_a_survey() {
    let mut ensemble = Ensemble::start(2).await;
    ensemble.client(1).await.create("/n", b"").await.expect("created");
    let (dialer, addresses) = (Dialer::new(Security::default(), None), ensemble.list.addresses());
    let connect = async |server: u8, hello: Hello| {
        dialer.connect(&addresses[&server], &hello, PEER_FRAME_LIMIT).await.expect("connected")
    };
    let mut probe = connect(2, Hello::new(None, Role::Client { name: "test".to_owned() })).await;
    let Introduction { node, ensemble: cluster, .. } =
        frames::receive(&mut probe.0).await.expect("an introduction");
    drop(probe);
    ensemble.stop_all().await;
    ensemble.restart(1).await;

    let (mut reader, mut writer, _) =
        connect(1, Hello::new(cluster.map(|(id, _)| id), Role::Peer { node })).await;
    for attempt in 1..=1200 {
        let prepare = Vote::Prepare { epoch: Epoch::new(1000 + attempt, node), configuration: EntryId::ZERO };
        let request = PeerEnvelope::<LoggedTxn> { correlation: attempt, body: PeerMessage::Vote(prepare) };
        frames::send(&mut writer, &request).await.expect("sent");
        let reply = frames::receive_skipping_keepalives::<PeerEnvelope<LoggedTxn>>(&mut reader);
        if let Ok(reply) = timeout(Duration::from_millis(50), reply).await {
            let PeerEnvelope { correlation, body } = reply.expect("a reply");
            assert!(matches!(body, PeerMessage::VoteReply(VoteReply::Granted { .. })), "{body:?}");
            assert!(correlation > 1, "the server has voted before it asked for the counters");
            return ensemble.stop_all().await;
        }
    }
    panic!("the server never votes");
}

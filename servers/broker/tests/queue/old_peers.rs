//! A broker from before 0.3.0 at the port for other brokers.

use anyhow::{Result, ensure};
use futures::FutureExt;
use quorumkv_broker::core::log::Change;
use quorumkv_links::{Dialer, frames};
use quorumkv_protocol::frame::PEER_FRAME_LIMIT;
use quorumkv_protocol::hello::{AUXILIARY, Hello, Role};
use quorumkv_protocol::peer::{PeerEnvelope, PeerMessage, Vote};
use quorumkv_protocol::{EntryId, Epoch, NodeId};
use quorumkv_tests::brokerd::Cluster;
use quorumkv_tests::brokerd::goals::match_of;
use tokio::runtime::Runtime;

const ADVICE: &str = "a release before 0.3.0 does not work with this one";

#[test]
fn the_link_of_an_old_broker_is_refused_once_and_wins_no_vote() -> Result<()> {
    let (cluster, runtime, node) = (Cluster::start(1)?, Runtime::new()?, NodeId::new(2 << 56));
    let hello = Hello { versions: AUXILIARY, ..Hello::new(None, Role::Peer { node }) };
    let (mut reader, _writer) = runtime.block_on(async {
        let (reader, mut writer, _) =
            Dialer::default().connect(&cluster.peer_address(0), &hello, PEER_FRAME_LIMIT).await?;
        for counter in [100, 101] {
            let prepare = Vote::Prepare { epoch: Epoch::new(counter, node), configuration: EntryId::ZERO };
            let envelope = PeerEnvelope::<Change> { correlation: counter, body: PeerMessage::Vote(prepare) };
            frames::send(&mut writer, &envelope).await?;
        }
        anyhow::Ok((reader, writer))
    })?;
    cluster.wait_until("the refusal", |cluster| Ok(cluster.log(0).contains(ADVICE)))?;
    match_of(&cluster, 0, 2)?;
    ensure!(cluster.log(0).matches(ADVICE).count() == 1, "{}", cluster.log(0));
    let _entered = runtime.enter();
    let reply = frames::receive::<PeerEnvelope<Change>>(&mut reader).now_or_never();
    ensure!(reply.is_none(), "{reply:?}");
    Ok(())
}

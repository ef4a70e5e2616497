//! Nothing is promised, voted for, shown to a reader or committed before it is durable
//! (docs/design/README.md#guarantees).

use std::collections::BTreeMap;

use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::{AppendReply, PeerMessage, PropagateReply, VoteReply};
use quorumkv_protocol::{EntryId, LogIndex, NodeId};
use quorumkv_replica::Outgoing;

use crate::kvd::node::Node;

/// Whether the entry would survive a crash of the node, in its log or its checkpoint.
fn keeps(node: &Node, id: EntryId) -> bool {
    let log = &node.disk.synced;
    log.holds(id) || id.index <= log.base.index || id.index <= node.saved.applied.index
}

/// A committed entry must be durable on a quorum of the configuration that counted the votes. A disk lost
/// since the write still counts.
pub(super) fn check_quorum(entry: EntryId, configuration: &Configuration, nodes: &BTreeMap<NodeId, Node>) {
    let durable = configuration.count(|voter| keeps(&nodes[&voter], entry));
    assert!(
        durable >= configuration.quorum(),
        "entry {entry} is committed, and only {durable} voters of {configuration:?} would keep it"
    );
}

/// A message must remain true if its sender crashes.
pub(super) fn check_message(id: NodeId, message: &Outgoing, nodes: &BTreeMap<NodeId, Node>) {
    let sender = &nodes[&id];
    let log = &sender.disk.synced;
    match &message.envelope.body {
        PeerMessage::VoteReply(VoteReply::Granted { epoch, .. }) => {
            assert!(log.promise >= *epoch, "{id} grants {epoch} and would forget it");
        }
        PeerMessage::VoteReply(VoteReply::Write(AppendReply::Accepted { epoch, durable }))
        | PeerMessage::PropagateReply(PropagateReply::Entries(AppendReply::Accepted { epoch, durable })) => {
            let reaches = |index: LogIndex| index <= log.last().index.max(sender.saved.applied.index);
            // A later leader may have replaced the entry, even in the same batch. It is then in no log of
            // that leader's quorum, so the earlier vote cannot count.
            let is_replaced = log.promise > *epoch;
            assert!(
                reaches(*durable) || is_replaced,
                "{id} votes for {durable} of {epoch} and would lose it"
            );
        }
        PeerMessage::ReadSampleReply(reply) => {
            let last = reply.standing.last;
            let known = keeps(sender, last) || last.index <= reply.standing.committed;
            assert!(known, "{id} shows {last} to a reader and would lose it");
        }
        PeerMessage::Vote(_)
        | PeerMessage::VoteReply(_)
        | PeerMessage::Propagate(_)
        | PeerMessage::PropagateReply(_)
        | PeerMessage::ReadSample(_)
        | PeerMessage::Heartbeat(_)
        | PeerMessage::HeartbeatReply(_)
        | PeerMessage::NotMember { .. }
        | PeerMessage::Doubt { .. }
        | PeerMessage::Leaderless { .. }
        | PeerMessage::Rows { .. }
        | PeerMessage::RowsReply { .. }
        | PeerMessage::Ping
        | PeerMessage::Pong => {}
    }
}

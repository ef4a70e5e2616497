//! No node accepts entries of an epoch below its promise (docs/design/writes.md#replication).

use std::collections::BTreeSet;

use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::peer::{
    AppendReply, PeerEnvelope, PeerMessage, Propagate, PropagateReply, Vote, VoteReply,
};
use quorumkv_protocol::{Epoch, NodeId};

/// The receiver and correlation id of each stale append.
#[derive(Default)]
pub(crate) struct Accepts(BTreeSet<(NodeId, u64)>);

impl Accepts {
    /// A node with this promise is about to receive a message.
    pub(super) fn receiving(&mut self, id: NodeId, promise: Epoch, envelope: &PeerEnvelope<Mutation>) {
        let append = match &envelope.body {
            PeerMessage::Vote(Vote::Write(append)) | PeerMessage::Propagate(Propagate::Entries(append)) => {
                append
            }
            _ => return,
        };
        if append.epoch < promise {
            self.0.insert((id, envelope.correlation));
        }
    }

    pub(super) fn sent(&mut self, id: NodeId, envelope: &PeerEnvelope<Mutation>) {
        let is_accepted = matches!(
            envelope.body,
            PeerMessage::VoteReply(VoteReply::Write(AppendReply::Accepted { .. }))
                | PeerMessage::PropagateReply(PropagateReply::Entries(AppendReply::Accepted { .. }))
        );
        let is_late = envelope.body.is_reply() && self.0.remove(&(id, envelope.correlation));
        assert!(!(is_late && is_accepted), "{id} accepts below its promise: {:?}", envelope.body);
    }

    /// Correlation ids restart with the process.
    pub(super) fn started(&mut self, id: NodeId) {
        self.0.retain(|(node, _)| *node != id);
    }
}

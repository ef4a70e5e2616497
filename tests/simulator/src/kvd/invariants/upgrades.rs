//! Nothing is committed that a member cannot read, and no node is sent it. A node of an older release that joins
//! later does not become a voter (docs/design/upgrades.md).

use std::collections::BTreeMap;

use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Effect, Entry, KeyMeta};
use quorumkv_protocol::peer::{Append, PeerMessage, Propagate, PropagateReply, Vote};
use quorumkv_protocol::{NodeId, Version};
use quorumkv_replica::Outgoing;

use crate::kvd::applications::OLD_PROTOCOL;
use crate::kvd::node::Node;

/// The first committed version that older releases cannot read.
#[derive(Default)]
pub(super) struct Upgrades(Option<Version>);

impl Upgrades {
    /// Checks the next entry, with the configuration after it.
    pub(super) fn commit(
        &mut self,
        entry: &Entry,
        configuration: &Configuration,
        nodes: &BTreeMap<NodeId, Node>,
    ) {
        let is_old = |node: NodeId| nodes[&node].protocol == OLD_PROTOCOL;
        if self.0.is_none() && !is_plain(entry) {
            self.0 = Some(entry.id.version);
            let old = configuration.members().find(|member| is_old(member.node));
            assert_eq!(old, None, "a member cannot read {}", entry.id);
        }
        if self.0.is_some() && entry.configuration().is_some() {
            assert_eq!(configuration.count(is_old), 0, "{} has a voter that cannot read the log", entry.id);
        }
    }

    pub(super) fn sent(
        &self,
        id: NodeId,
        Outgoing { to, envelope }: &Outgoing,
        nodes: &BTreeMap<NodeId, Node>,
    ) {
        if nodes.get(to).is_none_or(|node| node.protocol != OLD_PROTOCOL) {
            return;
        }
        let is_readable = match &envelope.body {
            PeerMessage::Vote(Vote::Write(Append { entries, .. }))
            | PeerMessage::Propagate(Propagate::Entries(Append { entries, .. }))
            | PeerMessage::PropagateReply(PropagateReply::Fetched { entries, .. }) => {
                entries.iter().all(|entry| is_plain(entry))
            }
            PeerMessage::PropagateReply(PropagateReply::Chunk { chunk, .. }) => {
                self.0.is_none_or(|first| chunk.position.snapshot.version < first)
            }
            _ => true,
        };
        assert!(is_readable, "{id} sends {to} what it cannot read: {:?}", envelope.body);
    }
}

/// Whether every release can read the entry.
fn is_plain(entry: &Entry) -> bool {
    let has_meta =
        |effect: &Effect| matches!(effect, Effect::Put { meta, .. } if *meta != KeyMeta::default());
    entry.controls().is_empty()
        && entry.completion().is_none_or(|completion| completion.outcome.plain().is_some())
        && !entry.key_effects().iter().any(has_meta)
}

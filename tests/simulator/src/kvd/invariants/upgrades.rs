//! Nothing is committed that a member cannot read, and no node is sent it. A node of an older release that joins
//! later does not become a voter (docs/design/upgrades.md).

use std::collections::BTreeMap;

use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Body, Effect, Entry, KeyMeta};
use quorumkv_protocol::peer::{Append, PeerMessage, Propagate, PropagateReply, Vote};
use quorumkv_protocol::{LogIndex, NodeId};
use quorumkv_replica::Outgoing;

use crate::kvd::applications::{BEFORE_TRANSACTIONS, OLD_PROTOCOLS};
use crate::kvd::node::Node;

/// For each protocol version, the first committed entry that its release cannot read.
#[derive(Default)]
pub(super) struct Upgrades(BTreeMap<u16, LogIndex>);

impl Upgrades {
    /// Checks the next entry, with the configuration after it.
    pub(super) fn commit(
        &mut self,
        entry: &Entry,
        configuration: &Configuration,
        nodes: &BTreeMap<NodeId, Node>,
    ) {
        for protocol in OLD_PROTOCOLS {
            let is_old = |node: NodeId| nodes[&node].protocol == protocol;
            if !self.0.contains_key(&protocol) && !can_read(protocol, entry) {
                self.0.insert(protocol, entry.id.index);
                let old = configuration.members().find(|member| is_old(member.node));
                assert_eq!(old, None, "a member cannot read {}", entry.id);
            }
            if self.0.contains_key(&protocol) && entry.configuration().is_some() {
                assert_eq!(
                    configuration.count(is_old),
                    0,
                    "{} has a voter that cannot read the log",
                    entry.id
                );
            }
        }
    }

    pub(super) fn sent(
        &self,
        id: NodeId,
        Outgoing { to, envelope }: &Outgoing,
        nodes: &BTreeMap<NodeId, Node>,
    ) {
        let Some(protocol) = nodes.get(to).map(|node| node.protocol).filter(|it| OLD_PROTOCOLS.contains(it))
        else {
            return;
        };
        let is_readable = match &envelope.body {
            PeerMessage::Vote(Vote::Write(Append { entries, .. }))
            | PeerMessage::Propagate(Propagate::Entries(Append { entries, .. }))
            | PeerMessage::PropagateReply(PropagateReply::Fetched { entries, .. }) => {
                entries.iter().all(|entry| can_read(protocol, entry))
            }
            PeerMessage::PropagateReply(PropagateReply::Chunk { chunk, .. }) => {
                self.0.get(&protocol).is_none_or(|&first| chunk.position.snapshot.index < first)
            }
            _ => true,
        };
        assert!(is_readable, "{id} sends {to} what it cannot read: {:?}", envelope.body);
    }
}

/// Whether the release with an old protocol version can read the entry.
fn can_read(protocol: u16, entry: &Entry) -> bool {
    let states_version = matches!(&*entry.body, Body::Write(write) if write.version.is_some());
    !states_version && (protocol > BEFORE_TRANSACTIONS || is_plain(entry))
}

/// Whether it needs no transactions.
fn is_plain(entry: &Entry) -> bool {
    let has_meta =
        |effect: &Effect| matches!(effect, Effect::Put { meta, .. } if *meta != KeyMeta::default());
    entry.controls().is_empty()
        && entry.completion().is_none_or(|completion| completion.outcome.plain().is_some())
        && !entry.key_effects().iter().any(has_meta)
}

//! The applied state of a server: the tree, and its position in the log.

use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, NodeId};

use crate::core::tree::Tree;

/// The applied state. Cloning takes constant time, because clones share structure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct State {
    /// Znodes and sessions.
    pub tree: Tree,
    /// The last applied entry.
    pub applied: EntryId,
    /// The members as of that entry.
    pub members: Configuration,
}

impl State {
    /// The initial state of an ensemble with these members.
    #[must_use]
    pub fn first(members: Configuration) -> Self {
        Self { tree: Tree::new(), applied: EntryId::ZERO, members }
    }

    /// Whether the ensemble has no member but `me`. A joining server learns of the others before it learns of
    /// itself.
    #[must_use]
    pub fn is_standalone(&self, me: NodeId) -> bool {
        self.members.members().all(|member| member.node == me)
    }
}

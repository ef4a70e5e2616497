//! The actions of the model.

use crate::log::{Epoch, Index};

/// A transition of the model.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// The election chooses a node for an epoch; its own promise is durable before it requests others.
    Contend {
        /// The node that contends.
        node: usize,
        /// For which epoch.
        epoch: Epoch,
    },
    /// A replica promises to follow an epoch, and reports its log; the candidate receives that.
    Promise {
        /// The node that promises.
        node: usize,
        /// Which epoch.
        epoch: Epoch,
    },
    /// A candidate with enough promises adopts one entry of the best log among them.
    Adopt {
        /// The node that takes it.
        node: usize,
    },
    /// A candidate that holds the best log opens its epoch.
    Open {
        /// The node that opens it.
        node: usize,
    },
    /// An established leader accepts a client's write.
    Write {
        /// The leader.
        node: usize,
    },
    /// A replica gets the entry at `index` that the leader of `epoch` sent.
    Append {
        /// The node that gets it.
        node: usize,
        /// From whose log.
        epoch: Epoch,
        /// Which entry.
        index: Index,
    },
    /// A replica's log and promise become durable; its votes go out.
    Sync {
        /// Whose.
        node: usize,
    },
    /// A leader has enough votes for all up to `index`: that is committed and acknowledged.
    Commit {
        /// The leader.
        node: usize,
        /// Up to where.
        index: Index,
    },
    /// A replica learns the commit position of the leader of `epoch`.
    Learn {
        /// The node that learns it.
        node: usize,
        /// From which leader.
        epoch: Epoch,
    },
    /// A replica loses what is not durable, and restarts.
    Crash {
        /// The node.
        node: usize,
        /// Whether only the first part of its write survives: the truncation, but not the entries after it.
        torn: bool,
    },
    /// A replica answers a read.
    Answer {
        /// The node that answers.
        node: usize,
    },
}

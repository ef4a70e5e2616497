//! What a node reports about disk space.

use quorumkv_state::Shortage;

use super::Node;

impl Node {
    /// The owner reports what this node's disk lacks.
    pub(crate) fn set_disk(&self, shortage: Option<Shortage>) {
        self.metrics.disk_full(shortage.is_some());
        self.change(|published| published.shortage = shortage);
    }

    /// The owner reports whether this node leads, and refuses puts because no quorum has space.
    pub(crate) fn set_refuses_growth(&self, refuses: bool) {
        match (self.published().refuses_growth, refuses) {
            (false, true) => {
                tracing::warn!(
                    "no majority has disk space: writes are refused; deletes and reads are served"
                );
            }
            (true, false) => tracing::info!("this node no longer refuses writes for lack of space"),
            _ => return,
        }
        self.change(|published| published.refuses_growth = refuses);
    }

    /// What this node's disk lacks.
    pub(crate) fn disk_shortage(&self) -> Option<Shortage> {
        self.published().shortage
    }

    /// Describes a lack of space on this node, or one that has writes refused. Only the leader knows of the latter.
    pub(crate) fn disk_remark(&self) -> Option<String> {
        let published = self.published();
        Some(match (published.shortage, published.refuses_growth) {
            (Some(shortage), true) => format!("{shortage}: writes are refused"),
            (Some(shortage), false) => format!("{shortage}: writes need a majority of nodes with space"),
            (None, true) => {
                "the disk of another node is nearly full, and no majority has space: writes are refused"
                    .to_owned()
            }
            (None, false) => return None,
        })
    }
}

//! What a node reports about disk space.

use quorumkv_state::Shortage;

use super::Node;

impl Node {
    /// The owner reports what this node's disk lacks, and whether another voter's disk is known to be full.
    pub(crate) fn set_disk(&self, shortage: Option<Shortage>, is_other_disk_full: bool) {
        self.metrics.disk_full(shortage.is_some());
        self.change(|published| {
            (published.shortage, published.is_other_disk_full) = (shortage, is_other_disk_full);
        });
    }

    /// What this node's disk lacks.
    pub(crate) fn disk_shortage(&self) -> Option<Shortage> {
        self.published().shortage
    }

    /// Why writes are refused, if the reason is a disk. Only the leader knows of the disks of other nodes.
    pub(crate) fn disk_remark(&self) -> Option<String> {
        let published = self.published();
        match published.shortage {
            Some(shortage) => Some(format!("{shortage}: writes are refused")),
            None if published.is_other_disk_full => {
                Some("the disk of another node is nearly full: writes are refused".to_owned())
            }
            None => None,
        }
    }
}

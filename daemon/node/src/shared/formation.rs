//! Keeps a restored node from acknowledging writes on one disk if its settings describe a larger cluster
//! (docs/design/recovery.md#a-cluster-that-begins-on-one-disk).

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use kvd_data_dir::restored_mark;
use quorumkv_protocol::membership::Configuration;

use crate::config::Config;

/// What a waiting node tells its clients and its operator.
pub(crate) const AWAITS_SECOND_VOTER: &str = "this restored node takes writes once a second node has its data: start \
    another node with an empty directory, and run `kvctl member add HOST:PORT`. To serve alone, list only this node in \
    --peers, or with --zookeeper give --cluster-size 1";

/// The wait of a restored node for a second voter.
#[derive(Debug)]
pub(crate) struct Formation {
    mark: PathBuf,
    is_waiting: AtomicBool,
}

impl Formation {
    pub(super) fn new(config: &Config) -> Self {
        let mark = restored_mark(&config.data_dir);
        let formation = Self { is_waiting: AtomicBool::new(mark.exists()), mark };
        if !config.expects_others {
            formation.end();
        } else if formation.is_waiting() {
            tracing::warn!("{AWAITS_SECOND_VOTER}");
        }
        formation
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Relaxed)
    }

    /// Follows the committed members. The wait never begins again, since an operator may shrink the cluster to one node.
    pub(crate) fn observe(&self, committed: &Configuration) {
        if committed.voters.len() > 1 {
            self.end();
        }
    }

    fn end(&self) {
        if self.is_waiting.swap(false, Ordering::Relaxed)
            && let Err(error) = fs::remove_file(&self.mark)
        {
            tracing::warn!("cannot remove {}: {error}", self.mark.display());
        }
    }
}

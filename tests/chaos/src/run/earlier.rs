//! Waits for the one recovery in which the earlier release is slower than the current one has to be.

use std::time::Duration;

use anyhow::Result;
use quorumkv_tests::cluster::wait_until;

use crate::cluster::Cluster;
use crate::testbed::Release;

/// After a failed flush, `20af8ee` reports a full disk until it has reopened its database. That waits for the snapshots
/// it has sent, which it holds for 60 s after their last chunk.
const SPACE_TIMEOUT: Duration = Duration::from_secs(90);

/// Waits until no member of the earlier release reports its own disk as full. The disks must be healed.
pub(super) async fn wait_for_space(cluster: &Cluster) -> Result<()> {
    let has_space = async || {
        for number in cluster.members() {
            // A node that does not answer is left to the check that all serve.
            if cluster.node(number).release() == Release::Earlier
                && let Ok(status) = cluster.status(number).await
                && status.remarks.contains("the disk is nearly full")
            {
                return Err(format!("n{number}: {}", status.remarks));
            }
        }
        Ok(())
    };
    Ok(wait_until(SPACE_TIMEOUT, "the earlier release has found its free space", has_space).await?)
}

//! Upgrades from an earlier release, and the way back (docs/operate/upgrading.md).

use anyhow::Result;

use super::FaultOutcome;
use super::context::Context;
use super::structure::wipe_with;
use crate::testbed::Release;

/// Restarts a node of the earlier release with the current one.
pub(super) async fn upgrade(context: &Context) -> Result<FaultOutcome> {
    let (mut nodes, mut rng) = (context.cluster.members(), context.rng());
    nodes.retain(|&number| context.cluster.node(number).release() == Release::Earlier);
    rng.shuffle(&mut nodes);
    let Some(claim) = nodes.into_iter().find_map(|number| context.cluster.claim(number)) else {
        return Ok(FaultOutcome::Skipped("all are upgraded, or claimed by other faults"));
    };
    let _ongoing = context.begins(format!("n{}", claim.node().number()));
    let _ran = if rng.bool() { claim.terminate().await? } else { claim.kill().await? };
    claim.node().install(Release::Current);
    Ok(FaultOutcome::Over)
}

/// Starts the earlier release on an empty disk, which the others restore.
pub(super) async fn downgrade(context: &Context) -> Result<FaultOutcome> {
    let members = context.cluster.members();
    let earlier =
        members.iter().filter(|&&number| context.cluster.node(number).release() == Release::Earlier);
    // The last upgrade enables the new protocol version, and other faults may be upgrading a minority now.
    if earlier.count() < (members.len() / 2).max(1) {
        return Ok(FaultOutcome::Skipped("the cluster may have enabled its new protocol version"));
    }
    wipe_with(context, |node| node.install(Release::Earlier)).await
}

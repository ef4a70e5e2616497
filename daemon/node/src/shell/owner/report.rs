//! Reports the events of a node in its log and its metrics.

use quorumkv_protocol::NodeId;
use quorumkv_protocol::hello::VERSIONS;
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_replica::{Notice, StepDownReason};

use super::{Owner, damage};

impl Owner {
    /// Reports the changes of the cluster's settings that were applied since the last call.
    pub(super) fn report_settings(&mut self) {
        let after = self.node.state().settings();
        let before = std::mem::replace(&mut self.settings, after);
        self.node.metrics.settings(after);
        if after.protocol > before.protocol.max(VERSIONS.lowest) {
            tracing::info!("enabled protocol version {}; older releases can no longer join", after.protocol);
        }
        match (before.history, after.history) {
            (None, Some(Retention { keep_ms, max_bytes })) => {
                tracing::info!(keep_ms, max_bytes, from = %after.compacted, "turned history on");
            }
            (Some(_), None) => tracing::info!("turned history off"),
            (Some(old), Some(new @ Retention { keep_ms, max_bytes })) if old != new => {
                tracing::info!(keep_ms, max_bytes, "changed the retention of history");
            }
            _ if after.compacted != before.compacted => {
                tracing::debug!(oldest = %after.compacted, "compacted history");
            }
            _ => {}
        }
    }

    /// Reports a notice of the replica in the log and in the metrics.
    pub(super) fn report(&self, notice: &Notice) {
        let name = |node: NodeId| self.node.topology.address_of(node).unwrap_or_else(|| node.to_string());
        self.node.metrics.notice(notice);
        self.node.timeline.record_notice(&self.node, notice);
        match notice {
            Notice::Promised { epoch } => tracing::info!(%epoch, "promised to follow"),
            Notice::Following { epoch } => {
                tracing::info!(leader = name(epoch.node()), %epoch, "following leader");
            }
            Notice::EpochTooLow { promise } => {
                tracing::info!(%promise, "epoch too low; allocating a higher one");
            }
            Notice::Campaigning { epoch } => tracing::info!(%epoch, "became candidate"),
            Notice::Promises { epoch, granted, voters, behind } => match behind {
                Some((source, by)) => tracing::info!(
                    %epoch, from = name(*source), entries = by,
                    "votes {granted} of {voters}; fetching a better log first"
                ),
                None => tracing::info!(%epoch, "votes {granted} of {voters}; own log is the best"),
            },
            Notice::Established { epoch, opening } => {
                tracing::info!(%epoch, index = %opening, "became leader");
            }
            Notice::SteppedDown { epoch, reason: StepDownReason::Fenced { by } } => {
                tracing::warn!(%epoch, "stepped down: fenced by epoch {by}");
            }
            Notice::SteppedDown { epoch, reason: StepDownReason::Requested } => {
                tracing::info!(%epoch, "stepped down");
            }
            Notice::SteppedDown { epoch, reason: StepDownReason::Removed } => {
                tracing::info!(%epoch, "stepped down: removed from the cluster");
            }
            Notice::SteppedDown { epoch, reason: StepDownReason::Learner } => {
                tracing::info!(%epoch, "stepped down: this node's promotion to a voter was not committed");
            }
            Notice::SteppedDown { epoch, reason: StepDownReason::Damaged } => {
                tracing::warn!(%epoch, "stepped down: the state is damaged");
            }
            Notice::Damaged(damage) => tracing::error!("{}", damage::describe(*damage)),
            Notice::Repaired { snapshot } => tracing::info!(%snapshot, "the damaged state was replaced"),
            Notice::Differs { node, index } => {
                tracing::error!(replica = name(*node), %index, "a replica's state differs from that of a majority");
            }
            Notice::Undecided { index, .. } => {
                tracing::error!(%index, "the replicas' states differ, and no majority agrees");
            }
            Notice::Degraded(_) | Notice::Removed { .. } => {}
            Notice::Depose { epoch } => tracing::debug!(%epoch, "a majority cannot reach the leader"),
            Notice::NotAVoter => tracing::warn!("elected, but not a voter; declining leadership"),
            Notice::SampleVoid { configuration } => {
                tracing::debug!(%configuration, "read found a newer configuration; resampling");
            }
            Notice::Reconfigured { id } => {
                tracing::info!(entry = %id, "the members are now {}", describe(self.replica.configuration()));
            }
            Notice::ConfigurationCommitted { id } => tracing::info!(entry = %id, "configuration committed"),
            Notice::Diverged { node, from } => {
                tracing::info!(replica = name(*node), %from, "follower log diverged; repairing");
            }
            Notice::TooFarBehind { node } => {
                tracing::info!(replica = name(*node), "a replica needs a snapshot");
            }
            Notice::Restoring { source } => tracing::info!(from = name(*source), "restoring from a snapshot"),
            Notice::Restored { snapshot } => tracing::info!(%snapshot, "restored"),
            Notice::ReadConflict { rounds } => {
                tracing::debug!(rounds, "read conflict; resampling");
            }
            Notice::Corruption { differing: (one, other), entry } => tracing::error!(
                %entry, "{} and {} hold different data under one version", name(*one), name(*other)
            ),
            Notice::ProtocolViolation { node, what } => {
                tracing::warn!(peer = name(*node), "protocol violation by peer; ignored a message: {what}");
            }
        }
    }
}

/// The members as text, for the log.
fn describe(configuration: &Configuration) -> String {
    let addresses = |members: &[Member]| {
        members.iter().map(|member| member.address.as_str()).collect::<Vec<_>>().join(", ")
    };
    let (voters, learners) = (addresses(&configuration.voters), addresses(&configuration.learners));
    if learners.is_empty() { voters } else { format!("{voters}; learning: {learners}") }
}

//! Renders the notices of a replica.

use quorumkv_protocol::NodeId;
use quorumkv_replica::{Damage, Degraded, Notice, StepDownReason};

use super::{epoch, id, node, write_id};

/// Renders a notice.
pub(crate) fn notice(notice: &Notice) -> String {
    match notice {
        Notice::Promised { epoch: of } => format!("promised {}", epoch(*of)),
        Notice::Following { epoch: of } => format!("follows {}", epoch(*of)),
        Notice::EpochTooLow { promise } => format!("the epoch is too low: promised {}", epoch(*promise)),
        Notice::Campaigning { epoch: of } => format!("contends for {}", epoch(*of)),
        Notice::NotAVoter => "has no vote, so it does not contend".to_owned(),
        Notice::Promises { epoch: of, granted, voters, behind } => {
            let behind =
                behind.map_or(String::new(), |(best, by)| format!(", {by} entries behind {}", node(best)));
            format!("has {granted} of {voters} promises for {}{behind}", epoch(*of))
        }
        Notice::Established { epoch: of, opening } => format!("leads {} from {opening} on", epoch(*of)),
        Notice::SteppedDown { epoch: of, reason: StepDownReason::Fenced { by } } => {
            format!("stepped down from {}: fenced by {}", epoch(*of), epoch(*by))
        }
        Notice::SteppedDown { epoch: of, reason: StepDownReason::Requested } => {
            format!("stepped down from {}: told to", epoch(*of))
        }
        Notice::SteppedDown { epoch: of, reason: StepDownReason::Removed } => {
            format!("stepped down from {}: removed", epoch(*of))
        }
        Notice::SteppedDown { epoch: of, reason: StepDownReason::Learner } => {
            format!("stepped down from {}: it is a learner", epoch(*of))
        }
        Notice::SteppedDown { epoch: of, reason: StepDownReason::Damaged } => {
            format!("stepped down from {}: its state is damaged", epoch(*of))
        }
        Notice::Damaged(Damage::Unreadable) => "cannot read its state".to_owned(),
        Notice::Damaged(Damage::Differs) => "has another state than the others".to_owned(),
        Notice::Repaired { snapshot } => format!("was repaired with {}", id(*snapshot)),
        Notice::Differs { node: other, index } => {
            format!("the state of {} differs after {index}", node(*other))
        }
        Notice::Undecided { groups, index } => {
            let group = |nodes: &Vec<NodeId>| nodes.iter().copied().map(node).collect::<Vec<_>>().join(" ");
            let groups: Vec<String> = groups.iter().map(group).collect();
            format!("the states of {} differ after {index}", groups.join(" and "))
        }
        Notice::Degraded(Degraded::NoQuorum { heard, needed }) => {
            format!("is degraded: reaches {heard} of {needed}")
        }
        Notice::Degraded(Degraded::DiskFull) => "is degraded: its disk is nearly full".to_owned(),
        Notice::Degraded(Degraded::LogUnreadable) => "is degraded: its log cannot be read".to_owned(),
        Notice::Degraded(Degraded::LogStalled(time)) => format!("is degraded: its log stalls for {time:?}"),
        Notice::Degraded(Degraded::StateStalled(time)) => format!("is degraded: no apply for {time:?}"),
        Notice::Degraded(Degraded::ReadsStalled(time)) => format!("is degraded: no read for {time:?}"),
        Notice::Degraded(Degraded::SlowLinks(time)) => format!("is degraded: no pong for {time:?}"),
        Notice::Diverged { node: other, from } => format!("{} differs after {from}", node(*other)),
        Notice::TooFarBehind { node: other } => format!("{} is too far behind", node(*other)),
        Notice::Restoring { source } => format!("is restored from {}", node(*source)),
        Notice::Restored { snapshot } => format!("was restored to {}", id(*snapshot)),
        Notice::ReadConflict { rounds } => format!("a read is in conflict, round {rounds}"),
        Notice::SampleVoid { configuration } => {
            format!("a sample is void: there are members of {}", id(*configuration))
        }
        Notice::Reconfigured { id: by } => format!("the members are those of {}", id(*by)),
        Notice::ConfigurationCommitted { id: by } => format!("the members of {} are committed", id(*by)),
        Notice::Removed { since } => format!("was removed by {}", id(*since)),
        Notice::Corruption { differing: (one, other), entry: at } => {
            format!("{} and {} differ at {}", node(*one), node(*other), write_id(*at))
        }
        Notice::Depose { epoch: of } => format!("impeaches the leader of {}", epoch(*of)),
        Notice::ProtocolViolation { node: other, what } => format!("{} is absurd: {what}", node(*other)),
    }
}

//! The elections, joins and restores that a node has seen since its start, for the console.

use std::collections::VecDeque;
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::Configuration;
use quorumkv_replica::Notice;
use serde::{Deserialize, Serialize};

use super::Node;
use super::unstarted::is_unstarted;

/// Beyond this many milestones, the oldest is forgotten.
const MAX_MILESTONES: usize = 64;

/// An event in the life of a cluster. Nodes exchange these as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Milestone {
    /// An identifier that is equal on all nodes that have seen the event.
    pub(crate) id: String,
    /// Unix milliseconds.
    pub(crate) at_ms: u64,
    pub(crate) kind: MilestoneKind,
    /// The address of the node that it is about, and the rest of the sentence.
    pub(crate) node: String,
    pub(crate) what: String,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum MilestoneKind {
    Election,
    Progress,
    Trouble,
}

#[derive(Debug, Default)]
pub(crate) struct Timeline(Mutex<VecDeque<Milestone>>);

impl Timeline {
    pub(crate) fn milestones(&self) -> Vec<Milestone> {
        self.0.lock().iter().cloned().collect()
    }

    /// Records an event. `occasion` distinguishes it from others with the same words; the default is the time.
    pub(crate) fn record(&self, kind: MilestoneKind, node: &str, what: String, occasion: Option<u64>) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let at_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let id = format!("{node} {what} {}", occasion.unwrap_or(at_ms));
        let mut milestones = self.0.lock();
        if milestones.iter().any(|known| known.id == id) {
            return;
        }
        if milestones.len() == MAX_MILESTONES {
            milestones.pop_front();
        }
        milestones.push_back(Milestone { id, at_ms, kind, node: node.to_owned(), what });
    }

    /// Records who has joined and left between two committed configurations.
    pub(super) fn record_members(&self, old: &Configuration, new: &Configuration) {
        if old.voters.is_empty() {
            return;
        }
        for member in new.members() {
            let what = match (old.member(member.node), new.is_learner(member.node)) {
                (None, _) if is_unstarted(&member.address) => "was added, and has not started yet",
                (None, true) => "joined as a learner",
                (None, false) => "joined as a voter",
                (Some(_), false) if old.is_learner(member.node) => "became a voter",
                (Some(before), _) if is_unstarted(&before.address) && !is_unstarted(&member.address) => {
                    "joined"
                }
                (Some(_), _) => continue,
            };
            self.record(MilestoneKind::Progress, &member.address, what.to_owned(), Some(member.node.get()));
        }
        for member in old.members().filter(|member| new.member(member.node).is_none()) {
            let is_replaced = new.members().any(|other| other.address == member.address);
            let what = if is_replaced { "gave up its former identity" } else { "was removed" };
            self.record(MilestoneKind::Trouble, &member.address, what.to_owned(), Some(member.node.get()));
        }
    }

    /// Records a notice of the replica of `here`, if it is a milestone.
    pub(crate) fn record_notice(&self, here: &Node, notice: &Notice) {
        use MilestoneKind::{Election, Progress, Trouble};
        let name = |node: NodeId| here.topology.address_of(node).unwrap_or_else(|| node.to_string());
        let (kind, epoch, what) = match notice {
            Notice::Established { epoch, .. } | Notice::Following { epoch } => {
                (Election, Some(epoch), format!("was elected leader of epoch {}", epoch.counter()))
            }
            Notice::Depose { epoch } => (
                Trouble,
                Some(epoch),
                format!("was deposed in epoch {}: a majority cannot reach it", epoch.counter()),
            ),
            Notice::SteppedDown { epoch, .. } => {
                (Trouble, Some(epoch), format!("stepped down from epoch {}", epoch.counter()))
            }
            Notice::Restoring { source } => {
                (Trouble, None, format!("began to restore from {}", name(*source)))
            }
            Notice::Restored { snapshot } | Notice::Repaired { snapshot } => {
                (Progress, None, format!("was restored from a snapshot at index {}", snapshot.index))
            }
            _ => return,
        };
        let other = epoch.map(|epoch| epoch.node()).filter(|&node| node != here.id);
        // A node that joins does not know the leader's address yet. The others have recorded its election.
        let Some(subject) =
            other.map_or_else(|| Some(here.address.clone()), |node| here.topology.address_of(node))
        else {
            return;
        };
        self.record(kind, &subject, what, epoch.map(|epoch| epoch.counter()));
    }
}

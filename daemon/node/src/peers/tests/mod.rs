mod founding;
mod fuzz;
mod simulation;

use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, LogIndex, NodeId};

pub(super) const CLUSTER: ClusterId = ClusterId::new(1);

fn address(node: u64) -> String {
    format!("n{node}:1")
}

/// These voters, as logged at this version.
pub(super) fn configuration(version: u64, voters: &[u64]) -> Configuration {
    let voters = voters.iter().map(|&node| Member { node: NodeId::new(node), address: address(node) });
    Configuration {
        id: EntryId::new(Epoch::ZERO, LogIndex::new(version)),
        ..Configuration::first(voters.collect())
    }
}

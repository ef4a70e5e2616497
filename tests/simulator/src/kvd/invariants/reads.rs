//! Every quorum read that carries evidence satisfies the rule in `docs/design/reads.md`, recomputed here from
//! its witnesses.

use quorumkv_protocol::LogIndex;
use quorumkv_protocol::client::{Evidence, Rule, Versioned, Witness};

use super::entries::Entries;

/// A read was answered with this value, when the log was committed up to an index.
pub(super) fn check(evidence: &Evidence, value: Option<&Versioned>, entries: &Entries, committed: LogIndex) {
    let last = evidence.witnesses.iter().map(|witness| witness.last).max().expect("somebody has answered");
    let decider = evidence.witnesses.iter().find(|witness| witness.decided);
    let decider = decider.unwrap_or_else(|| panic!("nobody decided: {evidence:?}"));
    assert_eq!(decider.last.epoch, last.epoch, "the decider is not of the highest epoch: {evidence:?}");
    let Some(version) = value.map(|value| value.version) else { return };
    // The decider may since have reported a later entry, or the deletion of the key.
    let is_held = decider.touched.is_none_or(|touched| version <= touched.version);
    assert!(is_held, "the decider never held {version}: {evidence:?}");

    // A committed entry may be proven by its version, which is at most its index.
    let returned = decider.touched.filter(|touched| touched.version == version);
    let index = returned.map(|write| entries.index_of(write)).filter(|&index| index > committed);
    let index = index.unwrap_or(version.lowest_index());
    let from_epoch = || evidence.witnesses.iter().filter(|witness| witness.last.epoch == last.epoch);
    let is_known = from_epoch().any(|witness| index <= witness.committed);
    let votes = |witness: &&Witness| witness.promise == witness.last.epoch && witness.last.index >= index;
    let is_chosen = from_epoch().filter(votes).count() >= evidence.quorum as usize;
    let holds = match evidence.rule {
        Some(Rule::KnownCommitted) => is_known,
        Some(Rule::Chosen) => is_chosen,
        None => false,
    };
    assert!(
        holds,
        "{version} is returned, and its evidence does not prove that it is committed: {evidence:?}"
    );
}

//! The age of this node's state, for local reads (docs/design/reads.md).
//!
//! A leader's message proves nothing about time: it may have waited in a socket, and its sender may be deposed. But
//! the answers to a sample show all that was committed before this node sent it.

use quorumkv_mutants::mutant;
use quorumkv_protocol::EntryId;

use crate::core::Core;
use crate::machine::Machine;
use crate::time::Timestamp;

/// The bound on the state's age that samples have proved.
#[derive(Debug, Default)]
pub(super) struct Age {
    /// The state has every entry that was committed before this time.
    pub(super) confirmed: Option<Timestamp>,
    /// The correlation of the last sample that was sent to renew that time.
    pub(super) probe: Option<u64>,
    /// When that sample was sent.
    probed: Timestamp,
    /// The next such time, and the entry that has to be applied first.
    awaited: Option<(Timestamp, EntryId)>,
}

impl Age {
    /// Whether a sample is due because clients' reads have caused none.
    pub(super) fn needs_probe<M: Machine>(&self, core: &Core<M>) -> bool {
        let last = self.probed.max(self.confirmed.unwrap_or_default());
        core.settings.age_probe.is_some_and(|interval| core.now.since(last) >= interval)
            && self.awaited.is_none()
            && core.is_member()
            && !core.integrity.is_damaged()
    }

    pub(super) const fn on_probe_sent(&mut self, correlation: u64, now: Timestamp) {
        (self.probe, self.probed) = (Some(correlation), now);
    }

    /// A quorum has answered a sample that was `sent` then, and its best log ends with `last`.
    pub(super) fn on_sample<M: Machine>(&mut self, core: &Core<M>, sent: Timestamp, last: EntryId) {
        // This node's vote for an entry may have left before its own answer showed that entry as durable.
        let last = last.max(core.log.last_id());
        self.awaited.get_or_insert((mutant!(AgeFromAnswer => core.now, else sent), last));
        self.advance(core);
    }

    pub(super) fn advance<M: Machine>(&mut self, core: &Core<M>) {
        let Some((sent, last)) = self.awaited else { return };
        if mutant!(AgeBeforeApply => true, else last <= core.applied_id()) {
            (self.confirmed, self.awaited) = (self.confirmed.max(Some(sent)), None);
        }
    }
}

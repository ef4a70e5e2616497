//! The integrity of the local state: digested on the leader's request, and quarantined while damaged
//! (docs/design/recovery.md#damage).
//!
//! Votes and promises are in the log, so a node with a damaged state keeps voting. It serves no reads, does
//! not lead, and applies nothing until it has pulled the leader's full state, or until a check has shown that its
//! own returns no wrong data.

use quorumkv_protocol::peer::{Compare, Compared, Digest, MAX_COMPARED_BYTES};
use quorumkv_protocol::{Epoch, LogIndex};

use crate::effects::Damage;
use crate::input::Recovered;

/// This node's knowledge of damage to its own state.
#[derive(Debug, Default)]
pub(crate) struct Integrity {
    /// While the state is damaged: the commit index at the time of detection. No later entry is being
    /// applied.
    damaged: Option<LogIndex>,
    /// The kind of damage, if it was detected since this node started.
    damage: Option<Damage>,
    /// Damage that was found and not acted upon yet.
    found: Option<Damage>,
    /// Whether a sole voter, which cannot be repaired, has reported the damage.
    reported: bool,
    /// Whether the state is used although parts of it cannot be read, because no leader could replace it.
    is_tolerated: bool,
    /// The latest requested comparison, and this node's answer once it is computed.
    requested: Option<(Epoch, u64)>,
    digest: Option<Digest>,
}

impl Integrity {
    /// The integrity of a node that has just started. If it is the only voter, no other could repair it.
    pub(crate) fn recover<P>(recovered: &Recovered<P>, is_sole_voter: bool) -> Self {
        let damaged = (recovered.damaged && !is_sole_voter).then_some(recovered.applied.index);
        let found = (recovered.damaged && is_sole_voter).then_some(Damage::Unreadable);
        Self { damaged, found, ..Self::default() }
    }

    /// Records damage, which is handled at the next flush.
    pub(crate) fn found(&mut self, damage: Damage) {
        if !self.is_tolerated || damage != Damage::Unreadable {
            self.found.get_or_insert(damage);
        }
    }

    /// Records that the state returns no wrong data. If that ends a quarantine, returns the last entry that was applied
    /// or queued for that.
    pub(crate) fn checked(&mut self, is_intact: bool) -> Option<LogIndex> {
        if [self.damage, self.found].contains(&Some(Damage::Differs)) {
            return None;
        }
        (self.damage, self.found, self.reported, self.is_tolerated) = (None, None, false, !is_intact);
        self.damaged.take()
    }

    pub(crate) const fn is_tolerated(&self) -> bool {
        self.is_tolerated
    }

    pub(crate) const fn is_damaged(&self) -> bool {
        self.damaged.is_some()
    }

    /// Whether the state may be silently wrong, so that a copy of it would pass for correct.
    pub(crate) fn may_be_incorrect(&self) -> bool {
        self.is_damaged() && self.damage != Some(Damage::Unreadable)
    }

    /// Whether a snapshot of this index would replace everything of the damaged state.
    pub(crate) fn is_repaired_by(&self, snapshot: LogIndex) -> bool {
        self.damaged.is_some_and(|floor| snapshot >= floor)
    }

    /// Records the leader's comparison request. Returns true if this node must compute a digest.
    pub(crate) fn ask(&mut self, epoch: Epoch, compare: &Compare, committed: LogIndex) -> bool {
        let requested = Some((epoch, compare.round));
        if self.requested == requested {
            return false;
        }
        (self.requested, self.digest) = (requested, None);
        let is_past = committed > compare.index;
        !is_past && !self.is_damaged() && compare.bytes <= MAX_COMPARED_BYTES
    }

    /// The answer to a comparison, if it has been computed.
    pub(crate) fn answer(&self, epoch: Epoch, round: u64) -> Option<Compared> {
        let is_requested = self.requested == Some((epoch, round));
        let digest = self.digest.filter(|_| is_requested)?;
        Some(Compared { round, digest })
    }

    /// The part of the state that a leader asked for was digested.
    pub(crate) fn digested(&mut self, epoch: Epoch, round: u64, digest: Digest) {
        if self.requested == Some((epoch, round)) {
            self.digest = Some(digest);
        }
    }

    /// The leader reports that a quorum has a different digest. The report may concern a state from before a
    /// restart or repair, so it is checked against the current digest.
    pub(crate) fn differs(&mut self, epoch: Epoch, round: u64, right: Digest) {
        if self.answer(epoch, round).is_some_and(|mine| mine.digest != right) {
            self.found(Damage::Differs);
        }
    }

    /// Damage that was found and not acted upon yet.
    pub(crate) const fn take_found(&mut self) -> Option<Damage> {
        self.found.take()
    }

    /// Whether damage should be reported. A sole voter keeps running with it, and reports it once.
    pub(crate) fn is_new(&mut self, is_sole_voter: bool) -> bool {
        if self.is_damaged() || (is_sole_voter && self.reported) {
            return false;
        }
        self.reported = is_sole_voter;
        true
    }

    /// Quarantines the state. Entries up to `committed` may still be queued for applying.
    pub(crate) fn quarantine(&mut self, damage: Damage, committed: LogIndex) {
        self.damaged = Some(committed);
        self.damage = Some(damage);
        self.digest = None;
    }
}

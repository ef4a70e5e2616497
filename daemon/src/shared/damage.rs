//! Records damage to the data on disk, and its repair, for the status and the metrics.

use std::sync::atomic::Ordering;
use std::time::Instant;

use quorumkv_protocol::client::DamagedPart;

use super::Node;

/// Damage that was found on the disk.
#[derive(Clone, Debug)]
pub(super) struct DamageRecord {
    pub(super) part: DamagedPart,
    pub(super) what: String,
    pub(super) at: Instant,
    pub(super) repaired: Option<Instant>,
}

impl Node {
    /// Damage was found on the disk.
    pub(crate) fn damage_found(&self, part: DamagedPart, what: String) {
        self.metrics.damage_found(part);
        let found = DamageRecord { part, what, at: Instant::now(), repaired: None };
        self.change(|published| published.damage = Some(found));
    }

    /// Records damage, unless it is known already. Returns whether it is new.
    pub(crate) fn damage_noticed(&self, part: DamagedPart, what: &str) -> bool {
        let is_known = |found: DamageRecord| found.part == part && found.repaired.is_none();
        let is_new = !self.published().damage.is_some_and(is_known);
        if is_new {
            self.damage_found(part, what.to_owned());
        }
        is_new
    }

    /// The states of some replicas differ, and it is impossible to tell which are right.
    pub(crate) fn set_undecided(&self, what: String) {
        self.change(|published| published.undecided = Some((what, Instant::now())));
    }

    /// Some of this node's data was lost before it started, so it rejoins with a new identity.
    pub(crate) fn lost(&self, part: DamagedPart, what: String) {
        self.is_rejoining.store(true, Ordering::Relaxed);
        self.damage_found(part, what);
    }

    /// The damage was repaired: that of this part, or all damage.
    pub(crate) fn damage_repaired(&self, part: Option<DamagedPart>) {
        let is_of = |found: &&mut DamageRecord| part.is_none_or(|part| found.part == part);
        self.change(|published| {
            if let Some(found) = published.damage.as_mut().filter(is_of) {
                self.metrics.damage_repaired(found.part);
                found.repaired = Some(Instant::now());
            }
        });
    }

    /// Whether the state is damaged. It is not used until it is repaired.
    pub(crate) fn is_quarantined(&self) -> bool {
        self.quarantined.load(Ordering::Relaxed)
    }
}

//! Groups without members expire together with their offsets.

use std::collections::BTreeMap;

use crate::core::Core;
use crate::core::log::Change;
use crate::core::state::{EXPIRY, Group};

/// How often the leader checks for expired groups: as in Kafka, unless the retention is shorter.
const CHECK_INTERVAL_MS: u64 = 600_000;

/// Maximum number of groups deleted per tick.
const MAX_EXPIRED: usize = 1_000;

/// The leader's state for the expiry of groups.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    next_check: u64,
    /// Groups with proposed but unapplied changes: the number and the timestamp of the last proposal.
    pending: BTreeMap<String, (u64, i64)>,
}

impl Core {
    /// Earlier releases did not log when members left, so retention starts no earlier than the first election
    /// under this release.
    pub(super) fn begin_expiry(&mut self) {
        if !self.state.groups.contains_key(EXPIRY) {
            self.propose(Group::noted(EXPIRY, String::new(), self.now.wall_ms));
        }
        self.schedule_expiry();
    }

    /// A full interval also passes after an election. Members that are not in the log, such as those of a
    /// very large group, rejoin meanwhile.
    fn schedule_expiry(&mut self) {
        let interval = self.settings.offsets_retention_ms.min(CHECK_INTERVAL_MS);
        self.groups.expiry.next_check = self.now.monotonic_ms + interval;
    }

    /// The start of a group's retention, for the next proposal. If a client requests a longer retention than
    /// the broker's, the time is in the future. It never decreases.
    pub(super) fn retention_start(&mut self, group: &str, requested_ms: i64) -> i64 {
        let extension = requested_ms.saturating_sub(self.retention_ms()).max(0);
        let pending = self.groups.expiry.pending.get(group).map(|(_, at_ms)| *at_ms);
        let known = pending.or_else(|| self.state.groups.get(group).map(|group| group.at_ms));
        let at_ms = self.now.wall_ms.saturating_add(extension).max(known.unwrap_or(i64::MIN));
        self.groups.expiry.pending.insert(group.to_owned(), (self.proposed + 1, at_ms));
        at_ms
    }

    pub(super) fn expire_groups(&mut self) {
        let applied = self.applied;
        self.groups.expiry.pending.retain(|_, (proposal, _)| *proposal > applied);
        if !self.leads() || self.now.monotonic_ms < self.groups.expiry.next_check {
            return;
        }
        let cutoff = self.now.wall_ms.saturating_sub(self.retention_ms());
        if self.state.groups.get(EXPIRY).is_none_or(|first| first.at_ms > cutoff) {
            return self.schedule_expiry();
        }
        let is_in_use = |name: &str| {
            self.groups.active.contains_key(name) || self.groups.expiry.pending.contains_key(name)
        };
        let expired = self.state.client_groups().filter(|(name, it)| it.at_ms <= cutoff && !is_in_use(name));
        let expired: Vec<String> = expired.map(|(name, _)| name.clone()).take(MAX_EXPIRED).collect();
        if expired.len() < MAX_EXPIRED {
            self.schedule_expiry();
        }
        for group in expired {
            self.groups.expiry.pending.insert(group.clone(), (self.proposed + 1, cutoff));
            self.propose(Change::DeleteGroup { group });
        }
    }

    fn retention_ms(&self) -> i64 {
        i64::try_from(self.settings.offsets_retention_ms).unwrap_or(i64::MAX)
    }
}

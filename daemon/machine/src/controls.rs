//! The changes of unapplied entries to settings, users, leases, and the keys of leases.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorumkv_protocol::access::RowChange;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::mutation::{Control, Effect, Entry};
use quorumkv_protocol::{LeaseId, LogIndex};
use quorumkv_replica::Log;

const LAST: LogIndex = LogIndex::new(u64::MAX);

/// The controls of the entries that are not applied yet.
#[derive(Debug, Default)]
pub(crate) struct UnappliedControls {
    settings: BTreeMap<LogIndex, ClusterSettings>,
    /// `None` if the entry removes the lease.
    leases: BTreeMap<(LeaseId, LogIndex), Option<Lease>>,
    /// The puts with a lease, each with its position in its entry.
    attachments: BTreeSet<(LeaseId, LogIndex, usize)>,
    /// The entries that change users or roles.
    access: BTreeSet<LogIndex>,
}

impl UnappliedControls {
    /// The newest settings, if an entry changes them.
    pub(crate) fn settings(&self) -> Option<ClusterSettings> {
        self.settings.last_key_value().map(|(_, settings)| *settings)
    }

    /// The settings after an entry, if it or an earlier one changes them.
    pub(crate) fn settings_at(&self, index: LogIndex) -> Option<ClusterSettings> {
        self.settings.range(..=index).next_back().map(|(_, settings)| *settings)
    }

    /// The newest state of a lease, if an entry changes it.
    pub(crate) fn lease(&self, id: LeaseId) -> Option<Option<Lease>> {
        self.leases.range((id, LogIndex::ZERO)..=(id, LAST)).next_back().map(|(_, lease)| *lease)
    }

    /// All changes of leases. Those of one lease are in the order of the log.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (LeaseId, Option<Lease>)> {
        self.leases.iter().map(|(&(id, _), &lease)| (id, lease))
    }

    /// The keys that entries put with this lease. A later entry may have detached them.
    pub(crate) fn attached<'a>(&'a self, id: LeaseId, log: &'a Log) -> impl Iterator<Item = &'a Bytes> {
        self.attachments.range((id, LogIndex::ZERO, 0)..(id, LAST, 0)).map(|&(_, index, position)| {
            log.entry(index).expect("unapplied entries are in memory").key_effects()[position].key()
        })
    }

    /// The changes of users and roles, in the order of the log.
    pub(crate) fn access<'a>(&'a self, log: &'a Log) -> impl Iterator<Item = &'a RowChange> {
        let entry = |&index| log.entry(index).expect("unapplied entries are in memory");
        self.access.iter().map(entry).flat_map(|entry| entry.access_changes())
    }

    /// The entry was appended to the log.
    pub(crate) fn add(&mut self, entry: &Entry) {
        let index = entry.id.index;
        attachments(entry).for_each(|attachment| _ = self.attachments.insert(attachment));
        for control in entry.controls() {
            match *control {
                Control::Settings(settings) => _ = self.settings.insert(index, settings),
                Control::PutLease(lease) => _ = self.leases.insert((lease.id, index), Some(lease)),
                Control::RemoveLease(id) => _ = self.leases.insert((id, index), None),
                Control::Access(_) => _ = self.access.insert(index),
            }
        }
    }

    /// The entry was dropped from the log.
    pub(crate) fn remove(&mut self, entry: &Entry) {
        let index = entry.id.index;
        attachments(entry).for_each(|attachment| _ = self.attachments.remove(&attachment));
        for control in entry.controls() {
            match *control {
                Control::Settings(_) => _ = self.settings.remove(&index),
                Control::Access(_) => _ = self.access.remove(&index),
                Control::PutLease(Lease { id, .. }) | Control::RemoveLease(id) => {
                    self.leases.remove(&(id, index));
                }
            }
        }
    }

    /// The state holds all entries up to this one.
    pub(crate) fn applied(&mut self, upto: LogIndex) {
        self.settings.retain(|&index, _| index > upto);
        self.leases.retain(|&(_, index), _| index > upto);
        self.access.retain(|&index| index > upto);
        self.attachments.retain(|&(_, index, _)| index > upto);
    }
}

fn attachments(entry: &Entry) -> impl Iterator<Item = (LeaseId, LogIndex, usize)> {
    entry.key_effects().iter().enumerate().filter_map(|(position, effect)| match effect {
        Effect::Put { meta, .. } => Some((meta.lease?, entry.id.index, position)),
        Effect::Delete { .. } => None,
    })
}

//! The changes of unapplied entries to settings, users, leases, and the keys of leases.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorumkv_protocol::access::RowChange;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::mutation::{Control, Effect, Entry};
use quorumkv_protocol::{LeaseId, Version};
use quorumkv_replica::Log;

const LAST: Version = Version::new(u64::MAX);

/// The controls of the entries that are not applied yet.
#[derive(Debug, Default)]
pub(crate) struct UnappliedControls {
    settings: BTreeMap<Version, ClusterSettings>,
    /// `None` if the entry removes the lease.
    leases: BTreeMap<(LeaseId, Version), Option<Lease>>,
    /// The puts with a lease, each with its position in its entry.
    attachments: BTreeSet<(LeaseId, Version, usize)>,
    /// The entries that change users or roles.
    access: BTreeSet<Version>,
}

impl UnappliedControls {
    /// The newest settings, if an entry changes them.
    pub(crate) fn settings(&self) -> Option<ClusterSettings> {
        self.settings.last_key_value().map(|(_, settings)| *settings)
    }

    /// The newest state of a lease, if an entry changes it.
    pub(crate) fn lease(&self, id: LeaseId) -> Option<Option<Lease>> {
        self.leases.range((id, Version::ZERO)..=(id, LAST)).next_back().map(|(_, lease)| *lease)
    }

    /// All changes of leases. Those of one lease are in the order of the log.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (LeaseId, Option<Lease>)> {
        self.leases.iter().map(|(&(id, _), &lease)| (id, lease))
    }

    /// The keys that entries put with this lease. A later entry may have detached them.
    pub(crate) fn attached<'a>(&'a self, id: LeaseId, log: &'a Log) -> impl Iterator<Item = &'a Bytes> {
        self.attachments.range((id, Version::ZERO, 0)..(id, LAST, 0)).map(|&(_, version, position)| {
            log.entry(version).expect("unapplied entries are in memory").key_effects()[position].key()
        })
    }

    /// The changes of users and roles, in the order of the log.
    pub(crate) fn access<'a>(&'a self, log: &'a Log) -> impl Iterator<Item = &'a RowChange> {
        let entry = |&version| log.entry(version).expect("unapplied entries are in memory");
        self.access.iter().map(entry).flat_map(|entry| entry.access_changes())
    }

    /// The entry was appended to the log.
    pub(crate) fn add(&mut self, entry: &Entry) {
        let version = entry.id.version;
        attachments(entry).for_each(|attachment| _ = self.attachments.insert(attachment));
        for control in entry.controls() {
            match *control {
                Control::Settings(settings) => _ = self.settings.insert(version, settings),
                Control::PutLease(lease) => _ = self.leases.insert((lease.id, version), Some(lease)),
                Control::RemoveLease(id) => _ = self.leases.insert((id, version), None),
                Control::Access(_) => _ = self.access.insert(version),
            }
        }
    }

    /// The entry was dropped from the log.
    pub(crate) fn remove(&mut self, entry: &Entry) {
        let version = entry.id.version;
        attachments(entry).for_each(|attachment| _ = self.attachments.remove(&attachment));
        for control in entry.controls() {
            match *control {
                Control::Settings(_) => _ = self.settings.remove(&version),
                Control::Access(_) => _ = self.access.remove(&version),
                Control::PutLease(Lease { id, .. }) | Control::RemoveLease(id) => {
                    self.leases.remove(&(id, version));
                }
            }
        }
    }

    /// The state holds all entries up to this one.
    pub(crate) fn applied(&mut self, upto: Version) {
        self.settings.retain(|&version, _| version > upto);
        self.leases.retain(|&(_, version), _| version > upto);
        self.access.retain(|&version| version > upto);
        self.attachments.retain(|&(_, version, _)| version > upto);
    }
}

fn attachments(entry: &Entry) -> impl Iterator<Item = (LeaseId, Version, usize)> {
    entry.key_effects().iter().enumerate().filter_map(|(position, effect)| match effect {
        Effect::Put { meta, .. } => Some((meta.lease?, entry.id.version, position)),
        Effect::Delete { .. } => None,
    })
}

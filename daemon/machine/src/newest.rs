//! The state after the last entry of the log, committed or not, against which a leader evaluates requests.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::access::AccessTable;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::mutation::{Effect, MAX_EFFECTS, Mutation};
use quorumkv_protocol::peer::LastWrite;
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::{LeaseId, Limit, LogIndex, Version};
use quorumkv_replica::{Log, Unreadable};

use crate::overlay::Overlay;
use crate::state::StateView;
use crate::view::{KeyView, Visitor, scan_layered};

/// The most unapplied changes that the ranges of one command pass. Deleted keys are among them, which no other
/// limit counts.
const MAX_PASSED_CHANGES: usize = 16 * MAX_EFFECTS;

/// The applied state with the unapplied entries on top.
pub(crate) struct NewestState<'a, S> {
    pub(crate) state: &'a S,
    pub(crate) overlay: &'a Overlay,
    pub(crate) log: &'a Log,
    /// The unapplied changes that ranges have passed.
    passed: Cell<usize>,
}

/// The keys of a lease, as many as one entry can delete.
pub(crate) struct AttachedKeys {
    pub(crate) keys: BTreeSet<Bytes>,
    /// Whether these are all of them.
    pub(crate) is_complete: bool,
}

impl<'a, S: StateView> NewestState<'a, S> {
    pub(crate) const fn new(state: &'a S, overlay: &'a Overlay, log: &'a Log) -> Self {
        Self { state, overlay, log, passed: Cell::new(0) }
    }

    /// Whether ranges have passed too many changes. They are then cut short, and their results are void.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.passed.get() > MAX_PASSED_CHANGES + self.overlay.large_changes()
    }

    /// The index of the entry that is being evaluated.
    pub(crate) fn next_index(&self) -> LogIndex {
        self.log.last().next()
    }

    /// The version after the last entry of the log.
    pub(crate) fn version(&self) -> Version {
        mutant!(VersionFromAppliedOnly => self.state.version(), else self.version_at(self.log.last()))
    }

    /// The version of the next change of keys, if it is the entry that is being evaluated.
    pub(crate) fn next_version(&self) -> Version {
        if self.settings().counts_versions() { self.version().next() } else { self.next_index().as_version() }
    }

    /// The version after an entry, from the last applied one on.
    pub(crate) fn version_at(&self, index: LogIndex) -> Version {
        let entries = |after: LogIndex| {
            let indexes = (after.get() + 1..=index.get()).map(LogIndex::new);
            indexes.map(|index| self.log.entry(index).expect("unapplied entries are in memory"))
        };
        let applied = self.overlay.applied();
        let stated = entries(applied).rev().find_map(|entry| Some((entry.id.index, entry.version()?)));
        let (known, version) = stated.unwrap_or_else(|| (applied, self.state.version()));
        entries(known).fold(version, |version, entry| {
            let settings = self.overlay.controls().settings_at(entry.id.index);
            entry.version_after(version, &settings.unwrap_or_else(|| self.state.settings()))
        })
    }

    /// Gives the next entry its version, if the cluster counts them from that entry on.
    pub(crate) fn numbered(&self, mutation: Mutation) -> Mutation {
        let settings = mutation.settings().unwrap_or_else(|| self.settings());
        let version = settings.counts_versions().then(|| {
            let is_change = mutant!(UnchangedTakesVersion => true, else !mutation.effects.is_empty());
            // Clients read and watch from the version that they were last told, so the mark is never beyond it.
            if is_change { self.version().next() } else { self.version().max(settings.compacted) }
        });
        Mutation { version: mutation.version.or(version), ..mutation }
    }

    pub(crate) fn settings(&self) -> ClusterSettings {
        self.overlay.controls().settings().unwrap_or_else(|| self.state.settings())
    }

    pub(crate) fn lease(&self, id: LeaseId) -> Option<Lease> {
        let unapplied = mutant!(LeaseCheckedInAppliedOnly => None, else self.overlay.controls().lease(id));
        unapplied.unwrap_or_else(|| self.state.lease(id))
    }

    /// The lease, unless it has ended.
    pub(crate) fn live_lease(&self, id: LeaseId) -> Option<Lease> {
        self.lease(id).filter(|lease| lease.phase != LeasePhase::Ending)
    }

    pub(crate) fn leases(&self) -> impl Iterator<Item = Lease> + use<S> {
        let applied = self.state.leases().into_iter().map(|lease| (lease.id, Some(lease)));
        let mut leases: BTreeMap<LeaseId, Option<Lease>> = applied.collect();
        mutant!(LeasesFromAppliedOnly => (), else leases.extend(self.overlay.controls().leases()));
        leases.into_values().flatten()
    }

    pub(crate) fn attached(&self, lease: LeaseId, limit: usize) -> Result<AttachedKeys, Unreadable> {
        let mut found = AttachedKeys { keys: BTreeSet::new(), is_complete: true };
        let mut bytes = 0;
        self.visit_attached(lease, |key| {
            if !found.keys.contains(&key) {
                bytes += key.len();
                if found.keys.len() == limit.min(MAX_EFFECTS) || Limit::TransactionBytes.check(bytes).is_err()
                {
                    found.is_complete = false;
                    return ControlFlow::Break(());
                }
                found.keys.insert(key);
            }
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    /// Visits the keys of a lease, some more than once. A break skips the rest of the applied keys, or the rest of
    /// the unapplied ones.
    pub(crate) fn visit_attached(
        &self,
        lease: LeaseId,
        mut visit: impl FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<(), Unreadable> {
        let mut visit_if_attached = |key: Bytes| {
            let is_attached = match mutant!(ExpiryIgnoresDetach => None, else self.touched(&key)) {
                Some((_, Effect::Put { meta, .. })) => meta.lease == Some(lease),
                Some((_, Effect::Delete { .. })) => false,
                None => true,
            };
            if is_attached { visit(key) } else { ControlFlow::Continue(()) }
        };
        self.state.attached(lease, &mut visit_if_attached)?;
        let mut unapplied = self.overlay.controls().attached(lease, self.log).cloned();
        mutant!(ExpiryMissesUnapplied => (), else { let _ = unapplied.try_for_each(visit_if_attached); });
        Ok(())
    }

    /// The users and roles. The state may already hold some of the changes, which are idempotent.
    pub(crate) fn access(&self) -> Arc<AccessTable> {
        let mut table = self.state.access();
        for change in self.overlay.controls().access(self.log) {
            Arc::make_mut(&mut table).apply(change);
        }
        table
    }

    fn touched(&self, key: &[u8]) -> Option<(LastWrite, &Effect)> {
        mutant!(EvaluatesAppliedOnly => None, else self.overlay.touched(key, self.log.last(), self.log))
    }
}

impl<S: StateView> KeyView for NewestState<'_, S> {
    type Error = Unreadable;

    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), Unreadable> {
        if let Span::Key(key) = span {
            let _ = self.item(key, projection)?.map(visit);
            return Ok(());
        }
        if mutant!(RangeMissesUnapplied => true, else span.is_empty()) {
            return self.state.scan(span, order, projection, visit);
        }
        let change = |key: &Bytes| {
            self.touched(key).map(|(write, effect)| (key.clone(), effect.item(write.id.version)))
        };
        if self.is_exhausted() {
            return Ok(());
        }
        let keys = self.overlay.keys_in(span, self.log).inspect(|_| self.passed.update(|passed| passed + 1));
        let changes = keys.filter_map(change);
        let below = |visit: Visitor| self.state.scan(span, order, projection, visit);
        match order {
            Order::Ascending => scan_layered(order, changes, below, visit),
            Order::Descending => scan_layered(order, changes.rev(), below, visit),
        }
    }

    fn item(&self, key: &Bytes, projection: Projection) -> Result<Option<KeyValue>, Unreadable> {
        match self.touched(key) {
            Some((write, effect)) => Ok(effect.item(write.id.version)),
            None => self.state.item(key, projection),
        }
    }
}

//! A log, and the whole state after each of its entries. Its checks return errors of the disk, and panic on wrong data.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use kvd_machine::KeyView;
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, Mutation, Outcome};
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::{LeaseId, Version};

use crate::tests::{id_at, request_at};
use crate::{ReadError, State, View};

/// The number of changes whose values a check reads, as a watch does.
const WATCHED_CHANGES: usize = 3;

/// The state after one entry.
#[derive(Clone, Default)]
pub(super) struct Moment {
    pub(super) keys: BTreeMap<Bytes, KeyValue>,
    pub(super) leases: BTreeMap<LeaseId, Lease>,
    pub(super) settings: ClusterSettings,
}

impl Moment {
    pub(super) fn attached(&self, lease: LeaseId) -> Vec<Bytes> {
        self.keys.values().filter(|item| item.lease == Some(lease)).map(|item| item.key.clone()).collect()
    }
}

pub(super) struct Model {
    log: Vec<Entry>,
    /// By version, from zero.
    moments: Vec<Moment>,
}

impl Model {
    pub(super) fn new() -> Self {
        let opening = Entry { id: id_at(1), body: Body::Open.into() };
        Self { log: vec![opening], moments: vec![Moment::default(); 2] }
    }

    pub(super) fn end(&self) -> Version {
        Version::new(self.log.len() as u64)
    }

    pub(super) fn last(&self) -> &Moment {
        self.at(self.end())
    }

    pub(super) fn push(&mut self, effects: Vec<Effect>, controls: Vec<Control>) {
        let (version, mut next) = (self.end().next(), self.last().clone());
        for effect in &effects {
            match effect.item(version) {
                Some(item) => next.keys.insert(item.key.clone(), item),
                None => next.keys.remove(effect.key()),
            };
        }
        for control in &controls {
            match *control {
                Control::Settings(settings) => next.settings = settings,
                Control::PutLease(lease) => _ = next.leases.insert(lease.id, lease),
                Control::RemoveLease(id) => _ = next.leases.remove(&id),
                Control::Access(_) => {}
            }
        }
        let request = request_at(version.get());
        let write = Mutation::of_request(request, request.sequence, effects.into(), Outcome::Applied);
        self.log.push(Entry {
            id: id_at(version.get()),
            body: Body::Write(Mutation { controls, ..write }).into(),
        });
        self.moments.push(next);
    }

    /// Applies the entries that a state lacks up to a version, in memory.
    pub(super) fn replay(&self, state: &State, upto: Version) {
        state.gather(&self.log[index(state.applied().index.as_version())..index(upto)]);
    }

    /// The number of values of at least this length that the last state needs. Its history must be on.
    pub(super) fn needed_values(&self, length: usize) -> u64 {
        let changes = self.changes(self.last().settings.compacted.previous(), self.end());
        let replaced = changes.iter().filter_map(|(version, key)| self.at(version.previous()).keys.get(key));
        self.last().keys.values().chain(replaced).filter(|item| item.value.len() >= length).count() as u64
    }

    /// Checks the keys and leases of a view, its changes, and its oldest version.
    pub(super) fn check(&self, view: &View) -> Result<(), ReadError> {
        let applied = view.applied().index.as_version();
        let now = self.at(applied);
        assert_eq!((view.applied(), view.settings()), (id_at(applied.get()), now.settings));
        assert_eq!(view.version(), applied.max(Version::FIRST));
        self.check_keys(view, Projection::Values)?;
        assert_eq!(view.leases(None, usize::MAX)?, Vec::from_iter(now.leases.values().copied()));
        for &lease in now.leases.keys() {
            let mut keys = Vec::new();
            view.attached(lease, None, &mut collect(&mut keys))?;
            assert_eq!(keys, now.attached(lease));
        }
        let Some(oldest) = view.history_start() else { return Ok(()) };
        self.check_keys(&view.before(oldest).expect("it is kept"), Projection::Values)?;
        let changes = view.changes_after(oldest.previous()).expect("they are kept");
        let changes = changes.collect::<Result<Vec<_>, _>>()?;
        assert_eq!(changes, self.changes(oldest.previous(), view.version()));
        for (version, key) in changes.iter().step_by(changes.len() / WATCHED_CHANGES + 1) {
            for old in [view.at(*version), view.before(*version)].map(|old| old.expect("it is kept")) {
                assert_eq!(old.item(key, Projection::Values)?.as_ref(), self.at(old.version()).keys.get(key));
            }
        }
        Ok(())
    }

    /// Scans all keys. The version decides the order.
    pub(super) fn check_keys(&self, view: &View, projection: Projection) -> Result<(), ReadError> {
        let (order, mut found) =
            ([Order::Ascending, Order::Descending][index(view.version()) % 2], Vec::new());
        KeyView::scan(view, &Span::ALL, order, projection, &mut collect(&mut found))?;
        if order == Order::Descending {
            found.reverse();
        }
        let mut expected = Vec::from_iter(self.at(view.version()).keys.values().cloned());
        if projection != Projection::Values {
            expected.iter_mut().for_each(|item| item.value.clear());
        }
        assert_eq!(found, expected, "the keys at {}", view.version());
        Ok(())
    }

    /// Reads the latest changed keys through the cache of rows.
    pub(super) fn check_gets(&self, state: &State) -> Result<(), ReadError> {
        let applied = state.applied().index.as_version();
        for (_, key) in self.changes(Version::new(applied.get().saturating_sub(2)), applied) {
            assert_eq!(state.item(&key, Projection::Values)?.0.as_ref(), self.at(applied).keys.get(&key));
        }
        Ok(())
    }

    fn changes(&self, after: Version, upto: Version) -> Vec<(Version, Bytes)> {
        let mut changes = Vec::new();
        for entry in &self.log[index(after)..index(upto)] {
            for effect in entry.key_effects() {
                changes.push((entry.write_id().version, effect.key().clone()));
            }
        }
        changes
    }

    fn at(&self, version: Version) -> &Moment {
        &self.moments[index(version)]
    }
}

fn collect<T>(items: &mut Vec<T>) -> impl FnMut(T) -> ControlFlow<()> {
    |item| {
        items.push(item);
        ControlFlow::Continue(())
    }
}

fn index(version: Version) -> usize {
    usize::try_from(version.get()).expect("the log is short")
}

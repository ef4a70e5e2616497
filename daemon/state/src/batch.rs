//! The changes of consecutive entries, which go into the database together.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::{Bound, Range};
use std::sync::OnceLock;

use ahash::RandomState;
use bytes::Bytes;
use quorumkv_protocol::access::{RowChange, RowKey};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Effect, Entry};
use quorumkv_protocol::range::Order;
use quorumkv_protocol::{LeaseId, LogIndex, RequestId, Version, frame};
use quorumkv_replica::footprint;
use quorumkv_replica::requests::{Changes, Requests, Row};
use smallvec::{SmallVec, smallvec};

use crate::Record;
use crate::format::{self, ChangeId, ChangeRow};
use crate::ledger::Ledger;
use crate::position::Position;
use crate::store::is_key;

/// The approximate memory of a key, a change or a lease, besides its own bytes.
const OVERHEAD_BYTES: usize = 128;

/// A buffered value below this size may be a slice of the frame in which its entry came. It is [detached] when it
/// leaves the buffer. A longer one is copied into the buffer, which shares it with the row cache and with readers.
const SMALL_BUFFERED_BYTES: usize = 1 << 10;

/// A short key is inline, which saves each lookup a miss of the processor's cache.
pub(crate) type Key = SmallVec<[u8; 32]>;

/// Most keys have few changes in one batch, and these then need no allocation.
type Indexes = SmallVec<[u32; 4]>;

/// The combined effect of consecutive entries. Each key reaches `data` once.
#[derive(Clone, Debug)]
pub(crate) struct Batch {
    /// The position before the first entry, and the settings then.
    pub(crate) before: Position,
    pub(crate) settings_before: ClusterSettings,
    /// The position and the settings after the last entry.
    pub(crate) end: Position,
    pub(crate) settings: ClusterSettings,
    /// The approximate memory.
    pub(crate) bytes: usize,
    /// The size of the entries in a replica's log, including those whose values were replaced since.
    pub(crate) taken: usize,
    /// The number of deletes.
    pub(crate) deleted: usize,
    /// The last change of each key, and the replaced ones that the history or a reader needs.
    changes: Vec<Change>,
    /// The indexes of each key's changes, oldest first.
    data: HashMap<Key, Indexes, RandomState>,
    /// The keys of `data`. They are sorted only for ranges.
    order: OnceLock<BTreeSet<Bytes>>,
    /// The changes that belong to the history, in the order of the log.
    history: Vec<(ChangeId, Range<usize>)>,
    /// Their keys, end to end.
    history_keys: Vec<u8>,
    /// Their size, without the rows that they replace in the database.
    pub(crate) history_size: Ledger,
    /// `None` if the entry removes the lease.
    leases: BTreeMap<(LeaseId, LogIndex), Option<Lease>>,
    /// The changes of users and roles, in the order of the log.
    access: Vec<(LogIndex, RowChange)>,
    /// The keys that were put with a lease. A later change may have detached them.
    attached: BTreeSet<(LeaseId, Bytes)>,
    /// The results of these entries that are still needed. They are gathered only when the batch is moved.
    pub(crate) results: Vec<Row>,
    /// Requests whose results are in the database and are no longer needed. Some of these requests may have
    /// come again.
    pub(crate) forgotten: Vec<RequestId>,
    pub(crate) horizon: Option<Version>,
    pub(crate) configuration: Option<Configuration>,
    /// The row of the summary of deletes after these entries, if there is one. It is set when the batch is sealed.
    pub(crate) deletions: Option<Bytes>,
}

/// One change of a key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) version: Version,
    /// The index of its effect in the entry, if it belongs to the history.
    pub(crate) position: Option<u32>,
    /// `None` for a delete.
    pub(crate) record: Option<Record>,
}

impl Change {
    /// Its place in the history, if it belongs there.
    pub(crate) fn id(&self) -> Option<ChangeId> {
        Some(ChangeId { version: self.version, position: self.position? })
    }
}

/// The changes of one key in a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyChanges<'a> {
    all: &'a [Change],
    indexes: &'a [u32],
}

impl<'a> KeyChanges<'a> {
    /// The changes, oldest first. One that belongs to the history directly follows the one that it replaced.
    pub(crate) fn iter(self) -> impl DoubleEndedIterator<Item = &'a Change> {
        self.indexes.iter().map(|&index| &self.all[index as usize])
    }

    pub(crate) fn latest(self) -> &'a Change {
        self.iter().next_back().expect("a changed key has a change")
    }

    fn at(self, version: Version) -> Option<&'a Change> {
        if self.latest().version <= version {
            return Some(self.latest());
        }
        let count = self.indexes.partition_point(|&index| self.all[index as usize].version <= version);
        Self { indexes: &self.indexes[..count], ..self }.iter().next_back()
    }
}

impl Batch {
    /// An empty batch that follows this position.
    pub(crate) fn after(position: Position, settings: ClusterSettings) -> Self {
        Self {
            before: position,
            settings_before: settings,
            end: position,
            settings,
            bytes: 0,
            taken: 0,
            deleted: 0,
            changes: Vec::new(),
            data: HashMap::default(),
            order: OnceLock::new(),
            history: Vec::new(),
            history_keys: Vec::new(),
            history_size: Ledger::default(),
            leases: BTreeMap::new(),
            access: Vec::new(),
            attached: BTreeSet::new(),
            results: Vec::new(),
            forgotten: Vec::new(),
            horizon: None,
            configuration: None,
            deletions: None,
        }
    }

    /// The empty batch that follows this one. If it `is_ordered`, it keeps its keys sorted from the start.
    pub(crate) fn successor(&self, is_ordered: bool) -> Self {
        let mut next = Self::after(self.end, self.settings);
        // Keys that were written recently are likely to be written again.
        next.data.reserve(self.data.len());
        next.changes.reserve(self.changes.len());
        if is_ordered {
            next.order = BTreeSet::new().into();
        }
        next
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.end.applied == self.before.applied
    }

    /// Applies an entry, and updates the table of requests. Readers still need the changes up to `pinned`.
    pub(crate) fn add(&mut self, entry: &Entry, requests: &mut Requests, pinned: Version) {
        let (before, id) = (self.end.applied, entry.id);
        assert!(id.index == before.index.next(), "{id} does not follow {before}");
        assert!(id.epoch >= before.epoch, "{id} is of an older epoch than {before}");
        self.taken += footprint(entry);
        // The entry that turns history on is the first in it, so the settings come before the keys.
        for control in entry.controls() {
            match *control {
                Control::Settings(settings) => self.settings = settings,
                Control::PutLease(lease) => self.set_lease(lease.id, id.index, Some(lease)),
                Control::RemoveLease(lease) => self.set_lease(lease, id.index, None),
                Control::Access(ref change) => self.add_access(id.index, RowChange::clone(change)),
            }
        }
        self.end = self.end.after(entry, &self.settings);
        let id = entry.write_id();
        for (position, effect) in (0..).zip(entry.key_effects()) {
            let key = effect.key();
            assert!(is_key(key), "a key of {} bytes was let into the log", key.len());
            let position = (self.settings.history.is_some() && format::is_tracked(key)).then_some(position);
            let record = match effect {
                Effect::Put { value, meta, .. } => {
                    // The history keeps every value until the batch is moved, so the frames at most double its memory.
                    let is_shared = position.is_some() && value.len() < SMALL_BUFFERED_BYTES;
                    Some(
                        Record::new(id, if is_shared { value.clone() } else { owned(value) })
                            .with_meta(*meta),
                    )
                }
                Effect::Delete { .. } => None,
            };
            self.set(key, Change { version: id.version, position, record }, pinned);
        }
        if let Some(configuration) = entry.configuration() {
            self.configuration = Some(configuration.clone());
        }
        let Changes { removed, horizon, .. } = requests.apply(entry, self.end.version);
        for (request, index) in removed {
            if index <= self.before.applied.index {
                self.bytes += size_of::<RequestId>();
                self.forgotten.push(request);
            }
        }
        self.horizon = horizon.or(self.horizon);
    }

    /// Merges two consecutive batches, for readers from the end of `next` on.
    pub(crate) fn followed_by(mut self, next: &Self) -> Self {
        let changes = next.changes().flat_map(|(key, changes)| changes.iter().map(move |one| (key, one)));
        let mut changes = Vec::from_iter(changes);
        changes.sort_unstable_by_key(|(_, change)| (change.version, change.position));
        for (key, change) in changes {
            self.set(key, change.clone(), Version::ZERO);
        }
        for (&(id, index), &lease) in &next.leases {
            self.set_lease(id, index, lease);
        }
        for (index, change) in next.access.iter().cloned() {
            self.add_access(index, change);
        }
        self.forgotten.extend(&next.forgotten);
        Self {
            end: next.end,
            settings: next.settings,
            taken: self.taken + next.taken,
            horizon: next.horizon.or(self.horizon),
            configuration: next.configuration.clone().or(self.configuration),
            ..self
        }
    }

    fn set(&mut self, key: &[u8], change: Change, pinned: Version) {
        let length = |change: &Change| change.record.as_ref().map_or(0, |record| record.value.len());
        self.bytes += length(&change);
        self.deleted += usize::from(change.record.is_none());
        if let Some(lease) = change.record.as_ref().and_then(|record| record.meta.lease) {
            self.bytes += OVERHEAD_BYTES + key.len();
            self.attached.insert((lease, owned(key)));
        }
        let (version, position, mut replaced_length) = (change.version, change.position, 0);
        let next = u32::try_from(self.changes.len()).expect("a batch fits in memory");
        if let Some(indexes) = self.data.get_mut(key) {
            let replaced = &mut self.changes[indexes[indexes.len() - 1] as usize];
            replaced_length = length(replaced);
            if replaced.version < version && (position.is_some() || replaced.version <= pinned) {
                self.bytes += OVERHEAD_BYTES;
                indexes.push(next);
                self.changes.push(change);
            } else {
                self.bytes -= replaced_length;
                *replaced = change;
            }
        } else {
            self.bytes += OVERHEAD_BYTES + key.len();
            if let Some(order) = self.order.get_mut() {
                order.insert(owned(key));
            }
            self.data.insert(Key::from_slice(key), smallvec![next]);
            self.changes.push(change);
        }
        if let Some(position) = position {
            // In the database, the key is in `changes` and in `past` too.
            self.bytes += 2 * key.len() + size_of::<(ChangeId, Range<usize>)>();
            self.history_size.add(version, ChangeRow::new(key, replaced_length).size());
            let start = self.history_keys.len();
            self.history_keys.extend_from_slice(key);
            self.history.push((ChangeId { version, position }, start..self.history_keys.len()));
        }
    }

    fn set_lease(&mut self, id: LeaseId, index: LogIndex, lease: Option<Lease>) {
        self.bytes += OVERHEAD_BYTES;
        self.leases.insert((id, index), lease);
    }

    fn add_access(&mut self, index: LogIndex, change: RowChange) {
        self.bytes += OVERHEAD_BYTES + frame::encoded_length(&change);
        self.access.push((index, change));
    }

    /// The changes of users and roles up to an index, in the order of the log.
    pub(crate) fn access_upto(&self, upto: LogIndex) -> impl Iterator<Item = &RowChange> {
        self.access.iter().take_while(move |(index, _)| *index <= upto).map(|(_, change)| change)
    }

    /// The last change of each changed user or role.
    pub(crate) fn access(&self) -> BTreeMap<RowKey, &RowChange> {
        let mut last = BTreeMap::new();
        last.extend(self.access.iter().map(|(_, change)| (change.key(), change)));
        last
    }

    /// The changed keys.
    pub(crate) fn changes(&self) -> impl ExactSizeIterator<Item = (&[u8], KeyChanges<'_>)> {
        self.data.iter().map(|(key, indexes)| (&**key, KeyChanges { all: &self.changes, indexes }))
    }

    /// The number of changes that belong to the history.
    pub(crate) const fn history_len(&self) -> usize {
        self.history.len()
    }

    /// The changed leases and their last states; `None` for a removed lease.
    pub(crate) fn leases(&self) -> BTreeMap<LeaseId, Option<Lease>> {
        let mut last = BTreeMap::new();
        last.extend(self.leases.iter().map(|(&(id, _), &lease)| (id, lease)));
        last
    }

    /// Whether the entries delete keys; `None` if they change no key.
    pub(crate) fn deletes(&self) -> Option<bool> {
        (!self.data.is_empty()).then_some(self.deleted > 0)
    }

    /// The last change of a key up to a version.
    pub(crate) fn change_at(&self, key: &[u8], version: Version) -> Option<&Change> {
        KeyChanges { all: &self.changes, indexes: self.data.get(key)? }.at(version)
    }

    /// The last change of a lease up to an index.
    pub(crate) fn lease_at(&self, id: LeaseId, index: LogIndex) -> Option<Option<Lease>> {
        self.leases.range((id, LogIndex::ZERO)..=(id, index)).next_back().map(|(_, lease)| *lease)
    }

    /// The first changed lease from this id on.
    pub(crate) fn next_lease(&self, from: LeaseId) -> Option<LeaseId> {
        self.leases.range((from, LogIndex::ZERO)..).next().map(|((id, _), _)| *id)
    }

    /// The first key after this one that was put with a lease.
    pub(crate) fn next_attached(&self, lease: LeaseId, after: Bytes) -> Option<Bytes> {
        let (next, key) = self.attached.range((Bound::Excluded((lease, after)), Bound::Unbounded)).next()?;
        (*next == lease).then(|| key.clone())
    }

    /// The first change of the history from this one on.
    pub(crate) fn next_in_history(&self, from: ChangeId) -> Option<(ChangeId, Bytes)> {
        let is_effective = |(id, key): &(ChangeId, &[u8])| {
            self.change_at(key, id.version)
                .is_some_and(|change| (change.version, change.position) == (id.version, Some(id.position)))
        };
        let later = self.history[self.history.partition_point(|(id, _)| *id < from)..].iter();
        let (id, key) = later.map(|(id, key)| (*id, &self.history_keys[key.clone()])).find(is_effective)?;
        Some((id, owned(key)))
    }

    /// The first changed key within the bounds.
    ///
    /// # Panics
    /// The keys are not [sorted](Self::set_order).
    pub(crate) fn next_key(&self, bounds: (Bound<&[u8]>, Bound<&[u8]>), order: Order) -> Option<&Bytes> {
        let mut keys = self.order.get().expect("the keys are sorted before a range").range::<[u8], _>(bounds);
        match order {
            Order::Ascending => keys.next(),
            Order::Descending => keys.next_back(),
        }
    }

    /// The changed keys, unless they are sorted already.
    pub(crate) fn unsorted_keys(&self) -> Option<Vec<Bytes>> {
        self.order.get().is_none().then(|| self.data.keys().map(|key| owned(key)).collect())
    }

    /// Keeps the keys sorted from now on. `keys` are those that were changed up to a version.
    pub(crate) fn set_order(&self, mut keys: BTreeSet<Bytes>, upto: Version) {
        self.order.get_or_init(|| {
            let later = self.changes().filter(|(_, changes)| changes.latest().version > upto);
            keys.extend(later.map(|(key, _)| owned(key)));
            keys
        });
    }
}

/// A buffered value in a form that retains no other memory.
pub(crate) fn detached(value: &Bytes) -> Bytes {
    if value.len() < SMALL_BUFFERED_BYTES { owned(value) } else { value.clone() }
}

/// Copies bytes to memory of their own. Entries count as freed when they leave the log's memory, and a value
/// may be part of a larger buffer. Memory is also freed sooner by the thread that allocated it.
fn owned(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

//! The state of one node, in memory.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvd_machine::{KeyView, StateView, Visitor, scan_layered};
use quorumkv_protocol::access::{self, AccessTable, RowChange};
use quorumkv_protocol::history::ClusterSettings;
use quorumkv_protocol::lease::Lease;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Control, Effect, Entry, KeyMeta};
use quorumkv_protocol::peer::{Digest, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::range::{KeyValue, Order, Projection, Span};
use quorumkv_protocol::watch::Event;
use quorumkv_protocol::{EntryId, LeaseId, RequestId, Version, WriteId, frame};
use quorumkv_replica::requests::{RequestStatus, Requests, Row};
use quorumkv_replica::{DigestTask, Input, Record, Unreadable};
use serde::{Deserialize, Serialize};

/// The applied state.
#[derive(Clone, Debug)]
pub(crate) struct Store {
    pub(crate) applied: EntryId,
    pub(crate) version: Version,
    pub(crate) keys: BTreeMap<Bytes, Record>,
    pub(crate) configuration: Configuration,
    pub(crate) settings: ClusterSettings,
    leases: BTreeMap<LeaseId, Lease>,
    pub(crate) access: Arc<AccessTable>,
    /// The changes from the compaction mark on, with the previous values.
    pub(crate) history: VecDeque<Event>,
    requests: Requests,
    capacity: usize,
    /// Keys whose reads fail.
    unreadable: BTreeSet<Bytes>,
    /// Whether it has been corrupted.
    pub(crate) is_corrupt: bool,
    /// An incremental checksum of the keys and records.
    sum: u64,
}

/// The contribution of one record to the checksum.
fn weight(key: &Bytes, record: &Record) -> u64 {
    let fold = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let id = [record.id.version.get(), record.id.epoch.counter(), record.id.epoch.node().get()];
    let meta = [record.meta.created.get(), record.meta.updates, record.meta.lease.map_or(0, LeaseId::get)];
    let bytes = key.iter().chain(record.value.iter());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, fold);
    id.iter()
        .chain(&meta)
        .fold(hash, |hash, part| (hash ^ part).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23))
}

/// The prefix of a damaged value.
pub(crate) const DAMAGED: &[u8] = b"damaged";

/// The size that each change counts for in the history.
pub(crate) const EVENT_BYTES: u64 = 40;

/// A part of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
enum Item {
    Key { key: Bytes, id: WriteId, value: Bytes, meta: KeyMeta },
    Result(Row),
    Horizon(Version),
    Configuration(Configuration),
    Settings(ClusterSettings),
    Lease(Lease),
    History(VecDeque<Event>),
    Access(access::Row),
    Version(Version),
}

/// A snapshot, retained while it is served.
pub(crate) struct Snapshot {
    id: EntryId,
    items: Vec<Item>,
}

/// A snapshot being received.
pub(crate) struct Staged {
    snapshot: EntryId,
    items: Vec<Item>,
}

impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        let content = |store: &Self| (store.applied, store.version, store.capacity);
        content(self) == content(other)
            && self.keys == other.keys
            && self.configuration == other.configuration
            && (self.settings, &self.leases, &self.history) == (other.settings, &other.leases, &other.history)
            && self.access == other.access
            && self.requests == other.requests
            && self.unreadable == other.unreadable
    }
}

impl Store {
    /// An empty state of a cluster that began with this configuration. It remembers the results of `capacity`
    /// requests.
    pub(crate) fn new(configuration: Configuration, capacity: usize) -> Self {
        let requests = Requests::with_capacity(capacity);
        Self {
            applied: EntryId::ZERO,
            version: Version::FIRST,
            keys: BTreeMap::new(),
            configuration,
            settings: ClusterSettings::default(),
            leases: BTreeMap::new(),
            access: Arc::default(),
            history: VecDeque::new(),
            requests,
            capacity,
            unreadable: BTreeSet::new(),
            is_corrupt: false,
            sum: 0,
        }
    }

    pub(crate) fn apply(&mut self, entry: &Entry) {
        assert_eq!(entry.id.index, self.applied.index.next(), "entries are applied without gaps");
        (self.applied, self.version) = (entry.id, entry.version_after(self.version, &self.settings));
        for effect in entry.key_effects() {
            self.unreadable.remove(effect.key());
            if self.settings.history.is_some() {
                let previous = self.keys.get(effect.key()).map(|record| item(effect.key(), record).into());
                self.history.push_back(Event { previous, ..effect.event(self.version) });
            }
            match effect {
                Effect::Put { key, value, meta } => {
                    self.put(key, Record::new(entry.write_id(), value.clone()).with_meta(*meta));
                }
                Effect::Delete { key } => {
                    let gone = self.keys.remove(key);
                    self.sum = self.sum.wrapping_sub(gone.map_or(0, |gone| weight(key, &gone)));
                }
            }
        }
        for control in entry.controls() {
            match *control {
                Control::Settings(settings) => self.settings = settings,
                Control::PutLease(lease) => _ = self.leases.insert(lease.id, lease),
                Control::RemoveLease(id) => _ = self.leases.remove(&id),
                Control::Access(ref change) => Arc::make_mut(&mut self.access).apply(change),
            }
        }
        while self.history.pop_front_if(|event| event.item.version < self.settings.compacted).is_some() {}
        if let Some(configuration) = entry.configuration() {
            self.configuration = configuration.clone();
        }
        self.requests.apply(entry, self.version);
    }

    fn put(&mut self, key: &Bytes, record: Record) {
        self.sum = self.sum.wrapping_add(weight(key, &record));
        let before = self.keys.insert(key.clone(), record);
        self.sum = self.sum.wrapping_sub(before.map_or(0, |before| weight(key, &before)));
    }

    /// The keys at a version, if that is the applied one or in the history.
    pub(crate) fn at(&self, version: Version) -> Option<View<'_>> {
        let oldest = self.settings.history.map_or(self.version, |_| self.settings.compacted);
        (oldest..=self.version).contains(&version).then_some(View { store: self, version })
    }

    pub(crate) const fn horizon(&self) -> Version {
        self.requests.horizon()
    }

    /// The checksum of the contents.
    pub(crate) const fn sum(&self) -> u64 {
        self.sum
    }

    /// Corrupts a key: replaces its value, or makes it unreadable if `value` is `None`. Returns false if the
    /// key does not exist.
    pub(crate) fn damage(&mut self, key: &Bytes, value: Option<Bytes>) -> bool {
        let Some(record) = self.keys.get_mut(key) else { return false };
        self.is_corrupt = true;
        if let Some(value) = value {
            *record = Record::new(record.id, value).with_meta(record.meta);
        } else {
            self.unreadable.insert(key.clone());
        }
        true
    }

    /// The digest of `size` items from `cursor` on, and the next cursor; `None` if an item is unreadable.
    fn digest(&self, cursor: &[u8], size: u32) -> Option<(Digest, Option<Bytes>)> {
        let chunk = self.snapshot()?.chunk(cursor, size as usize);
        let fold = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let hash = chunk.data.iter().fold(0xcbf2_9ce4_8422_2325, fold);
        Some((Digest(hash.into()), chunk.next))
    }

    /// The requested digest, if the state is at the requested index.
    pub(crate) fn digested(&self, asked: &mut Option<DigestTask>) -> Option<Input> {
        let DigestTask { epoch, compare } = asked.take_if(|task| task.compare.index == self.applied.index)?;
        Some(match self.digest(&compare.begin, compare.bytes) {
            Some((digest, next)) => Input::Digested { epoch, round: compare.round, digest, next },
            None => Input::StateDamaged,
        })
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.unreadable.is_empty()
    }

    /// A snapshot, unless a key is unreadable.
    pub(crate) fn snapshot(&self) -> Option<Snapshot> {
        if !self.is_readable() {
            return None;
        }
        let key = |(key, record): (&Bytes, &Record)| Item::Key {
            key: key.clone(),
            id: record.id,
            value: record.value.clone(),
            meta: record.meta,
        };
        let whole = [Item::Configuration(self.configuration.clone()), Item::Horizon(self.requests.horizon())];
        let results = self.requests.rows().map(Item::Result);
        let mut items: Vec<Item> = self.keys.iter().map(key).chain(results).chain(whole).collect();
        if self.settings != ClusterSettings::default() {
            items.extend([Item::Settings(self.settings), Item::History(self.history.clone())]);
            items.extend(self.leases.values().copied().map(Item::Lease));
            items.extend(self.access.rows().cloned().map(Item::Access));
        }
        if self.version != self.applied.index.as_version() {
            items.push(Item::Version(self.version));
        }
        Some(Snapshot { id: self.applied, items })
    }

    /// The state that a complete snapshot describes.
    pub(crate) fn restored(&self, staged: &Staged) -> Self {
        let mut store = Self::new(Configuration::UNKNOWN, self.capacity);
        (store.applied, store.version) = (staged.snapshot, staged.snapshot.index.as_version());
        for item in staged.items.iter().cloned() {
            match item {
                Item::Key { key, id, value, meta } => store.put(&key, Record::new(id, value).with_meta(meta)),
                Item::Version(version) => store.version = version,
                Item::Settings(settings) => store.settings = settings,
                Item::Lease(lease) => _ = store.leases.insert(lease.id, lease),
                Item::Access(row) => Arc::make_mut(&mut store.access).apply(&RowChange::Put(row)),
                Item::History(history) => store.history = history,
                Item::Result(row) => store.requests.restore_row(row).expect("a snapshot holds a table"),
                Item::Horizon(horizon) => store.requests.restore_horizon(horizon),
                Item::Configuration(configuration) => store.configuration = configuration,
            }
        }
        store
    }
}

impl Snapshot {
    pub(crate) const fn id(&self) -> EntryId {
        self.id
    }

    /// The `size` items from `cursor` on.
    pub(crate) fn chunk(&self, cursor: &[u8], size: usize) -> SnapshotChunk {
        let from = <[u8; 4]>::try_from(cursor).map_or(0, u32::from_be_bytes) as usize;
        let from = from.min(self.items.len());
        let upto = self.items.len().min(from + size);
        let mut data = BytesMut::new();
        frame::encode_body(&&self.items[from..upto], &mut data);
        let data = data.freeze();
        let next = u32::try_from(upto).expect("snapshots are small").to_be_bytes();
        SnapshotChunk {
            position: SnapshotPosition { snapshot: self.id, cursor: Bytes::copy_from_slice(cursor) },
            next: (upto < self.items.len()).then(|| Bytes::copy_from_slice(&next)),
            checksum: crc32c::crc32c(&data),
            data,
        }
    }
}

impl Staged {
    /// Stages a chunk. One that does not continue the staged snapshot starts a new one.
    pub(crate) fn take(staged: &mut Option<Self>, chunk: &SnapshotChunk) {
        let items: Vec<Item> = frame::decode(&chunk.data).expect("a checked chunk can be decoded");
        let snapshot = chunk.position.snapshot;
        match staged {
            Some(staged) if !chunk.position.cursor.is_empty() && staged.snapshot == snapshot => {
                staged.items.extend(items);
            }
            Some(_) | None => *staged = Some(Self { snapshot, items }),
        }
    }

    pub(crate) const fn snapshot(&self) -> EntryId {
        self.snapshot
    }
}

/// A state shared by the replica, which reads it, and the shell, which updates it.
#[derive(Clone)]
pub(crate) struct Shared(pub(crate) Rc<RefCell<Store>>, pub(crate) ReadAhead);

/// The delay of reading the keys of a due lease from the disk. By default there is none.
#[derive(Clone, Default)]
pub(crate) struct ReadAhead {
    turns: u64,
    asked: Cell<u64>,
}

impl ReadAhead {
    /// Each read makes the leader wait for this many turns.
    pub(crate) const fn lasting(turns: u64) -> Self {
        Self { turns, asked: Cell::new(0) }
    }
}

impl StateView for Shared {
    fn get(&self, key: &[u8]) -> Result<Option<Record>, Unreadable> {
        let store = self.0.borrow();
        if store.unreadable.contains(key) { Err(Unreadable) } else { Ok(store.keys.get(key).cloned()) }
    }

    fn configuration(&self) -> Configuration {
        self.0.borrow().configuration.clone()
    }

    fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        self.0.borrow().requests.lookup(request, since)
    }

    fn horizon(&self) -> Version {
        self.0.borrow().horizon()
    }

    fn version(&self) -> Version {
        self.0.borrow().version
    }

    fn settings(&self) -> ClusterSettings {
        self.0.borrow().settings
    }

    fn access(&self) -> Arc<AccessTable> {
        Arc::clone(&self.0.borrow().access)
    }

    fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.0.borrow().leases.get(&id).copied()
    }

    fn leases(&self) -> Vec<Lease> {
        self.0.borrow().leases.values().copied().collect()
    }

    /// In descending order, since the replica may not rely on any.
    fn attached(
        &self,
        lease: LeaseId,
        visit: &mut dyn FnMut(Bytes) -> ControlFlow<()>,
    ) -> Result<(), Unreadable> {
        let store = self.0.borrow();
        let mut attached = store.keys.iter().rev().filter(|(_, record)| record.meta.lease == Some(lease));
        let _ = attached.try_for_each(|(key, _)| visit(key.clone()));
        Ok(())
    }

    fn take_read_ahead(&self, _: LeaseId) -> bool {
        let ReadAhead { turns, asked } = &self.1;
        asked.set((asked.get() + 1) % (turns + 1));
        asked.get() == 0
    }

    fn history_start_within(&self, bytes: u64) -> Version {
        let fitting = usize::try_from(bytes / EVENT_BYTES).unwrap_or(usize::MAX);
        let store = self.0.borrow();
        store.history.iter().nth_back(fitting).map_or(Version::ZERO, |event| event.item.version.next())
    }
}

impl KeyView for Shared {
    type Error = Unreadable;

    fn scan(
        &self,
        span: &Span,
        order: Order,
        projection: Projection,
        visit: Visitor,
    ) -> Result<(), Unreadable> {
        let store = self.0.borrow();
        View { store: &store, version: store.version }.scan(span, order, projection, visit)
    }
}

/// The keys of a state at one version.
pub(crate) struct View<'a> {
    store: &'a Store,
    version: Version,
}

impl KeyView for View<'_> {
    type Error = Unreadable;

    fn scan(&self, span: &Span, order: Order, _: Projection, visit: Visitor) -> Result<(), Unreadable> {
        let Store { keys, history, unreadable, .. } = self.store;
        if span.is_empty() {
            return Ok(());
        }
        if unreadable.iter().any(|key| span.contains(key)) {
            return Err(Unreadable);
        }
        let mut undone = BTreeMap::new();
        for event in history.iter().rev().take_while(|event| event.item.version > self.version) {
            undone.insert(event.item.key.clone(), event.previous.as_deref().cloned());
        }
        undone.retain(|key, _| span.contains(key));
        let present = |visit: Visitor| {
            let mut items = keys.range::<[u8], _>(span.bounds()).map(|(key, record)| item(key, record));
            let _ = match order {
                Order::Ascending => items.try_for_each(visit),
                Order::Descending => items.rev().try_for_each(visit),
            };
            Ok(())
        };
        match order {
            Order::Ascending => scan_layered(order, undone.into_iter(), present, visit),
            Order::Descending => scan_layered(order, undone.into_iter().rev(), present, visit),
        }
    }
}

fn item(key: &Bytes, record: &Record) -> KeyValue {
    record.clone().into_item(key.clone())
}

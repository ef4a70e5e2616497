//! The write buffer: applied entries that are not in the database yet.
//!
//! Entries are applied here, and go into the database together. Most values are soon replaced, above all
//! results of requests, so they never reach the database. Nothing is lost by that: the log has all entries
//! that the database lacks when the process exits.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use ahash::RandomState;
use bytes::Bytes;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::mutation::{Body, Entry};
use quorumkv_protocol::{EntryId, RequestId, Version};
use quorumkv_replica::footprint;
use quorumkv_replica::requests::{Changes, Requests, Row};

use super::Record;
use super::row_cache::RowCache;
use super::store::is_key;

/// The approximate memory of a key or a result, besides its own bytes.
const OVERHEAD_BYTES: usize = 128;

/// The entries since the last move into the database, and those that are being moved.
#[derive(Debug)]
pub(super) struct Recent {
    open: Batch,
    /// The batch that is being moved. It stays visible here until the database has it.
    moving: Option<Arc<Batch>>,
    /// How many times the database has changed.
    moves: u64,
}

/// The combined effect of consecutive entries. Each key occurs once. fjall gives all items of a batch one
/// sequence number, and could not tell which of two values for a key is later.
#[derive(Clone, Debug)]
pub(super) struct Batch {
    /// The entry before the first one. The database has everything up to it.
    before: EntryId,
    /// The last of the entries.
    pub(super) applied: EntryId,
    bytes: usize,
    taken: usize,
    deleted: usize,
    data: HashMap<Bytes, Option<Record>, RandomState>,
    /// The results of these entries that are still needed. They are gathered only when the batch is moved.
    pub(super) results: Vec<Row>,
    /// Requests whose results are in the database and are no longer needed. Some of these requests may have
    /// come again.
    forgotten: Vec<RequestId>,
    pub(super) horizon: Option<Version>,
    pub(super) configuration: Option<Configuration>,
}

impl Recent {
    /// An empty batch that follows this entry.
    pub(super) fn after(applied: EntryId) -> Self {
        Self { open: Batch::after(applied), moving: None, moves: 0 }
    }

    /// The last applied entry.
    pub(super) const fn applied(&self) -> EntryId {
        self.open.applied
    }

    /// Applies an entry, and updates the table of requests.
    ///
    /// # Panics
    /// The entry does not follow the last applied one.
    pub(super) fn add(&mut self, entry: &Entry, requests: &mut Requests) {
        self.open.add(entry, requests);
    }

    /// The record of the key, if the database does not have the latest one.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Record>> {
        let moving = self.moving.as_ref().and_then(|batch| batch.data.get(key));
        self.open.data.get(key).or(moving).cloned()
    }

    /// The approximate memory in bytes of the entries that are not being moved.
    pub(super) const fn bytes(&self) -> usize {
        self.open.bytes
    }

    /// The size that the entries since the last move have in a replica's log, including those whose values
    /// were replaced since.
    pub(super) const fn taken(&self) -> usize {
        self.open.taken
    }

    /// How many keys were deleted since the last move.
    pub(super) const fn deleted(&self) -> usize {
        self.open.deleted
    }

    /// The last entry that the database certainly has.
    pub(super) fn stored(&self) -> EntryId {
        self.moving.as_ref().map_or(self.open.before, |batch| batch.before)
    }

    /// The approximate bytes that the database lacks; `None` if it has all entries.
    pub(super) fn buffered_bytes(&self) -> Option<usize> {
        let moving = self.moving.as_ref().map(|batch| batch.bytes);
        let is_behind = moving.is_some() || self.open.applied != self.open.before;
        is_behind.then(|| self.open.bytes + moving.unwrap_or(0))
    }

    /// The database has everything up to this version, or is being given it.
    pub(super) const fn before(&self) -> Version {
        self.open.before.version
    }

    /// Returns the batch to move now, or nothing if nothing was applied. `results` are those after
    /// [`before`](Self::before). `Err` if the last move has failed.
    pub(super) fn begin_move(&mut self, results: Vec<Row>) -> Result<Option<Arc<Batch>>, MoveFailed> {
        if self.moving.is_some() {
            return Err(MoveFailed);
        }
        if self.open.applied != self.open.before {
            let mut next = Batch::after(self.open.applied);
            // Keys that were written recently are likely to be written again.
            next.data.reserve(self.open.data.len());
            let batch = std::mem::replace(&mut self.open, next);
            self.moving = Some(Arc::new(Batch { results, ..batch }));
        }
        Ok(self.moving.clone())
    }

    /// The database has the batch. `rows` holds some of it in memory.
    pub(super) fn moved(&mut self, rows: &RowCache) {
        if let Some(batch) = self.moving.take() {
            rows.moved(&batch);
        }
        self.moves += 1;
    }

    /// Takes back the batch of a failed move, after the database was reopened with the state after the entry
    /// `applied`. `None` if that does not fit the entries in memory.
    pub(super) fn after_failure(mut self, applied: EntryId) -> Option<Self> {
        if let Some(moving) = self.moving.take()
            && moving.applied != applied
        {
            self.open = Arc::unwrap_or_clone(moving).followed_by(self.open);
        }
        self.moves += 1;
        (self.open.before == applied).then_some(self)
    }

    /// Everything that the database does not have: keys and their records.
    pub(super) fn all(&self) -> BTreeMap<Bytes, Option<Record>> {
        let batches = self.moving.as_deref().into_iter().chain([&self.open]);
        batches
            .flat_map(|batch| batch.data.iter().map(|(key, record)| (key.clone(), record.clone())))
            .collect()
    }

    /// How many times the database has changed. A row that was read from it is up to date as long as this
    /// number stays the same, unless the key is in memory.
    pub(super) const fn moves(&self) -> u64 {
        self.moves
    }
}

/// The database did not accept the last batch.
#[derive(Debug)]
pub(super) struct MoveFailed;

impl Batch {
    fn after(applied: EntryId) -> Self {
        Self {
            before: applied,
            applied,
            bytes: 0,
            taken: 0,
            deleted: 0,
            data: HashMap::default(),
            results: Vec::new(),
            forgotten: Vec::new(),
            horizon: None,
            configuration: None,
        }
    }

    /// Merges two consecutive batches.
    fn followed_by(mut self, next: Self) -> Self {
        for (key, record) in next.data {
            self.set(&key, record);
        }
        self.forgotten.extend(next.forgotten);
        Self {
            applied: next.applied,
            taken: self.taken + next.taken,
            horizon: next.horizon.or(self.horizon),
            configuration: next.configuration.or(self.configuration),
            ..self
        }
    }

    /// The changed keys and their records; `None` for a deleted key.
    pub(super) fn data(&self) -> impl ExactSizeIterator<Item = (&Bytes, Option<&Record>)> {
        self.data.iter().map(|(key, record)| (key, record.as_ref()))
    }

    /// Whether the entries delete keys; `None` if they change no key.
    pub(super) fn deletes(&self) -> Option<bool> {
        (!self.data.is_empty()).then_some(self.deleted > 0)
    }

    /// Requests whose results have to be removed from the database.
    pub(super) fn forgotten(&self) -> impl Iterator<Item = RequestId> {
        let back: HashSet<RequestId, RandomState> = match self.forgotten.is_empty() {
            true => HashSet::default(),
            false => self.results.iter().map(|row| row.request).collect(),
        };
        self.forgotten.iter().copied().filter(move |request| !back.contains(request))
    }

    fn add(&mut self, entry: &Entry, requests: &mut Requests) {
        let (before, id) = (self.applied, entry.id);
        assert!(id.version == before.version.next(), "{id} does not follow {before}");
        assert!(id.epoch >= before.epoch, "{id} is of an older epoch than {before}");
        self.applied = id;
        self.taken += footprint(entry);
        if let Body::Write(write) = &*entry.body {
            for effect in &write.effects {
                let key = effect.key();
                assert!(is_key(key), "a key of {} bytes was let into the log", key.len());
                self.set(key, effect.value().map(|value| Record::new(id, owned(value))));
            }
        }
        if let Some(configuration) = entry.configuration() {
            self.configuration = Some(configuration.clone());
        }
        let Changes { removed, horizon, .. } = requests.apply(entry);
        for (request, version) in removed {
            if version <= self.before.version {
                self.bytes += size_of::<RequestId>();
                self.forgotten.push(request);
            }
        }
        self.horizon = horizon.or(self.horizon);
    }

    fn set(&mut self, key: &[u8], record: Option<Record>) {
        let length = |record: Option<&Record>| record.map_or(0, |record| record.value.len());
        self.bytes += length(record.as_ref());
        self.deleted += usize::from(record.is_none());
        if let Some(before) = self.data.get_mut(key) {
            self.bytes -= length(before.as_ref());
            *before = record;
        } else {
            self.bytes += OVERHEAD_BYTES + key.len();
            self.data.insert(owned(key), record);
        }
    }
}

/// Copies bytes to memory of their own. Entries count as freed when they leave the log's memory, and a value
/// may be part of a larger buffer. Memory is also freed sooner by the thread that allocated it.
fn owned(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

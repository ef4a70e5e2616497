//! Reads the state as it was after one entry.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::{Readable, Slice, Snapshot};
use quorumkv_protocol::EntryId;

use super::error::ReadError;
use super::format::{self, Malformed};
use super::live::{Live, Merged, Values};
use super::store::{Store, is_key};
use super::tombstone_ranges::{TombstoneRanges, after};
use super::tombstone_search::SLOW_STEP;
use super::values::Files;
use super::{MAX_KEY_LENGTH, Record};

/// The state after one entry. It does not change, even if another state is installed.
pub struct View {
    snapshot: Snapshot,
    /// The files of its large values.
    files: Files,
    /// The ranges without keys in the snapshot.
    tombstone_ranges: Arc<TombstoneRanges>,
    /// The entries for which the database has no space: keys and their records.
    recent: Option<BTreeMap<Bytes, Option<Record>>>,
    applied: EntryId,
    store: Arc<Store>,
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("View").field("applied", &self.applied).field("store", &self.store).finish()
    }
}

/// A page of keys with their records, in the order of the keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// Keys and records.
    pub items: Vec<(Bytes, Record)>,
    /// Whether more keys with the prefix follow.
    pub more: bool,
}

impl View {
    /// A view of the database.
    pub(super) fn open(store: Arc<Store>) -> Result<Self, ReadError> {
        let (snapshot, tombstone_ranges, files) = store.snapshot();
        let applied = snapshot.get(store.meta(), format::APPLIED)?;
        let applied = format::decode_id(&applied.ok_or(Malformed("a state without an applied entry"))?)?;
        Ok(Self { snapshot, files, tombstone_ranges, recent: None, applied, store })
    }

    /// A view of the database and of the entries that are only in memory. It is for clients only, and must be
    /// neither copied nor compared.
    pub(super) fn with_recent(store: Arc<Store>) -> Self {
        let (snapshot, files, recent, applied) = store.snapshot_with_recent();
        Self { snapshot, files, tombstone_ranges: Arc::default(), recent: Some(recent), applied, store }
    }

    /// Whether a part of this view is only in memory.
    #[must_use]
    pub const fn has_recent(&self) -> bool {
        self.recent.is_some()
    }

    /// The last entry in this view.
    #[must_use]
    pub const fn applied(&self) -> EntryId {
        self.applied
    }

    /// The number of the view's database.
    #[must_use]
    pub fn database(&self) -> u64 {
        self.store.directory().number()
    }

    /// The record of `key`.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Record>, ReadError> {
        if !is_key(key) {
            return Ok(None);
        }
        if let Some(record) = self.recent.as_ref().and_then(|recent| recent.get(key)) {
            return Ok(record.clone());
        }
        let stored = self.snapshot.get(self.store.data(), key)?;
        stored.map(|stored| self.files.record(Bytes::from_owner(stored))).transpose()
    }

    /// The keys that begin with `prefix` and come after `after_key`: at most `limit_items` of them, with at
    /// most `limit_bytes` of keys and values together, but at least one.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn scan(
        &self,
        prefix: &[u8],
        after_key: Option<&[u8]>,
        limit_items: usize,
        limit_bytes: usize,
    ) -> Result<Page, ReadError> {
        self.page((prefix, after_key), Values::Read, limit_items, limit_bytes)
    }

    /// As [`scan`](Self::scan), with or without the values.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn page(
        &self,
        range: (&[u8], Option<&[u8]>),
        values: Values,
        limit_items: usize,
        limit_bytes: usize,
    ) -> Result<Page, ReadError> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        let more = self.visit(range, values, |key, record| {
            bytes += key.len() + record.value.len();
            if items.len() >= limit_items || bytes > limit_bytes && !items.is_empty() {
                return ControlFlow::Break(());
            }
            items.push((key.clone(), record));
            ControlFlow::Continue(())
        })?;
        Ok(Page { items, more })
    }

    /// Counts the keys that begin with `prefix` and come after `after_key`: at most `limit_keys` of them, for
    /// about `limit_time` at most, but at least one. Also returns the last counted key, if more follow it.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn count(
        &self,
        prefix: &[u8],
        after_key: Option<&[u8]>,
        limit_keys: u64,
        limit_time: Duration,
    ) -> Result<(u64, Option<Bytes>), ReadError> {
        let (started, mut keys, mut last) = (Instant::now(), 0, None);
        let more = self.visit((prefix, after_key), Values::Omit, |key, _| {
            if keys > 0 && (keys >= limit_keys || started.elapsed() >= limit_time) {
                return ControlFlow::Break(());
            }
            (keys, last) = (keys + 1, Some(key.clone()));
            ControlFlow::Continue(())
        })?;
        Ok((keys, last.filter(|_| more)))
    }

    /// Gives `visitor` the rows with a prefix after a key, in order. Returns whether it has declined one.
    fn visit(
        &self,
        (prefix, after_key): (&[u8], Option<&[u8]>),
        values: Values,
        mut visitor: impl FnMut(&Bytes, Record) -> ControlFlow<()>,
    ) -> Result<bool, ReadError> {
        let Some((begin, end)) = bounds(prefix, after_key) else { return Ok(false) };
        let (begin, end) = (as_slices(&begin), as_slices(&end));
        let stored = Live::new((&self.snapshot, self.store.data(), &self.tombstone_ranges), (begin, end));
        let mut rows = Merged::new((stored, &self.files, values), self.recent.as_ref(), (begin, end));
        let mut previous: Option<Bytes> = None;
        loop {
            let asked = Instant::now();
            let row = rows.next().transpose()?;
            if asked.elapsed() > SLOW_STEP {
                let from = previous.as_ref().map_or_else(|| first_in(begin), |key| after(key));
                self.store
                    .tombstone_ranges()
                    .was_slow(&from, row.as_ref().map_or(end, |(key, _)| Bound::Excluded(&**key)));
            }
            let Some((key, record)) = row else { return Ok(false) };
            if visitor(&key, record).is_break() {
                return Ok(true);
            }
            previous = Some(key);
        }
    }

    pub(super) const fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    pub(super) const fn files(&self) -> &Files {
        &self.files
    }

    pub(super) fn store(&self) -> &Store {
        &self.store
    }
}

/// The bounds of the keys that begin with `prefix` and come after `after_key`; `None` if there can be none.
fn bounds(prefix: &[u8], after_key: Option<&[u8]>) -> Option<(Bound<Slice>, Bound<Slice>)> {
    let (first, end) = fjall::util::prefix_to_range(prefix);
    let begin = match after_key {
        // There is no key between a key that is too long and its longest possible prefix.
        Some(after) if after >= prefix => Bound::Excluded(after[..after.len().min(MAX_KEY_LENGTH)].into()),
        _ => first,
    };
    (prefix.len() <= MAX_KEY_LENGTH).then_some((begin, end))
}

fn as_slices(bound: &Bound<Slice>) -> Bound<&[u8]> {
    bound.as_ref().map(AsRef::as_ref)
}

/// The first possible key within this bound.
fn first_in(begin: Bound<&[u8]>) -> Bytes {
    match begin {
        Bound::Included(key) => Bytes::copy_from_slice(key),
        Bound::Excluded(key) => after(key),
        Bound::Unbounded => Bytes::new(),
    }
}

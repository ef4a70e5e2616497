//! Copies, renames, deletes and imports keys. A [`Batch`] is read first, and then committed by one transaction, which
//! tests that nothing has changed in between.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::range::{KeyValue, Projection, ReadPoint, Span};
use quorumkv_protocol::transaction::{Comparison, Operand, Step, Test, Transaction};
use quorumkv_protocol::{LeaseId, Limit, Version};
use quorumkv_records::text::shortened;
use thiserror::Error;

use crate::store::{Conflict, Store, StoreError, StoreResult, commit_if, get, has_version, page};
use crate::tree::rest_of;

/// The most keys that one batch copies or renames. Each takes two of a transaction's 1,024 tests.
pub const MAX_COPIED_KEYS: u32 = 500;

/// The most keys that one batch deletes: those of one response.
pub const MAX_DELETED_KEYS: u32 = 10_000;

/// The most keys that one batch imports.
pub const MAX_IMPORTED_KEYS: usize = 1_000;

/// The most bytes in a batch of several keys. A name counts twice, since it is also tested.
pub const MAX_BATCH_BYTES: usize = 8 << 20;

/// The number of keys that a [`Summary`] names.
const MAX_EXAMPLES: usize = 20;

/// What happens to the keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// They are written under new names. The copy of a leased key gets a lease of its own, with the same TTL.
    Copy,
    /// They are written under new names, with their leases, and deleted.
    Rename,
    /// They are deleted.
    Delete,
}

impl Action {
    /// Its verb.
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Copy => "copy",
            Self::Rename => "rename",
            Self::Delete => "delete",
        }
    }

    /// Its past participle.
    pub const fn participle(self) -> &'static str {
        match self {
            Self::Copy => "copied",
            Self::Rename => "renamed",
            Self::Delete => "deleted",
        }
    }

    /// The most keys of one batch.
    pub const fn max_keys(self) -> u32 {
        match self {
            Self::Copy | Self::Rename => MAX_COPIED_KEYS,
            Self::Delete => MAX_DELETED_KEYS,
        }
    }
}

/// Why the names of a job are unusable.
#[derive(Debug, Error)]
pub enum InvalidJob {
    /// A name is empty.
    #[error("the key or prefix is empty")]
    Empty,
    /// The names are equal.
    #[error("the source and the destination are the same")]
    Same,
    /// The job would read what it has written.
    #[error("one prefix begins with the other: end both with their separator, or go through a third prefix")]
    Overlap,
    /// The user probably expects the key to keep its name, as a file would.
    #[error("the destination ends with /, like a folder: give the whole new name, such as {}", shortened(.0, 200))]
    Folder(Bytes),
    /// The names would lose their separator, or get a second one.
    #[error(
        "only one of the prefixes ends with {0}, which would mangle the names: end both with it, or neither"
    )]
    Separator(char),
}

/// An action on a key, or on all keys with a prefix.
#[derive(Clone, Debug)]
pub struct Job {
    action: Action,
    source: Bytes,
    destination: Bytes,
    is_prefix: bool,
    /// Sources with a later version are left alone.
    confirmed: Option<Version>,
}

/// How long a key that is written lives.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Life {
    /// Until it is deleted.
    #[default]
    Permanent,
    /// As long as this lease.
    Lease(LeaseId),
    /// This many milliseconds, on a new lease that nobody renews.
    Ttl(u64),
}

/// What a batch does with one key.
#[derive(Clone, Debug, Default)]
pub struct KeyChange {
    /// The key that is read or deleted; `None` in an import.
    pub source: Option<Bytes>,
    /// The key that is written; `None` in a deletion.
    pub destination: Option<Bytes>,
    /// Whether the destination exists.
    pub overwrites: bool,
    /// How long the destination lives.
    pub life: Life,
    /// The lease that the destination had.
    pub previous_lease: Option<LeaseId>,
}

/// The changes of one transaction.
#[derive(Debug, Default)]
pub struct Batch {
    /// The changes, by key.
    pub changes: Vec<KeyChange>,
    /// Where the next batch begins, unless this is the last.
    pub next: Option<Bytes>,
    /// The version that was read.
    pub at: Version,
    /// The newest version among the keys that it changes.
    pub newest: Version,
    tests: Vec<Test>,
    puts: Vec<(Bytes, Bytes, Life)>,
    deleted: Option<Span>,
}

/// The totals of several batches.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of batches that have keys.
    pub batches: u64,
    /// The number of their keys.
    pub keys: u64,
    /// The number of destinations that exist.
    pub overwritten: u64,
    /// The number of destinations that get a lease that they did not have.
    pub leases_attached: u64,
    /// The number of destinations that get a new lease.
    pub leases_granted: u64,
    /// The number of destinations that had a lease, and get none.
    pub leases_detached: u64,
    /// The first changes.
    pub examples: Vec<KeyChange>,
}

impl Job {
    /// Checks the names. A deletion ignores the destination.
    pub fn new(
        action: Action,
        source: Bytes,
        destination: Bytes,
        is_prefix: bool,
    ) -> Result<Self, InvalidJob> {
        let writes = action != Action::Delete;
        if source.is_empty() || (writes && destination.is_empty()) {
            Err(InvalidJob::Empty)
        } else if writes && source == destination {
            Err(InvalidJob::Same)
        } else if writes
            && is_prefix
            && (source.starts_with(&destination) || destination.starts_with(&source))
        {
            Err(InvalidJob::Overlap)
        } else if writes && !is_prefix && destination.ends_with(b"/") && !source.ends_with(b"/") {
            let name = source.rsplit(|&byte| byte == b'/').next().unwrap_or_default();
            Err(InvalidJob::Folder([&destination[..], name].concat().into()))
        } else if writes
            && is_prefix
            && let Some(separator) = lone_separator(&source, &destination)
        {
            Err(InvalidJob::Separator(separator))
        } else {
            Ok(Self { action, source, destination, is_prefix, confirmed: None })
        }
    }

    /// The job as it was confirmed at this version. It neither deletes nor renames a key that was written later, so
    /// it can be repeated without harm.
    #[must_use]
    pub fn confirmed_at(self, version: Version) -> Self {
        Self { confirmed: (self.action != Action::Copy).then_some(version), ..self }
    }

    /// The keys that it reads, from the key `from` on.
    pub fn span(&self, from: &Bytes) -> Span {
        if self.is_prefix { rest_of(&self.source, from) } else { Span::Key(self.source.clone()) }
    }

    /// Reads the batch that begins at the key `from`, which is empty for the first. It changes nothing.
    pub async fn batch<S: Store>(&self, store: &S, from: &Bytes) -> StoreResult<Batch, S> {
        let projection = if self.action == Action::Delete { Projection::Keys } else { Projection::Values };
        let (at, page) =
            page(store, self.span(from), self.action.max_keys(), projection, ReadPoint::Quorum).await?;
        self.batch_of(store, from, at, &page.items, page.more).await
    }

    /// The batch for the first of these keys, which are those from `from` on at the version `at`.
    pub async fn batch_of<S: Store>(
        &self,
        store: &S,
        from: &Bytes,
        at: Version,
        page: &[KeyValue],
        has_more: bool,
    ) -> StoreResult<Batch, S> {
        let is_later = |item: &&KeyValue| self.confirmed.is_some_and(|confirmed| item.version > confirmed);
        let (later, rest) = page.split_at(page.iter().take_while(is_later).count());
        let items = &rest[..self.fitting(rest).min(rest.iter().take_while(|item| !is_later(item)).count())];
        let after = |item: &KeyValue| Bytes::from([&item.key[..], &[0]].concat());
        let next = items.last().or(later.last()).filter(|_| has_more || items.len() < rest.len()).map(after);
        let mut batch = Batch::default();
        if self.action == Action::Delete {
            batch.changes = vec![KeyChange::default(); items.len()];
        } else if !items.is_empty() {
            batch = Batch::of_puts(store, self.puts(store, items).await?).await?;
        }
        for (change, item) in batch.changes.iter_mut().zip(items) {
            change.source = Some(item.key.clone());
        }
        // A copy is one of the version that was read, whatever has happened to its source since.
        if self.action != Action::Copy && !items.is_empty() {
            let span = self.span(&later.last().map_or_else(|| from.clone(), after));
            let span =
                next.clone().map_or_else(|| span.clone(), |next| Span::range(span.start().clone(), next));
            // The test of the span does not notice a key that was deleted.
            let renamed = items.iter().filter(|_| self.action == Action::Rename);
            batch.tests.extend(renamed.map(|item| has_version(&item.key, item.version)));
            let operand = Operand::Version(at.next());
            batch.tests.push(Test { span: span.clone(), comparison: Comparison::Less, operand });
            batch.newest = items.iter().map(|item| item.version).fold(batch.newest, Version::max);
            batch.deleted = Some(span);
        }
        Ok(Batch { next, at, ..batch })
    }

    async fn puts<S: Store>(
        &self,
        store: &S,
        items: &[KeyValue],
    ) -> StoreResult<Vec<(Bytes, Bytes, Life)>, S> {
        let mut lives = BTreeMap::new();
        for lease in items.iter().filter_map(|item| item.lease) {
            if let Entry::Vacant(entry) = lives.entry(lease) {
                entry.insert(match self.action {
                    // On the source's lease, a copy that its holder may not write would end the renewals.
                    Action::Copy => Life::Ttl(store.ttl(lease).await?.unwrap_or(Limit::MinTtl.value())),
                    Action::Rename | Action::Delete => Life::Lease(lease),
                });
            }
        }
        let life = |item: &KeyValue| item.lease.map_or(Life::Permanent, |lease| lives[&lease]);
        Ok(items
            .iter()
            .map(|item| (self.destination_of(&item.key), item.value.clone(), life(item)))
            .collect())
    }

    fn destination_of(&self, key: &[u8]) -> Bytes {
        [&self.destination[..], key.get(self.source.len()..).unwrap_or_default()].concat().into()
    }

    /// How many of these keys fit in a batch. The first always does.
    fn fitting(&self, items: &[KeyValue]) -> usize {
        let mut bytes = 0;
        let exceeds = |item: &KeyValue| {
            let written =
                if self.action == Action::Delete { 0 } else { self.destination_of(&item.key).len() };
            bytes += 2 * (item.key.len() + written) + item.value.len();
            bytes > MAX_BATCH_BYTES
        };
        items.iter().position(exceeds).map_or(items.len(), |count| count.max(1))
    }
}

/// The usual separator with which only one of two prefixes ends, if the other ends with none.
fn lone_separator(one: &[u8], other: &[u8]) -> Option<char> {
    match [one, other].map(|prefix| prefix.last().copied().filter(u8::is_ascii_punctuation)) {
        [Some(end @ (b'/' | b':')), None] | [None, Some(end @ (b'/' | b':'))] => Some(end.into()),
        _ => None,
    }
}

impl KeyChange {
    /// The existing lease that the destination gets.
    pub const fn lease(&self) -> Option<LeaseId> {
        if let Life::Lease(lease) = self.life { Some(lease) } else { None }
    }

    /// How the lease of the destination changes, if it does.
    pub fn lease_note(&self) -> Option<String> {
        match (self.previous_lease, self.life) {
            (_, Life::Ttl(ms)) => {
                Some(format!("expires after {}", humantime::format_duration(Duration::from_millis(ms))))
            }
            (None, Life::Lease(new)) => Some(format!("expires with lease {new}")),
            (Some(old), Life::Lease(new)) if old != new => {
                Some(format!("expires with lease {new} instead of {old}"))
            }
            (Some(old), Life::Permanent) => Some(format!("loses lease {old}")),
            _ => None,
        }
    }
}

impl Batch {
    /// Reads the destinations of these puts: distinct keys, with their values and leases.
    pub async fn of_puts<S: Store>(store: &S, puts: Vec<(Bytes, Bytes, Life)>) -> StoreResult<Self, S> {
        let steps = puts.iter().map(|(key, ..)| get(Span::Key(key.clone()), 1, Projection::Keys)).collect();
        let (at, reads) = store.query(Transaction { steps }, ReadPoint::Quorum).await?;
        assert_eq!(reads.len(), puts.len(), "a store answers each get");
        let mut batch = Self { at, ..Self::default() };
        for ((key, _, life), read) in puts.iter().zip(reads) {
            let version = read.items.first().map_or(Version::ZERO, |item| item.version);
            batch.newest = batch.newest.max(version);
            batch.tests.push(has_version(key, version));
            batch.changes.push(KeyChange {
                source: None,
                destination: Some(key.clone()),
                overwrites: version != Version::ZERO,
                life: *life,
                previous_lease: read.items.first().and_then(|item| item.lease),
            });
        }
        Ok(Self { puts, ..batch })
    }

    /// Fails if it would overwrite a key, and must not.
    pub fn check(&self, may_overwrite: bool) -> Result<(), Conflict> {
        let existing = self.changes.iter().find(|change| change.overwrites && !may_overwrite);
        existing
            .and_then(|change| change.destination.clone())
            .map_or(Ok(()), |key| Err(Conflict::Exists(key)))
    }

    /// Fails if it would give a lease another key. That is safe only where everybody may write every key.
    pub fn check_leases(&self) -> Result<(), Conflict> {
        let leased = self.changes.iter().find(|change| change.lease().is_some());
        leased.and_then(|change| change.source.clone()).map_or(Ok(()), |key| Err(Conflict::Leased(key)))
    }

    /// The keys that it puts or deletes.
    pub fn written(&self) -> impl Iterator<Item = Span> {
        self.puts.iter().map(|(key, ..)| Span::Key(key.clone())).chain(self.deleted.clone())
    }

    /// Makes all its changes, or none. The leases of a failed attempt have no keys, and expire.
    pub async fn commit<S: Store>(&self, store: &S, may_overwrite: bool) -> StoreResult<Version, S> {
        self.check(may_overwrite).map_err(StoreError::Conflict)?;
        if self.changes.is_empty() {
            return Ok(self.at);
        }
        let (mut granted, mut steps) = (BTreeMap::new(), Vec::new());
        for (key, value, life) in self.puts.iter().cloned() {
            let lease = match life {
                Life::Permanent => None,
                Life::Lease(lease) => Some(lease),
                Life::Ttl(ms) => Some(match granted.entry(ms) {
                    Entry::Occupied(entry) => *entry.get(),
                    Entry::Vacant(entry) => *entry.insert(store.grant(ms).await?),
                }),
            };
            steps.push(Step::Put { key, value, lease });
        }
        steps.extend(self.deleted.clone().map(|span| Step::Delete { span }));
        commit_if(store, self.tests.clone(), steps).await
    }
}

impl Summary {
    /// The totals of one batch.
    pub fn of(batch: &Batch) -> Self {
        let mut summary = Self::default();
        summary.add(batch);
        summary
    }

    /// What the changes of leases mean for the destinations.
    pub fn lease_notes(&self) -> impl Iterator<Item = String> {
        [
            (self.leases_attached, "will expire with the source's lease"),
            (
                self.leases_granted,
                "will expire after the TTL of the source's lease, whose renewals do not count",
            ),
            (self.leases_detached, "will no longer have a lease, and so not expire"),
        ]
        .into_iter()
        .filter(|(keys, _)| *keys > 0)
        .map(|(keys, effect)| format!("{keys} {} {effect}", if keys == 1 { "key" } else { "keys" }))
    }

    /// Counts a batch.
    pub fn add(&mut self, batch: &Batch) {
        self.batches += u64::from(!batch.changes.is_empty());
        self.keys += batch.changes.len() as u64;
        self.overwritten += batch.changes.iter().filter(|change| change.overwrites).count() as u64;
        for change in &batch.changes {
            match change.life {
                Life::Permanent => self.leases_detached += u64::from(change.previous_lease.is_some()),
                Life::Lease(lease) => self.leases_attached += u64::from(change.previous_lease != Some(lease)),
                Life::Ttl(_) => self.leases_granted += 1,
            }
        }
        for change in batch.changes.iter().take(MAX_EXAMPLES - self.examples.len()) {
            // The key would keep its whole response in memory.
            let source = change.source.as_deref().map(Bytes::copy_from_slice);
            self.examples.push(KeyChange { source, ..change.clone() });
        }
    }
}

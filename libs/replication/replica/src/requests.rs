//! The deduplication table, which makes retries idempotent (docs/design/writes.md#retries).
//!
//! The table is part of the replicated state. It depends only on the sequence of applied entries, so it is
//! the same on every replica, whether that replayed the log or installed a snapshot. Eviction bounds its
//! size, and is safe because a possible retry of an evicted request is rejected ([`RequestStatus::Expired`])
//! instead of executed again.

mod order;
mod sequences;

use std::collections::BTreeMap;

use quorumkv_mutants::mutant;
use quorumkv_protocol::mutation::{Completion, Entry, Outcome};
use quorumkv_protocol::{ClientId, LogIndex, RequestId, Version};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use order::Order;
use sequences::SequenceMap;

/// The maximum number of results over all clients: about 12 MiB of memory. Not configurable, because all
/// replicas must agree on it.
pub const MAX_RESULTS: usize = 100_000;

/// The results of recent requests.
///
/// A result is removed when its client's floor passes it, or evicted when it is the oldest in a full table. A
/// client without results is removed too.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Requests {
    clients: BTreeMap<ClientId, Client>,
    /// Which result to forget first.
    order: Order,
    horizon: Version,
    capacity: usize,
}

/// The results of one client. It has at least one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Client {
    /// Requests below this sequence number are finished.
    floor: u64,
    results: SequenceMap<StoredResult>,
}

/// A result that is remembered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct StoredResult {
    /// The floor of its client when it came. The stored result must not depend on the time of storing.
    floor: u64,
    index: LogIndex,
    done: Done,
}

impl StoredResult {
    const fn row(&self, request: RequestId) -> Row {
        let Self { floor, index, done: Done { version, outcome } } = *self;
        Row { request, floor, index, version, outcome }
    }

    /// The lowest version that a client can only have learned after this result's entry was committed. An entry
    /// whose version is not its index may have kept the version of the entry before it.
    fn first_later_version(&self) -> Version {
        let version = self.done.version;
        let is_own = mutant!(HorizonAtKeptVersion => true, else version == self.index.as_version());
        if is_own { version } else { version.next() }
    }
}

/// The result of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Done {
    /// The version after its entry.
    pub version: Version,
    /// Its outcome.
    pub outcome: Outcome,
}

/// The status of a request in the table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestStatus {
    /// It was applied: this is its result.
    Done(Done),
    /// It was never applied.
    Fresh,
    /// It may have been applied and forgotten, so it can be neither answered nor run.
    Expired,
}

/// One result in the form in which it is stored and sent to other replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Row {
    /// Whose result it is. Unique among the rows of a table.
    pub request: RequestId,
    /// A floor of the client. The client's own is the highest among its rows.
    pub floor: u64,
    /// The index of the request's entry. Unique among the rows of a table.
    pub index: LogIndex,
    /// The version after that entry.
    pub version: Version,
    /// The outcome of the request.
    pub outcome: Outcome,
}

/// The changes that one entry made, for the caller that stores the table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Changes {
    /// The new result.
    pub inserted: Option<Row>,
    /// Results that are forgotten, with their indexes.
    pub removed: SmallVec<[(RequestId, LogIndex); 2]>,
    /// The new horizon, if it moved.
    pub horizon: Option<Version>,
}

impl Default for Requests {
    fn default() -> Self {
        Self::new()
    }
}

impl Requests {
    /// An empty table that remembers up to [`MAX_RESULTS`].
    #[must_use]
    pub const fn new() -> Self {
        Self::with_capacity(MAX_RESULTS)
    }

    /// An empty table that remembers up to `capacity` results: for tests, since replicas must agree on it.
    ///
    /// # Panics
    /// If `capacity` is zero: the result of the entry that was just applied is always remembered.
    #[must_use]
    pub const fn with_capacity(capacity: usize) -> Self {
        assert!(capacity > 0, "the last result is always remembered");
        Self { clients: BTreeMap::new(), order: Order::new(), horizon: Version::ZERO, capacity }
    }

    /// How many results are remembered.
    #[must_use]
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether no result is remembered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.order.len() == 0
    }

    /// A request that was first sent before this version was committed may have a result that was evicted.
    #[must_use]
    pub const fn horizon(&self) -> Version {
        self.horizon
    }

    /// The status of `request`, whose client knew `since` to be committed before it sent the request for the
    /// first time.
    #[must_use]
    pub fn lookup(&self, request: RequestId, since: Version) -> RequestStatus {
        let client = self.clients.get(&request.client);
        if let Some(stored) = client.and_then(|client| client.results.get(request.sequence)) {
            return RequestStatus::Done(stored.done);
        }
        // A client that was forgotten altogether lost its last result to the horizon, after all its others:
        // so if the request was ever applied, its client could not know the horizon when it first sent it.
        let finished = client.is_some_and(|client| client.floor > request.sequence);
        if mutant!(ForgottenRunAgain => false, else finished || since < self.horizon) {
            RequestStatus::Expired
        } else {
            RequestStatus::Fresh
        }
    }

    /// Applies the next log entry, after which the state has `version`, and returns the changes.
    ///
    /// A request that has a result changes nothing: the first result is the one that was answered. A leader
    /// never logs such an entry, nor one whose floor is above its own sequence number, nor one below its
    /// client's floor; the rules for them only keep the table sound.
    pub fn apply(&mut self, entry: &Entry, version: Version) -> Changes {
        let Some(Completion { request, floor, outcome }) = entry.completion() else {
            return Changes::default();
        };
        let RequestId { client: id, sequence } = request;
        let mut changes = Changes::default();

        let client = self.clients.entry(id).or_default();
        // Neither is true of a client that was unknown.
        if client.floor > sequence || client.results.get(sequence).is_some() {
            return changes;
        }
        client.floor = client.floor.max(floor.min(sequence));
        let (floor, index) = (client.floor, entry.id.index);
        client.results.insert(sequence, StoredResult { floor, index, done: Done { version, outcome } });
        client.results.remove_below(floor, |sequence, stored| {
            self.order.remove(stored.index);
            changes.removed.push((RequestId { client: id, sequence }, stored.index));
        });
        self.order.push(index, request);
        changes.inserted = Some(Row { request, floor, index, version, outcome });
        self.evict(&mut changes);
        changes
    }

    /// Forgets the oldest results until the table is within its capacity.
    fn evict(&mut self, changes: &mut Changes) {
        while self.order.len() > self.capacity {
            let Some((index, request)) = self.order.pop() else { return };
            if let Some(client) = self.clients.get_mut(&request.client) {
                let evicted = client.results.get(request.sequence).map(StoredResult::first_later_version);
                self.horizon = self.horizon.max(evicted.unwrap_or_default());
                client.results.remove(request.sequence);
                if client.results.is_empty() {
                    self.clients.remove(&request.client);
                }
            }
            changes.horizon = Some(self.horizon);
            changes.removed.push((request, index));
        }
    }

    /// All results, ordered by request: together with the [horizon](Self::horizon) they are the whole table.
    pub fn rows(&self) -> impl Iterator<Item = Row> {
        self.clients.iter().flat_map(|(&client, known)| {
            known.results.iter().map(move |(sequence, stored)| stored.row(RequestId { client, sequence }))
        })
    }

    /// The results of entries after `index`, in their order.
    pub fn rows_after(&self, index: LogIndex) -> impl Iterator<Item = Row> {
        let row = |request: RequestId| {
            let stored = self.clients[&request.client].results.get(request.sequence);
            stored.expect("the order has only remembered results").row(request)
        };
        self.order.after(index).map(move |(_, request)| row(request))
    }

    /// Puts a stored or received result into a table that is being rebuilt. The order of the rows does not
    /// matter.
    ///
    /// # Errors
    /// The row, if its request or its index is there already or the table is full: then the rows are not
    /// those of a table.
    pub fn restore_row(&mut self, row: Row) -> Result<(), Row> {
        mutant!(ResultsLostInSnapshot => return Ok(()));
        let Row { request, floor, index, version, outcome } = row;
        let client = self.clients.get(&request.client);
        let is_known = client.is_some_and(|client| client.results.get(request.sequence).is_some());
        if is_known || self.order.len() == self.capacity || !self.order.restore(index, request) {
            return Err(row);
        }
        let client = self.clients.entry(request.client).or_default();
        client.floor = client.floor.max(floor);
        client
            .results
            .insert(request.sequence, StoredResult { floor, index, done: Done { version, outcome } });
        Ok(())
    }

    /// Sets the horizon of a table that is being rebuilt.
    pub const fn restore_horizon(&mut self, horizon: Version) {
        self.horizon = horizon;
    }
}

#[cfg(test)]
#[path = "requests_tests.rs"]
mod tests;

//! Gathers the events of watches that began in the past. etcd sends those in few answers, and clients that replay a
//! short history expect it in one.

use std::collections::BTreeMap;
use std::mem;

use quorumkv_protocol::watch::Event;

/// The revisions of one answer, as in etcd.
pub(super) const MAX_REVISIONS: usize = 1000;

/// The memory that a stream gathers. Beyond it, the answers are shorter than etcd's.
const MAX_BYTES: usize = 16 << 20;

/// The memory for the copies that the watches make of one batch. They share its keys and values.
const COPY_BYTES: usize = 1 << 20;

/// The watches of a stream that are catching up.
#[derive(Default)]
pub(super) struct CatchUp {
    watches: BTreeMap<i64, Gathered>,
    /// The memory of the events, with that of the batches which they keep alive.
    bytes: usize,
    /// How much of it is reserved.
    allowance: usize,
}

#[derive(Default)]
struct Gathered {
    events: Vec<Event>,
    revisions: usize,
}

impl CatchUp {
    pub(super) fn begin(&mut self, id: i64) {
        self.watches.entry(id).or_default();
    }

    pub(super) fn contains(&self, id: i64) -> bool {
        self.watches.contains_key(&id)
    }

    pub(super) fn ids(&self) -> Vec<i64> {
        self.watches.keys().copied().collect()
    }

    /// Prepares for a batch of so many bytes. `reserve` is asked for the memory of all that may then be gathered.
    pub(super) fn admit(&mut self, batch_bytes: usize, reserve: impl FnOnce(usize) -> bool) {
        if !self.watches.is_empty() {
            self.bytes += batch_bytes;
            let wanted = self.bytes + COPY_BYTES;
            self.allowance = if wanted <= MAX_BYTES && reserve(wanted) { wanted } else { 0 };
        }
    }

    /// Adds the events of whole revisions. Returns those of the answers that are full.
    pub(super) fn add<'a>(&mut self, id: i64, events: impl Iterator<Item = &'a Event>) -> Vec<Vec<Event>> {
        let (gathered, mut full) = (self.watches.entry(id).or_default(), Vec::new());
        for event in events {
            if gathered.events.last().is_none_or(|last| last.item.version != event.item.version) {
                if gathered.revisions == MAX_REVISIONS {
                    full.push(mem::take(gathered).events);
                }
                gathered.revisions += 1;
            }
            gathered.events.push(event.clone());
            self.bytes += 2 * size_of::<Event>();
        }
        full
    }

    /// Whether the gathered events have to be sent now, for lack of memory.
    pub(super) const fn is_short(&self) -> bool {
        self.bytes > self.allowance
    }

    /// Takes the events of a watch that continues to catch up.
    pub(super) fn take(&mut self, id: i64) -> Vec<Event> {
        self.watches.get_mut(&id).map(mem::take).unwrap_or_default().events
    }

    /// Takes the last events of a watch.
    pub(super) fn end(&mut self, id: i64) -> Vec<Event> {
        self.watches.remove(&id).unwrap_or_default().events
    }

    /// Ends a batch. Returns whether events are left, whose memory stays reserved.
    pub(super) fn settle(&mut self) -> bool {
        let has_events = self.watches.values().any(|gathered| !gathered.events.is_empty());
        if !has_events {
            self.bytes = 0;
        }
        has_events
    }
}

//! Watches are ordered, unique, reliable, atomic, resumable and bookmarkable (docs/design/watches.md).
//!
//! One check covers all six: whenever a client's cursor advances, at whichever node, the events that it has received
//! are exactly those of the committed log up to there. A node reports only what its state has, ends only watches
//! whose events it lacks, and brings the others up to its version.

use std::collections::BTreeMap;

use quorumkv_protocol::mutation::{Effect, Entry};
use quorumkv_protocol::watch::{Event, WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{Rejection, Version};

use super::Invariants;
use crate::model::store::Store;

/// One watch, as its client sees it.
pub(crate) struct Cursor {
    pub(crate) filter: WatchFilter,
    /// It has all events up to here; `None` until a node has chosen the start.
    upto: Option<Version>,
    /// The first part of a later version.
    fragment: Vec<Event>,
    /// Whether the present stream has confirmed it.
    is_created: bool,
}

impl Cursor {
    pub(crate) const fn new(filter: WatchFilter, after: Option<Version>) -> Self {
        Self { filter, upto: after, fragment: Vec::new(), is_created: false }
    }

    /// The stream has broken. Returns the version after which the watch continues.
    pub(crate) fn resume(&mut self) -> Option<Version> {
        self.fragment.clear();
        self.is_created = false;
        self.upto
    }

    /// The node with this state has nothing more to send.
    pub(crate) fn check_caught_up(&self, store: &Store) {
        let (upto, applied) = (self.upto, store.version);
        assert!(upto >= Some(applied), "a watch stays at {upto:?}, and its node is at {applied}");
    }

    fn check_ended(&self, reason: Rejection, store: &Store) {
        let settings = store.settings;
        let is_lost =
            settings.history.is_none() || self.upto.is_some_and(|upto| upto.next() < settings.compacted);
        let is_due = matches!(reason, Rejection::Compacted { .. } | Rejection::HistoryOff) && is_lost;
        assert!(is_due, "a watch at {:?} ends with {reason:?}, and its node has {settings:?}", self.upto);
    }
}

impl Invariants {
    /// A client receives a response from the node with this state. Returns the number of events that it completes.
    pub(crate) fn watched(
        &self,
        cursors: &mut BTreeMap<WatchId, Cursor>,
        response: &WatchResponse,
        store: &Store,
    ) -> u64 {
        let mut completed = 0;
        for (id, cursor) in cursors.iter_mut() {
            match response {
                WatchResponse::Created { watch, after } if watch == id => {
                    assert_eq!(*cursor.upto.get_or_insert(*after), *after, "a watch starts elsewhere");
                    cursor.is_created = true;
                }
                WatchResponse::Events { watches, events, upto } if watches.contains(id) => {
                    cursor.fragment.extend_from_slice(events);
                    completed += self.advance(cursor, *upto, store);
                }
                WatchResponse::Progress { upto, except } if cursor.is_created && !except.contains(id) => {
                    completed += self.advance(cursor, *upto, store);
                }
                WatchResponse::Ended { watch, reason } if watch == id => cursor.check_ended(*reason, store),
                _ => {}
            }
        }
        if let WatchResponse::Ended { watch, .. } = response {
            cursors.remove(watch);
        }
        completed
    }

    fn advance(&self, cursor: &mut Cursor, upto: Version, store: &Store) -> u64 {
        let after = cursor.upto.filter(|_| cursor.is_created).expect("a watch is created before its events");
        let upto = upto.max(after);
        assert!(upto == after || upto <= store.version, "a watch is at {upto}, ahead of its node's state");
        let complete = cursor.fragment.iter().take_while(|event| event.item.version <= upto).count();
        let received: Vec<Event> = cursor.fragment.drain(..complete).collect();
        let filter = &cursor.filter;
        let expected: Vec<Event> = (after.get() + 1..=upto.get())
            .flat_map(|version| self.events(filter, Version::new(version)))
            .collect();
        assert_eq!(received, expected, "the events after {after} and up to {upto} of {filter:?}");
        cursor.upto = Some(upto);
        received.len() as u64
    }

    fn events(&self, filter: &WatchFilter, version: Version) -> impl Iterator<Item = Event> {
        let (before, after) = (self.serial.at(version.previous()), self.serial.at(version));
        let entry = self.commits.versions.entry_of(version).map(|index| self.commits.entry(index));
        let keys = entry.into_iter().flat_map(Entry::key_effects).map(Effect::key);
        keys.filter(|key| filter.spans.iter().any(|span| span.contains(key))).map(move |key| {
            let event =
                after.get(key).cloned().map_or_else(|| Event::delete(key.clone(), version), Event::put);
            Event { previous: before.get(key).filter(|_| filter.previous).cloned().map(Box::new), ..event }
        })
    }
}

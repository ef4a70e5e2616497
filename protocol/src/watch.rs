//! Watch streams (docs/design/watches.md).
//!
//! A client turns a connection into a watch stream with
//! [`OpenWatchStream`](crate::Request::OpenWatchStream). After the response, it sends frames
//! of [`WatchRequest`], and the node sends frames of [`WatchResponse`] and keepalives.
//!
//! A watch is a cursor: `upto` says that all of its events up to that version have been sent. The client resumes
//! at any node by creating the watch again with `after: upto`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::{MAX_DECODED_ELEMENTS, bounded};
use crate::ids::Version;
use crate::range::{KeyValue, Span};
use crate::rejection::Rejection;

/// Identifies a watch within its stream. The client chooses it, and does not use it again.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WatchId(pub u64);

/// A change of one key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Event {
    /// The kind of change.
    pub kind: EventKind,
    /// The key after a put. After a delete, only `key` and `version` are set, and the rest is zero.
    pub item: KeyValue,
    /// The key before the change, if that was requested and the key existed.
    pub previous: Option<Box<KeyValue>>,
}

/// The kind of a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EventKind {
    /// The key was created or replaced.
    Put,
    /// The key was deleted, by a client or with its lease.
    Delete,
}

impl Event {
    /// A put, without the previous value.
    #[must_use]
    pub const fn put(item: KeyValue) -> Self {
        Self { kind: EventKind::Put, item, previous: None }
    }

    /// A delete, without the previous value.
    #[must_use]
    pub const fn delete(key: Bytes, version: Version) -> Self {
        let item =
            KeyValue { key, value: Bytes::new(), version, created: Version::ZERO, count: 0, lease: None };
        Self { kind: EventKind::Delete, item, previous: None }
    }
}

/// What a watch reports.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct WatchFilter {
    /// The keys. A key in several spans has each event once.
    #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
    pub spans: Vec<Span>,
    /// Whether events carry the previous value. It needs history.
    pub previous: bool,
}

/// A client's message on a watch stream. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WatchRequest {
    /// Start a watch; answered with [`WatchResponse::Created`] or [`WatchResponse::Ended`].
    Create {
        /// Its identity.
        watch: WatchId,
        /// What it reports.
        filter: WatchFilter,
        /// The version after which events begin, which may be in the future. With `None`, they begin after a
        /// version that includes every write that was acknowledged before this request.
        after: Option<Version>,
    },
    /// End a watch. It is not answered, and events that were already sent may still arrive.
    Cancel {
        /// The watch.
        watch: WatchId,
    },
    /// Request a [`WatchResponse::Progress`] now.
    Progress,
}

/// A node's message on a watch stream. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum WatchResponse {
    /// The watch has started.
    Created {
        /// The watch.
        watch: WatchId,
        /// The version after which its events begin.
        after: Version,
    },
    /// Events, in the order of their versions, and within a version in the order of the transaction's steps.
    Events {
        /// The watches that have exactly these events next.
        #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
        watches: Vec<WatchId>,
        /// The events. Those after `upto` are the first part of a version that does not fit in one frame: the
        /// client holds them back until a later message completes the version.
        #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
        events: Vec<Event>,
        /// All events of these watches up to this version have been sent.
        upto: Version,
    },
    /// All events up to a version have been sent, for all created watches of the stream but the named ones.
    Progress {
        /// The version.
        upto: Version,
        /// The watches that are still catching up.
        #[serde(deserialize_with = "bounded::<_, _, MAX_DECODED_ELEMENTS>")]
        except: Vec<WatchId>,
    },
    /// The watch has ended, or could not start.
    Ended {
        /// The watch.
        watch: WatchId,
        /// The reason. After [`Rejection::Compacted`] without history, another node may still have the events.
        reason: Rejection,
    },
}

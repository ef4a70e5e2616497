//! The interface to a node's events, in the terms of the native protocol (docs/design/watches.md).

use futures::future::BoxFuture;
use quorumkv_protocol::range::{KeyValue, Span};
use quorumkv_protocol::watch::{WatchFilter, WatchId, WatchResponse};
use quorumkv_protocol::{Rejection, Version};

use super::Pending;
use crate::status::Status;

/// The changes that one node applies.
pub trait Events: Send + Sync {
    /// Opens a feed without watches. Dropping it ends them.
    fn open(&self) -> Box<dyn Feed>;

    /// How a watch continues whose next revision is compacted. It cannot if a client has asked for the compaction, or
    /// if it may lose an event.
    fn skip_compacted(&self, span: Span, after: Version) -> Pending<'_, Option<Skip>>;

    /// Waits until clients have to watch at another node, and returns the status that ends their streams. The lack
    /// of a leader or a majority counts only with `requires_leader`, and is `no leader` only after seconds.
    fn outage(&self, requires_leader: bool) -> BoxFuture<'_, Status>;
}

/// How a watch passes the compacted history.
pub struct Skip {
    /// The keys that were put in its first revision. They are its only events in that history.
    pub puts: Vec<KeyValue>,
    /// The revision after which it continues.
    pub after: Version,
}

/// The watches of one stream. They are cursors: nothing is queued for a feed that is not read.
pub trait Feed: Send {
    /// As [`Store::revision_at`](super::Store::revision_at).
    fn revision_at(&self, version: Version) -> Version {
        version
    }

    /// The highest revision that was compacted at a client's request, if that is known.
    fn requested_mark(&self) -> Option<Version> {
        None
    }

    /// Starts a watch whose id is not in use, and returns the version after which its events begin. Without
    /// `after`, that is this node's present.
    ///
    /// # Errors
    /// The version is compacted, or a limit is exceeded.
    fn create(
        &mut self,
        watch: WatchId,
        filter: &WatchFilter,
        after: Option<Version>,
    ) -> Result<Version, Rejection>;

    /// Ends a watch, and frees its id. An unknown id is ignored.
    fn cancel(&mut self, watch: WatchId);

    /// Waits until there may be something to [`read`](Self::read), or until the feed's cursor can reach the
    /// version `awaited`. Cancel safe.
    fn ready(&mut self, awaited: Option<Version>) -> BoxFuture<'_, ()>;

    /// The next batch, which may be empty: [`WatchResponse::Events`] and [`WatchResponse::Ended`]. After an
    /// error, or if the future is dropped early, the feed can only be dropped.
    fn read(&mut self) -> Pending<'_, Vec<WatchResponse>>;

    /// The version up to which all events of a watch have been read, or with `None` those of all watches. There is
    /// none while such a watch is catching up, or while a version is half read. It may be before a watch's start.
    fn cursor(&mut self, watch: Option<WatchId>) -> Option<Version>;
}

//! The keys of one lock or election.

use bytes::Bytes;
use quorumkv_protocol::LeaseId;
use quorumkv_protocol::range::{KeyValue, Span};

/// Follows a contender's key in the key of its proclamation. A put of the contender's key itself would change its
/// version, and so its place.
const PROCLAMATION: &[u8] = b"/value";

/// The keys of one lock or election.
#[derive(Clone, Debug)]
pub(super) struct Queue {
    prefix: Bytes,
}

impl Queue {
    pub(super) fn new(name: &[u8]) -> Self {
        Self { prefix: [name, b"/"].concat().into() }
    }

    pub(super) fn span(&self) -> Span {
        Span::prefix(self.prefix.clone())
    }

    pub(super) fn key(&self, lease: LeaseId) -> Bytes {
        [&self.prefix, lease.to_string().as_bytes()].concat().into()
    }

    /// Other keys may have the prefix too, such as those of the lock `NAME/other`.
    pub(super) fn is_contender(&self, item: &KeyValue) -> bool {
        item.lease.is_some_and(|lease| item.key == self.key(lease))
    }
}

/// The key that holds the latest value of the contender with this key.
pub(super) fn proclamation_key(contender: &[u8]) -> Bytes {
    [contender, PROCLAMATION].concat().into()
}

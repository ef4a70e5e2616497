//! Ranges of keys, and reads of them at one version.

mod layered;

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::bounded;
use crate::client::MAX_SCAN_ITEMS;
use crate::client::Needs;
use crate::entry::MAX_KEY_LENGTH;
use crate::ids::{LeaseId, Version};
use crate::rejection::{Limit, Rejection};

pub use layered::{Visitor, scan_layered};

/// A set of consecutive keys. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Span {
    /// One key.
    Key(Bytes),
    /// The keys in a half-open interval. It is empty if `to` is not after `from`.
    Range {
        /// The inclusive start; empty for the first key.
        from: Bytes,
        /// The exclusive end; `None` for no end.
        to: Option<Bytes>,
    },
}

impl Span {
    /// All keys.
    pub const ALL: Self = Self::Range { from: Bytes::new(), to: None };

    /// One key.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self::Key(key.into())
    }

    /// The keys from `from` on and before `to`.
    pub fn range(from: impl Into<Bytes>, to: impl Into<Bytes>) -> Self {
        Self::Range { from: from.into(), to: Some(to.into()) }
    }

    /// The keys that begin with a prefix.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let from: Bytes = prefix.into();
        let to = from.iter().rposition(|&byte| byte != u8::MAX).map(|last| {
            let mut to = from[..=last].to_vec();
            to[last] += 1;
            to.into()
        });
        Self::Range { from, to }
    }

    /// The lowest key that can be in this span.
    #[must_use]
    pub const fn start(&self) -> &Bytes {
        let (Self::Key(start) | Self::Range { from: start, .. }) = self;
        start
    }

    /// Whether the key is in this span.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(only) => only == key,
            Self::Range { from, to } => **from <= *key && to.as_ref().is_none_or(|to| *key < **to),
        }
    }

    /// Whether no key can be in this span. Ordered collections panic on the [bounds](Self::bounds) of such a span.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Range { from, to: Some(to) } if to <= from)
    }

    /// The bounds, for ordered collections.
    #[must_use]
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        match self {
            Self::Key(key) => (Bound::Included(key), Bound::Included(key)),
            Self::Range { from, to } => {
                (Bound::Included(from), to.as_deref().map_or(Bound::Unbounded, Bound::Excluded))
            }
        }
    }

    /// The rest of this span after a page that ended with the key `last`.
    #[must_use]
    pub fn after(&self, last: &[u8], order: Order) -> Self {
        let Self::Range { from, to } = self else { return Self::range(Bytes::new(), Bytes::new()) };
        match order {
            Order::Ascending => Self::Range { from: [last, &[0]].concat().into(), to: to.clone() },
            Order::Descending => Self::range(from.clone(), Bytes::copy_from_slice(last)),
        }
    }

    /// The length of the longest key that this span names. The bound of a range may have one byte more than a
    /// key, for [`after`](Self::after).
    #[must_use]
    pub fn key_length(&self) -> usize {
        match self {
            Self::Key(key) => key.len(),
            Self::Range { from, to } => from.len().max(to.as_ref().map_or(0, Bytes::len)).saturating_sub(1),
        }
    }

    /// The bytes of the keys that this span names.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Key(key) => key.len(),
            Self::Range { from, to } => from.len() + to.as_ref().map_or(0, Bytes::len),
        }
    }

    /// Checks the lengths of its keys.
    ///
    /// # Errors
    /// [`Limit::KeyBytes`].
    pub fn validate(&self) -> Result<(), Rejection> {
        if self.key_length() > MAX_KEY_LENGTH || matches!(self, Self::Key(key) if key.is_empty()) {
            return Err(Rejection::LimitExceeded(Limit::KeyBytes));
        }
        Ok(())
    }
}

/// A key with everything that is stored about it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The value; empty if only keys were requested.
    pub value: Bytes,
    /// The version of the entry that wrote it: etcd's `mod_revision`.
    pub version: Version,
    /// The version of the entry that created the key: etcd's `create_revision`. A put while history is off
    /// counts as a creation.
    pub created: Version,
    /// The number of puts since its creation, from 1: etcd's `version`.
    pub count: u64,
    /// The lease with which the key is deleted.
    pub lease: Option<LeaseId>,
}

/// The state that a read sees. Variants are stable: their order is the wire format.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ReadPoint {
    /// Linearizable: it includes every write that was acknowledged before the read began.
    #[default]
    Quorum,
    /// The applied state of the contacted node: fast, but possibly stale.
    Local,
    /// The applied state of the contacted node, as soon as that includes this version. A client that passes the
    /// highest version that it has seen reads its own writes.
    Since(Version),
    /// The state at exactly this version. It needs history, unless the version is the newest.
    At(Version),
    /// The [snapshot](RangePage::snapshot) that the contacted node keeps for the pages of a range.
    Snapshot(u64),
}

impl ReadPoint {
    /// The nodes that a read at this point involves.
    #[must_use]
    pub const fn needs(self) -> Needs {
        match self {
            // A node that is cut off may never reach the version, so it has to refuse.
            Self::Quorum | Self::Since(_) | Self::At(_) => Needs::Majority,
            Self::Local | Self::Snapshot(_) => Needs::Nobody,
        }
    }
}

/// The order of the keys in a result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Order {
    /// From the first key to the last, by bytes.
    #[default]
    Ascending,
    /// From the last key to the first.
    Descending,
}

/// The part of each key that a read returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Projection {
    /// Everything.
    #[default]
    Values,
    /// Everything but the value.
    Keys,
    /// Only the number of keys.
    Count,
}

/// The options of a read of a span.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RangeOptions {
    /// The maximum number of keys to return; zero for no limit. A response is also capped at [`MAX_SCAN_ITEMS`]
    /// and by the frame's size. A count ignores it.
    pub limit: u32,
    /// The order.
    pub order: Order,
    /// The part of each key to return.
    pub projection: Projection,
}

/// The keys that a read found in a span.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RangeResult {
    /// The keys, in the requested order; none for a count.
    #[serde(deserialize_with = "bounded::<_, _, MAX_SCAN_ITEMS>")]
    pub items: Vec<KeyValue>,
    /// The number of `items`, or for a count that of all keys in the span.
    pub count: u64,
    /// Whether the span has further keys, which exceed the limit or the size of the response.
    pub more: bool,
}

/// A request for one page of a range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangeRequest {
    /// The keys. The next page has the span [`after`](Span::after) the last key.
    pub span: Span,
    /// The options.
    pub options: RangeOptions,
    /// The state to read.
    pub at: ReadPoint,
    /// Whether the client will request the next page after one that has reached its limit. A page that was cut
    /// short by the size of a response can always be continued.
    pub continues: bool,
}

/// One page of a range.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RangePage {
    /// The keys. Unless this is a count, there is at least one if `more` is set.
    pub result: RangeResult,
    /// The version that was read. With history, any node serves the next page at [`ReadPoint::At`] this version.
    pub at: Version,
    /// Without history, this node keeps the state for the next page: read it at [`ReadPoint::Snapshot`].
    pub snapshot: Option<u64>,
}

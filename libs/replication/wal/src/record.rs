//! The content of the log: records, and the ids of entries.

use std::fmt;

use bytes::Bytes;

/// The term of one leader. Ordered by counter, then by node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch {
    /// Grows with every leader.
    pub counter: u64,
    /// The leader's identity. It distinguishes two epochs with the same counter.
    pub node: u64,
}

/// The id of an entry. Ordered by epoch, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mark {
    /// The epoch whose leader made the entry.
    pub epoch: Epoch,
    /// The entry's position in the log: 1, 2, 3 …; 0 precedes the first.
    pub index: u64,
}

impl Mark {
    /// The mark before the first entry of a fresh log.
    pub const ZERO: Mark = Mark { epoch: Epoch { counter: 0, node: 0 }, index: 0 };
}

/// An entry that was read back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's id.
    pub mark: Mark,
    /// The entry's content. The entries of one read share one buffer.
    pub payload: Bytes,
}

/// A record of the log. The log is a sequence of records, and later ones supersede earlier ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// An entry. Its index is at most one above the last one's. Every earlier entry at its index or above
    /// becomes void. (The log then writes a [`Record::Truncate`] first, so that entries on disk always follow
    /// each other.)
    Entry {
        /// The entry's id. Its epoch is not below that of the entry before it.
        mark: Mark,
        /// The entry's content, opaque to the log.
        payload: Bytes,
    },
    /// The highest epoch that this replica has promised. It never decreases.
    Promise {
        /// The epoch promised.
        epoch: Epoch,
    },
    /// A snapshot up to `mark` replaces all entries before. The promise stays. The next entry is at
    /// `mark.index + 1`.
    Base {
        /// The last entry that the snapshot covers.
        mark: Mark,
    },
    /// All entries after `to` become void.
    Truncate {
        /// The last entry that stays (or the mark before the first retained one).
        to: Mark,
    },
}

/// The effect of a record on the log's state: the record without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Entry(Mark),
    Promise(Epoch),
    Base(Mark),
    Truncate(Mark),
}

impl Record {
    pub(crate) fn change(&self) -> Change {
        match self {
            Record::Entry { mark, .. } => Change::Entry(*mark),
            Record::Promise { epoch } => Change::Promise(*epoch),
            Record::Base { mark } => Change::Base(*mark),
            Record::Truncate { to } => Change::Truncate(*to),
        }
    }

    pub(crate) fn payload(&self) -> &[u8] {
        match self {
            Record::Entry { payload, .. } => payload,
            Record::Promise { .. } | Record::Base { .. } | Record::Truncate { .. } => &[],
        }
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:016x}", self.counter, self.node)
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.epoch, self.index)
    }
}

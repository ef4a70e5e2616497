//! Identifiers and log positions, each with its own newtype.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Declares a 64-bit random identity, written as 16 hexadecimal digits.
macro_rules! identity {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(u64);

        impl $name {
            /// Wraps a number that was drawn at random or read back from where it was stored.
            #[must_use]
            pub const fn new(raw: u64) -> Self {
                Self(raw)
            }

            /// The number itself, for storage and for random draws.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:016x}", self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({:x})"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            /// Parses hexadecimal digits, as [`Display`](fmt::Display) writes them.
            fn from_str(text: &str) -> Result<Self, ParseIntError> {
                u64::from_str_radix(text, 16).map(Self)
            }
        }
    };
}

identity! {
    /// Identity of a replica. It is generated with the data directory and lives as long as that: a lost
    /// directory means a new identity (docs/design/recovery.md#amnesia).
    NodeId
}
identity! {
    /// Identity of a cluster, generated with its first configuration. Nodes and clients of another cluster
    /// are refused in the handshake.
    ClusterId
}
identity! {
    /// Identity of one client instance, drawn at random when it starts. Request numbers are counted per
    /// client.
    ClientId
}
identity! {
    /// Identity of a [lease](crate::lease). The client that requests the lease chooses it, usually at random.
    LeaseId
}

/// The maximum accepted jump above the highest known epoch. Epochs grow by one per election; a larger jump
/// can only come from a broken or hostile sender, and would exhaust the number space.
const PLAUSIBLE_EPOCH_JUMP: u64 = 1 << 32;

/// The term of one leader: a counter that grows with every election, and the node that leads.
///
/// Ordered by counter, then node. Two nodes that are assigned the same counter (ZooKeeper was wiped, say)
/// still hold different epochs, so there is one leader per epoch by construction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Epoch {
    counter: u64,
    node: NodeId,
}

impl Epoch {
    /// Before any leader: lower than every epoch in which anything is written.
    pub const ZERO: Self = Self { counter: 0, node: NodeId::new(0) };

    /// The epoch of `node` with the counter that the election allocated to it.
    #[must_use]
    pub const fn new(counter: u64, node: NodeId) -> Self {
        Self { counter, node }
    }

    /// The number that grows with every election.
    #[must_use]
    pub const fn counter(self) -> u64 {
        self.counter
    }

    /// The node that leads, and alone may lead, in this epoch.
    #[must_use]
    pub const fn node(self) -> NodeId {
        self.node
    }

    /// Whether a node whose highest known epoch is `known` should accept this one: absurd counters would
    /// exhaust the number space permanently.
    #[must_use]
    pub const fn is_plausible_after(self, known: Self) -> bool {
        self.counter <= known.counter.saturating_add(PLAUSIBLE_EPOCH_JUMP)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.counter, self.node)
    }
}

/// Declares a number that counts from 1, with zero before the first.
macro_rules! counter {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(u64);

        impl $name {
            /// The value before the first.
            pub const ZERO: Self = Self(0);

            /// The value with this number.
            #[must_use]
            pub const fn new(raw: u64) -> Self {
                Self(raw)
            }

            /// The number itself.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }

            /// The value after this one.
            ///
            /// # Panics
            /// When the 64-bit space is exhausted, which checks at the gateway make impossible in any real log.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.checked_add(1).expect("a log holds fewer than 2^64 entries"))
            }

            /// The value before this one; zero stays zero.
            #[must_use]
            pub const fn previous(self) -> Self {
                Self(self.0.saturating_sub(1))
            }

            /// How far this value lies after `earlier`; zero if it does not.
            #[must_use]
            pub const fn since(self, earlier: Self) -> u64 {
                self.0.saturating_sub(earlier.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

counter! {
    /// A position in the replicated log. Every entry has one.
    LogIndex
}
counter! {
    /// The number of a state of the keys, which etcd calls the revision. Each entry that changes keys adds one
    /// (docs/design/versions.md).
    ///
    /// A key's version is that of its last change; zero means that the key is absent.
    Version
}

impl LogIndex {
    /// The version with the same number. It is that of an entry which states none, and of a user or a role.
    #[must_use]
    pub const fn as_version(self) -> Version {
        Version(self.0)
    }
}

impl Version {
    /// The version of a new cluster, before any change.
    pub const FIRST: Self = Self(1);

    /// The index with the same number. The entry that made this version is there or later.
    #[must_use]
    pub const fn lowest_index(self) -> LogIndex {
        LogIndex(self.0)
    }
}

/// Identity of a log entry. Entries are compared by this, never by index alone: two epochs can use one index.
///
/// Ordered by epoch, then index. Along one log both grow, so within a log this is the order of the log;
/// between logs the greater last id is the better log (docs/design/elections.md#takeover).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct EntryId {
    /// The epoch whose leader created the entry.
    pub epoch: Epoch,
    /// Its position in the log.
    pub index: LogIndex,
}

impl EntryId {
    /// Before the first entry of every log.
    pub const ZERO: Self = Self { epoch: Epoch::ZERO, index: LogIndex::ZERO };

    /// The entry that `epoch`'s leader put at `index`.
    #[must_use]
    pub const fn new(epoch: Epoch, index: LogIndex) -> Self {
        Self { epoch, index }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of epoch {}", self.index, self.epoch)
    }
}

/// Identity of an entry that changes keys, in the form in which their rows keep it. Two epochs can use one version,
/// but only one of those entries is committed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct WriteId {
    /// The epoch whose leader created the entry.
    pub epoch: Epoch,
    /// The version that the entry made.
    pub version: Version,
}

impl WriteId {
    /// The change to which `epoch`'s leader gave `version`.
    #[must_use]
    pub const fn new(epoch: Epoch, version: Version) -> Self {
        Self { epoch, version }
    }
}

impl fmt::Display for WriteId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of epoch {}", self.version, self.epoch)
    }
}

/// Identity of a write, chosen by the client: a retry carries the same one and returns the first result.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct RequestId {
    /// The requesting client.
    pub client: ClientId,
    /// The sequence number of the request, from 1.
    pub sequence: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.client, self.sequence)
    }
}

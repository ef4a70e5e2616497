//! The entries of the brokers' log. The leader has decided everything about an entry, so applying it cannot
//! fail.

use bytes::Bytes;
use quorumkv_protocol::Parts;
use quorumkv_protocol::entry::Payload;
use serde::{Deserialize, Serialize};

use crate::wire::codec::Uuid;

/// Where clients reach a broker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Broker {
    /// Its number.
    pub id: i32,
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The place where it stands, if an operator has named it. Consumers at the same place read from it.
    pub rack: Option<String>,
}

/// A partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct PartitionId {
    /// The topic.
    pub topic: Uuid,
    /// Counts the partitions from 0 on.
    pub index: i32,
}

/// A change of what the brokers hold. Variants are stable: their order is the disk's and the wire's format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Batches are appended, each to another partition.
    Append(Vec<Part>),
    /// There is a new topic.
    CreateTopic {
        /// Its name.
        name: String,
        /// Its identity: another topic of the same name has another one.
        id: Uuid,
        /// How many partitions it has.
        partitions: i32,
        /// Its settings, as far as they are not the usual ones.
        settings: Vec<(String, String)>,
    },
    /// A topic is gone, with all that it had.
    DeleteTopic {
        /// Which.
        id: Uuid,
    },
    /// A topic has this many partitions from now on.
    AddPartitions {
        /// Which.
        id: Uuid,
        /// More than before.
        partitions: i32,
    },
    /// A topic has these settings from now on, and otherwise the usual ones.
    Configure {
        /// Which.
        id: Uuid,
        /// All that are not the usual ones.
        settings: Vec<(String, String)>,
    },
    /// The oldest records are not needed any more.
    Trim(Vec<(PartitionId, i64)>),
    /// A group has read up to these offsets.
    Commit {
        /// Its name.
        group: String,
        /// Where it goes on.
        offsets: Vec<Committed>,
        /// When, in milliseconds since 1970.
        at_ms: i64,
    },
    /// Clients reach these brokers at other places from now on.
    Brokers(Vec<Broker>),
    /// A group and what it has committed are forgotten.
    DeleteGroup {
        /// Its name.
        group: String,
    },
}

/// A batch for a partition, with its offset in it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Part {
    /// Which.
    pub partition: PartitionId,
    /// The batch.
    #[serde(deserialize_with = "quorumkv_protocol::part")]
    pub batch: Bytes,
}

/// Where a group goes on in a partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Committed {
    /// The partition.
    pub partition: PartitionId,
    /// The next offset that it reads.
    pub offset: i64,
    /// The leader's epoch that the consumer knew; −1 if it knew none.
    pub leader_epoch: i32,
    /// The text that the consumer has committed with it.
    pub metadata: String,
}

impl Parts for Change {
    fn each_part(&mut self, with: impl FnMut(&mut Bytes)) {
        if let Self::Append(parts) = self {
            parts.iter_mut().map(|part| &mut part.batch).for_each(with);
        }
    }
}

impl Payload for Change {
    /// A change that does not fit the state changes nothing.
    fn is_sound(&self) -> bool {
        match self {
            Self::Append(parts) => !parts.is_empty(),
            Self::CreateTopic { partitions, .. } | Self::AddPartitions { partitions, .. } => *partitions > 0,
            Self::DeleteTopic { .. }
            | Self::Configure { .. }
            | Self::Trim(_)
            | Self::Commit { .. }
            | Self::Brokers(_)
            | Self::DeleteGroup { .. } => true,
        }
    }
}

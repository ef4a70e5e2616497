//! The entries of the replicated log. The leader validates each before proposing it, so applying it cannot
//! fail.

use bytes::Bytes;
use quorumkv_protocol::Parts;
use quorumkv_protocol::entry::Payload;
use serde::{Deserialize, Serialize};

use crate::core::catalog::CatalogChange;
use crate::wire::codec::Uuid;

/// A broker's advertised address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Broker {
    /// The broker id.
    pub id: i32,
    /// The host name or IP address.
    pub host: String,
    /// The client port.
    pub port: u16,
    /// The rack, if configured. Consumers in the same rack fetch from this broker.
    pub rack: Option<String>,
}

/// A partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct PartitionId {
    /// The topic.
    pub topic: Uuid,
    /// The zero-based partition index.
    pub index: i32,
}

/// A change of the replicated state. The order of the variants is part of the disk and wire formats.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Appends batches, each to a different partition.
    Append(Vec<PartitionBatch>),
    /// Creates a topic.
    CreateTopic {
        /// The topic name.
        name: String,
        /// The topic id. A recreated topic gets a new one.
        id: Uuid,
        /// The partition count.
        partitions: i32,
        /// The settings that override the defaults.
        settings: Vec<(String, String)>,
    },
    /// Deletes a topic with its records and committed offsets.
    DeleteTopic {
        /// The topic id.
        id: Uuid,
    },
    /// Raises the partition count of a topic.
    AddPartitions {
        /// The topic id.
        id: Uuid,
        /// The new count.
        partitions: i32,
    },
    /// Replaces the settings of a topic.
    Configure {
        /// The topic id.
        id: Uuid,
        /// All settings that override the defaults.
        settings: Vec<(String, String)>,
    },
    /// Advances the log start offsets of partitions.
    Trim(Vec<(PartitionId, i64)>),
    /// Commits the offsets of a group.
    Commit {
        /// The group id.
        group: String,
        /// The offsets.
        offsets: Vec<CommittedOffset>,
        /// The start of the group's retention, in Unix milliseconds.
        at_ms: i64,
    },
    /// Updates the advertised addresses of brokers.
    Brokers(Vec<Broker>),
    /// Deletes a group and its offsets.
    DeleteGroup {
        /// The group id.
        group: String,
    },
    /// Changes users and ACLs.
    Catalog(Vec<CatalogChange>),
}

/// A batch with its assigned base offset.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionBatch {
    /// The partition.
    pub partition: PartitionId,
    /// The batch.
    #[serde(deserialize_with = "quorumkv_protocol::part")]
    pub batch: Bytes,
}

/// A group's committed offset in one partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommittedOffset {
    /// The partition.
    pub partition: PartitionId,
    /// The next offset to consume.
    pub offset: i64,
    /// The leader epoch known to the consumer, or −1.
    pub leader_epoch: i32,
    /// The consumer's metadata.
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
    /// A change that does not match the state is a no-op.
    fn is_sound(&self) -> bool {
        match self {
            Self::Append(parts) => !parts.is_empty(),
            Self::CreateTopic { partitions, .. } | Self::AddPartitions { partitions, .. } => *partitions > 0,
            Self::DeleteTopic { .. }
            | Self::Configure { .. }
            | Self::Trim(_)
            | Self::Commit { .. }
            | Self::Brokers(_)
            | Self::DeleteGroup { .. }
            | Self::Catalog(_) => true,
        }
    }
}

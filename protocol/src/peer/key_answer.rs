//! What a voter tells a reader about one key (docs/design/reads.md).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::ids::{LogIndex, WriteId};

/// The last durable accepted entry of a replica for a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub enum KeyAnswer {
    /// The key is absent.
    Absent {
        /// The entry that deleted it. `None` if that, if ever, was applied (and so committed) long ago.
        deleted: Option<LastWrite>,
    },
    /// The key has a value.
    Present {
        /// The entry that wrote it.
        write: LastWrite,
        /// CRC32C of the value. Two different ones under one id are corruption.
        checksum: u32,
        /// The value; `None` if the requester holds the same entry's, or if the response would become too
        /// long.
        value: Option<Bytes>,
    },
}

/// The last entry that changed a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LastWrite {
    /// Its identity, which is the same on all nodes, whether or not they have applied it.
    pub id: WriteId,
    /// The entry is committed if the replica's log is committed up to here.
    pub index: LogIndex,
}

impl LastWrite {
    /// An entry that the state holds. Rows keep no index, and need none: the entry is committed, so any index up
    /// to its own will do.
    #[must_use]
    pub const fn applied(id: WriteId) -> Self {
        Self { id, index: id.version.lowest_index() }
    }

    /// Whether the id tells the index.
    fn is_short(self) -> bool {
        self == Self::applied(self.id)
    }
}

impl KeyAnswer {
    /// The last entry that touched the key, as far as it is known.
    #[must_use]
    pub const fn last_write(&self) -> Option<LastWrite> {
        match self {
            Self::Absent { deleted } => *deleted,
            Self::Present { write, .. } => Some(*write),
        }
    }
}

/// Variants are stable: their order is the wire format. Only logs that
/// [count versions](crate::hello::COUNTED_VERSIONS) need the last two.
#[derive(Serialize, Deserialize)]
enum Encoded {
    Absent(Option<WriteId>),
    Present(WriteId, u32, Option<Bytes>),
    DeletedAt(LastWrite),
    WrittenAt(LastWrite, u32, Option<Bytes>),
}

impl From<KeyAnswer> for Encoded {
    fn from(answer: KeyAnswer) -> Self {
        match answer {
            KeyAnswer::Absent { deleted: Some(write) } if !write.is_short() => Self::DeletedAt(write),
            KeyAnswer::Absent { deleted } => Self::Absent(deleted.map(|write| write.id)),
            KeyAnswer::Present { write, checksum, value } if write.is_short() => {
                Self::Present(write.id, checksum, value)
            }
            KeyAnswer::Present { write, checksum, value } => Self::WrittenAt(write, checksum, value),
        }
    }
}

impl From<Encoded> for KeyAnswer {
    fn from(encoded: Encoded) -> Self {
        match encoded {
            Encoded::Absent(id) => Self::Absent { deleted: id.map(LastWrite::applied) },
            Encoded::Present(id, checksum, value) => {
                Self::Present { write: LastWrite::applied(id), checksum, value }
            }
            Encoded::DeletedAt(write) => Self::Absent { deleted: Some(write) },
            Encoded::WrittenAt(write, checksum, value) => Self::Present { write, checksum, value },
        }
    }
}

//! The messages to the owner of the replica: events from outside, and reports of the tasks that it has
//! started.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvd_state::{ReadError, RestoreError, Scrub, Scrubbed, Shortage, Staging, View};
use quorumkv_links::PeerEvent;
use quorumkv_links::log::ReadEntriesError;
use quorumkv_protocol::client::Failure;
use quorumkv_protocol::membership::{ChangeRequest, Member};
use quorumkv_protocol::mutation::Entry;
use quorumkv_protocol::peer::{Digest, SnapshotChunk};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};
use quorumkv_replica::{DigestTask, LogRead, PersistId};
use quorumkv_wal::{Reader, VerifyError};
use tokio::sync::oneshot;

use super::{LeaderCall, LeaderOperation, Prefetched, Scan};
use crate::shared::ReplyTo;

/// An event for the owner. The queue is bounded: senders wait when the owner is behind.
#[derive(Debug)]
pub(crate) enum Event {
    /// A message or a link event from another node.
    Peer(PeerEvent),
    /// A client's request that only the leader can answer.
    Call(LeaderCall),
    /// This node is not a member. These are the members, according to the leader. The one that will restore
    /// this node must be reachable.
    KnownMembers(Vec<Member>),
    /// This node has been a member, and the leader has committed this later configuration without it.
    Removed(EntryId),
    /// This node leads, and proposes a membership change of its own, such as its new address.
    Change(ChangeRequest),
    /// This node leads, and should make this voter the first in the election.
    Nominate(NodeId),
    /// Stop serving clients and leading; with `undo`, resume both.
    Drain { undo: bool },
    /// A client's request has shown that the state in this database is damaged. `what` describes the damage.
    StateDamaged { database: u64, what: String },
    /// A client's quorum read.
    Read { key: Bytes, evidence: bool, deadline: Instant, reply: ReplyTo },
    /// A client's linearizable scan.
    Scan { scan: Scan, deadline: Instant, reply: ReplyTo },
    /// A task waits until the state is fresh enough for a linearizable read.
    Barrier { deadline: Instant, passed: oneshot::Sender<Result<(), Failure>> },
    /// Events that a client has sent together.
    Batch(Vec<Event>),
    /// Events that have waited for the disk, and the rows that they need. `expired` others have got a failure.
    Prefetched { events: Vec<Event>, expired: usize, rows: Prefetched },
}

impl From<PeerEvent> for Event {
    fn from(event: PeerEvent) -> Self {
        Self::Peer(event)
    }
}

impl Event {
    /// The number of requests or messages in this event.
    pub(crate) const fn requests(&self) -> usize {
        match self {
            Self::Batch(events) | Self::Prefetched { events, .. } => events.len(),
            Self::Call(LeaderCall { operation: LeaderOperation::Block(requests), .. }) => requests.len(),
            _ => 1,
        }
    }
}

/// The completion of a task that the owner started. The queue needs no bound, because it holds at most one
/// item per task.
#[derive(Debug)]
pub(crate) enum Done {
    /// The log is durable up to this batch.
    Persisted(PersistId),
    /// The state has applied everything up to this version.
    Applied(LogIndex),
    /// The state is durable up to this entry; `None` if it is damaged.
    StatePersisted(Option<EntryId>),
    /// The state has reached the version of which a digest was asked for.
    StateAt { task: DigestTask, view: View },
    /// A part of the state in this database was digested.
    Digested { database: u64, epoch: Epoch, round: u64, digest: Digest, next: Option<Bytes> },
    /// A task has shown that the state in this database is damaged. `what` describes the damage.
    StateDamaged { database: u64, what: String },
    /// Nothing can be applied to the state any more, because it is damaged.
    StateBroken { database: u64, what: String },
    /// The state in this database was checked again.
    StateChecked { database: u64, checked: Checked },
    /// A copy of the state in this database was made, or could not be.
    StateCopied { database: u64, copy: Result<Box<Rebuilt>, RebuildError> },
    /// That copy has replaced the state, or could not.
    StateReplaced(Result<(), RebuildError>),
    /// A part of the data on disk was scrubbed.
    Scrubbed(Box<ScrubReport>),
    /// Entries were read from the log.
    LogRead { read: LogRead, entries: Vec<Arc<Entry>> },
    /// A chunk of a snapshot was read for a replica, or cannot be.
    ChunkRead { to: NodeId, chunk: Option<SnapshotChunk> },
    /// A chunk of a snapshot was stored.
    ChunkWritten { snapshot: EntryId, next: Option<Bytes> },
    /// A chunk of a snapshot could not be stored.
    ChunkRejected { snapshot: EntryId },
    /// A snapshot has replaced the state.
    Installed { snapshot: EntryId },
    /// ZooKeeper has allocated an epoch, or failed to (`None`).
    Epoch(Option<u64>),
    /// An attempt to depose the leader has finished.
    Deposed,
    /// An attempt to resign has finished. True if it succeeded.
    Resigned(bool),
    /// The result of a free-space check.
    DiskChecked(Option<Shortage>),
}

/// The result of checking a state again.
#[derive(Debug)]
pub(crate) enum Checked {
    /// The tables that could not be read were read again, with this result.
    Reread(Result<(), ReadError>),
    /// All checksums hold.
    Intact,
    /// Not all do. The text describes the first damage.
    Damaged(String),
    /// The state is marked as differing from the others.
    Differs,
    /// Not all of it could be read.
    Incomplete,
}

/// A copy of the state in a database, without bad blocks. It may lack the last entries, which the log has.
#[derive(Debug)]
pub(crate) struct Rebuilt {
    pub(crate) database: u64,
    pub(crate) staging: Staging,
    pub(crate) log: Reader,
    /// Describes the first value that no member had, and that the copy lacks.
    pub(crate) lost: Option<String>,
}

/// Why an attempt to rebuild the state has failed. The state is unchanged.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RebuildError {
    #[error(
        "no member that answers has a good copy: {what}; before you delete or overwrite keys, stop the members and see \
         what `kvd recover --dry-run` finds in their logs"
    )]
    NoCopy { cursor: Bytes, what: String },
    #[error(transparent)]
    Store(#[from] RestoreError),
    #[error(transparent)]
    Log(#[from] ReadEntriesError),
    #[error("the log lacks entry {0}")]
    NotLogged(EntryId),
    #[error("the state was replaced or found to be wrong meanwhile, or the node stops")]
    Obsolete,
}

/// The result of scrubbing a part of log and state.
#[derive(Debug)]
pub(crate) struct ScrubReport {
    pub(crate) scrub: Scrub,
    /// `None` if no table was read.
    pub(crate) state: Option<Timed<std::io::Result<Scrubbed>>>,
    /// The sequence of the segment that was scrubbed; 0 after the last one. `None` if none was read.
    pub(crate) log: Option<Timed<Result<u64, VerifyError>>>,
}

/// A result, and how long it took.
pub(crate) type Timed<T> = (T, Duration);

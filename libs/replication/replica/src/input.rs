//! The inputs of the replica, and its settings.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::access::Actor;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::lease::LeaseQuery;
use quorumkv_protocol::membership::ChangeRequest;
use quorumkv_protocol::mutation::{MAX_EFFECTS, Mutation};
use quorumkv_protocol::peer::{Digest, PeerEnvelope, SnapshotChunk};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};

use crate::effects::{LogRead, PersistId, Token};
use crate::proposal::Proposal;
use crate::time::Timestamp;

/// An event for the replica.
#[derive(Clone, Debug)]
pub enum Input<P = Mutation, R = Proposal> {
    /// A timer tick, sent every few milliseconds.
    Tick,
    /// The replica has got every request that clients had queued at this time. Leases do not run beyond it. A shell
    /// with a queue reports that from its [`Intake`](crate::Intake).
    RequestsTaken(Timestamp),
    /// A peer sent a message.
    Message {
        /// The peer, as its handshake named it.
        from: NodeId,
        /// The message.
        envelope: PeerEnvelope<P>,
    },
    /// The link to a peer is open: requests reach it.
    PeerUp(NodeId),
    /// The handshake with a peer has agreed on a protocol version. It precedes [`PeerUp`](Self::PeerUp).
    PeerProtocol {
        /// The peer.
        node: NodeId,
        /// The index.
        protocol: u16,
    },
    /// The link to a peer broke, so messages that were sent over it may be lost.
    PeerDown(NodeId),
    /// A peer is alive but its messages are delayed: a keepalive or a part of a large message arrived from
    /// it.
    PeerHeard(NodeId),
    /// A peer's host refused a connection, so its process is not running.
    PeerRefused(NodeId),
    /// Everything up to and including this batch of [`Effects::log`](crate::Effects::log) is durable.
    Persisted(PersistId),
    /// The state holds everything up to here.
    Applied(LogIndex),
    /// The log on disk was trimmed: this entry is the one before the first that it still holds.
    Trimmed(EntryId),
    /// The election chose this node, and allocated to it an epoch with this counter.
    Elected {
        /// Greater than that of every epoch that was ever allocated.
        counter: u64,
    },
    /// Step down as leader or candidate.
    StepDown,
    /// No quorum is left without older copies, so a takeover needs the promises of all voters: those of the log, and
    /// these, which a witness knows. An older log may lack them.
    OnlyCopies(Vec<NodeId>),
    /// Whether the disk of this node is nearly full.
    DiskFull(bool),
    /// Set while the shell is trying to open its connection for writes to the leader: for how long the connection
    /// before was silent.
    Dialing(Option<Duration>),
    /// While requests wait for keys from the disk: a number that changes whenever such a read advances.
    Loading(Option<u64>),
    /// A client's write.
    Write {
        /// Identifies the request.
        token: Token,
        /// The request.
        request: R,
        /// The client's deadline.
        deadline: Timestamp,
    },
    /// A client renews or lists leases. Answered with [`Reply::Lease`](crate::Reply::Lease).
    Lease {
        /// Identifies the request.
        token: Token,
        /// The [valid](LeaseQuery::validate) query.
        query: LeaseQuery,
        /// Its author.
        actor: Actor,
        /// When the client stops waiting.
        deadline: Timestamp,
    },
    /// A client wants to change the cluster's members. Answered with
    /// [`Reply::Written`](crate::Reply::Written) once the change is committed, or with
    /// [`Reply::Refused`](crate::Reply::Refused).
    Change {
        /// Identifies the request.
        token: Token,
        /// The request.
        request: ChangeRequest,
        /// Whether to only validate the change: [`Reply::Permitted`](crate::Reply::Permitted).
        dry_run: bool,
        /// The client's deadline.
        deadline: Timestamp,
    },
    /// A client wants to read a key, linearizably.
    Read {
        /// Identifies the request.
        token: Token,
        /// The key.
        key: Bytes,
        /// Whether to include each member's reply as evidence.
        evidence: bool,
        /// The client's deadline.
        deadline: Timestamp,
    },
    /// A client wants to read several keys of one snapshot, linearizably: answered with
    /// [`Reply::Ready`](crate::Reply::Ready) as soon as the state of this node is fresh enough.
    Barrier {
        /// Identifies the request.
        token: Token,
        /// The client's deadline.
        deadline: Timestamp,
    },
    /// Entries were read from the log on disk, as [`Task::ReadLog`](crate::Task::ReadLog) asked.
    LogRead {
        /// The read that was asked for.
        read: LogRead,
        /// The entries, in order from the index asked for; none if the log no longer has it.
        entries: Vec<Arc<Entry<P>>>,
    },
    /// A chunk of the state was read, as [`Task::ReadChunk`](crate::Task::ReadChunk) asked.
    ChunkRead {
        /// The node that gets it.
        to: NodeId,
        /// The chunk, or the first one of a newer snapshot; `None` if there is none to send.
        chunk: Option<SnapshotChunk>,
    },
    /// A snapshot's chunk was stored, as [`Task::WriteChunk`](crate::Task::WriteChunk) asked.
    ChunkWritten {
        /// The snapshot.
        snapshot: EntryId,
        /// The start of the snapshot's next chunk; `None` if the snapshot is complete.
        next: Option<Bytes>,
    },
    /// A snapshot could not be stored: its data was not a state.
    ChunkRejected {
        /// The snapshot.
        snapshot: EntryId,
    },
    /// A part of the state was digested, as [`Effects::digest`](crate::Effects::digest) asked.
    Digested {
        /// The task's epoch.
        epoch: Epoch,
        /// The comparison's round.
        round: u64,
        /// The digest.
        digest: Digest,
        /// Where the next part begins; `None` if this was the last.
        next: Option<Bytes>,
    },
    /// A part of this node's state cannot be read any more, or nothing can be applied to it.
    StateDamaged,
    /// A check has shown that the state returns no wrong data. That ends its quarantine, unless it differs from a
    /// quorum's, or a snapshot is being installed.
    StateChecked {
        /// Whether all of it can be read. If not, only the requests that need the rest fail, as on a sole voter, until
        /// the next check or snapshot.
        is_intact: bool,
    },
    /// The snapshot is now this node's state, as [`Task::Install`](crate::Task::Install) asked.
    Installed {
        /// The snapshot.
        snapshot: EntryId,
    },
}

/// A node's log as recovered at startup. All of it is durable.
#[derive(Clone, Debug)]
pub struct Recovered<P = Mutation> {
    /// The highest epoch promised.
    pub promise: Epoch,
    /// The entry before the first that the log holds.
    pub base: EntryId,
    /// The epochs of the entries that the log holds: each with its first index, in order.
    pub epochs: Vec<(Epoch, LogIndex)>,
    /// The last entry that the log holds; equal to `base` if it holds none.
    pub last: EntryId,
    /// The last entry that the state has applied.
    pub applied: EntryId,
    /// All entries after `applied`, in order.
    pub unapplied: Vec<Arc<Entry<P>>>,
    /// Whether the state was found to be [damaged](crate::Notice::Damaged) before the node exited, and was
    /// not repaired.
    pub damaged: bool,
}

impl<P> Recovered<P> {
    /// A node that starts for the first time.
    #[must_use]
    pub const fn fresh() -> Self {
        Self {
            promise: Epoch::ZERO,
            base: EntryId::ZERO,
            epochs: Vec::new(),
            last: EntryId::ZERO,
            applied: EntryId::ZERO,
            unapplied: Vec::new(),
            damaged: false,
        }
    }
}

/// How the leader is elected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Election {
    /// By an external service, through [`Input::Elected`]. The replicas report when a leader should be
    /// [deposed](crate::Notice::Depose).
    #[default]
    External,
    /// By the voters themselves.
    BuiltIn,
}

/// Timeouts and limits.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How the leader is elected.
    pub election: Election,
    /// How often the leader sends heartbeats.
    pub heartbeat: Duration,
    /// How long a leader may be silent before a follower suspects it: several heartbeats.
    pub failover: Duration,
    /// How long writes may make no progress through a leader or candidate, beyond what slow disks explain,
    /// before another voter takes over. It exceeds `failover`.
    pub patience: Duration,
    /// How long a request to a peer may go unanswered before it is sent again.
    pub resend: Duration,
    /// How long a leader may lack a quorum before it reports itself as degraded.
    pub quorum_silence: Duration,
    /// How long a sync of the leader's log may take before it reports itself as degraded.
    pub sync_stall: Duration,
    /// How long a follower may store nothing of what is committed before it counts as down.
    pub follower_stall: Duration,
    /// Timeouts that wait for a sync grow with the measured sync times, up to syncs of this length. With
    /// zero, they are fixed.
    pub slowest_sync: Duration,
    /// A longer gap between two ticks is a pause of this node. A leader or candidate does not count it as
    /// silence of the others.
    pub own_pause: Duration,
    /// The minimum delay before a read is hedged to another member.
    pub hedge: Duration,
    /// How long a replica may delay a sample reply while it waits for the requested entry.
    pub park: Duration,
    /// How often a node without reads samples a quorum, to bound the [age](crate::Replica::confirmed_at) of its
    /// state.
    pub age_probe: Option<Duration>,
    /// The maximum number of unacknowledged appends per peer. Beyond it, entries are batched.
    pub pipeline: usize,
    /// Bytes of entries in one append.
    pub append_bytes: usize,
    /// The maximum uncommitted bytes of large values. Beyond it, large writes are queued.
    pub window_bytes: usize,
    /// The maximum bytes of unapplied entries. Beyond it, writes are rejected as overload. The state must
    /// lose less than this in a crash, or the node would restart overloaded.
    pub backlog_bytes: usize,
    /// Bytes of applied entries that stay in memory for replicas that lag a little.
    pub cache_bytes: usize,
    /// Whether they stay only at the leader. The others then free an entry while it is still in the processor's cache,
    /// and read it from the disk if a replica lacks it after a takeover.
    pub caches_only_as_leader: bool,
    /// Reads that may be in flight, and as many barriers. Beyond it, they are refused as overload.
    pub reads: usize,
    /// The interval between rounds of the consistency check. After a full pass, the pause is ten times as
    /// long.
    pub compare: Duration,
    /// Bytes of keys and values in one part.
    pub compare_bytes: u32,
    /// The maximum lag, in indexes, at which a learner can be promoted.
    pub catch_up: u64,
    /// How often the leader logs the remaining time of leases that are not being renewed, unless there are very
    /// many. A takeover extends such a lease by about this long.
    pub lease_checkpoint: Duration,
    /// The maximum number of a lease's keys that one entry deletes.
    pub lease_keys_per_entry: usize,
    /// How often the leader considers compacting the history.
    pub compaction_check: Duration,
    /// A history of at most this size is not dropped for lack of space, since that would free too little.
    pub negligible_history_bytes: u64,
    /// The protocol version that a leader enables as soon as every member has offered it; zero for none.
    pub protocol: u16,
    /// The lowest protocol version that a link accepts. No member can hold up an entry of this version.
    pub lowest_protocol: u16,
}

impl Settings {
    /// The [patience](Self::patience) that suits a [failover timeout](Self::failover).
    #[must_use]
    pub fn patience_for(failover: Duration) -> Duration {
        Self::default().patience.max(failover + failover / 2)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            election: Election::External,
            heartbeat: Duration::from_millis(100),
            failover: Duration::from_millis(500),
            patience: Duration::from_millis(1500),
            resend: Duration::from_millis(500),
            quorum_silence: Duration::from_secs(3),
            sync_stall: Duration::from_secs(5),
            follower_stall: Duration::from_secs(5),
            slowest_sync: Duration::from_secs(20),
            own_pause: Duration::from_secs(1),
            hedge: Duration::from_millis(20),
            park: Duration::from_secs(1),
            age_probe: None,
            pipeline: 8,
            append_bytes: 1 << 20,
            window_bytes: 16 << 20,
            backlog_bytes: 128 << 20,
            cache_bytes: 2 << 20,
            caches_only_as_leader: false,
            reads: 65_536,
            compare: Duration::from_secs(2),
            compare_bytes: 4 << 20,
            catch_up: 1024,
            lease_checkpoint: Duration::from_secs(2),
            lease_keys_per_entry: MAX_EFFECTS,
            compaction_check: Duration::from_secs(1),
            negligible_history_bytes: 16 << 20,
            protocol: 0,
            lowest_protocol: 0,
        }
    }
}

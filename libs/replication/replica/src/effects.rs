//! The effects that the replica asks its shell to execute.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_protocol::access::Denial;
use quorumkv_protocol::client::{Evidence, Versioned};
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::lease::LeaseAnswer;
use quorumkv_protocol::membership::Refusal;
use quorumkv_protocol::mutation::{KeyMeta, Mutation, Outcome};
use quorumkv_protocol::peer::{Compare, PeerEnvelope, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::range::KeyValue;
use quorumkv_protocol::{EntryId, Epoch, ErrorCode, LogIndex, NodeId, Version, WriteId};

/// Identifies a client request between the shell and the replica. Each is answered exactly once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

/// The sequence number of a batch submitted to the log, starting at 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct PersistId(pub u64);

/// The effects of a batch of inputs. The shell may execute the fields concurrently and in any order, with one
/// exception: `when_durable` waits for `log`.
#[derive(Debug)]
pub struct Effects<P = Mutation> {
    /// Append these to the log, in order, then report [`Input::Persisted`](crate::Input::Persisted) with
    /// `persist`.
    pub log: Vec<LogRecord<P>>,
    /// Identifies this batch of `log` and `when_durable`; set if and only if one of them is non-empty.
    pub persist: Option<PersistId>,
    /// Send these only when `log`, and the `log` of all batches before, is durable. Any input that they may
    /// have caused is handled after [`Input::Persisted`](crate::Input::Persisted): a vote may be what
    /// acknowledges a write, and a read that begins after that must find the write durable here.
    pub when_durable: Vec<Outgoing<P>>,
    /// Send these at once.
    pub sends: Vec<Outgoing<P>>,
    /// Digest the state at exactly this task's index. Cancels earlier digests that are still pending.
    pub digest: Option<DigestTask>,
    /// Committed entries: apply them to the state in order, then report
    /// [`Input::Applied`](crate::Input::Applied). They may lead past the index of `digest`, which the shell
    /// executes first.
    pub apply: Vec<Arc<Entry<P>>>,
    /// Answer these clients.
    pub replies: Vec<(Token, Reply)>,
    /// Read or write in the background.
    pub tasks: Vec<Task>,
    /// Events for logs, metrics and the election.
    pub notices: Vec<Notice>,
}

impl<P> Default for Effects<P> {
    fn default() -> Self {
        Self {
            log: Vec::new(),
            persist: None,
            when_durable: Vec::new(),
            sends: Vec::new(),
            digest: None,
            apply: Vec::new(),
            replies: Vec::new(),
            tasks: Vec::new(),
            notices: Vec::new(),
        }
    }
}

/// A message to a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Outgoing<P = Mutation> {
    /// The recipient.
    pub to: NodeId,
    /// The message. A reply goes back over the connection that its request came on, or is dropped with it.
    pub envelope: PeerEnvelope<P>,
}

/// A record to persist in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogRecord<P = Mutation> {
    /// The highest epoch promised so far.
    Promise(Epoch),
    /// An accepted entry. It replaces every entry at its index and after.
    Entry(Arc<Entry<P>>),
    /// A snapshot up to this entry was installed. It invalidates all earlier records except the promise.
    Base(EntryId),
}

/// The answer to a client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The write, or the membership change, is committed.
    Written {
        /// The outcome of the write.
        outcome: Outcome,
        /// The version after its entry.
        version: Version,
    },
    /// The result of a read.
    Read {
        /// The value, or `None` if the key is absent.
        value: Option<Versioned>,
        /// The evidence for the result, if requested.
        evidence: Option<Evidence>,
    },
    /// The state of this node is fresh enough for the snapshot that was asked for.
    Ready,
    /// This node does not lead; nothing was logged.
    NotLeader {
        /// The leader, if it is known.
        leader: Option<NodeId>,
    },
    /// The membership change was refused; nothing was logged.
    Refused(Refusal),
    /// The dry run of a membership change succeeded; nothing was logged.
    Permitted,
    /// The user lacks a right; nothing was logged for this attempt.
    NotPermitted(Denial),
    /// The leases were renewed or listed.
    Lease(LeaseAnswer),
    /// Not every member is known to be able to read the request's entry; nothing was logged.
    NotUpgraded {
        /// The members that run an older release, or that this node has never reached.
        members: Vec<NodeId>,
    },
    /// The request failed.
    Failed {
        /// The cause, which also determines whether a write may have been applied.
        code: ErrorCode,
        /// For corruption: the two members that hold different data under one id.
        differing: Option<(NodeId, NodeId)>,
        /// For reads: the replies observed.
        evidence: Option<Evidence>,
    },
}

impl Reply {
    /// A failure without details.
    #[must_use]
    pub const fn failed(code: ErrorCode) -> Self {
        Self::Failed { code, differing: None, evidence: None }
    }
}

/// A background task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Task {
    /// Read entries from the log on disk and report [`Input::LogRead`](crate::Input::LogRead).
    ReadLog(LogRead),
    /// Read a chunk of the state, and report [`Input::ChunkRead`](crate::Input::ChunkRead) exactly once.
    ReadChunk {
        /// The node that gets it.
        to: NodeId,
        /// Where to resume; `None` starts a new snapshot.
        resume: Option<SnapshotPosition>,
    },
    /// Store this chunk of a snapshot beside the state and report
    /// [`Input::ChunkWritten`](crate::Input::ChunkWritten), or
    /// [`Input::ChunkRejected`](crate::Input::ChunkRejected). Chunks are stored one after the other, and each
    /// is reported exactly once, in that order. A chunk with an empty cursor restarts the snapshot.
    WriteChunk(SnapshotChunk),
    /// Durably replace the state with the complete snapshot, after everything passed to `apply` so far, then
    /// report [`Input::Installed`](crate::Input::Installed).
    Install {
        /// The snapshot.
        snapshot: EntryId,
    },
}

/// A request to digest a range of the state as of one entry, and to report
/// [`Input::Digested`](crate::Input::Digested). Nothing is reported if the state has already passed that
/// entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DigestTask {
    /// The leader's epoch.
    pub epoch: Epoch,
    /// The comparison that was asked for.
    pub compare: Compare,
}

/// Entries that are to be read from the log on disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogRead {
    /// The first index to read.
    pub from: LogIndex,
    /// Stop before the entries exceed this many bytes; but read at least one.
    pub max_bytes: usize,
    /// The node that needs them.
    pub to: NodeId,
    /// The purpose of the read.
    pub purpose: LogPurpose,
}

/// The purpose for which entries are read from disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogPurpose {
    /// The leader streams to a replica that lags.
    Stream {
        /// The leader's epoch.
        epoch: Epoch,
    },
    /// A replica fetches what follows its log.
    Fetch {
        /// The correlation of the request.
        correlation: u64,
        /// The epoch of the request.
        epoch: Epoch,
    },
}

/// An event for logs, metrics and the election.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    /// This node promised to follow an epoch that another node wants to open.
    Promised {
        /// The epoch.
        epoch: Epoch,
    },
    /// This node heard from the leader of an epoch for the first time.
    Following {
        /// The leader's epoch.
        epoch: Epoch,
    },
    /// The epoch that the election allocated is not above what this node has promised: allocate a higher one.
    EpochTooLow {
        /// The epoch that was promised.
        promise: Epoch,
    },
    /// The election chose this node, but it is not a voter according to its log, or was removed.
    NotAVoter,
    /// This node requests promises.
    Campaigning {
        /// Its epoch.
        epoch: Epoch,
    },
    /// A quorum has promised. If its own log is not the best, this node now pulls the best one.
    Promises {
        /// The epoch.
        epoch: Epoch,
        /// How many promised.
        granted: usize,
        /// How many voters there are.
        voters: usize,
        /// Where the best log is, if it is not this node's own, and how many entries it is ahead.
        behind: Option<(NodeId, u64)>,
    },
    /// The opening entry is committed: this node serves writes.
    Established {
        /// The epoch.
        epoch: Epoch,
        /// The opening entry's index.
        opening: LogIndex,
    },
    /// This node is no longer leader or candidate.
    SteppedDown {
        /// The epoch that it led or wanted to lead.
        epoch: Epoch,
        /// Why.
        reason: StepDownReason,
    },
    /// The leader is degraded, and another node would serve better. The shell may resign.
    Degraded(Degraded),
    /// A quorum of voters, including this node, suspects the leader of this epoch. Repeated while that holds.
    /// The election replaces the leader with the next in line.
    Depose {
        /// The epoch that this node has promised.
        epoch: Epoch,
    },
    /// A follower's log diverged from the leader's and is being repaired.
    Diverged {
        /// The replica.
        node: NodeId,
        /// The last index that may match.
        from: LogIndex,
    },
    /// A replica needs a snapshot.
    TooFarBehind {
        /// The replica.
        node: NodeId,
    },
    /// This node receives a snapshot.
    Restoring {
        /// The sending node.
        source: NodeId,
    },
    /// This node installed a snapshot.
    Restored {
        /// The last entry that it covers.
        snapshot: EntryId,
    },
    /// A read met a conflict and samples again.
    ReadConflict {
        /// How many rounds it has sampled.
        rounds: u32,
    },
    /// A replica's configuration is newer than this node's, or invalidates it. The affected reads sample
    /// again.
    SampleVoid {
        /// The replica's configuration.
        configuration: EntryId,
    },
    /// A new configuration is active, committed or not: see
    /// [`Replica::configuration`](crate::Replica::configuration). The shell keeps links to all its members.
    Reconfigured {
        /// The configuration's entry.
        id: EntryId,
    },
    /// A configuration is committed permanently.
    ConfigurationCommitted {
        /// The configuration's entry.
        id: EntryId,
    },
    /// This node's removal is certain. It rejects clients from now on, and its process may exit once the
    /// accompanying effects are executed.
    Removed {
        /// The configuration that removed it.
        since: EntryId,
    },
    /// Two members hold different data under one entry id.
    Corruption {
        /// The two members.
        differing: (NodeId, NodeId),
        /// The entry.
        entry: WriteId,
    },
    /// This node's state is damaged. If there are other voters, the state is quarantined until the leader's
    /// replaces it; the node still votes, which needs only the log. A sole voter keeps serving whatever is
    /// readable.
    Damaged(Damage),
    /// The damaged state was replaced by a snapshot.
    Repaired {
        /// The last entry that it covers.
        snapshot: EntryId,
    },
    /// The state of a replica differs from that of a quorum. The replica was notified.
    Differs {
        /// The replica.
        node: NodeId,
        /// After this index.
        index: LogIndex,
    },
    /// The states of the replicas differ and no quorum agrees, so the correct one is unknown.
    Undecided {
        /// The replicas, grouped by digest.
        groups: Vec<Vec<NodeId>>,
        /// After this index.
        index: LogIndex,
    },
    /// A peer sent a message that no correct peer sends. It was ignored.
    ProtocolViolation {
        /// The peer.
        node: NodeId,
        /// A description of the fault.
        what: &'static str,
    },
}

/// Why a leader or candidate stepped down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StepDownReason {
    /// A higher promise was seen.
    Fenced {
        /// The promise.
        by: Epoch,
    },
    /// The shell requested it.
    Requested,
    /// The leader was removed from the cluster.
    Removed,
    /// The candidate is only a learner in the log that it has adopted.
    Learner,
    /// The leader's state is damaged.
    Damaged,
}

/// The kind of damage to a state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Damage {
    /// A part of it cannot be read.
    Unreadable,
    /// The state differs from that of a quorum.
    Differs,
}

/// Why a leader is degraded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Degraded {
    /// Too few members answer, and can pass writes to the leader.
    NoQuorum {
        /// Voters heard, this node included if it is one.
        heard: usize,
        /// Voters needed.
        needed: usize,
    },
    /// The leader's log has not synced for this long, or a candidate's snapshot has waited as long for the disk.
    LogStalled(Duration),
    /// The leader has applied nothing for this long, while the others have.
    StateStalled(Duration),
    /// The keys that the leader's requests need have not come from its disk for this long.
    ReadsStalled(Duration),
    /// A quorum is connected, but has not answered the nominee's ping for this long.
    SlowLinks(Duration),
    /// The leader's reads of entries that a replica lacks fail or hang, while another voter is up to date.
    LogUnreadable,
    /// The leader's disk is nearly full, while an up-to-date voter has free space.
    DiskFull,
}

/// One key's record in the state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// The entry that wrote it.
    pub id: WriteId,
    /// The value.
    pub value: Bytes,
    /// The key's creation, number of updates and lease.
    pub meta: KeyMeta,
    checksum: u32,
}

impl Record {
    /// The record that an entry wrote.
    #[must_use]
    pub fn new(id: WriteId, value: Bytes) -> Self {
        let checksum = crc32c::crc32c(&value);
        Self { id, value, meta: KeyMeta::default(), checksum }
    }

    /// The same record with this metadata.
    #[must_use]
    pub fn with_meta(self, meta: KeyMeta) -> Self {
        Self { meta, ..self }
    }

    /// The same record with a copy of its value, or with none. It keeps the checksum.
    #[must_use]
    pub const fn with_value(&self, value: Bytes) -> Self {
        Self { id: self.id, value, meta: self.meta, checksum: self.checksum }
    }

    /// The record with its key.
    #[must_use]
    pub fn into_item(self, key: Bytes) -> KeyValue {
        self.meta.item(key, self.value, self.id.version)
    }

    /// CRC32C of the value when the record was created. Cached, because read samples carry it.
    #[must_use]
    pub const fn checksum(&self) -> u32 {
        self.checksum
    }
}

//! The messages between nodes (docs/kvd/protocol.md#between-nodes).
//!
//! - [`Vote`] reaches consensus: a quorum of promises elects a leader, and a quorum of accepted entries
//!   commits them.
//! - [`Propagate`] distributes committed entries, and lets lagging replicas catch up.
//! - [`ReadSample`] lets any node serve reads without the leader.
//! - [`Heartbeat`] shows that the leader is alive.
//!
//! Any message may be lost: each is retransmitted, or superseded by a later one. Every message carries its
//! epoch or configuration, so delayed, duplicated and reordered messages are harmless.

mod key_answer;

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::budget::{bounded, bounded_shared};
use crate::entry::{Entry, Payload};
use crate::ids::{EntryId, Epoch, LogIndex, WriteId};

pub use key_answer::{KeyAnswer, LastWrite};

/// Maximum number of entries in one [`Append`].
pub const MAX_ENTRIES: usize = 16_384;

/// Maximum number of keys in one [`ReadSample`].
pub const MAX_KEYS: usize = 4096;

/// A message between members. Replies go back over the connection that the request came on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub struct PeerEnvelope<P> {
    /// Chosen by the sender of the request, below 2^48, and echoed in its reply.
    pub correlation: u64,
    /// The message.
    pub body: PeerMessage<P>,
}

/// The four families, request and reply. Variants are stable: their order is the wire format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub enum PeerMessage<P> {
    /// Requests a promise, or the acceptance of entries. Required for every election and commit.
    Vote(Vote<P>),
    /// The vote, sent only once it is durable, or a refusal.
    VoteReply(VoteReply),
    /// Distributes the commit position, and restores lagging replicas. Without it followers would apply
    /// nothing.
    Propagate(Propagate<P>),
    /// Reports the sender's progress, or carries the requested data.
    PropagateReply(PropagateReply<P>),
    /// Sent by the node that serves a read, to as many voters as a quorum needs. Without it only the leader
    /// could serve reads, and would need a lease for it.
    ReadSample(ReadSample),
    /// The voter's entries for the keys. The reader decides by a quorum of these.
    ReadSampleReply(ReadSampleReply),
    /// Sent periodically by the leader. It keeps followers from suspecting the leader, carries the commit
    /// position when no append does, and triggers state comparisons.
    Heartbeat(Heartbeat),
    /// Confirms to the leader that a quorum still follows it, and reports the follower's health.
    HeartbeatReply(HeartbeatReply),
    /// Answers a [`Vote::Prepare`] or a [`ReadSample`] of a node that was removed from the cluster and does
    /// not know it. Without it a node that was cut off during its removal would campaign forever, and fence
    /// every new leader.
    NotMember {
        /// The committed configuration without it.
        since: EntryId,
        /// The configuration that the node sent, which is obsolete. If the node has a newer one by now, it
        /// ignores this message.
        named: EntryId,
    },
    /// A voter suspects the leader of this epoch, which it has promised. If a quorum does, the leader is
    /// replaced immediately, instead of when its ZooKeeper session expires. Repeated while the suspicion
    /// lasts; needs no reply.
    Doubt {
        /// The epoch.
        epoch: Epoch,
    },
    /// A member has no live leader. If a quorum of voters reports that, one of them campaigns. Clusters
    /// whose voters run their own elections depend on it. Others send it only if their nominee is slow to take
    /// over. Repeated while there is no leader; needs no reply.
    Leaderless {
        /// The sender's promise: the next epoch must be higher.
        promise: Epoch,
        /// The last entry of its log: the voter with the best log campaigns first.
        last: EntryId,
    },
    /// A member of kvd asks for rows that it cannot read in its own state, which no leader can replace. It also makes
    /// the receiver keep, for some seconds, its state as of this entry and as of the next [`Compare`]. Since
    /// [`ROW_REPAIR`](crate::hello::ROW_REPAIR).
    Rows {
        /// The last entry of the state: one that a [`Compare`] has named.
        at: EntryId,
        /// Where the rows begin. `None` asks for no rows, and needs no reply.
        cursor: Option<Bytes>,
    },
    /// Answers [`PeerMessage::Rows`].
    RowsReply {
        /// The rows up to the first that the sender cannot read; `None` if it has none.
        chunk: Option<SnapshotChunk>,
    },
    /// A nominee measures its links before it campaigns. Without it, one with slow links would fence a better leader.
    /// Since [`PINGS`](crate::hello::PINGS).
    Ping,
    /// Answers [`PeerMessage::Ping`] at once.
    Pong,
}

impl<P> PeerMessage<P> {
    /// Whether this is a reply, which returns over the connection that the request came on.
    #[must_use]
    pub const fn is_reply(&self) -> bool {
        match self {
            Self::Vote(_)
            | Self::Propagate(_)
            | Self::ReadSample(_)
            | Self::Heartbeat(_)
            | Self::Doubt { .. }
            | Self::Leaderless { .. }
            | Self::Rows { .. }
            | Self::Ping => false,
            Self::VoteReply(_)
            | Self::PropagateReply(_)
            | Self::ReadSampleReply(_)
            | Self::HeartbeatReply(_)
            | Self::NotMember { .. }
            | Self::RowsReply { .. }
            | Self::Pong => true,
        }
    }
}

impl<P> From<VoteReply> for PeerMessage<P> {
    fn from(reply: VoteReply) -> Self {
        Self::VoteReply(reply)
    }
}

impl<P> From<PropagateReply<P>> for PeerMessage<P> {
    fn from(reply: PropagateReply<P>) -> Self {
        Self::PropagateReply(reply)
    }
}

/// Requests a vote: for the sender's epoch, or for entries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub enum Vote<P> {
    /// Requests the promise to follow this epoch and to accept nothing of lower ones: the prepare phase of
    /// Paxos, or Raft's RequestVote. It fences the previous leader, and finds the best log. Sent by a
    /// candidate whose own promise is durable, and repeated while the candidate catches up, as a keepalive.
    Prepare {
        /// The epoch that it wants to open.
        epoch: Epoch,
        /// The newest configuration of its log, in which it counts votes.
        configuration: EntryId,
    },
    /// Requests that these entries be accepted durably: the accept phase of Paxos, or Raft's AppendEntries.
    /// Sent by the leader to replicas that keep up; a quorum of responses commits the entries.
    Write(Append<P>),
}

/// Entries to be accepted after `previous`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub struct Append<P> {
    /// The sender's epoch: a replica that promised a higher one refuses.
    pub epoch: Epoch,
    /// The entry before the first of `entries`: the replica's log must hold it.
    pub previous: EntryId,
    /// Entries in order, without gaps; none to probe whether the logs match at `previous`.
    #[serde(deserialize_with = "bounded_shared::<_, _, MAX_ENTRIES>")]
    pub entries: Vec<Arc<Entry<P>>>,
    /// Everything up to here is committed.
    pub committed: LogIndex,
}

/// The promise or the vote itself, or the reason for a refusal. Candidates and leaders count these.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum VoteReply {
    /// The promise to follow `epoch` is durable, and so is every entry up to `last`.
    Granted {
        /// The promised epoch.
        epoch: Epoch,
        /// The last entry of this replica's log; its epoch is the accepted epoch.
        last: EntryId,
        /// The last index that this replica knows to be committed.
        committed: LogIndex,
    },
    /// Answers [`Vote::Write`].
    Write(AppendReply),
    /// This replica has promised a higher epoch: the sender is fenced, and steps down.
    Refused {
        /// The epoch that was refused.
        epoch: Epoch,
        /// Its promise.
        promise: Epoch,
    },
}

/// The reply to an [`Append`]. The leader counts it, and learns from it where the logs match.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AppendReply {
    /// Everything that the leader of `epoch` has up to `durable` is durable here. Cumulative.
    Accepted {
        /// The epoch of the append.
        epoch: Epoch,
        /// The last index that is durable and equal to the leader's.
        durable: LogIndex,
    },
    /// The logs differ at the append's `previous`.
    Diverged {
        /// The epoch of the append.
        epoch: Epoch,
        /// The index at which they differ.
        at: LogIndex,
        /// The last entry of this replica at or before it that might match.
        hint: EntryId,
    },
}

/// Distributes the commit position, and restores lagging replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub enum Propagate<P> {
    /// Everything up to here is committed, so that followers can apply it. Sent when no append follows to
    /// carry it. Needs no reply.
    Committed {
        /// The leader's epoch.
        epoch: Epoch,
        /// The last committed index.
        committed: LogIndex,
    },
    /// Committed entries for a lagging replica; they need no vote.
    Entries(Append<P>),
    /// The entries that this replica is missing are no longer in the leader's log, so it has to pull a
    /// snapshot with [`Propagate::Fetch`].
    Restore {
        /// The leader's epoch.
        epoch: Epoch,
    },
    /// Requests the data after `after`. Sent by a candidate to the replica with the best log, and by a
    /// replica that was told to restore. The requester sets the pace, so a transfer of any length survives
    /// lost messages.
    Fetch {
        /// The epoch that the requester has promised: a source that promised a higher one refuses.
        epoch: Epoch,
        /// The last entry that the requester holds.
        after: EntryId,
        /// Where to resume a partially transferred snapshot.
        resume: Option<SnapshotPosition>,
        /// Whether a snapshot is required: the requester's state is damaged, so entries cannot repair it.
        whole: bool,
    },
    /// This replica's state differs from a quorum's, so it sets its own aside and pulls a snapshot. Needs no
    /// reply: if this is lost, the next comparison finds the same.
    Differs {
        /// The leader's epoch.
        epoch: Epoch,
        /// The comparison that showed it.
        round: u64,
        /// The digest of a quorum. A replica whose digest matches it by now is correct: the comparison was
        /// about an earlier state.
        right: Digest,
    },
}

/// How far a snapshot has been received.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotPosition {
    /// The last entry that the snapshot covers: its identity.
    pub snapshot: EntryId,
    /// Where the next chunk begins; opaque to all but the source.
    pub cursor: Bytes,
}

/// Reports a lagging replica's progress to the leader, or carries the data that a replica has pulled.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(bound = "P: Payload")]
pub enum PropagateReply<P> {
    /// Answers [`Propagate::Entries`].
    Entries(AppendReply),
    /// Answers [`Propagate::Fetch`]: entries that follow what the requester holds.
    Fetched {
        /// The epoch of the fetch.
        epoch: Epoch,
        /// The entry before the first of `entries`, at or before the fetch's `after`.
        previous: EntryId,
        /// Entries in order, without gaps; none if the source has no more.
        #[serde(deserialize_with = "bounded_shared::<_, _, MAX_ENTRIES>")]
        entries: Vec<Arc<Entry<P>>>,
    },
    /// Answers [`Propagate::Fetch`] if the source has compacted those entries: a chunk of its state instead.
    Chunk {
        /// The epoch of the fetch.
        epoch: Epoch,
        /// The chunk.
        chunk: SnapshotChunk,
    },
    /// Answers [`Propagate::Fetch`]: the source cannot serve now.
    Unavailable {
        /// The epoch of the fetch.
        epoch: Epoch,
    },
    /// This replica has promised a higher epoch: the requester is fenced.
    Refused {
        /// The epoch that was refused.
        epoch: Epoch,
        /// Its promise.
        promise: Epoch,
    },
}

/// A chunk of the state as of one entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// Identity of the snapshot, and where this chunk begins; an empty cursor begins it.
    pub position: SnapshotPosition,
    /// Where the next chunk begins; `None` ends the snapshot.
    pub next: Option<Bytes>,
    /// Part of the state, in the form of the state store.
    pub data: Bytes,
    /// CRC32C of `data`.
    pub checksum: u32,
}

/// Requests a replica's durable entries for some keys: one request for a batch of reads.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadSample {
    /// The newest configuration of the requester's log. A response with a newer one voids the sample.
    pub configuration: EntryId,
    /// If set, the replica replies only when its durable log has passed this entry or its epoch has moved on,
    /// or after a short while. So a read in conflict waits for a replica that is behind, and need not poll
    /// it.
    pub pass: Option<EntryId>,
    /// The sampled keys; if empty, only the log position is requested.
    #[serde(deserialize_with = "bounded::<_, _, MAX_KEYS>")]
    pub keys: Vec<KeyProbe>,
}

/// A key, and the requester's entry for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyProbe {
    /// The key.
    pub key: Bytes,
    /// The entry that last wrote it at the requester; the value is sent back only if the replica holds
    /// another.
    pub held: Option<WriteId>,
}

/// The durable entries of a replica for the sampled keys, at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadSampleReply {
    /// The newest configuration of the replica's log.
    pub configuration: EntryId,
    /// Its position in the log.
    pub standing: Standing,
    /// One result for each requested key, in order.
    #[serde(deserialize_with = "bounded::<_, _, MAX_KEYS>")]
    pub keys: Vec<KeyAnswer>,
}

/// The position of a replica's durable log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Standing {
    /// The last durable (or committed) entry. Its epoch is the accepted epoch.
    pub last: EntryId,
    /// The highest epoch that this replica has promised to follow.
    pub promise: Epoch,
    /// The last index that it knows to be committed.
    pub committed: LogIndex,
}

impl Standing {
    /// Whether the log's last entry was accepted as a vote in the epoch that the replica still follows: it
    /// holds that epoch's opening entry and has promised no later epoch.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.promise == self.last.epoch
    }
}

/// Sent periodically by the leader, and answered immediately. Keeps followers from suspecting the leader,
/// tells them the commit position and their lag, and requests digests of their states.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Its epoch.
    pub epoch: Epoch,
    /// Everything up to here is committed, as far as the replica's log is known to equal the leader's.
    pub committed: LogIndex,
    /// The leader's last index, against which a replica measures its lag.
    pub last: LogIndex,
    /// A part of the state that all replicas are to compare now. Repeated until the leader has their
    /// responses.
    pub compare: Option<Compare>,
}

/// Requests the digest of a part of the state after one entry: this detects replicas whose states have
/// diverged.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compare {
    /// Which comparison of the epoch this is, counted from 1.
    pub round: u64,
    /// The state after this index. It is not committed yet when the leader first asks, so no replica has
    /// gone past it.
    pub index: LogIndex,
    /// Where the part begins: a cursor as in [`SnapshotPosition`].
    pub begin: Bytes,
    /// The part ends before the row with which its keys and values would be longer than this, but has one row
    /// at least.
    pub bytes: u32,
}

/// Maximum number of bytes that one [`Compare`] may request.
pub const MAX_COMPARED_BYTES: u32 = 64 << 20;

/// XXH3 (128 bits) of the rows of a part of a state, as a [`SnapshotChunk`] would carry them: equal states
/// have equal digests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Digest(pub u128);

/// The digest that a [`Compare`] requested. The leader compares it with those of the other replicas.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Compared {
    /// Its round.
    pub round: u64,
    /// The digest of that part of this replica's state.
    pub digest: Digest,
}

/// The reply to a [`Heartbeat`]. Without replies from a quorum, the leader steps down.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HeartbeatReply {
    /// The epoch of the heartbeat.
    pub epoch: Epoch,
    /// The highest epoch that this replica has promised; higher than `epoch` tells the sender to step down.
    pub promise: Epoch,
    /// Its last durable entry.
    pub durable: EntryId,
    /// The last index that its state has applied.
    pub applied: LogIndex,
    /// Whether it is receiving a snapshot.
    pub restoring: bool,
    /// Whether its disk is nearly full: the leader then rejects writes that grow the data.
    pub disk_full: bool,
    /// Whether its state is damaged: it votes, but cannot lead or serve data until it is repaired.
    pub damaged: bool,
    /// The result of the heartbeat's comparison, once it is computed.
    pub compared: Option<Compared>,
}

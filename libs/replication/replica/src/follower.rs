//! The follower role: the known position of the leader, and the rules for accepting its entries.

use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{Append, PeerMessage, VoteReply};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};

use crate::core::Core;
use crate::effects::Notice;
use crate::machine::Machine;
use crate::time::Timestamp;

/// A replica's knowledge of the leader of the epoch that it promised.
#[derive(Debug, Default)]
pub(crate) struct Follower {
    /// The leader, once it has been heard.
    pub(crate) leader: Option<NodeId>,
    /// When it was last heard.
    pub(crate) heard: Timestamp,
    /// When this node last checked its membership after a long silence of the leader.
    pub(crate) inquired: Timestamp,
    /// The leader's last reported index.
    pub(crate) last: LogIndex,
    /// The highest commit index reported by this leader or an earlier one.
    pub(crate) committed: LogIndex,
    /// Up to here the log is known to equal the leader's.
    pub(crate) matched: LogIndex,
    /// A reported commit index that is not applied yet, and the time of the report.
    awaited: Option<(LogIndex, Timestamp)>,
    /// The time of the last report whose commit index is applied.
    pub(crate) fresh: Option<Timestamp>,
}

/// The position of an append in the log: the preceding entry and the entries not committed locally. On a
/// conflict: the index at which the logs differ, and the last entry at or before it that may match.
pub(crate) type Placement<P> = Result<(EntryId, Vec<Arc<Entry<P>>>), (LogIndex, EntryId)>;

impl Follower {
    /// Resets the follower for a newly promised epoch, keeping only the former leader's position.
    pub(crate) fn begin(&mut self, now: Timestamp) {
        let Self { fresh, last, committed, .. } = *self;
        *self = Self { fresh, last, committed, inquired: now, ..Self::default() };
    }

    /// Records a message from the leader of the promised epoch.
    pub(crate) fn on_leader_message<M: Machine>(&mut self, core: &mut Core<M>, leader: NodeId, epoch: Epoch) {
        self.heard = core.now;
        core.disowned = false;
        if self.leader.is_none() {
            self.leader = Some(leader);
            core.out.notice(Notice::Following { epoch });
        }
    }

    /// Records the leader's last index and commit index.
    pub(crate) fn on_leader_position(&mut self, last: LogIndex, committed: LogIndex, now: Timestamp) {
        self.last = last;
        self.awaited.get_or_insert((committed, now));
    }

    /// Updates the freshness of the state once the awaited commit index is applied.
    pub(crate) fn refresh(&mut self, applied: LogIndex) {
        if let Some((_, reported)) = self.awaited.take_if(|(committed, _)| *committed <= applied) {
            self.fresh = Some(reported);
        }
    }

    /// Adopts the leader's commit index, as far as the logs are known to match. While a snapshot
    /// `is_installing`, no match is known.
    pub(crate) fn commit<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        committed: LogIndex,
        is_installing: bool,
    ) {
        self.last = self.last.max(committed);
        self.committed = self.committed.max(committed);
        if is_installing {
            return;
        }
        let matched = mutant!(CommitsBeyondMatched => core.log.last(), else self.matched);
        core.commit(committed.min(matched));
    }
}

impl<M: Machine> Core<M> {
    /// Locates an append in the log.
    pub(crate) fn place(&mut self, append: Append<M::Payload>) -> Placement<M::Payload> {
        let at = append.previous.index;
        // `contradicts_commit` has compared the committed entry, if the append reaches it. If not, only a deposed
        // leader can lack that entry, and no quorum joins this node's acknowledgement.
        let differs = at > self.committed && !self.log.holds(append.previous);
        if mutant!(PreviousNotCompared => false, else differs) {
            mutant!(TruncatesCommitted => self.log.truncate_after(self.applied));
            // The local committed entry is in the leader's log too, which bounds the search.
            return Err((at, self.log.last_possible_match(append.previous).unwrap_or(self.log.base())));
        }
        let previous = if at > self.committed { append.previous } else { self.committed_id() };
        let entries = append.entries.into_iter().filter(|entry| entry.id.index > previous.index);
        Ok((previous, entries.collect()))
    }

    /// Replies to an append once everything that the reply acknowledges is durable.
    pub(crate) fn answer_append(
        &mut self,
        to: NodeId,
        correlation: u64,
        durable: Option<LogIndex>,
        reply: PeerMessage<M::Payload>,
    ) {
        let is_unsynced = durable.is_some_and(|durable| durable > self.log.durable());
        if mutant!(VotesBeforeSync => false, else is_unsynced) {
            self.out.reply_when_durable(to, correlation, reply);
        } else {
            self.out.reply(to, correlation, reply);
        }
    }

    /// Rejects a request from an epoch below the promise.
    pub(crate) fn refuse_vote(&mut self, to: NodeId, correlation: u64, epoch: Epoch) {
        let refused = VoteReply::Refused { epoch, promise: self.promise };
        self.out.reply(to, correlation, PeerMessage::VoteReply(refused));
    }

    /// Whether a correct peer could send this epoch: it is the peer's own, and not implausibly far ahead.
    pub(crate) fn is_credible(&mut self, from: NodeId, epoch: Epoch) -> bool {
        if epoch.node() != from {
            self.protocol_violation(from, "message carries the epoch of another node");
            return false;
        }
        if !epoch.is_plausible_after(self.highest_seen) {
            self.protocol_violation(from, "epoch is implausibly far ahead");
            return false;
        }
        self.highest_seen = self.highest_seen.max(epoch);
        true
    }

    /// Whether received entries, or the one before them, conflict with the locally committed log. Those of a
    /// deposed leader can, after a crash in which the state kept a commit and the log lost the promise before
    /// it (docs/decisions/0003-state-ahead-of-log.md).
    pub(crate) fn contradicts_commit(&self, previous: EntryId, entries: &[Arc<Entry<M::Payload>>]) -> bool {
        let committed = self.committed_id();
        let differs = previous.index == committed.index && previous != committed;
        if mutant!(CommittedEntryNotCompared => false, else differs) {
            return true;
        }
        entries.iter().any(|entry| {
            let id = entry.id;
            (id.index == committed.index && id != committed)
                || (id.index > committed.index && id.epoch < committed.epoch)
        })
    }

    /// Whether the apply backlog is too large to accept more entries. Uncommitted entries do not count: the
    /// next append may be the one that commits them, and leaders bound their number.
    pub(crate) fn is_backlogged(&self) -> bool {
        mutant!(BacklogRefusesCommit => true, else self.applied < self.committed) && self.is_full()
    }
}

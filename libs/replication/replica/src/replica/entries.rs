//! Handles appends, commits and heartbeats from the leader.

use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{Append, AppendReply, Heartbeat, HeartbeatReply, PeerMessage};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};

use super::{Replica, Role};
use crate::effects::DigestTask;
use crate::log::is_valid_sequence;
use crate::machine::Machine;

/// Wraps the reply to an append as the reply to the message that brought it.
type Wrap<P> = fn(AppendReply) -> PeerMessage<P>;

/// The last append that arrived while this node could take none. Its reply tells the leader to continue, or to
/// retransmit the appends that were dropped before it. The leader's timeout can be a minute after a slow sync.
pub(super) struct DeferredAppend<M: Machine> {
    pub(super) from: NodeId,
    correlation: u64,
    append: Append<M::Payload>,
    wrap: Wrap<M::Payload>,
}

impl<M: Machine> Replica<M> {
    /// Handles an append, which may be an empty probe.
    pub(super) fn on_append(
        &mut self,
        from: NodeId,
        correlation: u64,
        append: Append<M::Payload>,
        wrap: Wrap<M::Payload>,
    ) {
        let (epoch, committed) = (append.epoch, append.committed);
        if !self.core.is_credible(from, epoch) {
            return;
        }
        if !is_valid_sequence(append.previous, &append.entries, ..=epoch) {
            let what = "entries are not consecutive, or cannot be applied";
            return self.core.protocol_violation(from, what);
        }
        if mutant!(AcceptsBelowPromise => false, else epoch < self.core.promise) {
            return self.core.refuse_vote(from, correlation, epoch);
        }
        if !self.follow(from, epoch) {
            return;
        }
        if self.defers_appends() {
            self.deferred = Some(DeferredAppend { from, correlation, append, wrap });
            return;
        }
        if self.core.contradicts_commit(append.previous, &append.entries) {
            return self.core.protocol_violation(from, "entries conflict with committed entries");
        }
        self.follower.committed = self.follower.committed.max(committed);
        match self.core.place(append) {
            Ok((previous, entries)) => {
                self.puller.on_entries_appended();
                let durable = self.splice(previous, entries);
                self.follower.matched = self.follower.matched.max(durable);
                self.follow_commit(committed);
                let reply = wrap(AppendReply::Accepted { epoch, durable });
                self.core.answer_append(from, correlation, Some(durable), reply);
            }
            Err((at, hint)) => {
                let reply = wrap(AppendReply::Diverged { epoch, at, hint });
                self.core.answer_append(from, correlation, None, reply);
            }
        }
    }

    fn defers_appends(&self) -> bool {
        self.puller.is_installing() || self.core.is_backlogged()
    }

    /// Handles the deferred append once that is possible, as if the network had delayed it.
    pub(super) fn resume_appends(&mut self) {
        if !self.defers_appends()
            && let Some(DeferredAppend { from, correlation, append, wrap }) = self.deferred.take()
        {
            self.on_append(from, correlation, append, wrap);
        }
    }

    /// Handles the leader's commit index.
    pub(super) fn on_committed(&mut self, from: NodeId, epoch: Epoch, committed: LogIndex) {
        if self.core.is_credible(from, epoch) && epoch >= self.core.promise && self.follow(from, epoch) {
            self.follow_commit(committed);
        }
    }

    /// Handles a heartbeat.
    pub(super) fn on_heartbeat(&mut self, from: NodeId, correlation: u64, heartbeat: &Heartbeat) {
        let Heartbeat { epoch, committed, last, ref compare } = *heartbeat;
        if !self.core.is_credible(from, epoch) {
            return;
        }
        if epoch >= self.core.promise && self.follow(from, epoch) {
            if let Some(compare) = compare
                && self.core.integrity.ask(epoch, compare, self.core.committed)
            {
                self.core.out.effects.digest = Some(DigestTask { epoch, compare: compare.clone() });
            }
            self.follower.on_leader_position(last, committed, self.core.now);
            self.follow_commit(committed);
            self.follower.refresh(self.core.applied);
        }
        let durable = self.core.log.id_at(self.core.log.durable()).expect("what is durable is in the log");
        let reply = HeartbeatReply {
            epoch,
            promise: self.core.promise,
            durable,
            applied: self.core.applied,
            restoring: self.puller.is_active(),
            disk_full: self.core.disk_full,
            damaged: self.core.integrity.is_damaged(),
            compared: compare.as_ref().and_then(|compare| self.core.integrity.answer(epoch, compare.round)),
        };
        self.core.out.reply(from, correlation, PeerMessage::HeartbeatReply(reply));
    }

    fn follow_commit(&mut self, committed: LogIndex) {
        self.follower.commit(&mut self.core, committed, self.puller.is_installing());
    }

    /// Handles a configuration change, by append or by truncation.
    pub(super) fn reconfigured(&mut self) {
        match &mut self.role {
            Role::Follower => {}
            Role::Candidate(candidate) => candidate.reconfigured(),
            Role::Leader(leader) => leader.reconfigured(&self.core),
        }
        self.reader.restart(&mut self.core);
    }

    /// Appends an entry to the log.
    pub(super) fn append(&mut self, entry: Arc<Entry<M::Payload>>) {
        if self.core.append(entry) {
            self.reconfigured();
        }
    }

    /// Puts `entries`, which follow `previous`, into the log: entries that are there already stay, and those
    /// that differ are replaced. `previous` must be in the log. Returns the last index that is now known to
    /// equal the sender's log.
    pub(super) fn splice(&mut self, previous: EntryId, entries: Vec<Arc<Entry<M::Payload>>>) -> LogIndex {
        let mut matched = previous.index;
        self.core.out.effects.log.reserve(entries.len());
        for entry in entries {
            matched = entry.id.index;
            if matched <= self.core.log.base().index || self.core.log.holds(entry.id) {
                continue;
            }
            if matched <= self.core.log.last() {
                mutant!(ConflictNotTruncated => continue);
                assert!(
                    matched > self.core.committed,
                    "a committed index never changes, but {} differs",
                    entry.id
                );
                if self.core.truncate_after(matched.previous()) {
                    self.reconfigured();
                }
            }
            self.append(entry);
        }
        mutant!(TruncatesAfterEveryAppend => self.core.drop_after(matched.max(self.core.committed)));
        matched
    }

    pub(super) fn mark_applied(&mut self, index: LogIndex) {
        let index = index.min(self.core.committed);
        if index > self.core.applied {
            self.core.applied = index;
            self.core.machine.applied(index);
            self.follower.refresh(index);
        }
        let settings = &self.core.settings;
        let has_cache = !settings.caches_only_as_leader || matches!(self.role, Role::Leader(_));
        self.core.log.release(self.core.applied, if has_cache { settings.cache_bytes } else { 0 });
    }
}

//! Catch-up and repair: entries for a candidate, a snapshot for a follower, and a full state to replace a
//! damaged one.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{Compared, Digest, PropagateReply, SnapshotPosition};
use quorumkv_protocol::{EntryId, Epoch, ErrorCode, NodeId};

use super::{Replica, Role};
use crate::effects::{LogRecord, Notice, StepDownReason};
use crate::log::is_valid_sequence;
use crate::machine::Machine;
use crate::push::ChunkRequest;

impl<M: Machine> Replica<M> {
    /// The leader has trimmed the entries that this replica needs.
    pub(super) fn on_restore(&mut self, from: NodeId, epoch: Epoch) {
        let is_leader = epoch == self.core.promise && epoch.node() == from && self.follows();
        if is_leader && !self.puller.is_active() {
            self.core.out.notice(Notice::Restoring { source: from });
            self.puller.begin(&mut self.core, from, epoch);
        }
    }

    /// The source sent entries.
    pub(super) fn on_fetched(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        previous: EntryId,
        entries: Vec<Arc<Entry<M::Payload>>>,
    ) {
        if !self.puller.wants_entries(from, epoch) {
            return;
        }
        if previous.index >= self.core.committed && !self.core.log.holds(previous) {
            mutant!(RestoringGivesUp => return self.puller.cancel());
            let hint = self.core.log.last_possible_match(previous).unwrap_or(self.core.log.base());
            return self.puller.fetch_after(&mut self.core, hint);
        }
        let Role::Candidate(candidate) = &mut self.role else {
            // The logs match within the leader's retained log after all, so normal replication resumes.
            return self.puller.cancel();
        };
        if !is_valid_sequence(previous, &entries, ..epoch) || self.core.contradicts_commit(previous, &entries)
        {
            let what = "fetched entries are not consecutive, or conflict with committed entries";
            return self.core.protocol_violation(from, what);
        }
        let (previous, committed) = (previous.max(self.core.committed_id()), self.core.committed);
        let missing: Vec<_> = entries.into_iter().filter(|entry| entry.id.index > committed).collect();
        if missing.is_empty() {
            // The source has fewer entries than it reported: gather the promises again.
            self.puller.end();
            return candidate.source_lost();
        }
        self.splice(previous, missing);
        self.puller.advance(&mut self.core);
    }

    /// The log was trimmed. The checkpoint of a snapshot can be reported before its installation, and the log has to
    /// name the last committed entry until then.
    pub(super) fn trimmed(&mut self, base: EntryId) {
        if mutant!(TrimsBeforeInstallation => false, else base.index > self.core.committed) {
            self.early_base = Some(base);
        } else {
            self.core.log.trim(base);
        }
    }

    /// Handles an installed snapshot.
    pub(super) fn installed(&mut self, snapshot: EntryId) {
        self.puller.end();
        if snapshot.index > self.core.committed {
            self.core.committed = snapshot.index;
            // Keep a log that contains the snapshot's entry: it may have been acknowledged to the leader.
            if mutant!(SnapshotDropsVotes => false, else self.core.log.holds(snapshot)) {
                self.mark_applied(snapshot.index);
                self.core.commit_configurations();
            } else {
                self.core.applied = snapshot.index;
                self.core.log.reset(snapshot);
                self.core.machine.reset(snapshot.index);
                self.core.out.log(LogRecord::Base(snapshot));
                self.reset_configurations();
            }
            self.core.waiting.jumped(snapshot.index, &self.core.machine, &mut self.core.out);
        }
        self.finish_repair(snapshot);
        if let Some(base) = self.early_base.take() {
            self.trimmed(base);
        }
        self.core.out.notice(Notice::Restored { snapshot });
        if let Role::Candidate(candidate) = &self.role
            && let Some(source) = candidate.source()
        {
            self.puller.begin(&mut self.core, source, candidate.epoch);
        }
    }

    /// If the replaced state was damaged, applies the entries committed after the snapshot.
    fn finish_repair(&mut self, snapshot: EntryId) {
        // Damage and digests of the former state do not apply to the new one.
        let before = mem::take(&mut self.core.integrity);
        if !before.is_damaged() {
            return;
        }
        self.mark_applied(snapshot.index);
        mutant!(RepairAppliesNothing => (), else self.core.apply_from(snapshot.index.next()));
        self.core.out.notice(Notice::Repaired { snapshot });
    }

    /// Uses a quarantined state again, and applies the entries that were committed meanwhile.
    pub(super) fn state_checked(&mut self, is_intact: bool) {
        if !self.puller.is_installing()
            && let Some(applied) = self.core.integrity.checked(is_intact)
        {
            self.puller.cancel();
            self.core.apply_from(applied.next());
        }
    }

    pub(super) fn tick_pull(&mut self) {
        self.begin_repair();
        let is_candidate = matches!(self.role, Role::Candidate(_));
        if self.puller.tick(&mut self.core, is_candidate)
            && let Role::Candidate(candidate) = &mut self.role
        {
            candidate.source_lost();
        }
    }

    /// Starts pulling the leader's state to replace a damaged one, unless a pull is active.
    fn begin_repair(&mut self) {
        if !self.core.integrity.is_damaged() || self.puller.is_active() || !self.follows() {
            return;
        }
        let Some(leader) = self.follower.leader else { return };
        self.core.out.notice(Notice::Restoring { source: leader });
        let epoch = self.core.promise;
        self.puller.begin_full(&mut self.core, leader, epoch);
    }

    /// Handles another replica's request for the entries after its log.
    pub(super) fn on_fetch(
        &mut self,
        from: NodeId,
        correlation: u64,
        epoch: Epoch,
        after: EntryId,
        resume: Option<SnapshotPosition>,
        whole: bool,
    ) {
        if epoch < self.core.promise {
            let refused = PropagateReply::Refused { epoch, promise: self.core.promise };
            self.core.out.reply(from, correlation, refused.into());
        } else if epoch > self.core.promise || self.puller.is_installing() || self.core.is_outdated(from) {
            // A candidate fetches only from replicas that have promised its epoch.
            self.core.out.reply(from, correlation, PropagateReply::Unavailable { epoch }.into());
        } else if let Some(previous) =
            self.core.log.last_possible_match(after).filter(|_| resume.is_none() && !whole)
        {
            self.core.serve_entries(from, correlation, epoch, previous);
        } else if self.core.may_serve_state() {
            self.pusher.on_request(&mut self.core, ChunkRequest { from, correlation, epoch, resume });
        } else {
            self.core.out.reply(from, correlation, PropagateReply::Unavailable { epoch }.into());
        }
    }

    /// A part of this node's state was digested.
    pub(super) fn digested(&mut self, epoch: Epoch, round: u64, digest: Digest, next: Option<Bytes>) {
        if self.core.integrity.is_damaged() {
            return;
        }
        match &mut self.role {
            Role::Leader(leader) if leader.epoch == epoch => {
                leader.comparison.digested(self.core.me, Compared { round, digest }, next);
            }
            Role::Follower | Role::Candidate(_) | Role::Leader(_) => {
                self.core.integrity.digested(epoch, round, digest);
            }
        }
    }

    /// Quarantines the state if damage was found. A sole voter has no source for a repair, so it keeps
    /// serving whatever is readable.
    pub(super) fn act_on_damage(&mut self) {
        let Some(damage) = self.core.integrity.take_found() else { return };
        let is_sole_voter = self.core.is_sole_voter();
        if !self.core.integrity.is_new(is_sole_voter) {
            return;
        }
        self.core.out.notice(Notice::Damaged(damage));
        if is_sole_voter {
            return;
        }
        self.step_down(StepDownReason::Damaged);
        let committed = mutant!(RepairTooOld => self.core.applied, else self.core.committed);
        self.core.integrity.quarantine(damage, committed);
        self.samples.clear();
        self.reader.restart(&mut self.core);
        self.reader.fail_barriers(&mut self.core, ErrorCode::NotReady);
    }
}

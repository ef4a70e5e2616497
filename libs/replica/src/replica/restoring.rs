//! Getting what this replica lacks: entries for a contender, a snapshot for a follower, a whole state in the
//! place of a damaged one.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{Compared, Digest, PropagateReply, SnapshotPosition};
use quorumkv_protocol::{EntryId, Epoch, ErrorCode, NodeId};

use super::{Replica, Role};
use crate::effects::{LogRecord, Notice, StepDownReason};
use crate::log::follow_one_another;
use crate::machine::Machine;

impl<M: Machine> Replica<M> {
    /// The leader says that its log no longer has what this replica misses.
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
        if previous.version >= self.core.committed && !self.core.log.holds(previous) {
            mutant!(RestoringGivesUp => return self.puller.cancel());
            let hint = self.core.log.last_possible_match(previous).unwrap_or(self.core.log.base());
            return self.puller.fetch_after(&mut self.core, hint);
        }
        let Role::Contender(contender) = &mut self.role else {
            // The logs meet within the leader's after all, so it will stream by itself.
            return self.puller.cancel();
        };
        if !follow_one_another(previous, &entries, ..epoch) || self.core.contradicts_commit(&entries) {
            let what = "the entries it sent do not follow one another, or contradict what is committed";
            return self.core.protocol_violation(from, what);
        }
        let (previous, committed) = (previous.max(self.core.committed_id()), self.core.committed);
        let news: Vec<_> = entries.into_iter().filter(|entry| entry.id.version > committed).collect();
        if news.is_empty() {
            // It has no more, and yet it said that it had: let the promises be gathered anew.
            self.puller.end();
            return contender.source_lost();
        }
        self.splice(previous, news);
        self.puller.go_on(&mut self.core);
    }

    /// The snapshot is the state now.
    pub(super) fn installed(&mut self, snapshot: EntryId) {
        self.puller.end();
        if snapshot.version > self.core.committed {
            self.core.committed = snapshot.version;
            // A log that leads up to the snapshot stays: its leader may have been told that it is durable.
            if mutant!(SnapshotDropsVotes => false, else self.core.log.holds(snapshot)) {
                self.mark_applied(snapshot.version);
                self.core.commit_configurations();
            } else {
                self.core.applied = snapshot.version;
                self.core.log.reset(snapshot);
                self.core.machine.reset(snapshot.version);
                self.core.out.log(LogRecord::Base(snapshot));
                self.reset_configurations();
            }
            self.core.waiting.jumped(snapshot.version, &self.core.machine, &mut self.core.out);
        }
        self.mended(snapshot);
        self.core.out.notice(Notice::Restored { snapshot });
        if let Role::Contender(contender) = &self.role
            && let Some(source) = contender.source()
        {
            self.puller.begin(&mut self.core, source, contender.epoch);
        }
    }

    /// A snapshot took the place of the state. If that was damaged, what was committed since follows.
    fn mended(&mut self, snapshot: EntryId) {
        // Findings and answers about the former state are not true of this one.
        let before = mem::take(&mut self.core.integrity);
        if !before.is_damaged() {
            return;
        }
        self.mark_applied(snapshot.version);
        mutant!(RepairAppliesNothing => (), else self.core.hand_to_state(snapshot.version.next()));
        self.core.out.notice(Notice::Repaired { snapshot });
    }

    pub(super) fn tick_pull(&mut self) {
        self.begin_repair();
        let contends = matches!(self.role, Role::Contender(_));
        if self.puller.tick(&mut self.core, contends)
            && let Role::Contender(contender) = &mut self.role
        {
            contender.source_lost();
        }
    }

    /// Pulls the leader's state in the place of a damaged one, if that is not under way.
    fn begin_repair(&mut self) {
        if !self.core.integrity.is_damaged() || self.puller.is_active() || !self.follows() {
            return;
        }
        let Some(leader) = self.follower.leader else { return };
        self.core.out.notice(Notice::Restoring { source: leader });
        let epoch = self.core.promise;
        self.puller.begin_whole(&mut self.core, leader, epoch);
    }

    /// Another replica wants what follows its log.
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
        } else if epoch > self.core.promise || self.puller.is_installing() {
            // A higher epoch's contender can only ask here if this replica granted it that epoch, so it knows
            // it.
            self.core.out.reply(from, correlation, PropagateReply::Unavailable { epoch }.into());
        } else {
            self.core.serve(from, correlation, epoch, after, resume, whole);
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
            Role::Follower | Role::Contender(_) | Role::Leader(_) => {
                self.core.integrity.digested(epoch, round, digest);
            }
        }
    }

    /// Sets the state aside if it was found to be damaged. Without other voters there is none to replace it
    /// by: then what can still be read of it is better than nothing.
    pub(super) fn act_on_damage(&mut self) {
        let Some(damage) = self.core.integrity.take_found() else { return };
        let is_alone = self.core.is_alone();
        if !self.core.integrity.is_news(is_alone) {
            return;
        }
        self.core.out.notice(Notice::Damaged(damage));
        if is_alone {
            return;
        }
        self.stand_down(StepDownReason::Damaged);
        let committed = mutant!(RepairTooOld => self.core.applied, else self.core.committed);
        self.core.integrity.set_aside(damage, committed);
        self.samples.clear();
        self.reader.restart(&mut self.core);
        self.reader.fail_barriers(&mut self.core, ErrorCode::NotReady);
    }
}

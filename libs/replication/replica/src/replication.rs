//! Log replication on the leader: sends appends and handles their acknowledgements.

use std::sync::Arc;

use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{Append, AppendReply, PeerMessage, Propagate, Vote};
use quorumkv_protocol::{EntryId, NodeId};

use crate::core::Core;
use crate::effects::{Degraded, LogPurpose, LogRead, Notice, Task};
use crate::leader::Leader;
use crate::log::footprint;
use crate::machine::Machine;
use crate::progress::{Phase, Progress};
use crate::stall::StallTimer;

impl Leader {
    /// Sends a replica its missing entries, as far as its pipeline allows.
    pub(crate) fn replicate<M: Machine>(&mut self, core: &mut Core<M>, to: NodeId) {
        let base = core.log.base();
        loop {
            let Some(progress) = self.progress.get_mut(&to) else { return };
            if !progress.may_send(core.log.last(), core.now, core.append_timeout(), &core.settings) {
                break;
            }
            let next = progress.next;
            if next <= base.index {
                progress.phase = Phase::Restoring { notified: core.now };
                core.out.notice(Notice::TooFarBehind { node: to });
                return core.out.send(to, PeerMessage::Propagate(Propagate::Restore { epoch: self.epoch }));
            }
            if next <= core.log.last() && next < core.log.first_in_memory() {
                if !progress.reading {
                    progress.reading = true;
                    let purpose = LogPurpose::Stream { epoch: self.epoch };
                    let max_bytes = core.settings.append_bytes;
                    core.out.effects.tasks.push(Task::ReadLog(LogRead {
                        from: next,
                        max_bytes,
                        to,
                        purpose,
                    }));
                }
                break;
            }
            let entries = core.entries_from(next, core.settings.append_bytes);
            self.send_entries(core, to, entries);
        }
        self.send_commit(core, to);
    }

    /// Sends `entries`, which begin with the next that the replica misses.
    fn send_entries<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        to: NodeId,
        entries: Vec<Arc<Entry<M::Payload>>>,
    ) {
        let committed = core.committed;
        let Some(progress) = self.progress.get_mut(&to) else { return };
        let previous =
            core.log.id_at(progress.next.previous()).expect("the log reaches back to what is sent");
        let upto = entries.last().map_or(previous.index, |entry| entry.id.index);
        let bytes = entries.iter().map(|entry| footprint(entry)).sum();
        progress.sent(upto, bytes, committed, core.out.last_correlation() + 1, core.now);
        let append = Append { epoch: self.epoch, previous, entries, committed };
        // Nothing is left to vote on if all of it is committed already.
        let message = if upto <= committed && !append.entries.is_empty() {
            PeerMessage::Propagate(Propagate::Entries(append))
        } else {
            PeerMessage::Vote(Vote::Write(append))
        };
        core.out.send(to, message);
    }

    /// Sends the commit index to a streaming replica if no append has carried it. While entries are
    /// uncommitted, this is deferred: a message for each commit would cost as much as the appends. It is not
    /// deferred for a node that is being removed, which may be gone by then.
    fn send_commit<M: Machine>(&mut self, core: &mut Core<M>, to: NodeId) {
        let Some(progress) = self.progress.get_mut(&to) else { return };
        let is_due = core.committed == core.log.last() || progress.leaving.is_some();
        if is_due && progress.phase == Phase::Streaming && progress.commit_sent < core.committed {
            progress.commit_sent = core.committed;
            let message = Propagate::Committed { epoch: self.epoch, committed: core.committed };
            core.out.send(to, PeerMessage::Propagate(message));
        }
    }

    /// A replica answered an append.
    pub(crate) fn on_append_reply<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        reply: &AppendReply,
    ) {
        let last = core.log.last();
        let Some(progress) = self.progress.get_mut(&from) else { return };
        match *reply {
            AppendReply::Accepted { epoch, durable } if epoch == self.epoch => {
                if durable > last {
                    return core.protocol_violation(from, "acknowledged entries that were never sent");
                }
                progress.heard = core.now;
                progress.accepted(durable, core.now);
            }
            AppendReply::Diverged { epoch, at, hint } if epoch == self.epoch => {
                progress.heard = core.now;
                // If the logs match only before the start of this one, the replica needs a snapshot.
                let here = core.log.last_possible_match(hint).unwrap_or(EntryId::ZERO);
                if here.index < at && progress.diverged(at, here) {
                    core.out.notice(Notice::Diverged { node: from, from: here.index });
                }
            }
            AppendReply::Accepted { .. } | AppendReply::Diverged { .. } => {}
        }
    }

    /// Sends the entries that were read from disk for a lagging replica.
    pub(crate) fn on_log_read<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        read: &LogRead,
        entries: Vec<Arc<Entry<M::Payload>>>,
    ) {
        let Some(progress) = self.progress.get_mut(&read.to) else { return };
        (progress.reading, progress.read) = (false, StallTimer::IDLE);
        // The log may have been trimmed since: then the replica needs a snapshot.
        let reaches = mutant!(SendsWhatWasTrimmed => true, else read.from > core.log.base().index);
        let wanted = progress.next == read.from && core.links.contains(&read.to);
        if reaches && wanted {
            if entries.is_empty() {
                // The log cannot be read there.
                progress.pause(core.now);
                if read.from > core.log.durable() {
                    // The entry may not be written yet, and a slow sync has its own timeout.
                    return;
                }
                let since = *progress.unreadable_since.get_or_insert(core.now);
                if core.now.since(since) >= core.settings.sync_stall {
                    progress.unreadable_since = None;
                    self.report_unreadable(core);
                }
            } else {
                self.send_entries(core, read.to, entries);
            }
        }
    }

    /// Asks to step down if another voter could lead without reading this node's log.
    pub(crate) fn report_unreadable<M: Machine>(&self, core: &mut Core<M>) {
        let could_lead = |peer: &Progress| {
            peer.matched >= core.committed
                && !peer.damaged
                && peer.silence(core.now) < core.settings.quorum_silence
        };
        if core.configuration().count(|voter| self.progress.get(&voter).is_some_and(could_lead)) > 0 {
            core.disk_failed = Some(core.now);
            core.out.notice(Notice::Degraded(Degraded::LogUnreadable));
        }
    }
}

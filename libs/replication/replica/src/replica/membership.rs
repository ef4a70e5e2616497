//! Handles this node's removal ([`crate::membership`] defines when it is certain).

use quorumkv_protocol::EntryId;
use quorumkv_protocol::peer::{PeerMessage, ReadSample};

use super::{Replica, Role};
use crate::effects::Notice;
use crate::machine::Machine;

impl<M: Machine> Replica<M> {
    /// A snapshot replaced the log.
    pub(super) fn reset_configurations(&mut self) {
        let (latest, committed) = (self.core.configuration().id, self.core.configurations.committed().id);
        self.core.configurations.reset(self.core.machine.configuration());
        let id = self.core.configuration().id;
        if id != latest {
            self.core.on_configuration_changed();
            self.reconfigured();
        }
        if id != committed {
            self.core.configuration_committed(&[]);
        }
    }

    /// Leaves if this node's log shows its removal. A log that is behind the leader's is not conclusive: the
    /// node may have been added again.
    pub(super) fn leave_if_removed(&mut self) {
        let is_new = self.core.removed.is_none()
            && !self.core.disowned
            && self.core.was_member
            && !self.core.is_member();
        let holds_all =
            self.core.committed >= self.follower.committed && self.core.log.last() >= self.follower.last;
        if is_new && (holds_all || matches!(self.role, Role::Leader(_))) {
            self.leave(self.core.configurations.committed().id);
        }
    }

    /// A peer reports that the committed configuration `since` excludes this node, and that `named` can no
    /// longer become active.
    pub(super) fn on_not_member(&mut self, since: EntryId, named: EntryId) {
        let latest = self.core.configuration();
        let hears_leader = self.follows() && self.follower.heard > self.follower.inquired;
        if !self.core.is_member() || named != latest.id || hears_leader {
            // It may have been added again since it asked. A leader's log then determines its membership.
            return;
        }
        if since > latest.id || (since == latest.id && latest.member(self.core.me).is_none()) {
            self.leave(since);
        } else if self.follows() {
            // Its addition was truncated, and no leader will truncate the local entry: it is a non-member
            // again.
            self.core.disowned = true;
            self.reader.restart(&mut self.core);
        }
    }

    /// Marks this node as removed.
    fn leave(&mut self, since: EntryId) {
        self.core.removed = Some(since);
        self.samples.clear();
        self.core.out.notice(Notice::Removed { since });
        self.reader.restart(&mut self.core);
    }

    /// After a long silence of the leader, asks the connected peers whether this node is still a member.
    pub(super) fn tick_membership(&mut self) {
        let silence = self.core.settings.quorum_silence;
        let last = self.follower.heard.max(self.follower.inquired);
        if matches!(self.role, Role::Leader(_))
            || !self.core.is_member()
            || self.core.now.since(last) < silence
        {
            return;
        }
        self.follower.inquired = self.core.now;
        let configuration = self.core.configuration().id;
        for &peer in &self.core.links {
            let ask = ReadSample { configuration, pass: None, keys: Vec::new() };
            self.core.out.send(peer, PeerMessage::ReadSample(ask));
        }
    }
}

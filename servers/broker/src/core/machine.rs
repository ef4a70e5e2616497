//! The core as the driver's state machine.

use quorumkv_driver::{Event, StateMachine};
use quorumkv_protocol::membership::{self, Configuration};
use quorumkv_protocol::{EntryId, NodeId};
use quorumkv_replica::TargetMembers;

use super::log::Change;
use super::{Core, Effects, Input, Now};

impl StateMachine for Core {
    type Payload = Change;
    type Now = Now;
    type Barriers = Option<u64>;
    type Effects = Effects;

    const APPLIES_SINGLY: bool = true;

    fn take_effects(&mut self) -> (Vec<Change>, Option<u64>, Effects) {
        let mut effects = self.flush();
        (std::mem::take(&mut effects.log), effects.read_index.take(), effects)
    }

    fn on_event(&mut self, now: Now, event: Event<Change>) {
        let input = match event {
            Event::Committed(entries) => Input::Committed(entries),
            Event::Barrier(number, is_ready) => Input::ReadIndexResult(number, is_ready),
            Event::Elected(epoch) => Input::Elected(epoch),
            Event::SteppedDown => Input::SteppedDown,
            Event::Reconfiguring(_) => return,
        };
        self.handle(now, input);
    }

    fn applied(&self) -> (EntryId, &Configuration) {
        (self.state.applied, &self.state.members)
    }
}

impl Core {
    /// The changes by which a leader admits the registered brokers, each given as id, peer address and node.
    /// One that has lost its disk replaces its predecessor.
    #[must_use]
    pub fn membership_changes(
        &self,
        me: NodeId,
        mut found: Vec<(u8, String, NodeId)>,
    ) -> Vec<membership::Change> {
        found.retain(|(_, _, node)| !self.was_removed(*node));
        let servers = found.iter().map(|(id, peers, _)| (*id, peers.clone())).collect();
        let (target, members) = (TargetMembers { servers, is_exact: false }, &self.state.members);
        let mut changes = target.steps(members, me);
        changes.extend(found.iter().filter_map(|(id, _, node)| target.change_for(members, *id, *node)));
        changes.extend(self.removals().map(membership::Change::Remove));
        changes
    }
}

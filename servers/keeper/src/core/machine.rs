//! The keeper as the driver's state machine.

use std::mem::take;

use quorumkv_driver::{Event, StateMachine};
use quorumkv_protocol::EntryId;
use quorumkv_protocol::membership::Configuration;

use super::txn::LoggedTxn;
use super::{Effects, Input, Keeper, Now};

impl StateMachine for Keeper {
    type Payload = LoggedTxn;
    type Now = Now;
    type Barriers = Vec<u64>;
    type Effects = Effects;

    const RETRIES_BARRIERS: bool = true;

    fn take_effects(&mut self) -> (Vec<LoggedTxn>, Vec<u64>, Effects) {
        let mut effects = self.flush();
        (take(&mut effects.log), take(&mut effects.syncs), effects)
    }

    fn on_event(&mut self, now: Now, event: Event<LoggedTxn>) {
        let input = match event {
            Event::Committed(entries) => Input::Committed(entries),
            Event::Barrier(number, is_ready) => Input::Synced(number, is_ready),
            Event::Elected(epoch) => Input::Elected(epoch),
            Event::SteppedDown => Input::SteppedDown,
            Event::Reconfiguring(is_pending) => Input::MembershipChanging(is_pending),
        };
        self.handle(now, input);
    }

    fn applied(&self) -> (EntryId, &Configuration) {
        (self.state().applied, &self.state().members)
    }
}

//! Functions that only deliberate bugs call.

use quorumkv_protocol::LogIndex;

use crate::core::Core;
use crate::leader::Leader;
use crate::machine::Machine;
use crate::outbox::Outbox;
use crate::waiting::{SUPERSEDED, Waiting};

impl Leader {
    /// Leads without an opening entry.
    pub(crate) const fn skip_opening(&mut self) {
        self.established = true;
    }
}

impl<M: Machine> Core<M> {
    /// Drops entries that nothing contradicts.
    pub(crate) fn drop_after(&mut self, index: LogIndex) {
        for dropped in self.log.truncate_after(index) {
            self.machine.dropped(&dropped);
        }
        self.configurations.truncate_after(index);
    }
}

impl Waiting {
    /// Wrongly fails all waiters as superseded.
    pub(crate) fn give_up<P>(&mut self, out: &mut Outbox<P>) {
        for waiter in self.by_index.drain(..) {
            out.answer(waiter.token, SUPERSEDED);
        }
    }
}

//! Carries out what the [`Enrolment`] decides.

use quorumkv_links::PeerEvent;

use super::Owner;
use crate::core::log::Change;
use crate::server::enrolment::{Duties, Enrolment};

impl Owner {
    /// Whether this broker was rescued, and waits for more voters.
    pub(super) fn is_forming(&self) -> bool {
        self.enrolment.as_ref().is_some_and(Enrolment::is_forming)
    }

    /// Passes a peer's event to the replica, if it is admitted.
    pub(super) fn on_peer(&mut self, event: PeerEvent<Change>) {
        let now = self.host.now();
        if self.enrolment.as_ref().is_none_or(|it| it.admits(&event, &mut self.host.driver, now)) {
            self.host.on_peer(event);
        }
    }

    /// Follows the registry, and reports to it. Fails if this directory must not take part.
    pub(super) fn follow_registry(&mut self) -> Result<(), String> {
        let (Some(enrolment), Some(brokers)) = (&mut self.enrolment, &self.brokers) else { return Ok(()) };
        let Duties { located, ends_rescue } =
            enrolment.follow(&self.core, &self.host.driver, &brokers.borrow(), self.host.now())?;
        let now = self.host.now();
        enrolment.brief(&mut self.host.driver, now);
        if let Some(located) = located {
            self.host.locate(located);
        }
        if ends_rescue {
            self.data_dir.end_rescue().map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

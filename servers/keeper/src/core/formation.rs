//! A leader that is the only voter of a longer list serves nobody until the [others vote](Formation).

use quorumkv_replica::{Formation, Timestamp};

use super::Keeper;
use super::server_list::listed_voters;

impl Keeper {
    /// Whether this server leads, and waits for more voters. It refuses clients and forwarding links meanwhile, and
    /// expires no session.
    #[must_use]
    pub fn is_forming(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.formation.is_some())
    }

    /// Takes the size of the StatefulSet, which may have shrunk below the list.
    pub(crate) const fn limit_voters(&mut self, replicas: usize) {
        self.max_voters = replicas;
    }

    pub(super) fn begin_formation(&mut self) {
        if self.state.members.voters.len() == 1
            && self.wanted_voters() > 1
            && let Some(leader) = &mut self.leader
        {
            leader.formation = Some(Formation::default());
            self.all_connections().into_iter().for_each(|id| self.close_connection(id));
        }
    }

    pub(super) fn advance_formation(&mut self) {
        if !self.is_forming() {
            return;
        }
        let (size, now) = (self.wanted_voters(), Timestamp::from_micros(self.now.monotonic_ms * 1000));
        if let Some(leader) = &mut self.leader
            && leader.formation.take_if(|it| it.is_complete(&self.state.members, size, now)).is_some()
        {
            // Every session gets its full timeout again.
            leader.joined(&self.settings, self.now);
        }
    }

    pub(crate) fn wanted_voters(&self) -> usize {
        listed_voters(&self.state, &self.settings).min(self.max_voters)
    }
}

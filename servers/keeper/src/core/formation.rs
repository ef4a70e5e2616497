//! A leader that is the only voter of a longer list serves nobody until the [others vote](Formation).
//!
//! Voters are promoted one at a time, so the first ones can elect another leader. The members do not tell it
//! whether the ensemble has served: three voters with a list of five may as well be a running ensemble that
//! grows. So each server remembers whether it has seen that.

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

    /// Whether this server has yet to see its ensemble serve, since it joined or was its only voter. The host
    /// stores that for the [next start](super::Settings).
    pub(crate) const fn awaits_formation(&self) -> bool {
        self.awaits_formation
    }

    pub(super) fn begin_formation(&mut self) {
        let members = &self.state.members;
        let has_too_few = members.quorum() <= self.wanted_voters() / 2;
        self.awaits_formation = has_too_few && (self.awaits_formation || members.voters.len() == 1);
        if self.awaits_formation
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
            self.awaits_formation = false;
            // Every session gets its full timeout again.
            leader.joined(&self.settings, self.now);
        }
    }

    pub(crate) fn wanted_voters(&self) -> usize {
        listed_voters(&self.state, &self.settings).min(self.max_voters)
    }
}

#[cfg(test)]
mod tests {
    use quorumkv_protocol::entry::{Body, Reconfiguration};
    use quorumkv_protocol::membership::{Configuration, Member};
    use quorumkv_protocol::{Epoch, NodeId};

    use crate::core::Input;
    use crate::core::harness::Harness;
    use crate::core::state::State;

    fn members(voters: u64) -> Configuration {
        let member = |n: u64| Member { node: NodeId::new(n << 56), address: format!("h{n}:1") };
        Configuration::first((1..=voters).map(member).collect())
    }

    impl Harness {
        fn with_list_of_five(voters: u64, awaits_formation: bool) -> Self {
            let mut harness = Self::with(State::first(members(voters)));
            let list: String = (1..=5).map(|n| format!("server.{n}=h{n}:1:2 ")).collect();
            harness.keeper.settings.configuration = Some(list.into());
            harness.keeper.awaits_formation = awaits_formation;
            harness
        }

        fn elect(&mut self, counter: u64) {
            let epoch = Epoch::new(counter, NodeId::new(1));
            let opening = self.opening(epoch);
            self.input(Input::SteppedDown);
            self.input(Input::Elected(epoch));
            self.input(Input::Committed(vec![opening]));
        }

        fn promote_to(&mut self, voters: u64) {
            let change = Reconfiguration { asked: None, configuration: members(voters) };
            let entry = self.entry(Body::Configure(Box::new(change)));
            self.input(Input::Committed(vec![entry]));
            self.advance(1);
        }
    }

    #[test]
    fn a_leader_that_is_elected_during_the_promotions_waits_too() {
        for (voters, awaits_formation) in [(1, false), (3, true)] {
            let mut harness = Harness::with_list_of_five(voters, awaits_formation);
            harness.elect(2);
            harness.promote_to(3);
            harness.elect(3);
            assert!(harness.keeper.is_forming() && harness.keeper.awaits_formation());
            harness.promote_to(5);
            assert!(!harness.keeper.is_forming() && !harness.keeper.awaits_formation());
        }
    }

    #[test]
    fn an_ensemble_that_has_served_continues_while_it_grows() {
        let mut harness = Harness::with_list_of_five(3, true);
        harness.input(Input::SteppedDown);
        harness.input(Input::LinkOpened(Epoch::new(2, NodeId::new(2)), 1));
        harness.elect(3);
        assert!(harness.keeper.is_leader() && !harness.keeper.is_forming());
    }
}

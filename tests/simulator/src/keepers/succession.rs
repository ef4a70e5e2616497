//! The IO around the keeper's rules of succession: probes, and the changes of a disk that they decide.
//!
//! They run in the last part of a run, the [recovery](super::recoveries), in which several ensembles can exist.

use std::collections::BTreeMap;

use quorumkv_keeper::core::ensemble::{
    Answer, Bootstrap, EnsembleConfig, Holdings, Provenance, Situation, Step, Survey, Verdict,
};
use quorumkv_keeper::core::state::State;
use quorumkv_keeper::storage::open_rescued_epoch;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, EntryId, Epoch, LogIndex, NodeId};

use super::history::History;
use super::members::{list, number};
use super::world::{Event, World};
use crate::cluster::Cluster;

/// What is known of all ensembles together.
#[derive(Default)]
pub(super) struct Succession {
    /// The log of each.
    pub(super) histories: BTreeMap<ClusterId, History>,
    /// The znodes that every leader must have.
    pub(super) written: Vec<String>,
    /// Whether the operator has stopped every server that knows better, so that stale ones may serve.
    pub(super) is_uninformed: bool,
}

/// A server that answers probes, whether its replica runs or not.
pub(super) struct Presence {
    situation: Situation,
    holdings: Holdings,
}

impl World {
    /// Starts a server, which asks the others before it serves.
    pub(super) fn start_surveying(&mut self, id: NodeId) {
        let presence = self.read_disk(id);
        let server = self.server(id);
        server.incarnation += 1;
        server.presence = Some(presence);
        if let Some(list) = server.list.as_ref().filter(|_| !server.identity.has_begun) {
            server.bootstrap = Some(Bootstrap::new(server.number, list.addresses(), server.identity.clone()));
        }
        let (incarnation, delay) = (server.incarnation, self.rng.u64(0..50_000));
        self.schedule(delay, Event::Survey(id, incarnation));
    }

    /// One round of probes, and its consequence.
    pub(super) fn on_survey(&mut self, id: NodeId, incarnation: u64) {
        let Some(situation) = self.situation(id).filter(|_| self.servers[&id].incarnation == incarnation)
        else {
            return;
        };
        let (survey, delay) = (self.survey(&situation), self.rng.u64(100_000..500_000));
        self.schedule(delay, Event::Survey(id, incarnation));
        let server = &self.servers[&id];
        if server.bootstrap.is_some() {
            self.bootstrap_with(id, &situation, &survey);
        } else if let Some(presence) = server.presence.as_ref().filter(|_| server.process.is_none()) {
            let verdict = situation.decide(&survey, &presence.holdings);
            if verdict == Verdict::Serve && situation.is_confirmed_by(&survey) {
                self.count_start(id, &situation);
            }
            self.carry_out(id, verdict);
        } else if situation.must_stop(&survey) {
            self.restart(id);
        } else if let Some(provenance) = situation.remember_list() {
            self.server(id).provenance = provenance;
        }
    }

    /// Raises a server's counter, and tells those that answer probes.
    fn count_start(&mut self, id: NodeId, situation: &Situation) {
        let Some(ledger) = situation.counted() else { return };
        for other in self.others(id) {
            if let Some(witness) = self.situation(other) {
                self.server(other).ledger = witness.witnessed(&ledger);
            }
        }
        self.server(id).ledger = ledger;
    }

    /// Rescues a stopped server, unless that is refused. Returns its stopped successor.
    pub(super) fn try_rescue(&mut self, id: NodeId) -> Option<NodeId> {
        let situation = self.read_disk(id).situation;
        if situation.rescue_objector(&self.survey(&situation)).is_some() {
            return None;
        }
        self.server(id).provenance.is_rescued = true;
        Some(self.add_successor(id, false))
    }

    /// Checks that a server does not lead without an acknowledged write.
    pub(super) fn expect_current(&self, id: NodeId) {
        if let Some(succession) = self.succession.as_ref().filter(|it| !it.is_uninformed)
            && let Some(keeper) = self.keeper(id).filter(|keeper| keeper.is_leader())
            && let Some(path) = succession.written.iter().find(|path| keeper.tree().get(path).is_none())
        {
            panic!("{id} serves a tree without the acknowledged {path}");
        }
    }

    pub(super) fn ensemble_of(&self, id: NodeId) -> Option<ClusterId> {
        let identity = &self.servers[&id].identity;
        identity.ensemble.as_ref().filter(|_| identity.has_begun).map(|ensemble| ensemble.id)
    }

    fn carry_out(&mut self, id: NodeId, verdict: Verdict) {
        self.note(|| format!("{id} decides: {verdict:?}"));
        match verdict {
            Verdict::Serve => {
                // The handshake keeps replicas of different ensembles apart.
                for other in self.others(id) {
                    if self.ensemble_of(other).is_some_and(|it| Some(it) != self.ensemble_of(id)) {
                        self.network.blocked.extend([(id, other), (other, id)]);
                    }
                }
                self.start_replica(id);
            }
            Verdict::Store(provenance) => {
                self.server(id).provenance = provenance;
                self.restart(id);
            }
            Verdict::Shrink => {
                let successor = self.add_successor(id, true);
                self.start(successor);
            }
            Verdict::Rejoin => {
                let list = self.servers[&id].list.clone().expect("only a server with a list rejoins");
                let provenance = self.situation(id).expect("it has decided").rejoining();
                self.abandon(id);
                let new = self.add_machine(number(id), list);
                self.server(new).provenance = provenance;
                self.start(new);
            }
            Verdict::Wait(_) => {}
            Verdict::Refuse(_) => self.crash(id),
        }
    }

    fn bootstrap_with(&mut self, id: NodeId, situation: &Situation, survey: &Survey) {
        let fresh = self.rng.u64(..);
        let server = self.server(id);
        let Some(bootstrap) = &mut server.bootstrap else { return };
        bootstrap.on_survey(situation, survey);
        match bootstrap.step(fresh) {
            Step::Persist(identity) => server.identity = identity,
            Step::Begin(identity) => {
                let lineage = identity.ensemble.as_ref().map(|ensemble| survey.lineage_of(ensemble.id));
                server.begin(identity);
                server.provenance.clone_from(&situation.provenance);
                server.provenance.lineage = lineage.unwrap_or_default();
            }
            Step::Wait(_) | Step::ListMismatch(_) | Step::NotMember(_) => return,
        }
        self.restart(id);
    }

    fn add_successor(&mut self, id: NodeId, is_shrunk: bool) -> NodeId {
        self.abandon(id);
        let Presence { situation, holdings } = self.read_disk(id);
        let (node, time_ms) = (self.next_node(number(id)), (self.now / 1000).cast_signed());
        self.add_standalone(node, self.servers[&id].list.clone());
        let server = self.server(node);
        let mut state = State {
            tree: holdings.state().tree.clone(),
            applied: EntryId::new(Epoch::new(1, node), LogIndex::new(1)),
            members: server.storage.saved[0].members.clone(),
        };
        open_rescued_epoch(&mut state, time_ms);
        server.storage.saved = [state.clone(), state];
        server.provenance = situation.successor(&holdings, is_shrunk, time_ms);
        node
    }

    fn read_disk(&mut self, id: NodeId) -> Presence {
        let server = self.server(id);
        let state = server.storage.saved[1].clone();
        let entries = server.storage.disk.recover(state.applied).unapplied;
        let holdings = Holdings::new(state, &entries);
        let list = server.list.clone().map(|servers| EnsembleConfig { server: server.number, servers });
        let mut situation = Situation::new(server.identity.clone(), server.provenance.clone(), list);
        (situation.has_spent_rescue, situation.ledger) = (server.has_spent_rescue, server.ledger.clone());
        if server.identity.has_begun {
            situation.loaded(&holdings);
        }
        Presence { situation, holdings }
    }

    fn situation(&self, id: NodeId) -> Option<Situation> {
        let server = &self.servers[&id];
        let mut situation = server.presence.as_ref()?.situation.clone();
        situation.ledger.clone_from(&server.ledger);
        if let Some(process) = &server.process {
            let (keeper, replica) = (&process.keeper, &process.driver.replica);
            situation.runs(
                keeper.state(),
                replica.status().last,
                replica.configuration(),
                keeper.has_leader(),
            );
        }
        Some(situation)
    }

    fn survey(&self, asking: &Situation) -> Survey {
        let mut survey = Survey::default();
        for address in asking.contacts() {
            match self.answer_at(&address) {
                Some(answer) => drop(survey.answers.insert(address, answer)),
                None => drop(survey.closed.insert(address)),
            }
        }
        survey
    }

    fn answer_at(&self, address: &str) -> Option<Answer> {
        let (number, _) =
            list(self.machines.at.keys()).addresses().into_iter().find(|(_, at)| at == address)?;
        let id = self.machine(number)?;
        let Provenance { former_address, .. } = &self.servers[&id].provenance;
        let listens = self.servers[&id].list.is_some() || former_address.as_deref() == Some(address);
        let members = self.keeper(id).map_or(Configuration::UNKNOWN, |keeper| keeper.state().members.clone());
        self.situation(id).filter(|_| listens).map(|situation| situation.answer(&members))
    }
}

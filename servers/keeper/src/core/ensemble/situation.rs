//! What a server knows of itself when it compares its data with that of others.

use std::collections::BTreeSet;

use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, EntryId};

use super::survey::StartPhase;
use super::{
    Answer, EnsembleConfig, Holdings, Identity, Ledger, Lineage, Provenance, Roster, ServerStatus, Survey,
    introduce,
};
use crate::core::server_list::has_stored_list;
use crate::core::state::State;

/// A server's settings, what it has stored, and its progress since its start.
#[derive(Clone, Debug)]
pub struct Situation {
    /// Its stored identity.
    pub identity: Identity,
    /// Its stored provenance.
    pub provenance: Provenance,
    /// Its stored start counters.
    pub ledger: Ledger,
    /// Whether a StatefulSet decides the members, instead of the list.
    pub is_pod: bool,
    /// Whether `--rescue` names a directory that was rescued before.
    pub has_spent_rescue: bool,
    pub(super) list: Option<EnsembleConfig>,
    pub(super) phase: StartPhase,
    /// The newest members in its log.
    pub(super) members: Configuration,
    pub(super) has_entries: bool,
    pub(super) has_stored_list: bool,
    pub(super) has_leader: bool,
}

impl Situation {
    /// A server that has yet to read its data.
    #[must_use]
    pub fn new(identity: Identity, provenance: Provenance, list: Option<EnsembleConfig>) -> Self {
        Self {
            identity,
            provenance,
            ledger: Ledger::default(),
            is_pod: false,
            has_spent_rescue: false,
            list,
            phase: StartPhase::Loading,
            members: Configuration::UNKNOWN,
            has_entries: true,
            has_stored_list: false,
            has_leader: false,
        }
    }

    /// Records what the server has read from its disk.
    pub fn loaded(&mut self, holdings: &Holdings) {
        let state = holdings.state();
        self.runs(state, state.applied, &state.members, false);
        self.phase = StartPhase::Checking;
        if self.provenance.lineage == Lineage::default() {
            // The earliest rescues have left no time either. Their trace is a zxid with the epoch of an ensemble
            // at a server that began alone, and that no removal has left alone.
            let may_have_shrunk = self.members.id != EntryId::ZERO && (self.has_stored_list || self.is_pod);
            let is_alone = self.identity.is_single() && self.others().next().is_none();
            let is_rescued = is_alone && !may_have_shrunk && state.tree.last_zxid() >> 32 > 0;
            self.provenance.lineage.begun_ms = holdings.rescued_ms().unwrap_or(is_rescued.into());
        }
    }

    /// Records the applied state of a running server, and the last entry and the newest members in its log.
    pub fn runs(&mut self, state: &State, last: EntryId, members: &Configuration, has_leader: bool) {
        self.phase = StartPhase::Running;
        // This runs in every turn of a server, and a clone allocates.
        if self.members != *members {
            self.members.clone_from(members);
        }
        self.has_entries = last.max(state.applied) != EntryId::ZERO;
        self.has_stored_list = has_stored_list(state);
        self.has_leader = has_leader;
    }

    /// The server's answer to probes. `applied` are the members of its applied state.
    #[must_use]
    pub fn answer(&self, applied: &Configuration) -> Answer {
        let (slot, servers) =
            self.list.as_ref().map(|it| (it.server, it.servers.addresses())).unwrap_or_default();
        let status = ServerStatus {
            phase: self.phase,
            lineage: self.provenance.lineage.clone(),
            is_empty: self.is_empty(),
            has_leader: self.has_leader,
            is_sole_voter: self.is_sole_voter(),
            is_candidate: self.provenance.is_candidate,
            is_retired: self.provenance.is_removed
                || self.provenance.is_rescued
                || self.provenance.is_older_copy,
            ledger: Some(self.ledger.clone()),
            is_marked: self.is_marked(),
            rival: self.provenance.rival.as_ref().map(|(ensemble, _)| *ensemble),
        };
        Answer { introduction: introduce(slot, &servers, &self.identity, applied), status }
    }

    /// The addresses to probe: those of the other listed servers, of members that the list omits, and of those
    /// that a shrink has left behind.
    #[must_use]
    pub fn contacts(&self) -> BTreeSet<String> {
        let roster = self.list.as_ref().map(|list| Roster::new(&list.servers, false));
        let unlisted = self.others().filter(|member| !roster.as_ref().is_some_and(|it| it.includes(member)));
        let listed = self.list.iter().flat_map(|list| {
            list.servers.addresses().into_iter().filter(|(slot, _)| *slot != list.server).map(|(_, at)| at)
        });
        unlisted.filter_map(address).chain(listed).chain(self.left_behind().cloned()).collect()
    }

    /// Whether a server that has not begun may act on this answer in its [bootstrap](super::Bootstrap).
    pub(super) fn may_bootstrap_with(&self, answer: &Answer, survey: &Survey) -> bool {
        if !answer.introduction.has_begun {
            // An empty ensemble must not take the place of data that can still be recovered.
            return mutant!(SpentRescueFounds => true, else !self.has_spent_rescue)
                && !self.provenance.has_given_way;
        }
        let mut founders = answer.introduction.ensemble.iter().flat_map(|(_, members)| members);
        // Otherwise empty servers could pass the id of a lost ensemble on to each other forever.
        let is_worth_joining =
            founders.any(|(node, _)| *node == self.identity.node) || survey.is_joinable(answer);
        is_worth_joining && !answer.introduction.servers.is_empty()
    }

    /// The provenance of a successor that begins with these holdings, by a shrink or else by a rescue.
    #[must_use]
    pub fn successor(&self, holdings: &Holdings, is_shrunk: bool, time_ms: i64) -> Provenance {
        let Provenance { lineage, former_address, .. } = &self.provenance;
        let extended = self.ensemble().map(|ensemble| lineage.extended(ensemble, holdings, time_ms));
        let logged = self.members.member(self.identity.node).and_then(address);
        Provenance {
            lineage: Lineage { is_shrunk, ..extended.unwrap_or_default() },
            former_address: mutant!(SurvivorHides => None, else logged.or_else(|| former_address.clone())),
            former_members: self.others().filter(|_| is_shrunk).filter_map(address).collect(),
            ..Provenance::default()
        }
    }

    /// The provenance with which the server [rejoins](super::Verdict::Rejoin).
    #[must_use]
    pub fn rejoining(&self) -> Provenance {
        Provenance {
            has_given_way: self.provenance.has_given_way || !self.is_empty(),
            ..Provenance::default()
        }
    }

    /// Whether its replica runs, and follows a leader that has a quorum.
    pub(crate) const fn has_leader(&self) -> bool {
        self.has_leader
    }

    /// Whether replicas may connect. A server without a list only answers probes.
    pub(crate) fn accepts_replicas(&self) -> bool {
        self.list.is_some() && self.phase != StartPhase::Checking
    }

    /// Whether the server has a leader, every listed server is a member, and none was left behind.
    pub(crate) fn is_complete(&self) -> bool {
        let are_members =
            |list: &EnsembleConfig| Roster::new(&list.servers, false).missing(&self.members).is_empty();
        self.has_leader && self.list.as_ref().is_none_or(are_members) && self.left_behind().next().is_none()
    }

    /// Whether the server would form an ensemble by itself if its directory were empty.
    pub(crate) fn is_listed_alone(&self) -> bool {
        self.list.as_ref().is_none_or(EnsembleConfig::has_no_other_voter)
    }

    /// Whether the server has nothing to serve until others give it entries.
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_entries && !self.is_sole_voter()
    }

    pub(super) fn ensemble(&self) -> Option<ClusterId> {
        self.identity.ensemble.as_ref().map(|ensemble| ensemble.id)
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        matches!(&self.members.voters[..], [voter] if voter.node == self.identity.node)
    }

    pub(super) fn is_listed(&self, address: &str) -> bool {
        self.list.iter().flat_map(|list| list.servers.0.values()).any(|it| it.peer_address() == address)
    }

    fn left_behind(&self) -> impl Iterator<Item = &String> {
        self.provenance.former_members.iter().filter(|_| self.is_sole_voter())
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &Member> {
        self.members.members().filter(|member| member.node != self.identity.node)
    }
}

/// The address of a member, unless it is the placeholder of a server without a list.
fn address(member: &Member) -> Option<String> {
    (!member.address.ends_with(":0")).then(|| member.address.clone())
}

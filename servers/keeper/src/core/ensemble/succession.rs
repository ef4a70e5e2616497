//! Decides whether a server's data is current, by comparing it with what other servers report.
//!
//! Quorums protect one log. They cannot protect a successor from the servers that it has left behind, which
//! may be a majority of the old ensemble. So each server asks the others before it serves, and again for as
//! long as any is missing. No rule sets data aside unless another server has shown that it has those writes.

use std::cmp::Reverse;

use quorumkv_mutants::mutant;

use super::survey::StartPhase;
use super::{Answer, Holdings, Lineage, Obstacle, Provenance, Situation, Survey, Verdict};

impl Situation {
    /// Decides what a server that has begun, and has [loaded](Self::loaded) these holdings, does with them.
    #[must_use]
    pub fn decide(&self, survey: &Survey, holdings: &Holdings) -> Verdict {
        mutant!(ServesBeforeAsking => if !self.is_listed_alone() && !self.is_empty() { return Verdict::Serve });
        self.objection(survey, Some(holdings))
            .or_else(|| self.remember_list().map(Verdict::Store))
            .unwrap_or(Verdict::Serve)
    }

    /// Whether a running server has to stop, and to [decide](Self::decide) again with its log at rest.
    #[must_use]
    pub fn must_stop(&self, survey: &Survey) -> bool {
        mutant!(AsksOnlyAtStart => false, else self.objection(survey, None).is_some())
    }

    /// The address of a server which shows that this data needs no rescue: its ensemble has a quorum, or a
    /// successor.
    #[must_use]
    pub fn rescue_objector<'a>(&self, survey: &'a Survey) -> Option<&'a String> {
        mutant!(RescueBesideQuorum => return None);
        // A founder votes before it has any entry.
        let running =
            survey.answers.iter().filter(|(_, it)| it.ensemble() == self.ensemble() && !it.status.is_retired);
        let has_quorum =
            self.members.is_quorum(|voter| running.clone().any(|(_, it)| it.introduction.node == voter));
        let mut serving = running.filter(|(_, it)| has_quorum || it.status.has_leader);
        serving.next().or_else(|| survey.holders().find(|(_, it)| self.is_ancestor_of(it))).map(|(at, _)| at)
    }

    /// The provenance to store, if any, so that a later start can tell a list that was shortened from one that
    /// was never extended. A running server has to check this too.
    #[must_use]
    pub fn remember_list(&self) -> Option<Provenance> {
        let (known, is_lone) = (self.provenance.had_lone_list, self.list.as_ref()?.has_no_other_voter());
        let matters = if is_lone {
            self.is_sole_voter()
        } else {
            known.is_some() || self.identity.is_single() || self.has_stored_list
        };
        (matters && known != Some(is_lone))
            .then(|| Provenance { had_lone_list: Some(is_lone), ..self.provenance.clone() })
    }

    /// The first rule that keeps the server from serving. Holdings affect the verdict, but not whether there
    /// is one.
    fn objection(&self, survey: &Survey, holdings: Option<&Holdings>) -> Option<Verdict> {
        if self.provenance.is_candidate {
            return Some(self.compare_seeds(survey));
        }
        if let Some(verdict) = self.compare_ledgers(survey).or_else(|| self.resume_from_copies(survey)) {
            return Some(verdict);
        }
        if self.is_empty() {
            return self.leave_lost_ensemble(survey);
        }
        self.give_way(survey, holdings)
            .or_else(|| self.await_rival(survey))
            .or_else(|| self.stay_retired(survey))
            .or_else(|| self.undo_stale_shrink(survey, holdings))
            .or_else(|| self.avoid_strangers(survey))
            .or_else(|| self.shrink(survey))
    }

    /// The best imported or restored tree begins the ensemble. All voters have to answer, so that they agree
    /// which that is.
    fn compare_seeds(&self, survey: &Survey) -> Verdict {
        let (own, mut chosen) =
            (&self.provenance.lineage, Provenance { is_candidate: false, ..self.provenance.clone() });
        let Some(list) = &self.list else { return Verdict::Store(chosen) };
        let is_observer = list.servers.observers().contains(&list.server);
        // A restore replaces the ensembles from before it.
        let begun = survey.holders().filter(|(_, it)| {
            !it.status.is_candidate && (is_observer || it.status.lineage.begun_ms >= own.begun_ms)
        });
        match begun.max_by_key(|(_, it)| it.status.lineage.rank()) {
            Some((at, it)) if it.status.lineage.seed >= own.seed || it.status.lineage.rank() > own.rank() => {
                return self.rejoin_through(at);
            }
            Some((at, _)) => return Verdict::Refuse(Obstacle::Unrelated(at.clone())),
            None => {}
        }
        for (&slot, voter) in
            list.servers.0.iter().filter(|(slot, it)| **slot != list.server && !it.is_observer)
        {
            let pending = Verdict::Wait(Obstacle::Pending(voter.peer_address()));
            let Some(Answer { status, .. }) = survey.answers.get(&voter.peer_address()) else {
                return pending;
            };
            let rank = |lineage: &Lineage, slot| (lineage.rank(), Reverse(slot));
            let is_better = rank(&status.lineage, slot) > rank(own, list.server);
            if is_observer || (status.is_candidate && is_better) {
                return pending;
            }
            chosen.lineage.begun_ms = chosen.lineage.begun_ms.max(status.lineage.begun_ms);
        }
        Verdict::Store(chosen)
    }

    /// A server without entries leaves an ensemble that will never send it any.
    fn leave_lost_ensemble(&self, survey: &Survey) -> Option<Verdict> {
        if self.is_listed_alone() {
            return self.list.is_none().then_some(Verdict::Refuse(Obstacle::NeedsList));
        }
        mutant!(EmptyServersKeepWaiting => return None);
        let is_empty = |at: &String| match survey.answers.get(at) {
            Some(answer) => !answer.may_have_data(),
            None => mutant!(SilentServerIsEmpty => true, else false),
        };
        // Founders have no entries either, until their first election.
        let is_present = |node| {
            node == self.identity.node || survey.answers.values().any(|it| it.introduction.node == node)
        };
        let is_lost = self.contacts().iter().all(is_empty) && !self.members.is_quorum(is_present);
        let is_replaced = self.strangers(survey).any(|(at, it)| self.is_listed(at) && survey.is_joinable(it))
            && !self.fellows(survey).any(|(_, it)| survey.is_joinable(it));
        (is_lost || is_replaced || self.provenance.is_removed || self.provenance.is_older_copy)
            .then_some(Verdict::Rejoin)
    }

    /// A server that meets a newer ensemble joins it, unless that could lose a write.
    fn give_way(&self, survey: &Survey, holdings: Option<&Holdings>) -> Option<Verdict> {
        let newer =
            self.strangers(survey).filter(|(_, it)| self.is_ancestor_of(it) || self.is_replaced_by(it));
        let (at, newer) = newer.max_by_key(|(at, it)| (it.is_running(), self.is_listed(at)))?;
        let left = newer.status.lineage.ancestor(self.ensemble());
        if left.zip(holdings).is_some_and(|(left, holdings)| holdings.is_included_in(left)) {
            // A successor that does not run may yet be undone, and then this vote is needed.
            let pending = Verdict::Wait(Obstacle::Pending(at.clone()));
            return Some(if newer.is_running() { self.rejoin_through(at) } else { pending });
        }
        let rival = newer.ensemble().map(|ensemble| (ensemble, at.clone()));
        Some(if self.provenance.rival == rival {
            Verdict::Wait(Obstacle::Superseded(at.clone()))
        } else {
            Verdict::Store(Provenance { rival, ..self.provenance.clone() })
        })
    }

    /// A refusal outlasts the downtime of the newer server. It ends when that server is emptied.
    fn await_rival(&self, survey: &Survey) -> Option<Verdict> {
        let (rival, at) = self.provenance.rival.as_ref()?;
        let may_exist = self.contacts().contains(at)
            && survey.answers.get(at).is_none_or(|it| it.may_have_data() && it.ensemble() == Some(*rival));
        Some(if mutant!(RivalForgotten => false, else may_exist) {
            Verdict::Wait(Obstacle::Superseded(at.clone()))
        } else {
            Verdict::Store(Provenance { rival: None, ..self.provenance.clone() })
        })
    }

    /// Removed or rescued data never votes again, nor does an older copy while a voter is absent. It may be the last copy until a leader is seen.
    fn stay_retired(&self, survey: &Survey) -> Option<Verdict> {
        let Provenance { is_removed, is_rescued, is_older_copy, .. } = self.provenance;
        if mutant!(RetiredServerServes => true, else !is_removed && !is_rescued && !is_older_copy) {
            return None;
        }
        Some(if self.is_listed_alone() {
            Verdict::Refuse(Obstacle::NeedsList)
        } else if !is_rescued
            && self.fellows(survey).any(|(at, it)| self.is_listed(at) && it.status.has_leader)
            && (is_removed || self.do_others_suffice(survey))
        {
            Verdict::Rejoin
        } else {
            Verdict::Wait(if is_older_copy { Obstacle::OlderCopy } else { Obstacle::Retired })
        })
    }

    /// Whether a majority answers without older copies. A leader may not have noticed yet that its followers are gone,
    /// and a copy that it cannot replace must keep its vote.
    fn do_others_suffice(&self, survey: &Survey) -> bool {
        let listed = self.list.iter().flat_map(|list| list.servers.0.values()).filter(|it| !it.is_observer);
        // Either may be outdated.
        let voters = listed.count().min(self.members.voters.len());
        let is_voter = |it: &Answer| !self.members.is_learner(it.introduction.node);
        self.fellows(survey).filter(|(_, it)| is_voter(it)).count() > voters / 2
    }

    /// A server that was started alone stops when it learns that it lacks writes. If it has taken none of its
    /// own, it returns to the old ensemble.
    fn undo_stale_shrink(&self, survey: &Survey, holdings: Option<&Holdings>) -> Option<Verdict> {
        mutant!(StaleSurvivorServes => return None);
        let lineage = &self.provenance.lineage;
        let parent = lineage.ancestors.last().filter(|_| lineage.is_shrunk && self.is_sole_voter())?;
        let store = |objector| Verdict::Store(Provenance { objector, ..self.provenance.clone() });
        let Some((at, objector)) = survey.holders().find(|(_, it)| it.status.rival == self.ensemble()) else {
            // The writes are still missing while their holder is down.
            let at = self.provenance.objector.as_ref()?;
            let is_down = self.contacts().contains(at) && !survey.answers.contains_key(at);
            return Some(if is_down { Verdict::Wait(Obstacle::Stale(at.clone())) } else { store(None) });
        };
        if self.provenance.objector.as_ref() != Some(at) {
            return Some(store(Some(at.clone())));
        }
        let is_of_parent = |it: &Answer| it.ensemble() == Some(parent.ensemble);
        let is_unchanged =
            |it: &Holdings| mutant!(SurvivorDropsWrites => true, else it.has_znodes_of(parent));
        let may_return = is_of_parent(objector)
            && self.rejoin_through(at) == Verdict::Rejoin
            && survey.holders().filter(|(_, it)| is_of_parent(it)).count() >= parent.quorum
            && self.fellows(survey).next().is_none()
            && holdings.is_some_and(is_unchanged);
        Some(if may_return { Verdict::Rejoin } else { Verdict::Wait(Obstacle::Stale(at.clone())) })
    }

    /// A sole voter needs nobody's vote, so only this rule keeps it from serving beside another ensemble.
    fn avoid_strangers(&self, survey: &Survey) -> Option<Verdict> {
        // Only its data may show that a server is newer.
        if let Some((at, _)) = self.strangers(survey).find(|(_, it)| it.status.phase == StartPhase::Loading) {
            return (self.phase == StartPhase::Checking)
                .then(|| Verdict::Wait(Obstacle::Pending(at.clone())));
        }
        let list = self.list.as_ref().filter(|_| self.is_sole_voter() && !self.has_stored_list)?;
        let gives_way = |Answer { status, .. }: &Answer| {
            status.is_candidate || status.lineage.begun_ms < self.provenance.lineage.begun_ms
        };
        let is_copy =
            |it: &Answer| it.introduction.node == self.identity.node && it.introduction.server != list.server;
        let (at, _) = survey
            .holders()
            .filter(|(at, _)| self.is_listed(at))
            .find(|(_, it)| is_copy(it) || (it.ensemble() != self.ensemble() && !gives_way(it)))?;
        Some(Verdict::Refuse(Obstacle::Unrelated(at.clone())))
    }

    /// A member that is started with a list of one, or with none, continues alone when the others are down.
    fn shrink(&self, survey: &Survey) -> Option<Verdict> {
        let is_wanted = if self.list.is_some() {
            // The list of a server whose ensemble has grown by `reconfig` is merely outdated.
            let is_outdated = mutant!(OutdatedListShrinks => false, else self.provenance.had_lone_list.unwrap_or(self.has_stored_list));
            self.is_listed_alone() && !self.is_sole_voter() && !is_outdated && !self.is_pod
        } else {
            self.others().next().is_some() || self.has_stored_list
        };
        if !is_wanted {
            return None;
        }
        let may_serve = |Answer { introduction, status }: &Answer| {
            introduction.node != self.identity.node
                && (status.has_leader || !self.members.is_learner(introduction.node))
        };
        let mut running = self.fellows(survey).filter(|(_, it)| may_serve(it));
        if let Some((at, _)) = mutant!(ShrinksBesideMembers => None, else running.next()) {
            return self.list.is_none().then(|| Verdict::Refuse(Obstacle::MemberRuns(at.clone())));
        }
        // A start is an operator's decision. Later on, silence may be a partition.
        let is_gone = |at: &String| survey.closed.contains(at) || survey.answers.contains_key(at);
        if self.phase == StartPhase::Running && !self.contacts().iter().all(is_gone) {
            return None;
        }
        let is_member = self.members.member(self.identity.node).is_some();
        Some(if is_member { Verdict::Shrink } else { Verdict::Refuse(Obstacle::NeedsList) })
    }

    /// An emptied server looks only at its list. If that lacks this address, it could found an empty ensemble.
    fn rejoin_through(&self, address: &str) -> Verdict {
        if self.is_listed(address) && !self.is_listed_alone() {
            Verdict::Rejoin
        } else {
            Verdict::Refuse(Obstacle::NeedsList)
        }
    }

    fn is_ancestor_of(&self, other: &Answer) -> bool {
        other.status.lineage.ancestor(self.ensemble()).is_some()
    }

    /// Whether an operator has put the other ensemble in the place of this one, although its lineage does not
    /// name this one. A leftover disk that cannot serve is no such sign, nor is a server of another list.
    fn is_replaced_by(&self, Answer { introduction, status }: &Answer) -> bool {
        mutant!(OldServersOutvoteRestore => return false);
        let mut listed =
            introduction.servers.iter().filter(|(slot, _)| **slot != introduction.server).peekable();
        status.lineage.begun_ms > self.provenance.lineage.begun_ms
            && (status.is_sole_voter || status.has_leader)
            && (listed.peek().is_none() || listed.any(|(_, at)| self.is_listed(at)))
    }

    /// The servers with data of this ensemble.
    fn fellows<'a>(&self, survey: &'a Survey) -> impl Iterator<Item = (&'a String, &'a Answer)> {
        survey.holders().filter(|(_, it)| it.ensemble() == self.ensemble())
    }

    /// The servers with data of other ensembles.
    fn strangers<'a>(&self, survey: &'a Survey) -> impl Iterator<Item = (&'a String, &'a Answer)> {
        survey.holders().filter(|(_, it)| it.ensemble() != self.ensemble())
    }
}

#[cfg(test)]
mod tests;

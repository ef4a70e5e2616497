//! Recognises an older copy of a directory by the [start counters](quorumkv_links::starts) that the others have stored.

use std::collections::BTreeMap;

use quorumkv_links::starts::{StartVerdict, Starts, copies_block_quorum};
use quorumkv_protocol::NodeId;
use serde::{Deserialize, Serialize};

use super::survey::StartPhase;
use super::{Answer, Obstacle, Provenance, Situation, Survey, Verdict};

/// The start counters that a server has stored: its own, and those of the others.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Ledger(BTreeMap<NodeId, u64>);

impl Ledger {
    fn of(&self, node: NodeId) -> u64 {
        self.0.get(&node).copied().unwrap_or_default()
    }

    /// Whether a server's own ledger has a lower counter for it than this one.
    fn exposes(&self, node: NodeId, own: &Self) -> bool {
        matches!(Starts::at(self.of(node)).judge(own.of(node)), StartVerdict::Older(_))
    }
}

impl Situation {
    /// The ledger with this server's counter raised, and without former members; `None` for an older copy.
    #[must_use]
    pub fn counted(&self) -> Option<Ledger> {
        let (me, mut ledger) = (self.identity.node, self.ledger.clone());
        // A server that lags does not know all members.
        ledger.0.retain(|&node, _| !self.has_leader || self.members.member(node).is_some());
        ledger.0.insert(me, self.ledger.of(me).saturating_add(1));
        (!self.provenance.is_older_copy).then_some(ledger)
    }

    /// The ledger with the counters that another server knows, except that of this one.
    #[must_use]
    pub fn witnessed(&self, theirs: &Ledger) -> Ledger {
        let mut ledger = self.ledger.clone();
        for (&node, &count) in theirs.0.iter().filter(|(node, _)| **node != self.identity.node) {
            ledger.0.insert(node, count.max(self.ledger.of(node)));
        }
        ledger
    }

    /// The ledger with the highest counter that any server has of this one.
    pub(crate) fn caught_up(&self, survey: &Survey) -> Ledger {
        let (me, mut ledger) = (self.identity.node, self.ledger.clone());
        let known = survey.answers.values().filter_map(|it| it.status.ledger.as_ref()).map(|it| it.of(me));
        ledger.0.insert(me, known.fold(self.ledger.of(me), u64::max));
        ledger
    }

    /// Whether it takes part only in an election by all voters.
    pub(super) const fn is_marked(&self) -> bool {
        let Provenance { is_older_copy, awaits_all_voters, is_removed, is_rescued, .. } = self.provenance;
        (is_older_copy || awaits_all_voters) && !is_removed && !is_rescued
    }

    /// Applies [`copies_block_quorum`], if all voters answer and none has a leader.
    pub(super) fn resume_from_copies(&self, survey: &Survey) -> Option<Verdict> {
        let (me, Provenance { is_older_copy, is_removed, is_rescued, .. }) =
            (self.identity.node, &self.provenance);
        if *is_removed || *is_rescued || self.has_leader || !self.members.is_voter(me) {
            return None;
        }
        let mark = |node| {
            let is_voter = |it: &&Answer| it.introduction.node == node && it.ensemble() == self.ensemble();
            let Some(Answer { status, .. }) = survey.answers.values().find(is_voter) else {
                return (node == me).then(|| self.is_marked());
            };
            (status.phase != StartPhase::Loading && !status.has_leader).then_some(status.is_marked)
        };
        let marks: Vec<bool> =
            self.members.voters.iter().map(|voter| mark(voter.node)).collect::<Option<_>>()?;
        let is_due = match is_older_copy {
            true => marks.iter().all(|&is_marked| is_marked),
            false => !self.is_marked() && copies_block_quorum(marks),
        };
        let forgotten_voters = self.forgotten_voters(survey).filter(|_| is_due)?;
        Some(Verdict::Store(Provenance {
            is_older_copy: false,
            awaits_all_voters: true,
            forgotten_voters,
            ..self.provenance.clone()
        }))
    }

    /// The listed voters that have data of this ensemble, and that this server's log lacks. `None` until all listed
    /// voters answer, and those are marked.
    fn forgotten_voters(&self, survey: &Survey) -> Option<Vec<NodeId>> {
        let Some(list) = &self.list else { return Some(Vec::new()) };
        let mut forgotten = Vec::new();
        for (_, listed) in list.servers.0.iter().filter(|(slot, it)| **slot != list.server && !it.is_observer)
        {
            let answer = survey.answers.get(&listed.peer_address())?;
            let Answer { introduction, status } = answer;
            let has_data = answer.may_have_data() && answer.ensemble() == self.ensemble();
            if !has_data || self.members.is_voter(introduction.node) {
                continue;
            }
            if status.is_marked {
                forgotten.push(introduction.node);
            } else if !status.is_retired {
                return None;
            }
        }
        Some(forgotten)
    }

    /// Whether a quorum has shown its ledgers, so that this start may be counted.
    #[must_use]
    pub fn is_confirmed_by(&self, survey: &Survey) -> bool {
        let has_answered = |node| {
            survey.answers.values().any(|it| it.introduction.node == node && it.status.ledger.is_some())
        };
        self.members.is_quorum(|voter| voter == self.identity.node || has_answered(voter))
    }

    /// An older copy retires. A server that exposes one waits for that, or the two could elect a leader first.
    pub(super) fn compare_ledgers(&self, survey: &Survey) -> Option<Verdict> {
        let mut ledgers = survey.answers.values().filter_map(|it| it.status.ledger.as_ref());
        if !self.provenance.is_older_copy && ledgers.any(|it| it.exposes(self.identity.node, &self.ledger)) {
            return Some(Verdict::Store(Provenance { is_older_copy: true, ..self.provenance.clone() }));
        }
        let slot = self.list.as_ref().filter(|_| self.phase == StartPhase::Checking)?.server;
        let is_unaware = |Answer { introduction, status }: &Answer| {
            !status.is_retired
                && introduction.node != self.identity.node
                && introduction.servers.contains_key(&slot)
                && status.ledger.as_ref().is_some_and(|theirs| self.ledger.exposes(introduction.node, theirs))
        };
        let (at, _) = survey.answers.iter().find(|(_, it)| is_unaware(it))?;
        Some(Verdict::Wait(Obstacle::Pending(at.clone())))
    }
}

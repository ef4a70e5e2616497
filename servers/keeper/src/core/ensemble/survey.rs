//! What servers report about their data when they are probed.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_protocol::ClusterId;
use serde::{Deserialize, Serialize};

use super::{Introduction, Ledger, Lineage};

/// How far a server has come since its start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// It runs a release that sends no status, and never gives way to another ensemble.
    #[default]
    Unknown,
    /// It bootstraps, or reads its data.
    Loading,
    /// It knows its data, and has not been cleared to use it.
    Checking,
    /// Its replica runs.
    Running,
}

/// The message that follows an [`Introduction`], whose format is frozen.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct ServerStatus {
    pub(super) phase: Phase,
    pub(super) lineage: Lineage,
    /// Whether the server is known to hold no entry.
    pub(super) is_empty: bool,
    pub(super) has_leader: bool,
    pub(super) is_sole_voter: bool,
    pub(crate) is_candidate: bool,
    /// Whether the server was removed or rescued, or is an older copy, and so never votes again.
    pub(super) is_retired: bool,
    /// The ensemble that it refuses to give way to.
    pub(super) rival: Option<ClusterId>,
    /// Its start counters, if its release has any. They follow as a message of their own.
    #[serde(skip)]
    pub(crate) ledger: Option<Ledger>,
}

/// The answer to a probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// Who the server is.
    pub introduction: Introduction,
    /// The server's phase and data. The default stands for a release that does not say.
    pub status: ServerStatus,
}

/// The result of one round of probes.
#[derive(Default, Debug)]
pub struct Survey {
    /// The answer from each address that gave one.
    pub answers: BTreeMap<String, Answer>,
    /// The addresses whose ports are closed. Unlike silence, that shows that no server runs there.
    pub closed: BTreeSet<String>,
}

impl Answer {
    /// The ensemble in which the server takes part.
    pub(super) fn ensemble(&self) -> Option<ClusterId> {
        self.introduction.ensemble.as_ref().filter(|_| self.introduction.has_begun).map(|(id, _)| *id)
    }

    pub(super) const fn may_have_data(&self) -> bool {
        self.introduction.has_begun && !self.status.is_empty
    }

    pub(super) const fn is_running(&self) -> bool {
        matches!(self.status.phase, Phase::Running | Phase::Unknown)
    }
}

impl Survey {
    /// The lineage that a server inherits when it joins this ensemble.
    #[must_use]
    pub fn lineage_of(&self, ensemble: ClusterId) -> Lineage {
        let members = self.answers.values().filter(|answer| answer.ensemble() == Some(ensemble));
        // One that has joined with an older release knows less than the others.
        let lineages = members.map(|answer| &answer.status.lineage);
        lineages.max_by_key(|it| (it.ancestors.len(), it.begun_ms, it.seed)).cloned().unwrap_or_default()
    }

    /// The servers whose data counts, with their addresses.
    pub(super) fn holders(&self) -> impl Iterator<Item = (&String, &Answer)> {
        self.answers.iter().filter(|(_, answer)| answer.may_have_data() && !answer.status.is_retired)
    }

    /// Whether an empty server may join the ensemble of this answer.
    pub(super) fn is_joinable(&self, answer: &Answer) -> bool {
        let is_superseded =
            self.holders().any(|(_, other)| other.status.lineage.ancestor(answer.ensemble()).is_some());
        answer.may_have_data() && answer.is_running() && !is_superseded
    }
}

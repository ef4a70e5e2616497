//! What servers report about their data when they are probed.

use std::collections::{BTreeMap, BTreeSet};

use quorumkv_protocol::ClusterId;
use serde::{Deserialize, Serialize};

use super::{Introduction, Ledger, Lineage};

/// How far a server has come since its start. The numbers are those on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "u8", try_from = "u8")]
pub(crate) enum StartPhase {
    /// It bootstraps, or reads its data.
    Loading = 1,
    /// It knows its data, and has not been cleared to use it.
    Checking = 2,
    /// Its replica runs.
    Running = 3,
}

/// The message that follows an [`Introduction`]. Its encoding has no room for further fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServerStatus {
    pub(super) phase: StartPhase,
    pub(super) lineage: Lineage,
    /// Whether the server is known to hold no entry.
    pub(super) is_empty: bool,
    pub(super) has_leader: bool,
    pub(super) is_sole_voter: bool,
    pub(crate) is_candidate: bool,
    /// Whether the server was removed or rescued, or is an older copy, and so does not vote.
    pub(super) is_retired: bool,
    /// The ensemble that it refuses to give way to.
    pub(super) rival: Option<ClusterId>,
    /// Its start counters, which follow as a message of their own. A server of 0.3.0 sends none.
    #[serde(skip)]
    pub(crate) ledger: Option<Ledger>,
    /// Whether it takes part only in an election by all voters, as an older copy does. It is sent with the counters.
    #[serde(skip)]
    pub(crate) is_marked: bool,
}

/// The answer to a probe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Answer {
    /// Who the server is.
    pub introduction: Introduction,
    /// The server's phase and data.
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

impl From<StartPhase> for u8 {
    fn from(phase: StartPhase) -> Self {
        phase as Self
    }
}

impl TryFrom<u8> for StartPhase {
    type Error = &'static str;

    fn try_from(number: u8) -> Result<Self, Self::Error> {
        let phases = [Self::Loading, Self::Checking, Self::Running];
        phases.into_iter().find(|&phase| u8::from(phase) == number).ok_or("unknown phase")
    }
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
        matches!(self.status.phase, StartPhase::Running)
    }
}

impl Survey {
    /// The lineage that a server inherits when it joins this ensemble.
    #[must_use]
    pub fn lineage_of(&self, ensemble: ClusterId) -> Lineage {
        let members = self.answers.values().filter(|answer| answer.ensemble() == Some(ensemble));
        // The directory of a member may store no lineage, so the most complete one counts.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_has_the_bytes_of_0_3_0() {
        for (number, phase) in [(1, StartPhase::Loading), (2, StartPhase::Checking), (3, StartPhase::Running)]
        {
            let bytes = [number, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
            let status: ServerStatus = postcard::from_bytes(&bytes).unwrap();
            assert_eq!((status.phase, status.has_leader), (phase, true));
            assert_eq!(postcard::to_allocvec(&status).unwrap(), bytes);
        }
        assert!(postcard::from_bytes::<ServerStatus>(&[0; 11]).is_err());
    }
}

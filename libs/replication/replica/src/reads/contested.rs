//! Reads that met a conflict: a write is in flight, or a takeover in progress.
//!
//! These reads do not simply retry. Lagging members are asked to reply when they reach the candidate, and
//! unsampled members are added. Only then are all members resampled, with exponential backoff.

use std::time::Duration;

use quorumkv_protocol::peer::{KeyProbe, PeerMessage, ReadSample, ReadSampleReply};
use quorumkv_protocol::{ErrorCode, NodeId};

use super::Reader;
use super::read::{Contested, Found, Read, Rounds, value_bytes};
use super::rule::{self, Answer, Candidate};
use crate::core::Core;
use crate::effects::{Damage, Notice, Reply};
use crate::machine::Machine;

/// The minimum and maximum backoff between rounds of sampling.
pub(super) const MIN_ROUND: Duration = Duration::from_millis(10);
pub(super) const MAX_ROUND: Duration = Duration::from_millis(500);

impl Reader {
    /// Continues a read that its first answers did not decide.
    pub(super) fn contest<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        read: Read,
        answers: Vec<Answer>,
        candidate: Candidate,
        value: Found,
    ) {
        let is_missing = value == Found::Missing;
        let held = answers.iter().map(|answer| value_bytes(&answer.key)).sum();
        self.held += held;
        let contested = Contested {
            read,
            answers,
            candidate,
            value,
            held,
            rounds: Rounds { sampled: 1, conflicts: 1 },
            next_round: core.now + MIN_ROUND,
            pause: MIN_ROUND,
        };
        core.out.notice(Notice::ReadConflict { rounds: 1 });
        let correlation = core.out.next_correlation();
        self.contested.insert(correlation, contested);
        self.resample(core, correlation, is_missing);
    }

    /// Samples the voters that can advance the read: those that are behind or were not asked, or with `all`
    /// every voter.
    fn resample<M: Machine>(&mut self, core: &mut Core<M>, correlation: u64, all: bool) {
        let Some(contested) = self.contested.get(&correlation) else { return };
        let position = contested.candidate.position();
        let configuration = core.configurations.latest();
        for &node in core.links.iter().filter(|&&node| configuration.is_voter(node)) {
            let answer = contested.answers.iter().find(|answer| answer.node == node);
            let behind = answer.is_some_and(|answer| answer.standing.last < position);
            if !all && answer.is_some() && !behind {
                continue;
            }
            let request = ReadSample {
                configuration: configuration.id,
                pass: behind.then_some(position),
                // The value is always sent along, so whatever becomes the candidate comes with it.
                keys: vec![KeyProbe { key: contested.read.key.clone(), held: None }],
            };
            core.out.send_as(node, correlation, PeerMessage::ReadSample(request));
        }
    }

    /// A member answered about a contested read.
    pub(super) fn on_contested_reply<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        correlation: u64,
        mut reply: ReadSampleReply,
    ) {
        let Some(contested) = self.contested.get_mut(&correlation) else { return };
        let (Some(key), true) = (reply.keys.pop(), reply.keys.is_empty()) else {
            return core.protocol_violation(from, "sample reply does not match the requested keys");
        };
        let round = contested.rounds.sampled;
        contested.add_answer(Answer { node: from, round, standing: reply.standing, key });
        self.decide_contested(core, correlation);
    }

    /// Returns the candidate if the answers by now permit it.
    fn decide_contested<M: Machine>(&mut self, core: &mut Core<M>, correlation: u64) {
        let quorum = core.read_quorum();
        let Some(contested) = self.contested.get(&correlation) else { return };
        if let Some((one, other, entry)) = rule::differing(&contested.answers) {
            let Some(contested) = self.take_contested(correlation) else { return };
            return self.report_corruption(core, &contested.read, (one, other), entry);
        }
        let Some(rule) = rule::verdict(quorum, &contested.candidate, &contested.answers) else { return };
        let Found::Value(value) = contested.value.clone() else { return };
        let Some(contested) = self.take_contested(correlation) else { return };
        let evidence = contested.read.evidence.then(|| contested.evidence(quorum, core.now, Some(rule)));
        self.finish(core, contested.read.token, Reply::Read { value, evidence });
    }

    /// Refreshes this node's own answers, because its log may have advanced.
    pub(super) fn drive_contested<M: Machine>(&mut self, core: &mut Core<M>) {
        if self.contested.is_empty() || !core.serves_reads() {
            return;
        }
        let standing = core.standing();
        let correlations: Vec<u64> = self.contested.keys().copied().collect();
        for correlation in correlations {
            let Some(contested) = self.contested.get(&correlation) else { continue };
            if contested.answers.iter().any(|answer| answer.node == core.me && answer.standing == standing) {
                continue;
            }
            let Ok(key) = core.key_answer(&contested.read.key) else {
                return core.integrity.found(Damage::Unreadable);
            };
            let (node, round) = (core.me, contested.rounds.sampled);
            if let Some(contested) = self.contested.get_mut(&correlation) {
                contested.add_answer(Answer { node, round, standing, key });
            }
            self.decide_contested(core, correlation);
        }
    }

    /// Resamples the reads that are due, and fails those past their deadline.
    pub(super) fn tick_contested<M: Machine>(&mut self, core: &mut Core<M>) {
        let now = core.now;
        let due: Vec<u64> = self
            .contested
            .iter()
            .filter(|(_, contested)| contested.next_round <= now || contested.read.deadline <= now)
            .map(|(&correlation, _)| correlation)
            .collect();
        for correlation in due {
            let Some(contested) = self.contested.get_mut(&correlation) else { continue };
            if contested.read.deadline <= now {
                self.expire_contested(core, correlation);
                continue;
            }
            contested.rounds.sampled += 1;
            contested.rounds.conflicts += 1;
            contested.pause = (contested.pause * 2).min(MAX_ROUND);
            contested.next_round = now + contested.pause;
            let rounds = contested.rounds.sampled;
            core.out.notice(Notice::ReadConflict { rounds });
            self.resample(core, correlation, true);
        }
    }

    /// Removes a contested read.
    pub(super) fn take_contested(&mut self, correlation: u64) -> Option<Contested> {
        let contested = self.contested.remove(&correlation)?;
        self.held -= contested.held;
        Some(contested)
    }

    fn expire_contested<M: Machine>(&mut self, core: &mut Core<M>, correlation: u64) {
        let Some(contested) = self.take_contested(correlation) else { return };
        let evidence = Some(contested.evidence(core.configuration().quorum(), core.now, None));
        self.finish(
            core,
            contested.read.token,
            Reply::Failed { code: ErrorCode::Conflict, differing: None, evidence },
        );
    }
}

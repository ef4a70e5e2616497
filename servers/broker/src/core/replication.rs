//! The leader's view of its followers: the in-sync set, and the enforcement of `min.insync.replicas`.

use std::collections::{BTreeSet, VecDeque};

use quorumkv_mutants::mutant;
use quorumkv_protocol::LogIndex;
use quorumkv_replica::PeerProgress;

use super::{Answer, ApiError, Core, RequestId, broker_number};
use crate::core::settings;
use crate::wire::codec::Uuid;
use crate::wire::records::{ProduceResponse, TopicProduceResponse};
use crate::wire::{ErrorCode, Response};

/// How long a follower may lack a committed entry and still be in sync, in milliseconds.
const MAX_LAG_MS: u64 = 10_000;

/// How often the committed version is sampled, in milliseconds.
const SAMPLE_MS: u64 = 1_000;

/// The state of one term as leader.
#[derive(Debug, Default)]
pub(super) struct Replication {
    followers: Vec<PeerProgress>,
    /// Samples of the committed version with their times, oldest first. At most one is older than the maximum
    /// lag.
    samples: VecDeque<(u64, LogIndex)>,
    pending: Vec<Pending>,
}

/// A produce response that waits for more replicas than a majority.
#[derive(Debug)]
struct Pending {
    id: RequestId,
    responses: Vec<TopicProduceResponse>,
    /// For each topic, the required replicas, if more than a majority.
    replicas: Vec<Option<usize>>,
    /// The number of the last change that it waits for, and a version that includes it once it is applied.
    after: u64,
    version: Option<LogIndex>,
    deadline_ms: u64,
}

impl Core {
    /// Whether answers wait for [`super::Input::Progress`].
    #[must_use]
    pub const fn awaits_followers(&self) -> bool {
        !self.replication.pending.is_empty()
    }

    /// The followers' progress, as last reported to this leader.
    pub(super) fn followers(&self) -> &[PeerProgress] {
        &self.replication.followers
    }

    /// A new leader inherits its predecessor's lagging set until its followers have reported.
    pub(super) fn begin_replication(&mut self) {
        self.lagging.clear();
        let mut lagging = self.last_noted_lagging();
        lagging.retain(|id| *id != self.settings.me.id);
        self.set_lagging(lagging);
    }

    pub(super) fn end_replication(&mut self) {
        for pending in std::mem::take(&mut self.replication).pending {
            self.answers.push((pending.id, Answer::Close("this broker is no longer the leader".to_owned())));
        }
    }

    /// Rejoining the in-sync set takes a smaller lag than staying in it, so a busy follower does not flap. A
    /// registered broker that is not yet a member counts as lagging.
    pub(super) fn on_progress(&mut self, followers: Vec<PeerProgress>) {
        if !self.leads() {
            return;
        }
        let (now, samples) = (self.now.monotonic_ms, &mut self.replication.samples);
        if samples.back().is_none_or(|(at, _)| now >= at + SAMPLE_MS) {
            samples.push_back((now, self.state.applied.index));
        }
        while samples.get(1).is_some_and(|(at, _)| now >= at + MAX_LAG_MS) {
            samples.pop_front();
        }
        let (overdue, newest) = (samples.front().filter(|(at, _)| now >= at + MAX_LAG_MS), samples.back());
        let lags = |follower: &&PeerProgress| {
            let due = if self.lagging.contains(&broker_number(follower.node)) { newest } else { overdue };
            let is_behind = due.is_some_and(|(_, version)| follower.matched < *version);
            mutant!(LaggardInSync => false, else !follower.live || follower.restoring || is_behind)
        };
        let mut lagging: BTreeSet<i32> =
            followers.iter().filter(lags).map(|it| broker_number(it.node)).collect();
        let is_follower = |id: &i32| followers.iter().any(|it| broker_number(it.node) == *id);
        lagging.extend(self.registered.iter().map(|broker| broker.id).filter(|id| !is_follower(id)));
        lagging.remove(&self.settings.me.id);
        self.replication.followers = followers;
        self.set_lagging(lagging.into_iter().collect());
        self.release_replicated();
    }

    /// The replicas that must have a record of this topic, if a majority is not enough. As in Kafka, it is
    /// capped at the number of replicas.
    pub(super) fn required_replicas(&self, topic: Uuid) -> Option<usize> {
        let wanted = settings::number(&self.state.topics.get(&topic)?.settings, "min.insync.replicas");
        let voters = self.state.members.voters.len();
        Some(usize::try_from(wanted).ok()?.min(voters)).filter(|required| *required > voters / 2 + 1)
    }

    pub(super) fn lacks_replicas(&self, required: usize) -> Option<ApiError> {
        // A follower that restarted while the registry is unavailable is in sync, though metadata omits it.
        let followers = self.replication.followers.iter().map(|follower| broker_number(follower.node));
        let in_sync = followers.filter(|id| !self.lagging.contains(id)).chain(self.in_sync());
        let in_sync = in_sync.collect::<BTreeSet<i32>>().len();
        (in_sync < required).then(|| {
            let message =
                format!("min.insync.replicas requires {required} brokers, and {in_sync} are in sync");
            (ErrorCode::NotEnoughReplicas, message)
        })
    }

    pub(super) fn answer_when_replicated(
        &mut self,
        id: RequestId,
        responses: Vec<TopicProduceResponse>,
        replicas: Vec<Option<usize>>,
        timeout_ms: i32,
    ) {
        let deadline_ms = self.now.monotonic_ms + u64::try_from(timeout_ms).unwrap_or_default();
        let pending = Pending { id, responses, replicas, after: self.proposed, version: None, deadline_ms };
        self.replication.pending.push(pending);
        self.release_replicated();
    }

    /// Completes the produce requests that are sufficiently replicated or have failed.
    pub(super) fn release_replicated(&mut self) {
        for mut pending in std::mem::take(&mut self.replication.pending) {
            if pending.after <= self.applied {
                pending.version.get_or_insert(self.state.applied.index);
            }
            if pending.version.is_some_and(|version| self.is_decided(&mut pending, version)) {
                let response = ProduceResponse { responses: pending.responses, ..Default::default() };
                self.answer(pending.id, Response::Produce(response));
            } else {
                self.replication.pending.push(pending);
            }
        }
    }

    /// Whether every topic has its replicas or an error. Sets the errors.
    fn is_decided(&self, pending: &mut Pending, version: LogIndex) -> bool {
        let followers = self.replication.followers.iter().filter(|follower| follower.matched >= version);
        let mut holders: BTreeSet<i32> = followers.map(|follower| broker_number(follower.node)).collect();
        holders.insert(self.settings.me.id);
        let mut is_decided = true;
        for (topic, required) in pending.responses.iter_mut().zip(&pending.replicas) {
            let lacks = |required: &usize| mutant!(TooFewReplicas => false, else holders.len() < *required);
            let Some(required) = required.filter(lacks) else { continue };
            let failure = match self.lacks_replicas(required) {
                Some((_, message)) => Some((ErrorCode::NotEnoughReplicasAfterAppend, message)),
                None if self.now.monotonic_ms >= pending.deadline_ms => Some((
                    ErrorCode::RequestTimedOut,
                    format!("fewer than {required} brokers have the batch"),
                )),
                None => None,
            };
            for partition in topic.partition_responses.iter_mut().filter(|it| it.error_code == 0) {
                match &failure {
                    Some((code, message)) => {
                        (partition.error_code, partition.error_message) =
                            (code.number(), Some(message.clone()));
                    }
                    None => is_decided = false,
                }
            }
        }
        is_decided
    }
}

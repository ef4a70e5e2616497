//! The leader's consistency check of all states, range by range (docs/design/recovery.md#damage).
//!
//! In each round, all replicas digest one range of their state as of the same entry: the leader's last, which
//! is uncommitted when the leader asks, so no replica has applied past it. The digest of a quorum of voters
//! is authoritative. A replica with a different digest is notified and has its state replaced (see
//! `integrity`). The next round takes the next range, or repeats the range after a mismatch.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::peer::{Compare, Compared, Digest, PeerMessage, Propagate};
use quorumkv_protocol::{Epoch, NodeId};

use crate::core::Core;
use crate::effects::{Damage, DigestTask, Notice};
use crate::machine::Machine;
use crate::time::Timestamp;

/// A round times out after this many comparison intervals, or heartbeat intervals if those are longer.
const ROUND_TIMEOUT_PAUSES: u32 = 5;

/// The number of comparison intervals between two passes over the state.
const PAUSES_BETWEEN_PASSES: u32 = 10;

/// The progress of the consistency check.
#[derive(Debug)]
pub(crate) struct Comparison {
    /// Rounds so far.
    rounds: u64,
    /// The start of the next range.
    begin: Bytes,
    current: Option<Round>,
    /// When the next round may begin.
    due: Timestamp,
}

#[derive(Debug)]
struct Round {
    request: Compare,
    started: Timestamp,
    /// The start of the following range, known once the leader has its own digest.
    next: Option<Bytes>,
    digests: BTreeMap<NodeId, Digest>,
}

impl Comparison {
    pub(crate) const fn new(due: Timestamp) -> Self {
        Self { rounds: 0, begin: Bytes::new(), current: None, due }
    }

    /// The comparison that all replicas are to make now.
    pub(crate) fn request(&self) -> Option<Compare> {
        self.current.as_ref().map(|round| round.request.clone())
    }

    /// Records a replica's digest.
    pub(crate) fn on_reply(&mut self, node: NodeId, compared: Compared) {
        if let Some(round) = self.current.as_mut().filter(|round| round.request.round == compared.round) {
            round.digests.insert(node, compared.digest);
        }
    }

    /// Discards a replica's digest: it may have restarted with a different state.
    pub(crate) fn forget(&mut self, node: NodeId) {
        if let Some(round) = &mut self.current {
            round.digests.remove(&node);
        }
    }

    /// The leader's own state was digested.
    pub(crate) fn digested(&mut self, me: NodeId, compared: Compared, next: Option<Bytes>) {
        self.on_reply(me, compared);
        if let Some(round) = self.current.as_mut().filter(|round| round.request.round == compared.round) {
            // Wrap around after the last range.
            round.next = Some(next.unwrap_or_default());
        }
    }

    /// Starts a round if one is due. Called just before heartbeats are sent, so that they carry the request.
    pub(crate) fn begin_round<M: Machine>(&mut self, core: &mut Core<M>, epoch: Epoch) {
        let (now, index) = (core.now, core.log.last());
        if self.current.is_some() || now < self.due {
            return;
        }
        self.rounds += 1;
        let (round, begin) = (self.rounds, self.begin.clone());
        let request = Compare { round, index, begin, bytes: core.settings.compare_bytes };
        core.out.effects.digest = Some(DigestTask { epoch, compare: request.clone() });
        self.current = Some(Round { request, started: now, next: None, digests: BTreeMap::new() });
    }

    /// Evaluates the round once all reachable replicas have replied, or on timeout.
    pub(crate) fn finish_round<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        epoch: Epoch,
        others: impl Iterator<Item = NodeId>,
    ) {
        let (now, period, me) = (core.now, core.settings.compare, core.me);
        let Some(round) = &self.current else { return };
        let mut participants = others.filter(|node| core.links.contains(node)).chain([me]);
        let is_complete = participants.all(|node| round.digests.contains_key(&node));
        // Damaged members repair each other from their states at the index of a round, so they wait for the next.
        let pauses = |usual| if core.integrity.is_tolerated() { 1 } else { usual };
        let (timeout, rest) = (
            period.max(core.settings.heartbeat) * pauses(ROUND_TIMEOUT_PAUSES),
            period * pauses(PAUSES_BETWEEN_PASSES),
        );
        if !is_complete && now.since(round.started) < timeout {
            return;
        }
        self.due = now + period;
        let Some(round) = self.current.take() else { return };
        let index = round.request.index;
        let groups = group_by_digest(&round.digests);
        let configuration = core.configurations.latest();
        let is_correct = |group: &Vec<NodeId>| {
            mutant!(LeaderIsRight => group.contains(&me),
                else configuration.is_quorum(|voter| group.contains(&voter)))
        };
        let right = groups.iter().find(|(_, group)| is_correct(group)).map(|(&digest, _)| digest);
        // A range is compared again if a replica differs from a quorum. If the digests differ and none has a
        // quorum, the range is skipped so that the others are still checked.
        if let (true, Some(next)) = (right.is_some() == (groups.len() == 1), round.next) {
            if next.is_empty() {
                self.due = now + rest;
            }
            self.begin = next;
        }
        let Some(right) = right else {
            if groups.len() > 1 {
                core.out.notice(Notice::Undecided { groups: groups.into_values().collect(), index });
            }
            return;
        };
        for node in groups.into_iter().filter(|(digest, _)| *digest != right).flat_map(|(_, group)| group) {
            core.out.notice(Notice::Differs { node, index });
            if node == me {
                core.integrity.found(Damage::Differs);
            } else {
                let differs = Propagate::Differs { epoch, round: round.request.round, right };
                core.out.send(node, PeerMessage::Propagate(differs));
            }
        }
    }
}

/// Groups the replicas by digest.
fn group_by_digest(digests: &BTreeMap<NodeId, Digest>) -> BTreeMap<Digest, Vec<NodeId>> {
    let mut groups: BTreeMap<Digest, Vec<NodeId>> = BTreeMap::new();
    for (&node, &digest) in digests {
        groups.entry(digest).or_default().push(node);
    }
    groups
}

//! A voter whose disk is full or stalled counts as down (docs/design/storage.md#full-and-stalled-disks): a leader
//! refuses puts only if no quorum has space, a full voter lets the others campaign first, and a follower reports
//! a log that does not sync. Each node is judged by its own inputs and clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_protocol::{Epoch, NodeId};
use quorumkv_replica::{Input, LogRecord, Settings, Timestamp};

use crate::kvd::node::{Node, Process};

/// Longer intervals between two steps may be pauses, which a node excuses.
const MAX_STEP: Duration = Duration::from_millis(50);

/// What one process was told about disks.
#[derive(Default)]
pub(super) struct Disks {
    /// Since when its own disk is full.
    full_since: Option<Timestamp>,
    /// The counters for which an external election has chosen it. A campaign follows a round trip later.
    nominations: BTreeSet<u64>,
    /// Whether each peer has reported a full disk to the leader of an epoch, and when it last reported. The
    /// time is cleared when a full peer is removed, since the leader may then forget its report.
    peers: BTreeMap<(Epoch, NodeId), (bool, Option<Timestamp>)>,
    /// The time of the previous step, and the promise after it.
    previous: (Timestamp, Option<Epoch>),
    /// When the leader that it followed in the previous step was last heard.
    leader_heard: Option<Timestamp>,
    /// The last step in which no sync of committed entries was outstanding.
    synced: Timestamp,
}

impl Disks {
    /// Checks a step, whose `log` records are not written yet. Returns whether the node may have learned that
    /// no quorum has space.
    pub(super) fn observe(
        &mut self,
        id: NodeId,
        node: &Node,
        now: Timestamp,
        inputs: &[Input],
        log: &[LogRecord],
        settings: &Settings,
    ) -> bool {
        let process = node.process.as_ref().expect("it was awake");
        let (status, members) = (process.replica.status(), process.replica.configuration());
        for input in inputs {
            match input {
                Input::DiskFull(is_full) => self.full_since = is_full.then_some(now),
                Input::Elected { counter } => _ = self.nominations.insert(*counter),
                Input::Persisted(_) => self.synced = now,
                Input::Message { from, envelope } => {
                    if let PeerMessage::HeartbeatReply(reply) = &envelope.body {
                        self.peers.insert((reply.epoch, *from), (reply.disk_full, Some(now)));
                    }
                }
                _ => {}
            }
        }
        for (&(_, peer), (is_full, reported)) in &mut self.peers {
            reported.take_if(|_| *is_full && members.member(peer).is_none());
        }
        let follows = status.role == NodeRole::Follower;
        // A disk that has filled after the leader was last heard may have done so after the node has chosen itself.
        let is_early = self.leader_heard.zip(self.full_since).is_some_and(|(heard, full_since)| {
            full_since < heard && now.since(heard) < Duration::from_secs(1)
        });
        let abstains = !self.nominations.contains(&status.promise.counter()) && members.voters.len() > 1;
        assert!(follows || !abstains || !is_early, "{id} campaigns at once with a full disk");
        self.leader_heard = status.leader.filter(|_| follows).map(|_| status.leader_heard);

        let (stepped, promise) = std::mem::replace(&mut self.previous, (now, Some(status.promise)));
        let is_steady = now.since(stepped) <= MAX_STEP
            && promise == Some(status.promise)
            && self.leader_heard.is_some_and(|heard| now.since(heard) < settings.quorum_silence / 2);
        // The base of an installed snapshot needs no sync.
        let durable = node.disk.synced.last().index.max(node.disk.written.base.index);
        let resets_log = log.iter().any(|record| matches!(record, LogRecord::Base(_)));
        if !is_steady || resets_log || durable >= status.committed {
            self.synced = now;
        }
        let waited = now.since(self.synced);
        let is_overdue = waited > settings.follower_stall + 3 * MAX_STEP;
        assert!(
            !is_overdue || status.stall.is_some(),
            "{id} reports no stall after {waited:?} without a sync"
        );

        status.role == NodeRole::Leader && self.check_leader(id, process, now, settings.quorum_silence)
    }

    fn check_leader(&self, id: NodeId, process: &Process, now: Timestamp, silence: Duration) -> bool {
        let replica = &process.replica;
        let (epoch, members) = (replica.status().promise, replica.configuration());
        let report = |voter| {
            if voter == id {
                Some((self.full_since.is_some(), Some(now)))
            } else {
                self.peers.get(&(epoch, voter)).copied()
            }
        };
        let is_full = |voter| {
            report(voter)
                .filter(|&(_, at)| at.is_some_and(|at| now.since(at) < silence))
                .map(|(is_full, _)| is_full)
        };
        if replica.refuses_growth() {
            let has_space = |voter| is_full(voter) == Some(false) && !replica.is_peer_stalled(voter);
            assert!(!members.is_quorum(has_space), "{id} refuses puts although a quorum has space");
        } else {
            let may_have_space = |voter| is_full(voter) != Some(true);
            assert!(members.is_quorum(may_have_space), "{id} accepts puts although no quorum has space");
        }
        // A leader may compact, and then log a change of members in the same step.
        let before = process.counted.last().expect("it was awake");
        let is_out_of_space = |members: &Configuration| {
            !members.is_quorum(|voter| report(voter).is_none_or(|(is_full, _)| !is_full))
        };
        is_out_of_space(before) || is_out_of_space(members)
    }
}

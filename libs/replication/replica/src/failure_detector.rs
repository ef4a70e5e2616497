//! Detects that a majority cannot reach the leader, so that its successor need not wait for the ZooKeeper
//! session to expire (docs/design/elections.md#failure-detection).
//!
//! A follower *suspects* the leader of its promised epoch after
//! [`Settings::failover`](crate::Settings::failover) of silence, or at once if the leader's port refuses a
//! connection, which means that the process is dead. It repeatedly announces the suspicion to the other
//! voters ([`PeerMessage::Doubt`]); a suspicion that is not repeated expires. Once a quorum of voters
//! suspects the leader, each of them emits [`Notice::Depose`], and the election lets only the next in line
//! act on it. A node that has promised but does not follow yet counts the candidate's requests as signs of
//! life. A single node's suspicion has no effect, and a node does not count its own pause as silence of the
//! leader.
//!
//! A leader that is heard, but to which the shell can open no connection for writes, is suspected too. It is told of that,
//! and steps down if the voters that answer it and reach it are no quorum.
//!
//! This affects liveness only. A leader that was merely slow is fenced by its successor's epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_protocol::{Epoch, NodeId};

use crate::core::Core;
use crate::effects::Notice;
use crate::machine::Machine;
use crate::stall::StallTimer;
use crate::time::Timestamp;

/// How often a suspicion and the resulting notice are repeated.
const SUSPICION_INTERVAL: Duration = Duration::from_millis(100);

/// How long another node's suspicion is valid.
const SUSPICION_LIFETIME: Duration = Duration::from_millis(350);

/// A longer gap between ticks means that this node was paused.
const OWN_STALL: Duration = Duration::from_millis(100);

/// The patience with unreachable leaders doubles at most this often.
const MAX_DOUBLINGS: u32 = 6;

/// When a follower last heard from the leader; zero if not since its promise, and `None` in other roles.
pub(crate) type LastHeard = Option<Timestamp>;

/// Tracks suspicions of the leader of the promised epoch.
#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    /// The last sign of life from the epoch's node other than a heartbeat: the promise, a repeated request
    /// for it, or a part of a large message.
    last_activity: Timestamp,
    /// When the leader's port last refused a connection.
    refused: Option<Timestamp>,
    /// The last tick, and the end of the last pause.
    ticked: Timestamp,
    awake: Timestamp,
    /// When each other node last announced a suspicion.
    suspicions: BTreeMap<NodeId, Timestamp>,
    /// When this node last announced one.
    announced: Option<Timestamp>,
    /// When [`Notice::Depose`] was last emitted.
    deposed: Option<Timestamp>,
    /// Set while the shell is trying to connect to the leader: for how long writes had stood still before.
    pub(crate) dialing: Option<Duration>,
    /// Runs while it does, and the leader is heard.
    unreached: StallTimer,
    /// Whether that has lasted for longer than the patience, and for how many leaders in a row before this one.
    is_unreachable: bool,
    unreachable_before: u32,
}

impl FailureDetector {
    /// Resets the detector for a newly promised epoch.
    pub(crate) fn begin(&mut self, now: Timestamp) {
        let Self { ticked, awake, .. } = *self;
        let unreachable_before = self.unreachable_before + u32::from(self.is_unreachable);
        *self = Self { last_activity: now, ticked, awake, unreachable_before, ..Self::default() };
    }

    /// Records a sign of life from the leader or candidate of the promised epoch.
    pub(crate) const fn on_leader_activity(&mut self, now: Timestamp) {
        self.last_activity = now;
    }

    /// Records a refused connection. Returns whether the node is the leader.
    pub(crate) fn on_refused<M: Machine>(&mut self, core: &Core<M>, node: NodeId) -> bool {
        let is_leader = node == core.promise.node();
        if is_leader {
            self.refused = Some(core.now);
        }
        is_leader
    }

    /// Records another node's suspicion of the leader of `epoch`.
    pub(crate) fn on_suspicion<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        epoch: Epoch,
        heard: LastHeard,
    ) {
        if epoch == core.promise && from != epoch.node() && core.configuration().is_voter(from) {
            self.suspicions.insert(from, core.now);
            self.depose(core, heard);
        }
    }

    /// Whether another node has recently announced that it suspects the leader.
    pub(crate) fn has_suspicion_of(&self, node: NodeId, now: Timestamp) -> bool {
        self.suspicions.get(&node).is_some_and(|&announced| now.since(announced) <= SUSPICION_LIFETIME)
    }

    /// The time since the last tick.
    pub(crate) const fn since_tick(&self, now: Timestamp) -> Duration {
        now.since(self.ticked)
    }

    /// Time has passed.
    pub(crate) fn tick(&mut self, now: Timestamp) {
        if self.since_tick(now) > OWN_STALL {
            self.awake = now;
        }
        self.ticked = now;
    }

    /// Measures for how long the leader is heard but not reached. Keepalives do not count, since a leader that is
    /// busy accepts no connection either.
    pub(crate) fn tick_reach<M: Machine>(&mut self, core: &Core<M>, heard: LastHeard) {
        let (settings, is_dialing) = (&core.settings, self.dialing.is_some());
        let is_heard =
            heard.is_some_and(|heard| heard != Timestamp::ZERO && core.now.since(heard) < settings.failover);
        self.unreached.tick(core.now, (is_dialing && is_heard).then_some(0), settings);
        // If more leaders were unreachable than a minority has members, the next one will hardly do better.
        let minority = u32::try_from(core.configuration().voters.len() / 2).unwrap_or(u32::MAX);
        let doublings = self.unreachable_before.saturating_sub(minority).min(MAX_DOUBLINGS);
        let waited = self.unreached.elapsed() + self.dialing.unwrap_or_default();
        let is_overdue = waited >= settings.patience.saturating_mul(1 << doublings);
        self.is_unreachable = is_dialing && (self.is_unreachable || is_overdue);
        // The shell reports a little later that it dials a new leader.
        if is_heard && !is_dialing && core.now.since(self.last_activity) >= settings.patience {
            self.unreachable_before = 0;
        }
    }

    /// Whether this node can pass no write to the leader that it hears.
    pub(crate) const fn is_unreachable(&self) -> bool {
        self.is_unreachable
    }

    /// Announces this node's suspicion, if it has one and the announcement is due.
    pub(crate) fn suspect<M: Machine>(&mut self, core: &mut Core<M>, heard: LastHeard) {
        if !self.suspects_leader(core, heard) {
            self.announced = None;
            return;
        }
        if self.announced.is_none_or(|announced| core.now.since(announced) >= SUSPICION_INTERVAL) {
            self.announced = Some(core.now);
            let epoch = core.promise;
            let others = core.configuration().voters.iter().map(|voter| voter.node);
            let is_told = |node| node != epoch.node() || self.is_unreachable;
            let others: Vec<_> = others.filter(|&node| is_told(node) && core.links.contains(&node)).collect();
            for node in others {
                core.out.send(node, PeerMessage::Doubt { epoch });
            }
        }
        self.depose(core, heard);
    }

    /// Whether this node suspects the leader.
    fn suspects_leader<M: Machine>(&self, core: &Core<M>, heard: LastHeard) -> bool {
        let leader = core.promise.node();
        let is_monitoring =
            core.promise != Epoch::ZERO && leader != core.me && core.configuration().is_voter(core.me);
        is_monitoring && heard.is_some_and(|heard| self.has_failed(core, heard))
    }

    /// Whether this member has no live leader. That includes a restarted node that has promised nothing, or
    /// only its own epoch.
    pub(crate) fn is_leaderless<M: Machine>(&self, core: &Core<M>, heard: LastHeard) -> bool {
        let is_sole_voter = core.configuration().count(|voter| voter != core.me) == 0;
        let may_suspect = mutant!(FollowsItself => core.promise.node() != core.me, else true);
        may_suspect
            && core.is_member()
            && heard.is_some_and(|heard| is_sole_voter || self.has_failed(core, heard))
    }

    /// Whether the node of the promised epoch has timed out, takes no writes, or its process is dead.
    fn has_failed<M: Machine>(&self, core: &Core<M>, heard: Timestamp) -> bool {
        let Self { last_activity, refused, awake, .. } = *self;
        let awaits_takeover = heard == Timestamp::ZERO && core.promise.node() != core.me;
        let allowance = if awaits_takeover { core.syncs.voter_allowance(core.now) } else { Duration::ZERO };
        // After a pause of this node, a message can be handled before the tick that reveals the pause.
        let awake = if self.since_tick(core.now) > OWN_STALL { core.now } else { awake };
        let heard = heard.max(last_activity);
        let is_refused = refused.is_some_and(|refused| refused >= heard);
        let is_silent = core.now.since(heard.max(awake)) >= core.settings.failover + allowance;
        (is_refused && !core.links.contains(&core.promise.node()))
            || is_silent
            || mutant!(UnreachableLeaderTrusted => false, else self.is_unreachable)
    }

    /// Deposes the leader if a quorum of voters, including this node, suspects it.
    fn depose<M: Machine>(&mut self, core: &mut Core<M>, heard: LastHeard) {
        if !self.suspects_leader(core, heard)
            || self.deposed.is_some_and(|deposed| core.now.since(deposed) < SUSPICION_INTERVAL)
        {
            return;
        }
        if core.configuration().is_quorum(|node| node == core.me || self.has_suspicion_of(node, core.now)) {
            self.deposed = Some(core.now);
            core.out.notice(Notice::Depose { epoch: core.promise });
        }
    }
}

//! Finds out that a majority no longer hears the leader, so that its successor need not wait for ZooKeeper to
//! notice (docs/design/elections.md#failure-detection).
//!
//! A follower *doubts* the leader of the epoch that it promised when nothing has come from it for
//! [`Settings::failover`](crate::Settings::failover), or at once when its port refuses a connection: then the
//! process is gone. A follower that doubts tells the other voters, and again as long as it does; a doubt that
//! is not repeated is forgotten. Where a quorum of voters doubts, each of them that does is told to
//! [impeach](Notice::Depose) the leader: the election has only the next in line do so. A node that has
//! promised and does not follow yet counts the contender's requests as signs of life. A node that is alone in
//! its doubt does nothing, and one that stood still itself does not hold that silence against others.
//!
//! All of this gives progress only. A leader that was merely slow is fenced by its successor's epoch, as
//! ever.

use std::collections::BTreeMap;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_protocol::{Epoch, NodeId};

use crate::core::Core;
use crate::effects::Notice;
use crate::machine::Machine;
use crate::time::Timestamp;

/// How often a doubt is repeated, and the impeachment that it leads to.
const DOUBT_INTERVAL: Duration = Duration::from_millis(100);

/// How long a doubt of another node counts.
const DOUBT_LIFETIME: Duration = Duration::from_millis(350);

/// Ticks that come further apart than this show that this very node stood still.
const OWN_STALL: Duration = Duration::from_millis(100);

/// When a follower last heard the leader; zero if not since its promise. Other roles follow nobody.
pub(crate) type Heard = Option<Timestamp>;

/// The doubts in the leader of the epoch that this replica promised.
#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    /// The last sign of life of the epoch's node but its heartbeats: when its epoch was promised, when it
    /// last asked for promises, or when a part of a long message last came from it.
    contended: Timestamp,
    /// When the leader's port last refused a connection.
    refused: Option<Timestamp>,
    /// When time was last told, and since when it was told regularly.
    ticked: Timestamp,
    awake: Timestamp,
    /// When other nodes last said that they doubt.
    doubts: BTreeMap<NodeId, Timestamp>,
    /// When this node last said so.
    said: Option<Timestamp>,
    /// When the leader was last impeached.
    impeached: Option<Timestamp>,
}

impl FailureDetector {
    /// Another epoch was promised, so the knowledge of the former leader is void.
    pub(crate) fn begin(&mut self, now: Timestamp) {
        let Self { ticked, awake, .. } = *self;
        *self = Self { contended: now, ticked, awake, ..Self::default() };
    }

    /// The node that leads the promised epoch, or is to, is there.
    pub(crate) const fn spoke(&mut self, now: Timestamp) {
        self.contended = now;
    }

    /// A node's port has refused a connection. Returns whether the leader may be gone.
    pub(crate) fn on_refused<M: Machine>(&mut self, core: &Core<M>, node: NodeId) -> bool {
        let is_leader = node == core.promise.node();
        if is_leader {
            self.refused = Some(core.now);
        }
        is_leader
    }

    /// Another node does not hear the leader of `epoch`.
    pub(crate) fn on_doubt<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        epoch: Epoch,
        heard: Heard,
    ) {
        if epoch == core.promise && from != epoch.node() && core.configuration().is_voter(from) {
            self.doubts.insert(from, core.now);
            self.impeach(core, heard);
        }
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

    /// Says that this node doubts, if it does and has not said so lately.
    pub(crate) fn doubt<M: Machine>(&mut self, core: &mut Core<M>, heard: Heard) {
        if !self.doubts_leader(core, heard) {
            self.said = None;
            return;
        }
        if self.said.is_none_or(|said| core.now.since(said) >= DOUBT_INTERVAL) {
            self.said = Some(core.now);
            let epoch = core.promise;
            let others = core.configuration().voters.iter().map(|voter| voter.node);
            let others: Vec<_> =
                others.filter(|&node| node != epoch.node() && core.links.contains(&node)).collect();
            for node in others {
                core.out.send(node, PeerMessage::Doubt { epoch });
            }
        }
        self.impeach(core, heard);
    }

    /// Whether this node, by itself, thinks that the leader is gone.
    fn doubts_leader<M: Machine>(&self, core: &Core<M>, heard: Heard) -> bool {
        let leader = core.promise.node();
        let is_concerned =
            core.promise != Epoch::ZERO && leader != core.me && core.configuration().is_voter(core.me);
        is_concerned && heard.is_some_and(|heard| self.is_gone(core, heard))
    }

    /// Whether this member follows nobody who is there. So it may be after a start, when it has promised
    /// nobody anything, or only itself.
    pub(crate) fn is_leaderless<M: Machine>(&self, core: &Core<M>, heard: Heard) -> bool {
        let is_alone = core.configuration().count(|voter| voter != core.me) == 0;
        let may_doubt = mutant!(FollowsItself => core.promise.node() != core.me, else true);
        may_doubt && core.is_member() && heard.is_some_and(|heard| is_alone || self.is_gone(core, heard))
    }

    /// Whether nothing has come from the node of the promised epoch for long, or its process does not run.
    fn is_gone<M: Machine>(&self, core: &Core<M>, heard: Timestamp) -> bool {
        let Self { contended, refused, awake, .. } = *self;
        let awaits_takeover = heard == Timestamp::ZERO && core.promise.node() != core.me;
        let allowance = if awaits_takeover { core.syncs.voter_allowance(core.now) } else { Duration::ZERO };
        // After a pause of this node, a message can be handled before the tick that reveals the pause.
        let awake = if self.since_tick(core.now) > OWN_STALL { core.now } else { awake };
        let heard = heard.max(contended);
        let is_refused = refused.is_some_and(|refused| refused >= heard);
        let is_silent = core.now.since(heard.max(awake)) >= core.settings.failover + allowance;
        (is_refused && !core.links.contains(&core.promise.node())) || is_silent
    }

    /// Impeaches the leader if a quorum of voters doubts, and this node is one of them.
    fn impeach<M: Machine>(&mut self, core: &mut Core<M>, heard: Heard) {
        if !self.doubts_leader(core, heard)
            || self.impeached.is_some_and(|impeached| core.now.since(impeached) < DOUBT_INTERVAL)
        {
            return;
        }
        let doubts = |node: NodeId| {
            let said = self.doubts.get(&node);
            node == core.me || said.is_some_and(|&said| core.now.since(said) <= DOUBT_LIFETIME)
        };
        if core.configuration().is_quorum(doubts) {
            self.impeached = Some(core.now);
            core.out.notice(Notice::Depose { epoch: core.promise });
        }
    }
}

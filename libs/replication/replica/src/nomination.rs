//! Holds a campaign back until a quorum has answered a ping (docs/design/elections.md#a-sick-node).
//!
//! A node behind slow links acts on old news. Its campaign would fence the leader that the others have elected
//! meanwhile, and then each step of its takeover would take a round trip. The answers take the same slow way as the
//! news of that leader, so they give it time to arrive. They wait for no sync, so slow disks make no node decline.
//!
//! This affects liveness only.

use std::collections::BTreeSet;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::hello::PINGS;
use quorumkv_protocol::peer::PeerMessage;
use quorumkv_protocol::{Epoch, NodeId};

use crate::core::Core;
use crate::effects::{Degraded, Notice};
use crate::input::{Election, Settings};
use crate::machine::Machine;
use crate::time::Timestamp;

/// A node declines at most once in this time, because the links of all may be as slow.
const DECLINE_INTERVAL: Duration = Duration::from_secs(60);

/// The campaign that this node is about to begin.
#[derive(Debug, Default)]
pub(crate) struct Nomination {
    held: Option<Held>,
    /// When this node last reported its links as slow.
    declined: Option<Timestamp>,
    /// Whether another nominee has sent a ping since a leader was last heard. One decline in an election is enough:
    /// each further one would lengthen it if all links are slow.
    is_successor: bool,
}

#[derive(Debug)]
struct Held {
    epoch: Epoch,
    by: Election,
    /// For how long it has been held, without this node's own pauses.
    waited: Duration,
    /// The correlation of all pings, once one was sent.
    correlation: Option<u64>,
    asked: BTreeSet<NodeId>,
    answered: BTreeSet<NodeId>,
}

impl Nomination {
    /// An election has chosen this node. Returns whether it campaigns at once.
    pub(crate) fn begin<M: Machine>(&mut self, core: &Core<M>, epoch: Epoch, by: Election) -> bool {
        let (asked, answered) = Default::default();
        let new = Held { epoch, by, waited: Duration::ZERO, correlation: None, asked, answered };
        // The built-in election repeats its choice, which must not postpone the timeout.
        self.held = Some(Held { epoch, by, ..self.held.take().unwrap_or(new) });
        self.held.take_if(|held| !held.must_wait(core)).is_some()
    }

    /// The election has changed its mind.
    pub(crate) fn cancel(&mut self) {
        self.held = None;
    }

    /// Whether this node has chosen itself, which holds only for as long as it has no leader.
    pub(crate) fn is_own(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.by == Election::BuiltIn)
    }

    pub(crate) fn on_ping<M: Machine>(&mut self, core: &mut Core<M>, from: NodeId, correlation: u64) {
        self.is_successor = true;
        core.out.reply(from, correlation, PeerMessage::Pong);
    }

    /// The election has ended.
    pub(crate) const fn on_leader(&mut self) {
        self.is_successor = false;
    }

    pub(crate) fn on_pong(&mut self, from: NodeId, correlation: u64) {
        if let Some(held) = self.held.as_mut().filter(|held| held.correlation == Some(correlation)) {
            held.answered.insert(from);
        }
    }

    /// A ping may be lost, so the next link gets another.
    pub(crate) fn on_peer_down(&mut self, node: NodeId) {
        if let Some(held) = &mut self.held {
            held.asked.remove(&node);
        }
    }

    /// Time has passed. After a pause, the answers may be queued behind the tick.
    pub(crate) fn tick(&mut self, interval: Duration, settings: &Settings) {
        if let Some(held) = &mut self.held {
            held.waited += interval.min(settings.heartbeat);
        }
    }

    /// Sends the pings that are due. Returns the epoch when its campaign begins. A node that reports slow links
    /// campaigns at the next call, unless it is told to step down.
    pub(crate) fn drive<M: Machine>(&mut self, core: &mut Core<M>) -> Option<Epoch> {
        let held = self.held.as_mut()?;
        if held.must_wait(core) {
            let waited = held.waited;
            if waited < core.settings.failover {
                held.ask(core);
                return None;
            }
            let has_declined = self.declined.is_some_and(|at| core.now.since(at) < DECLINE_INTERVAL);
            if !has_declined && !self.is_successor {
                self.declined = Some(core.now);
                core.out.notice(Notice::Degraded(Degraded::SlowLinks(waited)));
                return None;
            }
        }
        self.held.take().map(|held| held.epoch)
    }
}

impl Held {
    /// Whether a quorum has yet to answer. If none was connected at first, there is nothing to measure.
    fn must_wait<M: Machine>(&self, core: &Core<M>) -> bool {
        mutant!(SlowNomineeCampaigns => return false);
        let is_linked = |voter| voter == core.me || core.links.contains(&voter);
        let is_done =
            |voter| self.answered.contains(&voter) || (is_linked(voter) && !self.awaits(core, voter));
        let configuration = core.configuration();
        (self.correlation.is_some() || configuration.is_quorum(is_linked))
            && !configuration.is_quorum(is_done)
    }

    fn awaits<M: Machine>(&self, core: &Core<M>, voter: NodeId) -> bool {
        let answers_pings = core.peer_protocols.get(&voter).is_some_and(|&spoken| spoken >= PINGS);
        answers_pings && core.links.contains(&voter) && !self.answered.contains(&voter)
    }

    fn ask<M: Machine>(&mut self, core: &mut Core<M>) {
        let correlation = *self.correlation.get_or_insert_with(|| core.out.next_correlation());
        let voters = Vec::from_iter(core.configuration().voters.iter().map(|voter| voter.node));
        for voter in voters {
            if self.awaits(core, voter) && self.asked.insert(voter) {
                core.out.send_as(voter, correlation, PeerMessage::Ping);
            }
        }
    }
}

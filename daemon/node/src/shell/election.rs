//! Connects ZooKeeper's election with the replica: an elected node gets an epoch, and a node that should not
//! lead resigns.

use std::sync::Arc;
use std::time::Duration;

use kvd_election::{Coordinator, ElectionEvent, EnrolPolicy, SessionState};
use quorumkv_mutants::mutant;
use quorumkv_protocol::client::NodeRole;
use quorumkv_protocol::{Epoch, NodeId};
use quorumkv_replica::{Degraded, Membership, Notice, Status, Timestamp};

use super::catch_up::CatchUpDeadline;
use super::errands::Errand;
use super::vacancy::Vacancy;
use crate::peers::Mesh;
use crate::shared::{CONNECTED, Node};

/// After this time without a leader, the node with the lowest znode takes over, even without another event
/// from ZooKeeper.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);

/// A leader that is re-elected within this time after stepping down for a full disk stays leader.
const RESIGN_COOLDOWN: Duration = Duration::from_secs(60);

/// After all sessions were lost, a leader that was heard within this time may enrol first.
const INCUMBENT_SILENCE: Duration = Duration::from_secs(1);

/// A command from the election to the replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ElectionAction {
    /// Lead an epoch with this counter.
    Lead(u64),
    /// Stop leading, or gathering promises.
    StepDown,
}

/// This node's part in the election.
#[derive(Debug)]
pub(super) struct Election {
    node: Arc<Node>,
    coordinator: Coordinator,
    /// The requests to ZooKeeper that the owner has yet to start.
    errands: Vec<Errand>,
    /// How long the others wait for the current leader to enrol.
    grace: Duration,
    /// Whether our znode is the lowest.
    is_lowest: bool,
    allocating: bool,
    resigning: bool,
    deposing: bool,
    /// Whether this node's pod is stopping, and waits for a successor.
    handing_over: bool,
    /// Since when this node's znode has been the lowest while nobody leads.
    idle_since: Timestamp,
    /// Since when this node has waited for ZooKeeper while nobody leads.
    stuck_since: Option<Timestamp>,
    catch_up: CatchUpDeadline,
    vacancy: Vacancy,
    /// Whether this node was stalled at the last tick.
    is_stalled: bool,
    /// Set if the node runs its own keeper.
    mesh: Option<Arc<Mesh>>,
    /// The promised epoch, and since when.
    promised: (Epoch, Timestamp),
    /// The promised epoch, if its node has fallen silent.
    silent: Option<Epoch>,
}

impl Election {
    pub(super) fn new(node: Arc<Node>, coordinator: Coordinator, session_timeout: Duration) -> Self {
        let grace = session_timeout * 2;
        Self {
            node,
            coordinator,
            errands: Vec::new(),
            grace,
            is_lowest: false,
            allocating: false,
            resigning: false,
            deposing: false,
            handing_over: false,
            idle_since: Timestamp::ZERO,
            stuck_since: None,
            catch_up: CatchUpDeadline::default(),
            vacancy: Vacancy::default(),
            is_stalled: false,
            mesh: None,
            promised: (Epoch::ZERO, Timestamp::ZERO),
            silent: None,
        }
    }

    pub(super) fn with_mesh(self, mesh: Option<Arc<Mesh>>) -> Self {
        Self { mesh, ..self }
    }

    /// Handles an event from ZooKeeper.
    pub(super) fn on_event(&mut self, event: ElectionEvent, status: &Status) -> Option<ElectionAction> {
        match event {
            ElectionEvent::Session(session) => {
                self.node.health.set_zookeeper(Self::session_name(session));
                None
            }
            ElectionEvent::Elected => {
                if self.declines(status) {
                    self.is_lowest = true;
                    self.resign();
                    return None;
                }
                // A leader enrols again in each new ensemble of the nodes' own keepers, which is no election.
                if self.mesh.is_none() || status.role != NodeRole::Leader {
                    tracing::info!("elected: this node's znode is the lowest");
                    self.node.metrics.elected();
                }
                (self.is_lowest, self.resigning, self.stuck_since) = (true, false, None);
                // A leader that has outlived its session keeps leading.
                if status.role == NodeRole::Follower {
                    self.allocate(status);
                }
                None
            }
            ElectionEvent::Unseated => {
                self.is_lowest = false;
                // A leader continues as long as it holds a quorum. A node that is on its way there has nothing
                // to lose.
                (status.role != NodeRole::Leader).then_some(ElectionAction::StepDown)
            }
            ElectionEvent::Leader(address) => {
                tracing::debug!(znode = address.unwrap_or_default(), "lowest znode");
                None
            }
        }
    }

    /// ZooKeeper has allocated an epoch, or failed to.
    pub(super) fn on_epoch(&mut self, counter: Option<u64>, status: &Status) -> Option<ElectionAction> {
        self.allocating = false;
        match counter {
            _ if !self.is_lowest || status.role != NodeRole::Follower => None,
            Some(counter) => Some(ElectionAction::Lead(counter)),
            None => {
                self.allocate(status);
                None
            }
        }
    }

    /// Handles a notice of the replica that concerns the election.
    pub(super) fn on_notice(&mut self, notice: &Notice, status: &Status) -> Option<ElectionAction> {
        match notice {
            Notice::EpochTooLow { .. } if self.is_lowest => {
                self.allocate(status);
                None
            }
            // Another node has a higher epoch although our znode is the lowest, so the election has to be
            // repeated. A node without a vote cannot lead at all.
            Notice::SteppedDown { .. } | Notice::NotAVoter => {
                self.resign();
                None
            }
            // While ZooKeeper is unavailable, no successor could be elected, and a degraded leader is better
            // than none. If this node was re-elected after stepping down, the nodes with better disks are not
            // taking over, and each further attempt would cost an election.
            Notice::Degraded(Degraded::DiskFull | Degraded::LogUnreadable | Degraded::ReadsStalled(_))
                if self.node.health.stepped_down_within(RESIGN_COOLDOWN) =>
            {
                None
            }
            // This node has led no epoch, so its status has no step-down to show.
            Notice::Degraded(degraded @ Degraded::SlowLinks(_)) if self.allows_successor() => {
                tracing::warn!("declining the election: {}", describe(degraded));
                self.resign();
                Some(ElectionAction::StepDown)
            }
            Notice::Degraded(degraded) if self.allows_successor() => {
                Some(self.step_down(status, &describe(degraded)))
            }
            Notice::Degraded(degraded) => {
                tracing::warn!("{}; not stepping down, because ZooKeeper is unavailable", describe(degraded));
                None
            }
            Notice::Depose { epoch } => {
                mutant!(DeadLeaderKeepsPlace => return None);
                self.depose(epoch.node());
                None
            }
            Notice::Established { .. } | Notice::Following { .. } => {
                self.node.health.clear_degraded();
                (self.catch_up, self.vacancy) = (CatchUpDeadline::default(), Vacancy::default());
                None
            }
            _ => None,
        }
    }

    /// Handles the passing of time. Tells the coordination whether to let the current leader enrol first.
    /// Takes over if this node's znode is the lowest and nobody has led for a while, for instance because a
    /// resignation failed. Passes over a nominee that does not take over, and begins a new session if even that
    /// makes no progress.
    pub(super) fn tick(&mut self, status: &Status, now: Timestamp) -> Option<ElectionAction> {
        let heard = status.leader.filter(|_| now.since(status.leader_heard) < INCUMBENT_SILENCE);
        let incumbent = self
            .incumbent(status, heard, now)
            .filter(|&leader| leader != self.node.id && status.turn.is_none())
            .and_then(|leader| self.node.topology.candidate_address(leader));
        self.coordinator.set_enrolment(match mutant!(IncumbentIgnored => None, else incumbent) {
            _ if status.membership != Membership::Voter || self.declines(status) => EnrolPolicy::NEVER,
            Some(incumbent) => EnrolPolicy::Wait { incumbent, at_most: self.grace },
            None => EnrolPolicy::Enrol,
        });
        // The node behind this one is then the next in line, which deposes a leader at once.
        if !std::mem::replace(&mut self.is_stalled, status.stall.is_some()) && self.is_stalled {
            self.resign();
        }
        let may_pass = !self.is_lowest && !self.declines(status) && self.node.health.has_zookeeper();
        let turn = status.turn.filter(|_| may_pass).map(|turn| self.coordinator.stretch(turn));
        if self.vacancy.tick(turn, now) {
            self.errands.push(Errand::PassOver);
        }
        let is_idle =
            self.is_lowest && !self.allocating && !self.resigning && status.role == NodeRole::Follower;
        if heard.is_some() || !is_idle {
            self.idle_since = now;
        } else if now.since(self.idle_since) >= LEADERLESS_TIMEOUT {
            tracing::info!("there is no leader, and this node's znode is the lowest");
            self.idle_since = now;
            self.allocate(status);
        }
        if self.is_stuck(status, heard.is_some(), now) {
            let what = if self.is_lowest { "allocates no epoch" } else { "names another node" };
            tracing::warn!("there is no leader, and ZooKeeper {what}: renewing the session to verify that");
            self.errands.push(Errand::RenewSession);
        }
        // Without ZooKeeper, no other candidate could be elected.
        let limit = self.catch_up.tick(status, now, self.node.health.has_zookeeper())?;
        Some(self.step_down(status, &format!("this node has not caught up within {} s", limit.as_secs())))
    }

    /// The nodes' own keepers are available wherever a quorum is, even if this node does not reach them.
    fn allows_successor(&self) -> bool {
        self.node.health.has_zookeeper() || self.mesh.is_some()
    }

    fn step_down(&mut self, status: &Status, why: &str) -> ElectionAction {
        tracing::warn!("stepping down: {why}");
        self.node.health.record_step_down(status.promise, why);
        self.resign();
        ElectionAction::StepDown
    }

    /// The leader that may enrol first. A node with its own keeper tells its peers whom it has `heard`, and asks them.
    fn incumbent(&mut self, status: &Status, heard: Option<NodeId>, now: Timestamp) -> Option<NodeId> {
        let Some(mesh) = &self.mesh else { return heard };
        if self.promised.0 != status.promise {
            self.promised = (status.promise, now);
        }
        let is_silent = heard.is_none() && now.since(self.promised.1) >= INCUMBENT_SILENCE;
        self.silent = is_silent.then_some(status.promise);
        // The others would wait in vain for a leader that does not enrol again.
        let wants_successor = self.is_leaving() || self.node.stopping.is_cancelled();
        mesh.report(status, heard.filter(|&leader| leader != self.node.id || !wants_successor));
        if heard == Some(self.node.id) { heard } else { mesh.incumbent(heard) }
    }

    /// Whether this node follows one that an outside ZooKeeper has elected. While a cluster changes its form there are
    /// two elections, whose winners would otherwise keep deposing each other.
    fn defers_to_outside(&self, status: &Status) -> bool {
        self.silent != Some(status.promise)
            && self.mesh.as_ref().is_some_and(|mesh| mesh.is_outside(status.promise.node()))
    }

    /// Whether nobody has led for so long that this node's view of the election may be wrong. A ZooKeeper server
    /// that was killed at a bad moment can miss writes, forever and as the only one. A node that reads there waits
    /// for znodes of expired sessions, or fails each compare-and-set of the epoch, and the others wait for that node.
    fn is_stuck(&mut self, status: &Status, hears_a_leader: bool, now: Timestamp) -> bool {
        let waits = status.role == NodeRole::Follower
            && status.membership == Membership::Voter
            && self.node.health.has_zookeeper()
            && !(hears_a_leader || self.declines(status));
        let waited = now.since(*self.stuck_since.get_or_insert(now));
        let is_stuck = waits && waited >= self.coordinator.stretch(self.grace * 2);
        if !waits || is_stuck {
            self.stuck_since = Some(now);
        }
        is_stuck
    }

    /// An attempt to resign has ended. If it failed, it is repeated as long as this node's znode blocks a
    /// successor and this node does not lead.
    pub(super) fn on_resigned(&mut self, is_done: bool, status: &Status) {
        self.resigning = false;
        // A node that stops withdraws its znode.
        let blocks = !is_done && !self.node.stopping.is_cancelled();
        if blocks && (status.role != NodeRole::Leader || self.is_leaving()) {
            self.resign();
        }
    }

    /// An attempt to depose the leader has finished.
    pub(super) fn on_deposed(&mut self) {
        self.deposing = false;
    }

    /// Leaves the election if `drained`, and otherwise rejoins it. A leader continues until its successor's
    /// epoch fences it, which minimises the time without a leader.
    pub(super) fn drain(&mut self, drained: bool) {
        self.node.availability.set_drained(drained);
        if drained {
            self.coordinator.set_enrolment(EnrolPolicy::NEVER);
            self.resign();
        }
    }

    /// Stays out of the election for as long as a successor `is_wanted`. Unlike a drained node, this one keeps
    /// serving clients.
    pub(super) fn hand_over(&mut self, is_wanted: bool) {
        if !std::mem::replace(&mut self.handing_over, is_wanted) && is_wanted {
            self.coordinator.set_enrolment(EnrolPolicy::NEVER);
            self.resign();
        }
    }

    fn is_leaving(&self) -> bool {
        self.handing_over || self.node.availability.is_drained()
    }

    /// Whether this node should not become the leader.
    fn declines(&self, status: &Status) -> bool {
        self.is_leaving() || status.damaged || status.stall.is_some() || self.defers_to_outside(status)
    }

    pub(super) const fn coordinator(&self) -> &Coordinator {
        &self.coordinator
    }

    /// The requests to ZooKeeper that the calls so far have decided on.
    pub(super) fn take_errands(&mut self) -> Vec<Errand> {
        std::mem::take(&mut self.errands)
    }

    fn allocate(&mut self, status: &Status) {
        if !std::mem::replace(&mut self.allocating, true) {
            self.errands.push(Errand::Allocate { above: status.highest_seen.counter() });
        }
    }

    /// A majority no longer hears `leader`. If this node is the next in line, it deletes the leader's znode.
    fn depose(&mut self, leader: NodeId) {
        let Some(address) = self.node.topology.candidate_address(leader) else { return };
        if !self.is_lowest && self.node.health.has_zookeeper() && !std::mem::replace(&mut self.deposing, true)
        {
            self.errands.push(Errand::Depose(address));
        }
    }

    fn resign(&mut self) {
        let has_znode = self.is_lowest || self.is_leaving() || self.is_stalled;
        if has_znode && !std::mem::replace(&mut self.resigning, true) {
            self.errands.push(Errand::Resign);
        }
    }

    /// The name of a session's state, for display.
    pub(super) const fn session_name(session: SessionState) -> &'static str {
        match session {
            SessionState::Connecting => "connecting",
            SessionState::Connected { .. } => CONNECTED,
            SessionState::Disconnected => "disconnected",
            SessionState::Lost => "lost",
        }
    }
}

fn describe(degraded: &Degraded) -> String {
    match degraded {
        Degraded::NoQuorum { heard, needed } => {
            format!("only {heard} of the {needed} members needed for a quorum answer and reach this node")
        }
        Degraded::SlowLinks(time) => {
            format!("the links are slow: a quorum has not answered a ping within {} ms", time.as_millis())
        }
        Degraded::DiskFull => "the disk is nearly full, and another node has free space".to_owned(),
        Degraded::LogUnreadable => "the log cannot be read for a member that lags".to_owned(),
        Degraded::LogStalled(time) => format!("the log has not synced for {} ms", time.as_millis()),
        Degraded::StateStalled(time) => {
            format!("the state has applied nothing for {} ms, unlike those of the others", time.as_millis())
        }
        Degraded::ReadsStalled(time) => format!("no key has come from the disk for {} ms", time.as_millis()),
    }
}

#[cfg(test)]
#[path = "election_tests.rs"]
mod tests;

//! Turns observations of the nodes into the events that `kvd dev` prints. Pure: it uses no process and no
//! clock.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use kvd_node::STOPPING;
use quorumkv_protocol::Epoch;
use quorumkv_protocol::client::{NodeRole, NodeStatus};
use rustix::process::Signal;
use tokio::time::Instant;

use super::watch::{Observation, ProbeResult};

/// Why a node's process exited.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ExitCause {
    /// The process was stopped by `kvctl kill-leader` or `kvctl kill`.
    KilledByKvctl,
    /// The process shut down gracefully after SIGTERM.
    Graceful,
    /// The process was terminated by this signal.
    Killed(i32),
    /// The node was removed from the cluster, now or before this start.
    Removed,
    /// The process exited unexpectedly.
    Failed {
        /// The reason.
        reason: String,
        /// The log with the details.
        log: PathBuf,
    },
}

impl ExitCause {
    /// Whether the node was stopped deliberately, which does not count as a failure to start.
    pub(super) fn is_deliberate(&self) -> bool {
        match self {
            Self::KilledByKvctl | Self::Graceful | Self::Removed => true,
            // SIGTERM also terminates a node that has no signal handlers yet. Other signals, such as SIGABRT,
            // are crashes.
            Self::Killed(signal) => [Signal::KILL, Signal::TERM].map(Signal::as_raw).contains(signal),
            Self::Failed { .. } => false,
        }
    }

    /// Completes the sentence "the node …".
    pub(super) fn describe(&self) -> String {
        match self {
            Self::KilledByKvctl => "was killed by kvctl".to_owned(),
            Self::Graceful => "shut down gracefully".to_owned(),
            Self::Killed(9) => "was killed (SIGKILL)".to_owned(),
            Self::Killed(signal) => format!("was terminated by signal {signal}"),
            Self::Removed => "was removed from the cluster, and is left out".to_owned(),
            Self::Failed { reason, log } => {
                format!("exited unexpectedly: {reason} (its log: {})", log.display())
            }
        }
    }
}

/// Whether and how a node that has exited is restarted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum RestartPlan {
    /// The node is restarted after this time.
    Restart(Duration),
    /// The user can restart it with this command.
    Manual(String),
    /// The node never runs again.
    Never,
}

/// The last reported state of a node.
#[derive(Clone, Debug)]
struct NodeView {
    endpoint: String,
    /// Whether `kvd dev` started its process, and the process has not exited.
    ours: bool,
    /// When the node's last known process exited. Responses to earlier requests are stale.
    ended: Option<Instant>,
    state: State,
    /// Whether the node was reported as the leader, and has not been seen to continue in another role. Its successor
    /// may be seen before its exit: a stopping leader hands over first, and a failover is faster than a poll.
    has_led: bool,
    role: NodeRole,
    epoch: Epoch,
    remarks: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    /// The node's process was started, and does not serve yet.
    Starting,
    Serving,
    /// The node has served and its process runs, but it does not answer.
    Silent,
    Ended,
    /// The node is no longer a member.
    Removed,
}

/// Tracks the events that have been reported about a cluster.
#[derive(Debug)]
pub(super) struct EventReporter {
    nodes: Vec<NodeView>,
    /// The last reported leader, and its epoch.
    leader: Option<(usize, Epoch)>,
    /// Whether all running nodes have been serving simultaneously.
    is_ready: bool,
}

impl EventReporter {
    /// A cluster whose nodes are being started.
    pub(super) fn new(endpoints: impl IntoIterator<Item = String>) -> Self {
        let view = |endpoint| NodeView {
            endpoint,
            ours: true,
            ended: None,
            state: State::Starting,
            has_led: false,
            role: NodeRole::Forming,
            epoch: Epoch::ZERO,
            remarks: String::new(),
        };
        Self { nodes: endpoints.into_iter().map(view).collect(), leader: None, is_ready: false }
    }

    /// Whether all running nodes have been serving simultaneously.
    pub(super) fn has_started(&self) -> bool {
        self.is_ready
    }

    /// The reasons that unready nodes report.
    pub(super) fn waits(&self) -> Vec<String> {
        let mut waits: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (node, view) in self.nodes.iter().enumerate().filter(|(_, view)| view.state == State::Starting) {
            let why = if view.remarks.is_empty() { "no answer yet" } else { view.remarks.as_str() };
            waits.entry(why).or_default().push(node.to_string());
        }
        let line = |(why, nodes): (&str, Vec<String>)| match &nodes[..] {
            [one] => format!("node {one} is not ready: {why}"),
            several => format!("nodes {} are not ready: {why}", several.join(", ")),
        };
        waits.into_iter().map(line).collect()
    }

    /// The lines to print after this observation.
    pub(super) fn seen(&mut self, observation: &Observation) -> Vec<String> {
        let is_ready = self.is_ready;
        let view = &mut self.nodes[observation.node];
        if view.ended.is_some_and(|ended| observation.asked <= ended) {
            return Vec::new();
        }
        let mut lines: Vec<String> = match &observation.seen {
            ProbeResult::Status(status) => view.answers(status, is_ready),
            ProbeResult::Gone => view.is_gone(),
            ProbeResult::Silent if view.state == State::Serving => {
                view.state = State::Silent;
                Some("is running but unresponsive")
            }
            ProbeResult::Silent => None,
        }
        .map(|what| format!("{} {what}", view.name(observation.node)))
        .into_iter()
        .collect();
        self.update_readiness();
        if self.is_ready {
            lines.extend(self.new_leader());
        }
        lines
    }

    fn update_readiness(&mut self) {
        let serves = |view: &NodeView| view.state == State::Serving;
        let all_serve = self.members().filter(|view| view.is_up()).all(serves);
        self.is_ready |= all_serve && (self.has_all_members() || self.members().any(serves));
    }

    /// Whether every member runs.
    pub(super) fn has_all_members(&self) -> bool {
        self.members().all(NodeView::is_up)
    }

    /// Whether the node is no longer a member.
    pub(super) fn is_removed(&self, node: usize) -> bool {
        self.nodes[node].state == State::Removed
    }

    /// The nodes that were not removed.
    fn members(&self) -> impl Iterator<Item = &NodeView> {
        self.nodes.iter().filter(|view| view.state != State::Removed)
    }

    /// The lines to report when a node's process is found at `now` to have ended.
    pub(super) fn ended(
        &mut self,
        node: usize,
        now: Instant,
        cause: &ExitCause,
        restart_plan: &RestartPlan,
    ) -> Vec<String> {
        let is_replaced = self.leader.is_some_and(|(leader, _)| leader != node);
        let view = &mut self.nodes[node];
        let led = std::mem::take(&mut view.has_led) && !(is_replaced && view.state == State::Silent);
        let state = if *cause == ExitCause::Removed { State::Removed } else { State::Ended };
        (view.state, view.ours, view.ended) = (state, false, Some(now));
        let role = if led { ", the leader," } else { "" };
        let mut lines = vec![format!("{}{role} {}", view.name(node), cause.describe())];
        lines.push(match restart_plan {
            RestartPlan::Restart(pause) => {
                format!("  restarting it in {}", humantime::format_duration(*pause))
            }
            RestartPlan::Manual(command) => format!("  start it again with: {command}"),
            RestartPlan::Never => {
                "  its directory is kept, so that the next start knows of the removal".to_owned()
            }
        });
        self.update_readiness();
        lines.extend(self.too_few());
        lines
    }

    /// A node was restarted at `now`. Returns the line to print for its previous process, whose exit may have
    /// been missed.
    pub(super) fn started(&mut self, node: usize, now: Instant) -> Option<String> {
        let view = &mut self.nodes[node];
        let line = view.is_gone().map(|what| format!("{} {what}", view.name(node)));
        (view.state, view.ours, view.ended) = (State::Starting, true, Some(now));
        view.has_led = false;
        view.remarks.clear();
        line
    }

    fn too_few(&self) -> Option<String> {
        let (up, all) = (self.members().filter(|view| view.is_up()).count(), self.members().count());
        let quorum = all / 2 + 1;
        (up < quorum).then(|| {
            format!("{up} of {all} nodes run, and a majority is {quorum}: writes and quorum reads wait for more of them")
        })
    }

    /// Reports the leader if it has changed. Nodes that have not heard of the latest epoch do not count.
    fn new_leader(&mut self) -> Option<String> {
        let latest = self.nodes.iter().filter(|view| view.is_up()).map(|view| view.epoch).max()?;
        let leads = |view: &NodeView| view.is_up() && view.role == NodeRole::Leader && view.epoch == latest;
        let node = self.nodes.iter().position(leads)?;
        if self.leader == Some((node, latest)) {
            return None;
        }
        self.leader = Some((node, latest));
        self.nodes[node].has_led = true;
        Some(format!("{} leads (epoch {})", self.nodes[node].endpoint, latest.counter()))
    }
}

impl NodeView {
    /// The node has sent its status.
    fn answers(&mut self, status: &NodeStatus, is_ready: bool) -> Option<&'static str> {
        (self.role, self.epoch) = (status.role, status.epoch);
        self.remarks.clone_from(&status.remarks);
        self.has_led &= status.role == NodeRole::Leader || status.remarks.starts_with(STOPPING);
        let state = self.state;
        if !status.ready && state != State::Silent {
            return None;
        }
        self.state = State::Serving;
        match state {
            State::Silent => Some("is responsive again"),
            State::Ended | State::Removed => Some("serves again, started manually"),
            State::Starting if is_ready => Some("serves again"),
            State::Starting | State::Serving => None,
        }
    }

    /// Nobody listens at the node's endpoint. If its process is ours, it does not listen yet, or its end will
    /// be reported in a moment.
    fn is_gone(&mut self) -> Option<&'static str> {
        match self.state {
            State::Serving | State::Silent if !self.ours => {
                self.state = State::Ended;
                Some("exited (it was started manually)")
            }
            State::Starting | State::Serving | State::Silent | State::Ended | State::Removed => None,
        }
    }

    fn is_up(&self) -> bool {
        !matches!(self.state, State::Ended | State::Removed)
    }

    fn name(&self, node: usize) -> String {
        format!("node {node} ({})", self.endpoint)
    }
}

/// Reports what the cluster is waiting for: changes immediately, and repetitions with backoff.
#[derive(Debug)]
pub(super) struct Reminder {
    view: Vec<String>,
    /// Turns since the last report, and how many turns to skip before the same is reported again.
    turns: u32,
    quiet: u32,
}

impl Reminder {
    /// The maximum number of turns without a report.
    const MAX_SILENT_TURNS: u32 = 12;

    pub(super) fn new() -> Self {
        Self { view: Vec::new(), turns: 0, quiet: 1 }
    }

    /// Takes what there is to report at the next turn, and returns what to report now.
    pub(super) fn turn(&mut self, lines: Vec<String>) -> Vec<String> {
        self.turns += 1;
        if lines != self.view {
            *self = Self { view: lines.clone(), turns: 0, quiet: 2 };
            return lines;
        }
        if self.turns < self.quiet {
            return Vec::new();
        }
        (self.turns, self.quiet) = (0, (self.quiet * 2).min(Self::MAX_SILENT_TURNS));
        lines
    }
}

#[cfg(test)]
#[path = "events_tests.rs"]
mod tests;

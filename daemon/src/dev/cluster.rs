//! The task that owns the nodes. It starts them, reports what happens, and stops them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

use kvd_node::controls::Action;
use quorumkv_server::dev::{MIN_PAUSE, Process, Restarts, stop_all};
use rustix::process::Signal as ProcessSignal;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::{self, Receiver};
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, interval_at, sleep, sleep_until, timeout};

use super::DevError;
use super::cluster_dir::ClusterDir;
use super::coordination::Coordination;
use super::events::{EventReporter, ExitCause, Reminder, RestartPlan};
use super::process::{command, wait_for_exit};
use super::process_file::ProcessFile;
use super::text::{Printer, ReadyMessage};
use super::watch::{self, Endpoint, Observation};

/// How long nodes have to stop before they are killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How often to check why the cluster does not serve yet.
const REMINDER_INTERVAL: Duration = Duration::from_secs(5);

/// How often to check whether nodes that were started manually have ended.
const MANUAL_NODES_INTERVAL: Duration = Duration::from_millis(100);

/// How often to check whether another program injects faults, or a button of the console was pressed.
const FAULTS_INTERVAL: Duration = Duration::from_millis(100);

/// The queue capacity for observations, per node.
const QUEUED_OBSERVATIONS: usize = 16;

/// The shutdown signals. They are caught for the lifetime of the process, so that a second one has no effect.
#[derive(Debug)]
pub(super) struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// The name of the next signal.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "Ctrl-C",
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.hangup.recv() => "SIGHUP",
        }
    }
}

/// An event to handle.
enum ClusterEvent {
    ProbeResult(Observation),
    Ended(usize, ExitCause),
    RestartDue(usize),
    KeeperFailed(String),
    KeeperDue,
    Reminder,
    PollFaultInjection,
    Stop(&'static str),
}

/// The nodes, and everything that belongs to them.
pub(super) struct Cluster<'a> {
    cluster_dir: &'a ClusterDir,
    coordination: &'a mut Coordination,
    binary: &'a Path,
    restart: bool,
    processes: Vec<Process>,
    /// When to restart the nodes that have exited.
    due: BTreeMap<usize, Instant>,
    keeper_restarts: Restarts,
    /// When to restart a failed keeper.
    keeper_due: Option<Instant>,
    observations: Receiver<Observation>,
    /// The tasks that poll the nodes. They are aborted on drop.
    _watchers: JoinSet<()>,
    turns: Interval,
    looks: Interval,
    /// Whether another program injects faults. Nodes are then always restarted.
    has_faults: bool,
    process_file: ProcessFile,
    reminder: Reminder,
    reporter: EventReporter,
    printer: Printer,
}

impl<'a> Cluster<'a> {
    /// A cluster of these nodes, of which either all or none are running.
    pub(super) fn new(
        cluster_dir: &'a ClusterDir,
        coordination: &'a mut Coordination,
        processes: Vec<Process>,
        binary: &'a Path,
        restart: bool,
    ) -> Self {
        let shape = cluster_dir.shape();
        let nodes = 0..shape.nodes;
        let (view, observations) = mpsc::channel(QUEUED_OBSERVATIONS * shape.nodes);
        let mut watchers = JoinSet::new();
        for i in nodes.clone() {
            watchers.spawn(watch::watch(i, Endpoint::of(cluster_dir, i), view.clone()));
        }
        let mut keeper_restarts = Restarts::default();
        keeper_restarts.started(Instant::now());
        Self {
            cluster_dir,
            coordination,
            binary,
            restart,
            processes,
            due: BTreeMap::new(),
            keeper_restarts,
            keeper_due: None,
            observations,
            _watchers: watchers,
            turns: interval_at(Instant::now() + REMINDER_INTERVAL, REMINDER_INTERVAL),
            looks: interval_at(Instant::now() + FAULTS_INTERVAL, FAULTS_INTERVAL),
            has_faults: false,
            process_file: ProcessFile::new(cluster_dir),
            reminder: Reminder::new(),
            reporter: EventReporter::new(nodes.map(|i| shape.endpoint(i))),
            printer: Printer::new(),
        }
    }

    /// Starts the nodes and reports what happens, until a signal comes or the cluster cannot continue.
    pub(super) async fn run(&mut self, mut signals: Signals) -> Result<(), DevError> {
        if !self.processes.iter().any(Process::is_running) {
            let [what, address, ..] = self.coordination.describe(self.cluster_dir);
            self.printer.print(&format!("starting {} nodes; {what} at {address}", self.processes.len()));
            for process in &mut self.processes {
                process.start().map_err(DevError::Spawn)?;
            }
        }
        self.write_process_file();
        loop {
            match self.next(&mut signals).await {
                ClusterEvent::ProbeResult(observation) => self.seen(&observation),
                ClusterEvent::Ended(node, cause) => self.ended(node, &cause)?,
                ClusterEvent::RestartDue(node) => self.restart(node),
                ClusterEvent::KeeperFailed(reason) => self.keeper_failed(reason).await?,
                ClusterEvent::KeeperDue => self.restart_keeper().await,
                ClusterEvent::Reminder => self.printer.print_all(&self.reminder.turn(self.reporter.waits())),
                ClusterEvent::PollFaultInjection => {
                    self.poll_fault_injection();
                    self.poll_buttons();
                }
                ClusterEvent::Stop(name) => {
                    self.printer.print(&format!("{name}: stopping the nodes"));
                    return Ok(());
                }
            }
        }
    }

    async fn next(&mut self, signals: &mut Signals) -> ClusterEvent {
        let restart = self.due.iter().min_by_key(|(_, due)| **due).map(|(&node, &due)| (node, due));
        let restart_due = async {
            match restart {
                Some((node, due)) => {
                    sleep_until(due).await;
                    node
                }
                None => std::future::pending().await,
            }
        };
        let keeper_due = self.keeper_due;
        let keeper_due = async {
            match keeper_due {
                Some(due) => sleep_until(due).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            name = signals.next() => ClusterEvent::Stop(name),
            reason = self.coordination.failed() => ClusterEvent::KeeperFailed(reason),
            (node, cause) = wait_for_exit(&mut self.processes) => ClusterEvent::Ended(node, cause),
            node = restart_due => ClusterEvent::RestartDue(node),
            () = keeper_due => ClusterEvent::KeeperDue,
            Some(observation) = self.observations.recv() => ClusterEvent::ProbeResult(observation),
            _ = self.looks.tick() => ClusterEvent::PollFaultInjection,
            _ = self.turns.tick(), if !self.reporter.has_started() => ClusterEvent::Reminder,
        }
    }

    fn seen(&mut self, observation: &Observation) {
        let had_started = self.reporter.has_started();
        let lines = self.reporter.seen(observation);
        self.announce_if_ready(had_started);
        self.printer.print_all(&lines);
    }

    /// Prints the usage instructions if the cluster has just become ready.
    fn announce_if_ready(&self, had_started: bool) {
        if self.reporter.has_started() && !had_started {
            let all_run = self.reporter.has_all_members();
            self.printer.print(if all_run { "all nodes serve" } else { "the nodes that run serve" });
            let coordination = self.coordination.describe(self.cluster_dir);
            let greeting = ReadyMessage {
                cluster_dir: self.cluster_dir,
                coordination,
                binary: self.binary,
                restart: self.restart,
            };
            super::text::say(&greeting.text());
        }
    }

    fn ended(&mut self, node: usize, cause: &ExitCause) -> Result<(), DevError> {
        let now = Instant::now();
        self.cluster_dir.controls().set_paused(&self.cluster_dir.shape().endpoint(node), false);
        let had_started = self.reporter.has_started();
        if *cause == ExitCause::Removed {
            let lines = self.reporter.ended(node, now, cause, &RestartPlan::Never);
            self.printer.print_all(&lines);
            self.announce_if_ready(had_started);
            self.write_process_file();
            return Ok(());
        }
        if !had_started && !cause.is_deliberate() {
            let cause = match cause {
                ExitCause::Failed { reason, .. } if self.cluster_dir.is_temporary() => {
                    format!("exited unexpectedly: {reason} (--data-dir DIR keeps its log)")
                }
                other => other.describe(),
            };
            return Err(DevError::Start { node, cause });
        }
        self.write_process_file();
        // The node may have been killed right after the lock was taken.
        self.poll_fault_injection();
        let restart_plan = if self.due.contains_key(&node) {
            // The button "Restart" has stopped it.
            self.due.insert(node, now + MIN_PAUSE);
            RestartPlan::Restart(MIN_PAUSE)
        } else if self.restart || self.has_faults {
            let mut pause = self.processes[node].next_pause();
            if self.has_faults {
                // The fault injector kills the node this often on purpose.
                pause = MIN_PAUSE;
            }
            self.due.insert(node, now + pause);
            RestartPlan::Restart(pause)
        } else {
            RestartPlan::Manual(command(&self.processes[node]))
        };
        let lines = self.reporter.ended(node, now, cause, &restart_plan);
        self.printer.print_all(&lines);
        self.announce_if_ready(had_started);
        Ok(())
    }

    fn restart(&mut self, node: usize) {
        // The node is still stopping, or was started manually. It can be restarted here when that process exits.
        if self.processes[node].is_running() || self.cluster_dir.is_in_use(node) {
            self.due.insert(node, Instant::now() + MIN_PAUSE);
            return;
        }
        self.due.remove(&node);
        let now = Instant::now();
        match self.processes[node].start() {
            Ok(()) => {
                let lines = self.reporter.started(node, now);
                self.printer.print_all(lines.as_slice());
                self.write_process_file();
            }
            Err(error) => {
                let pause = self.processes[node].next_pause();
                self.due.insert(node, Instant::now() + pause);
                self.printer.print(&format!("cannot start node {node}; retrying in {pause:?}: {error}"));
            }
        }
    }

    /// Does what the buttons of the consoles have requested.
    fn poll_buttons(&mut self) {
        let (controls, shape) = (self.cluster_dir.controls(), self.cluster_dir.shape());
        for node in 0..shape.nodes {
            let endpoint = shape.endpoint(node);
            let Some(action) = controls.take(&endpoint) else { continue };
            let (process, name) = (&self.processes[node], action.name());
            if self.by_hand().contains(&node) || self.reporter.is_removed(node) {
                self.printer.print(&format!(
                    "console: cannot {name} node {node}: it was started manually, or removed"
                ));
                continue;
            }
            self.printer.print(&format!("console: {name} node {node}"));
            controls.set_paused(&endpoint, action == Action::Pause && process.is_running());
            match action {
                Action::Kill => process.signal(ProcessSignal::KILL),
                Action::Pause => process.signal(ProcessSignal::STOP),
                Action::Resume => process.signal(ProcessSignal::CONT),
                Action::Restart => {
                    process.signal(ProcessSignal::TERM);
                    process.signal(ProcessSignal::CONT);
                    self.due.insert(node, Instant::now());
                }
            }
        }
    }

    /// Writes the processes of the nodes to a file, for other programs.
    fn write_process_file(&self) {
        let members = (0..self.processes.len()).filter(|&node| !self.reporter.is_removed(node));
        let processes: Vec<_> = members.map(|node| (node, self.processes[node].id())).collect();
        if let Err(error) = self.process_file.write(self.cluster_dir, &processes) {
            self.printer.print(&format!("kvctl verify --chaos cannot find the nodes: {error}"));
        }
    }

    /// Handles the start and the end of fault injection by another program. Nodes that had exited before the
    /// start are restarted, and those that are still paused at the end are resumed.
    fn poll_fault_injection(&mut self) {
        let has_faults = self.cluster_dir.has_faults();
        if has_faults == self.has_faults {
            return;
        }
        self.has_faults = has_faults;
        if has_faults {
            self.printer.print("kvctl verify started injecting faults");
            for node in 0..self.processes.len() {
                let is_stopped = self.processes[node].id().is_none() && !self.cluster_dir.is_in_use(node);
                if is_stopped && !self.reporter.is_removed(node) {
                    self.due.entry(node).or_insert_with(Instant::now);
                }
            }
        } else {
            self.processes.iter().for_each(|process| process.signal(ProcessSignal::CONT));
            self.printer.print("kvctl verify stopped injecting faults");
        }
    }

    /// Reads and writes need no keeper, so the cluster keeps serving while the keeper restarts.
    async fn keeper_failed(&mut self, reason: String) -> Result<(), DevError> {
        if !self.reporter.has_started() {
            return Err(DevError::KeeperFailed(reason));
        }
        self.coordination.clear().await;
        let pause = self.keeper_restarts.ended(Instant::now());
        self.keeper_due = Some(Instant::now() + pause);
        self.printer.print(&format!("the keeper has failed: {reason}"));
        self.printer.print("  reads and writes continue; no new leader can be elected until it is back");
        self.printer.print(&format!("  restarting it in {pause:?}"));
        Ok(())
    }

    async fn restart_keeper(&mut self) {
        self.keeper_due = None;
        match self.coordination.restart(self.cluster_dir).await {
            Ok(()) => {
                self.keeper_restarts.started(Instant::now());
                self.printer.print("the keeper was restarted");
            }
            Err(error) => {
                let pause = self.keeper_restarts.ended(Instant::now());
                self.keeper_due = Some(Instant::now() + pause);
                self.printer.print(&format!("{error}; retrying in {pause:?}"));
            }
        }
    }

    /// Stops everything that belongs to the cluster. Returns the nodes that were started manually and could
    /// not be stopped.
    pub(super) async fn stop(mut self) -> Option<String> {
        let mut asked = BTreeSet::new();
        self.stop_manual_nodes(&mut asked).await;
        for node in stop_all(&mut self.processes, STOP_TIMEOUT).await {
            self.printer.print(&format!(
                "node {node} did not stop within {} s and was killed",
                STOP_TIMEOUT.as_secs()
            ));
        }
        let all_gone = async {
            while !self.by_hand().is_empty() {
                // A node that was just starting could not receive the request before.
                self.stop_manual_nodes(&mut asked).await;
                sleep(MANUAL_NODES_INTERVAL).await;
            }
        };
        if timeout(STOP_TIMEOUT, all_gone).await.is_ok() {
            return None;
        }
        let shape = self.cluster_dir.shape();
        let name = |&node: &usize| format!("node {node} ({})", shape.endpoint(node));
        let left: Vec<String> = self.by_hand().iter().map(name).collect();
        for name in &left {
            self.printer.print(&format!("{name} was started manually, did not stop, and is still running"));
        }
        self.printer.print(&format!("the data stays in {}", self.cluster_dir.path().display()));
        Some(left.join(", "))
    }

    /// The nodes whose data is used by a process that `kvd dev` did not start.
    fn by_hand(&self) -> Vec<usize> {
        let is_by_hand =
            |node: &usize| !self.processes[*node].is_running() && self.cluster_dir.is_in_use(*node);
        (0..self.processes.len()).filter(is_by_hand).collect()
    }

    /// Sends stop requests to manually started nodes, until each has accepted one.
    async fn stop_manual_nodes(&self, asked: &mut BTreeSet<usize>) {
        for node in self.by_hand() {
            if !asked.contains(&node) && watch::request_stop(&Endpoint::of(self.cluster_dir, node)).await {
                asked.insert(node);
                self.printer.print(&format!("node {node} was started manually; stopping it too"));
            }
        }
    }
}

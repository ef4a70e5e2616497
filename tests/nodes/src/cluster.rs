//! The hosts and processes of a run, and an operator who restarts the nodes that exit.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use fastrand::Rng;
use quorumkv_kernel::{Host, Kernel, ProcessId, Program, Report};

use crate::clients::{ETCD_PORT, PORT, VIOLATION};
use crate::options::Options;
use crate::probes::Probes;

/// The limit on open files of each node.
pub(crate) const MAX_FILES: usize = 512;

/// The time after which the operator restarts a node that has exited.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The conditions that a run waits for are checked at least this often.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The status of a Rust program that has panicked. Higher ones are those of signals.
const PANIC_STATUS: i32 = 101;

/// The settings of a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shape {
    size: usize,
    has_zookeeper: bool,
    /// With more than two, kvd has a runtime with several threads.
    cores: u8,
    state_file_kib: u32,
    log_retain_kib: u32,
}

pub(crate) struct Cluster<'a> {
    pub(crate) kernel: Kernel,
    pub(crate) random: Rng,
    pub(crate) nodes: Vec<Node>,
    pub(crate) zookeeper: Option<Host>,
    /// The host of all clients.
    clients: Host,
    /// A host that only leaks connections.
    pub(crate) leaker: Host,
    /// The node that has last become the leader.
    pub(crate) leader: usize,
    /// How often a node has become the leader.
    pub(crate) epochs: u32,
    pub(crate) probes: Probes,
    /// What was done to the cluster.
    pub(crate) story: Vec<String>,
    /// Whether stored data is gone for good, so that some keys cannot be read.
    pub(crate) has_lost_keys: bool,
    /// Whether all members were put back to older copies.
    pub(crate) has_lost_writes: bool,
    /// Whether a link refuses new connections.
    pub(crate) has_closed_links: bool,
    shape: Shape,
    options: &'a Options,
    workload: Option<ProcessId>,
    /// The last line of each process, and its exit status.
    ends: BTreeMap<ProcessId, (String, Option<i32>)>,
}

pub(crate) struct Node {
    pub(crate) host: Host,
    pub(crate) process: Option<ProcessId>,
    restart_at: Option<Duration>,
    /// How often it has exited by itself since the cluster was last healed.
    pub(crate) exits: u32,
    /// Whether a fault explains an exit.
    pub(crate) may_exit: bool,
    /// Whether it has had a reason to discard its data.
    pub(crate) is_harmed: bool,
}

impl Shape {
    pub(crate) fn choose(random: &mut Rng, least_nodes: usize) -> Self {
        let sizes = Vec::from_iter([1, 3, 3, 3, 5].into_iter().filter(|&size| size >= least_nodes));
        Self {
            size: sizes[random.usize(..sizes.len())],
            has_zookeeper: random.bool(),
            cores: [2, 2, 4][random.usize(..3)],
            state_file_kib: [16, 64, 256][random.usize(..3)],
            log_retain_kib: [64, 65_536][random.usize(..2)],
        }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {}", self.size, if self.has_zookeeper { "--zookeeper" } else { "--peers" })
    }
}

impl<'a> Cluster<'a> {
    /// Starts the nodes and their probes. The nodes have the first addresses.
    pub(crate) fn new(shape: Shape, mut random: Rng, options: &'a Options) -> Result<Self> {
        let mut kernel = Kernel::new(random.u64(..))?;
        let mut nodes = Vec::new();
        for _ in 0..shape.size {
            let (host, restart_at) =
                (kernel.add_host(shape.cores)?, Some(Duration::from_millis(random.u64(..300))));
            nodes.push(Node { host, process: None, restart_at, exits: 0, may_exit: false, is_harmed: false });
        }
        let mut cluster = Self {
            zookeeper: shape.has_zookeeper.then(|| kernel.add_host(2)).transpose()?,
            clients: kernel.add_host(1)?,
            leaker: kernel.add_host(1)?,
            probes: Probes::new(shape.size),
            leader: 0,
            epochs: 0,
            story: Vec::new(),
            has_lost_keys: false,
            has_lost_writes: false,
            has_closed_links: false,
            workload: None,
            ends: BTreeMap::new(),
            kernel,
            random,
            nodes,
            shape,
            options,
        };
        if let Some(host) = cluster.zookeeper {
            let flags = format!("--host={host} --insecure --data-dir=data --log=warn");
            cluster.kernel.spawn(host, &program(options.keeperd.clone(), &flags))?;
        }
        cluster.start_client("probe")?;
        Ok(cluster)
    }

    pub(crate) fn all(&self) -> Vec<usize> {
        (0..self.nodes.len()).collect()
    }

    /// The data directory of a node.
    pub(crate) fn data(&self, node: usize) -> PathBuf {
        self.kernel.directory(self.nodes[node].host).join("data")
    }

    /// Adds a sentence to the story of the run.
    pub(crate) fn tell(&mut self, what: String) {
        self.trace("=====", &what);
        self.story.push(what);
    }

    /// Starts a node, unless it runs.
    pub(crate) fn start(&mut self, node: usize) -> Result<()> {
        let Node { host, process: None, .. } = self.nodes[node] else { return Ok(()) };
        let Shape { size, state_file_kib, log_retain_kib, .. } = self.shape;
        let peers = Vec::from_iter(self.nodes.iter().map(|node| node.host.to_string())).join(",");
        let form = self.zookeeper.map_or_else(
            || format!("--peers={peers}"),
            |zookeeper| format!("--zookeeper={zookeeper}:2181/cluster --cluster-size={size}"),
        );
        let flags = format!(
            "{form} --host={host} --port={PORT} --etcd-listen={ETCD_PORT} --insecure --data-dir=data --cache-mib=32 \
             --log-segment-kib=16384 --log-retain-kib={log_retain_kib} --state-file-kib={state_file_kib}"
        );
        let mut program = program(self.options.kvd.clone(), &flags);
        program.variables.extend(self.options.bug.clone().map(|bug| ("QUORUMKV_MUTANT".to_owned(), bug)));
        self.nodes[node].process = Some(self.kernel.spawn(host, &program)?);
        self.nodes[node].restart_at = None;
        Ok(())
    }

    /// Kills a node, which stays down until it is started.
    pub(crate) fn kill(&mut self, node: usize) {
        self.nodes[node].restart_at = None;
        self.nodes[node].process.take().into_iter().for_each(|process| self.kernel.kill(process));
        self.probes.forget(node);
    }

    /// Stops a node with SIGTERM. It stays down until it is started.
    pub(crate) fn stop(&mut self, node: usize) -> Result<()> {
        if let Some(process) = self.nodes[node].process {
            let may_exit = std::mem::replace(&mut self.nodes[node].may_exit, true);
            self.kernel.terminate(process)?;
            self.await_exit(process, Duration::from_secs(20), &format!("node {node} stops"))?;
            self.nodes[node].may_exit = may_exit;
        }
        self.kill(node);
        Ok(())
    }

    /// Starts one of the [clients](crate::clients::Client).
    pub(crate) fn start_client(&mut self, name: &str) -> Result<ProcessId> {
        let arguments = format!("{name} {}", self.nodes.len());
        self.kernel.spawn(
            self.clients,
            &Program { max_files: 1024, ..program(std::env::current_exe()?, &arguments) },
        )
    }

    pub(crate) fn start_workload(&mut self) -> Result<()> {
        self.workload = Some(self.start_client("workload")?);
        self.run_for(Duration::from_secs(1))
    }

    /// Stops the workload, which checks its histories.
    pub(crate) fn finish_workload(&mut self) -> Result<()> {
        let Some(workload) = self.workload.take() else { return Ok(()) };
        self.kernel.terminate(workload)?;
        self.await_exit(workload, Duration::from_secs(200), "the histories are right")
    }

    /// Requires that each member can read all keys, and that no intact one has discarded its data.
    pub(crate) fn audit(&mut self) -> Result<()> {
        if !self.has_lost_keys {
            let audit = self.start_client("audit")?;
            self.await_exit(audit, Duration::from_secs(60), "each member reads all keys")?;
        }
        for node in self.all() {
            let has_discarded = self.data(node).join("damaged-1").exists();
            ensure!(
                self.nodes[node].is_harmed || !has_discarded,
                "node {node} has discarded its intact data"
            );
        }
        Ok(())
    }

    /// Requires that a process exits with status 0.
    pub(crate) fn await_exit(&mut self, process: ProcessId, within: Duration, what: &str) -> Result<()> {
        let waited = self
            .run_until(within, what, |cluster| Ok(matches!(cluster.ends.get(&process), Some((_, Some(_))))));
        match self.ends.get(&process) {
            Some((_, Some(0))) | None => waited,
            Some((line, None)) => waited.map_err(|error| error.context(line.clone())),
            Some((line, Some(status))) => bail!("it is not true that {what}: status {status}: {line}"),
        }
    }

    pub(crate) fn run_for(&mut self, time: Duration) -> Result<()> {
        let end = self.kernel.now() + time;
        while self.kernel.now() < end {
            self.step(end)?;
        }
        Ok(())
    }

    pub(crate) fn run_for_up_to(&mut self, most: Duration) -> Result<()> {
        let time = most.mul_f64(self.random.f64());
        self.run_for(time)
    }

    /// Runs until a condition holds, and fails if that takes too long.
    pub(crate) fn run_until(
        &mut self,
        within: Duration,
        what: &str,
        mut holds: impl FnMut(&Self) -> Result<bool>,
    ) -> Result<()> {
        let end = self.kernel.now() + within;
        while !holds(self)? {
            ensure!(self.kernel.now() < end, "after {within:?}, it is not true that {what}");
            self.step(end)?;
        }
        Ok(())
    }

    fn step(&mut self, end: Duration) -> Result<()> {
        for (process, report) in self.kernel.run_until(end.min(self.kernel.now() + CHECK_INTERVAL))? {
            self.on_report(process, report)?;
        }
        let now = self.kernel.now();
        for node in 0..self.nodes.len() {
            if self.nodes[node].restart_at.is_some_and(|at| at <= now) {
                self.start(node)?;
            }
        }
        self.probes.check_health(now)
    }

    fn on_report(&mut self, process: ProcessId, report: Report) -> Result<()> {
        let node = self.nodes.iter().position(|node| node.process == Some(process));
        let source = node.map_or_else(|| "other".to_owned(), |node| format!("node {node}"));
        match report {
            Report::Line(line) if self.probes.hear(&line, self.kernel.now()) => {}
            Report::Line(line) => {
                self.trace(&source, &line);
                ensure!(!line.contains("panicked at"), "{source}: {line}");
                ensure!(self.has_lost_writes || !line.starts_with(VIOLATION), "{line}");
                if let Some(node) = node.filter(|_| line.contains("became leader")) {
                    (self.leader, self.epochs) = (node, self.epochs + 1);
                }
                self.ends.insert(process, (line, None));
            }
            Report::Exit(status) => {
                self.trace(&source, &format!("exits with status {status}"));
                let (line, ended) = self.ends.entry(process).or_default();
                *ended = Some(status);
                let Some(node) = node else { return Ok(()) };
                ensure!(
                    self.nodes[node].may_exit && status < PANIC_STATUS,
                    "{source} exits with status {status}: {line}"
                );
                self.kill(node);
                self.nodes[node].exits += 1;
                self.nodes[node].restart_at = Some(self.kernel.now() + RESTART_DELAY);
            }
        }
        Ok(())
    }

    fn trace(&self, source: &str, line: &str) {
        if self.options.is_verbose {
            // The simulated time takes the place of a log's own.
            let line =
                line.split_once("Z ").filter(|_| line.starts_with("2030-")).map_or(line, |(_, rest)| rest);
            println!("{:8.3} {source:6} {line}", self.kernel.now().as_secs_f64());
        }
    }
}

fn program(path: PathBuf, arguments: &str) -> Program {
    let arguments = arguments.split_whitespace().map(str::to_owned).collect();
    Program { path, arguments, variables: Vec::new(), max_files: MAX_FILES as u64 }
}

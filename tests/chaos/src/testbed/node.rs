//! The slot of a `kvd`: its network namespace, its disk, its clock, and its process if one runs.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use quorumkv_disks::faulty::Disk;
use quorumkv_tests::probe;
use rustix::process::{Pid, Signal, kill_process};

use super::clock::{Clock, Shim};
use super::command::ip;
use super::network::{Network, Place, within};
use super::owner::Owner;
use crate::load::Load;

/// The port for clients and nodes.
const PORT: u16 = 5000;

/// The port for etcd's clients.
const ETCD_PORT: u16 = 2379;

/// The port of the metrics.
const ADMIN_PORT: u16 = 6000;

/// How long a node that may be paused gets to serve its metrics.
const METRICS_TIMEOUT: Duration = Duration::from_millis(500);

/// The program and the arguments of a node, besides those that identify it.
#[derive(Clone, Debug)]
pub(super) struct Program {
    pub(super) binary: PathBuf,
    pub(super) earlier: Option<PathBuf>,
    pub(super) arguments: Vec<String>,
    pub(super) load: Load,
}

/// Which kvd a node starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Release {
    /// The one from which the cluster is upgraded.
    Earlier,
    /// The one under test.
    Current,
}

/// Until this is dropped, a fault explains that the node finds its state damaged.
#[derive(Debug)]
pub(crate) struct ExpectedDamage<'a>(&'a Node);

impl Drop for ExpectedDamage<'_> {
    fn drop(&mut self) {
        if let Some(span) = self.0.damaged_spans.lock().last_mut() {
            span.end = self.0.logged().len();
        }
    }
}

/// The result of killing a process.
#[derive(Clone, Copy, Debug)]
pub struct KillResult {
    /// Whether it was still running.
    pub ran: bool,
    /// Its exit status.
    pub status: ExitStatus,
}

/// A node, running or not.
#[derive(Debug)]
pub struct Node {
    number: usize,
    namespace: String,
    place: Place,
    endpoint: String,
    log: PathBuf,
    etcd_address: SocketAddr,
    program: Program,
    release: Mutex<Release>,
    /// The parts of the log that were written while a fault had damaged the state.
    damaged_spans: Mutex<Vec<Range<usize>>>,
    process: Mutex<Option<Child>>,
    /// The length of the log when the process started.
    log_before: AtomicU64,
    /// The disk's counts at that time.
    troubles_before: AtomicU64,
    full_reports_before: AtomicU64,
    clock: Clock,
    disk: Disk,
}

impl Node {
    pub(super) fn new(
        owner: &Owner,
        network: &Network,
        shim: &Shim,
        number: usize,
        program: &Program,
    ) -> Result<Self> {
        let namespace = owner.named(&format!("n{number}"));
        ip(&format!("netns add {namespace}"))?;
        let place = network.join(&namespace, u8::try_from(number + 1).context("few nodes")?)?;
        let address = network.address(place);
        let disk = Disk::mount(&owner.directory().join(format!("n{number}")))?;
        if program.load.uses_page_cache {
            disk.use_page_cache();
        }
        let mut program = program.clone();
        program.arguments.extend([
            format!("--host={address}"),
            format!("--port={PORT}"),
            format!("--admin-port={ADMIN_PORT}"),
            format!("--data-dir={}", disk.path().join("data").display()),
        ]);
        let etcd_address = SocketAddr::from((address, ETCD_PORT));
        program.arguments.extend(program.load.uses_etcd.then(|| format!("--etcd-listen={etcd_address}")));
        Ok(Self {
            number,
            namespace,
            place,
            endpoint: format!("{address}:{PORT}"),
            log: owner.directory().join(format!("n{number}.log")),
            etcd_address,
            release: Mutex::new(if program.earlier.is_some() { Release::Earlier } else { Release::Current }),
            damaged_spans: Mutex::default(),
            program,
            process: Mutex::new(None),
            log_before: AtomicU64::new(0),
            troubles_before: AtomicU64::new(0),
            full_reports_before: AtomicU64::new(0),
            clock: Clock::new(shim, &owner.directory().join(format!("n{number}.clock")))?,
            disk,
        })
    }

    /// Its number, from 0.
    #[must_use]
    pub const fn number(&self) -> usize {
        self.number
    }

    /// Its location in the network.
    #[must_use]
    pub const fn place(&self) -> Place {
        self.place
    }

    /// Its network namespace.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// Where clients reach it.
    #[must_use]
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    pub(super) const fn etcd_address(&self) -> SocketAddr {
        self.etcd_address
    }

    /// The release that it starts.
    #[must_use]
    pub fn release(&self) -> Release {
        *self.release.lock()
    }

    /// Chooses the release for its next start.
    pub fn install(&self, release: Release) {
        *self.release.lock() = release;
    }

    /// Its disk.
    #[must_use]
    pub const fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Its clock.
    #[must_use]
    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Its data directory.
    #[must_use]
    pub const fn data(&self) -> &'static str {
        "data"
    }

    /// Its log file, across restarts.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Whether its metrics say that its own keeper leads. Blocks.
    #[must_use]
    pub fn keeper_leads(&self) -> bool {
        let metrics = || -> Result<String> {
            let admin = SocketAddr::new(self.endpoint.parse::<SocketAddr>()?.ip(), ADMIN_PORT);
            probe::http_get_within(admin, &admin.to_string(), "/metrics", METRICS_TIMEOUT)
        };
        metrics().is_ok_and(|text| text.contains("\nkvd_keeper_leader 1"))
    }

    /// Starts its process, unless it runs.
    pub(super) fn start(&self, argument: Option<String>) -> Result<()> {
        let mut process = self.process.lock();
        if process.is_some() {
            return Ok(());
        }
        let log = OpenOptions::new().create(true).append(true).open(&self.log);
        let log = log.with_context(|| format!("open {}", self.log.display()))?;
        self.log_before.store(log.metadata()?.len(), Ordering::Relaxed);
        self.troubles_before.store(self.disk.troubles(), Ordering::Relaxed);
        self.full_reports_before.store(self.disk.full_reports(), Ordering::Relaxed);
        let earlier = self.program.earlier.as_ref().filter(|_| self.release() == Release::Earlier);
        let binary = earlier.unwrap_or(&self.program.binary);
        let mut command = Command::new(binary);
        // The environment of this run must not configure the nodes.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("KVD_")) {
            command.env_remove(name);
        }
        if earlier.is_none() {
            command.arg(format!("--state-file-kib={}", self.program.load.state_file_kib));
        }
        self.clock.give_to(&mut command);
        // If this program is killed, its nodes exit because their stdin closes.
        command.arg("--stop-with-stdin").args(&self.program.arguments).args(argument).stdin(Stdio::piped());
        command.stdout(log.try_clone()?).stderr(log);
        let started = within(&self.namespace, || command.spawn())?;
        *process = Some(started.with_context(|| format!("run {}", binary.display()))?);
        Ok(())
    }

    /// Whether its process runs, or is paused.
    #[must_use]
    pub fn is_running(&self) -> bool {
        matches!(self.process.lock().as_mut().map(Child::try_wait), Some(Ok(None)))
    }

    /// Sends a signal to its process.
    ///
    /// # Errors
    /// It is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let mut process = self.process.lock();
        // Only this code reaps the child, so its pid is not reused before its exit was seen.
        let running = process.as_mut().map(Child::try_wait);
        let (Some(Ok(None)), Some(child)) = (running, process.as_ref()) else {
            bail!("node {} is not running", self.number);
        };
        let pid = Pid::from_raw(i32::try_from(child.id())?).context("a process has an id")?;
        kill_process(pid, signal).with_context(|| format!("send a signal to node {}", self.number))
    }

    /// Whether its disk has given its process a reason to exit since it started.
    #[must_use]
    pub fn had_disk_errors(&self) -> bool {
        self.disk.troubles() > self.troubles_before.load(Ordering::Relaxed) || self.lacked_space_to_convert()
    }

    /// A conversion checks the free space first, so no write fails. The mere report of a full disk is no reason for
    /// any other exit.
    fn lacked_space_to_convert(&self) -> bool {
        self.disk.full_reports() > self.full_reports_before.load(Ordering::Relaxed)
            && self.logged_since_start().contains("converting the state of an earlier release needs about")
    }

    /// Kills its process with SIGKILL and waits until it is gone, which may take as long as a slow sync.
    /// Returns its exit status, unless it was already reaped.
    ///
    /// # Errors
    /// The exit status cannot be read.
    pub fn kill(&self) -> Result<Option<KillResult>> {
        let Some(mut child) = self.process.lock().take() else { return Ok(None) };
        let ran = matches!(child.try_wait(), Ok(None));
        // An error means that it has already exited.
        let _ = child.kill();
        let status = child.wait().with_context(|| format!("wait for node {}", self.number))?;
        Ok(Some(KillResult { ran, status }))
    }

    /// The exit status, if the process has exited on its own. Returned only once.
    ///
    /// # Errors
    /// The exit status cannot be read.
    pub fn take_exit_status(&self) -> Result<Option<ExitStatus>> {
        let mut process = self.process.lock();
        let Some(child) = process.as_mut() else { return Ok(None) };
        let ended = child.try_wait().with_context(|| format!("wait for node {}", self.number))?;
        if ended.is_some() {
            *process = None;
        }
        Ok(ended)
    }

    /// Everything that it has logged.
    #[must_use]
    pub fn logged(&self) -> String {
        self.logged_after(0)
    }

    /// Records that a fault is about to damage its state.
    pub(crate) fn expect_damaged_state(&self) -> ExpectedDamage<'_> {
        self.damaged_spans.lock().push(self.logged().len()..usize::MAX);
        ExpectedDamage(self)
    }

    pub(crate) fn expects_damaged_state(&self) -> bool {
        self.damaged_spans.lock().last().is_some_and(|span| span.end == usize::MAX)
    }

    /// Its log, without what it said about its state while a fault had damaged that.
    pub(crate) fn logged_without_expected_damage(&self) -> String {
        let (spans, mut offset) = (self.damaged_spans.lock(), 0);
        let is_unexpected = |line: &&str| {
            let is_expected = line.contains("the state") && spans.iter().any(|span| span.contains(&offset));
            offset += line.len();
            !is_expected
        };
        self.logged().split_inclusive('\n').filter(is_unexpected).collect()
    }

    /// Its log since it was last started.
    #[must_use]
    pub fn logged_since_start(&self) -> String {
        self.logged_after(self.log_before.load(Ordering::Relaxed))
    }

    fn logged_after(&self, offset: u64) -> String {
        let mut bytes = Vec::new();
        // A node that was never started has logged nothing.
        if let Ok(mut file) = File::open(&self.log) {
            let _ = file.seek(SeekFrom::Start(offset)).and_then(|_| file.read_to_end(&mut bytes));
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.disk.heal();
        if let Err(error) = self.kill() {
            eprintln!("{error:#}");
        }
    }
}

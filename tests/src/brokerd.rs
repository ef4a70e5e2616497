//! A brokerd cluster and its keepers, as child processes.

pub mod goals;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::cluster::brokerd_binary;
use crate::keeperd::Keeperd;
use crate::probe;
use crate::process::Process;
use crate::zookeeper::ReservedPort;

/// Short ticks, so that the sessions of dead brokers expire quickly.
const KEEPER: &[&str] = &["--tick-time=500ms"];

/// The deadline of every wait.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A broker, running or not.
pub struct Broker {
    process: Process,
    port: ReservedPort,
    peers: ReservedPort,
    page: ReservedPort,
}

/// Brokers and their keepers. Field order matters: the processes are dropped first.
pub struct Cluster {
    /// The brokers, counted from 0.
    pub brokers: Vec<Broker>,
    /// The keepers at which they register.
    pub keepers: Vec<Keeperd>,
    /// Additional flags of the brokers that start from now on. With any, they write audit logs too.
    pub arguments: Vec<String>,
    /// Holds the logs, and the data unless `data` is set.
    directory: TempDir,
    data: Option<PathBuf>,
}

impl Cluster {
    /// Starts a cluster and waits for a leader.
    pub fn start(count: usize) -> Result<Self> {
        Self::start_on(count, None)
    }

    /// The same with three keepers.
    pub fn start_with_ensemble(count: usize) -> Result<Self> {
        Self::begin(count, None, Keeperd::start_ensemble(3, KEEPER)?, &[])
    }

    /// Like [`Self::start`], with additional flags for the keeper and for the brokers.
    pub fn start_with(count: usize, keeper: &[&str], brokers: &[&str]) -> Result<Self> {
        Self::begin(count, None, vec![Keeperd::start(&[KEEPER, keeper].concat())?], brokers)
    }

    /// Like [`Self::start`], with the data under `data`.
    pub fn start_on(count: usize, data: Option<PathBuf>) -> Result<Self> {
        Self::begin(count, data, vec![Keeperd::start(KEEPER)?], &[])
    }

    fn begin(count: usize, data: Option<PathBuf>, keepers: Vec<Keeperd>, arguments: &[&str]) -> Result<Self> {
        let arguments = arguments.iter().map(|&it| it.to_owned()).collect();
        let directory = tempfile::tempdir()?;
        let broker = |number| {
            let log = directory.path().join(format!("{number}.log"));
            let [port, peers, page] =
                [ReservedPort::reserve()?, ReservedPort::reserve()?, ReservedPort::reserve()?];
            Ok(Broker { process: Process::new(format!("broker {number}"), Some(log)), port, peers, page })
        };
        let brokers = (1..=count).map(broker).collect::<Result<_>>()?;
        let mut cluster = Self { brokers, keepers, arguments, directory, data };
        (0..count).try_for_each(|at| cluster.spawn(at))?;
        cluster.wait_until("a leader", |cluster| Ok(cluster.leader().is_some()))?;
        Ok(cluster)
    }

    /// The bootstrap addresses.
    pub fn addresses(&self) -> String {
        let address = |broker: &Broker| format!("127.0.0.1:{}", broker.port.port());
        self.brokers.iter().map(address).collect::<Vec<_>>().join(",")
    }

    /// The address of one broker.
    pub fn address(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.brokers[at].port.port())
    }

    /// The address at which the other brokers reach one.
    pub fn peer_address(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.brokers[at].peers.port())
    }

    /// The log of a broker, across restarts.
    pub fn log(&self, at: usize) -> String {
        self.brokers[at].process.log()
    }

    /// The audit logs of all brokers.
    pub fn audit_logs(&self) -> String {
        (0..self.brokers.len()).filter_map(|at| fs::read_to_string(self.audit_file(at)).ok()).collect()
    }

    fn audit_file(&self, at: usize) -> PathBuf {
        self.directory.path().join(format!("{at}.audit"))
    }

    /// The directory of the logs, the audit logs and the data.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Starts a broker on its existing data.
    pub fn spawn(&mut self, at: usize) -> Result<()> {
        let keepers = self.keepers.iter().map(Keeperd::address).collect::<Vec<_>>().join(",");
        let data = self.data(at);
        let size = self.brokers.len();
        let broker = &self.brokers[at];
        let mut command = broker.process.command(&brokerd_binary()?)?;
        command.args(["--id", &(at + 1).to_string(), "--cluster-size", &size.to_string()]);
        command.args(["--zookeeper", &format!("{keepers}/queue"), "--group-delay", "0s"]);
        for (flag, port) in
            [("--port", &broker.port), ("--peer-port", &broker.peers), ("--page-port", &broker.page)]
        {
            command.arg(flag).arg(port.port().to_string());
        }
        if !self.arguments.is_empty() {
            command.args(&self.arguments).arg("--audit-log").arg(self.audit_file(at));
        }
        broker.process.spawn(command.arg("--data-dir").arg(data))
    }

    /// Gives a broker another peer port for its next start.
    pub fn move_peer_port(&mut self, at: usize) -> Result<()> {
        self.brokers[at].peers = ReservedPort::reserve()?;
        Ok(())
    }

    /// Waits for a broker that is expected to exit with a failure.
    pub fn wait_failed(&self, at: usize) -> Result<()> {
        let process = &self.brokers[at].process;
        self.wait_until("the broker exits", |_| Ok(!process.is_running()))?;
        ensure!(!process.take_exit_status()?.success(), "it has exited with status 0: {}", self.log(at));
        Ok(())
    }

    /// Kills a broker.
    pub fn kill(&mut self, at: usize) -> Result<()> {
        self.brokers[at].process.kill()
    }

    /// Stops a broker with SIGTERM and expects a clean exit.
    pub fn stop(&mut self, at: usize) -> Result<()> {
        let status = self.brokers[at].process.stop_blocking()?;
        ensure!(status.success(), "{status}: {}", self.log(at));
        Ok(())
    }

    /// Kills a broker and deletes its data.
    pub fn lose_disk(&mut self, at: usize) -> Result<()> {
        self.kill(at)?;
        Ok(fs::remove_dir_all(self.data(at))?)
    }

    /// How often a broker has been promoted to voter.
    pub fn times_voting(&self, at: usize) -> usize {
        self.log(at).matches("promoted to voter").count()
    }

    /// The broker that logged leadership of the highest epoch, if it is running.
    pub fn leader(&self) -> Option<usize> {
        let epoch = |at: usize| {
            let log = self.log(at);
            let (_, after) = log.rsplit_once("became leader epoch=")?;
            after.split('@').next()?.parse::<u64>().ok()
        };
        let (_, leader) = (0..self.brokers.len()).filter_map(|at| Some((epoch(at)?, at))).max()?;
        self.brokers[leader].process.is_running().then_some(leader)
    }

    /// Waits for a condition. The error has the logs of all brokers.
    pub fn wait_until(&self, what: &str, is: impl Fn(&Self) -> Result<bool>) -> Result<()> {
        let started = Instant::now();
        while !is(self)? {
            let logs = || (0..self.brokers.len()).map(|at| self.log(at)).collect::<Vec<_>>().join("\n---\n");
            ensure!(started.elapsed() < WAIT_TIMEOUT, "timed out waiting for {what}\n{}", logs());
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// The URL of a broker's console.
    pub fn page_address(&self, at: usize) -> String {
        format!("http://127.0.0.1:{}", self.brokers[at].page.port())
    }

    /// The resident memory of a broker, in bytes.
    pub fn memory(&self, at: usize) -> Result<usize> {
        Ok(probe::resident_bytes(self.brokers[at].process.pid()?)?.try_into()?)
    }

    /// The data directory of a broker.
    pub fn data(&self, at: usize) -> PathBuf {
        self.data.as_deref().unwrap_or(self.directory.path()).join(at.to_string())
    }

    /// The HTTP response of a broker's console.
    pub fn page(&self, at: usize, path: &str) -> Result<String> {
        self.page_as("localhost", at, path)
    }

    /// Like [`Self::page`], with this `Host` header.
    pub fn page_as(&self, host: &str, at: usize, path: &str) -> Result<String> {
        probe::http_get(self.brokers[at].page.address(), host, path)
    }
}

//! Keepers and brokers, each a process of its own.

pub mod goals;

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::cluster::brokerd_binary;
use crate::keeperd::Keeperd;
use crate::process::Process;
use crate::zookeeper::{ReservedPort, Slot};

/// How keepers are started: brokers that are gone are soon noticed.
const KEEPER: &[&str] = &["--tick-time=500ms"];

/// How long anything may take that should happen soon.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A broker, running or not.
pub struct Broker {
    process: Process,
    port: ReservedPort,
    peers: ReservedPort,
    page: ReservedPort,
}

/// Brokers and their keepers. Fields are dropped in their order: the processes end first.
pub struct Cluster {
    /// The brokers, counted from 0.
    pub brokers: Vec<Broker>,
    /// The keepers at which they register.
    pub keepers: Vec<Keeperd>,
    /// For the logs, and for the data if that is nowhere else.
    directory: TempDir,
    data: Option<PathBuf>,
    _slot: Slot,
}

impl Cluster {
    /// A cluster that has begun.
    pub fn start(count: usize) -> Result<Self> {
        Self::start_on(count, None)
    }

    /// The same with three keepers.
    pub fn start_with_ensemble(count: usize) -> Result<Self> {
        let slot = Slot::acquire()?;
        Self::begin(count, None, slot, Keeperd::start_ensemble(3, KEEPER)?)
    }

    /// The same with its data on this disk.
    pub fn start_on(count: usize, data: Option<PathBuf>) -> Result<Self> {
        let slot = Slot::acquire()?;
        Self::begin(count, data, slot, vec![Keeperd::start(KEEPER)?])
    }

    fn begin(count: usize, data: Option<PathBuf>, slot: Slot, keepers: Vec<Keeperd>) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let broker = |number| {
            let log = directory.path().join(format!("{number}.log"));
            let [port, peers, page] =
                [ReservedPort::reserve()?, ReservedPort::reserve()?, ReservedPort::reserve()?];
            Ok(Broker { process: Process::new(format!("broker {number}"), Some(log)), port, peers, page })
        };
        let brokers = (1..=count).map(broker).collect::<Result<_>>()?;
        let mut cluster = Self { brokers, keepers, directory, data, _slot: slot };
        (0..count).try_for_each(|at| cluster.spawn(at))?;
        cluster.wait_until("a leader", |cluster| Ok(cluster.leader().is_some()))?;
        Ok(cluster)
    }

    /// Where clients begin.
    pub fn addresses(&self) -> String {
        let address = |broker: &Broker| format!("127.0.0.1:{}", broker.port.port());
        self.brokers.iter().map(address).collect::<Vec<_>>().join(",")
    }

    /// The address of one broker.
    pub fn address(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.brokers[at].port.port())
    }

    /// What a broker has logged in all of its runs.
    pub fn log(&self, at: usize) -> String {
        self.brokers[at].process.log()
    }

    /// Starts a broker, with the data that is there.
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
        Ok(broker.process.spawn(command.arg("--data-dir").arg(data))?)
    }

    /// Kills a broker.
    pub fn kill(&mut self, at: usize) -> Result<()> {
        Ok(self.brokers[at].process.kill()?)
    }

    /// Has a broker end by itself, as a service manager does.
    pub fn stop(&mut self, at: usize) -> Result<()> {
        let status = self.brokers[at].process.stop_blocking()?;
        ensure!(status.success(), "{status}: {}", self.log(at));
        Ok(())
    }

    /// Kills a broker, and deletes all that it had.
    pub fn lose_disk(&mut self, at: usize) -> Result<()> {
        self.kill(at)?;
        Ok(fs::remove_dir_all(self.data(at))?)
    }

    /// How often a broker has got a vote.
    pub fn times_voting(&self, at: usize) -> usize {
        self.log(at).matches("this broker has everything, and votes").count()
    }

    /// The broker that leads by its own log, in the highest epoch, if it runs.
    pub fn leader(&self) -> Option<usize> {
        let epoch = |at: usize| {
            let log = self.log(at);
            let (_, after) = log.rsplit_once("this broker leads epoch=")?;
            after.split('@').next()?.parse::<u64>().ok()
        };
        let (_, leader) = (0..self.brokers.len()).filter_map(|at| Some((epoch(at)?, at))).max()?;
        self.brokers[leader].process.is_running().then_some(leader)
    }

    /// Waits for a condition. The error has the logs of all brokers.
    pub fn wait_until(&self, what: &str, is: impl Fn(&Self) -> Result<bool>) -> Result<()> {
        let begun = Instant::now();
        while !is(self)? {
            let logs = || (0..self.brokers.len()).map(|at| self.log(at)).collect::<Vec<_>>().join("\n---\n");
            ensure!(begun.elapsed() < WAIT_TIMEOUT, "never seen: {what}\n{}", logs());
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Where the page of a broker is.
    pub fn page_address(&self, at: usize) -> String {
        format!("http://127.0.0.1:{}", self.brokers[at].page.port())
    }

    /// Where a broker has its data.
    pub fn data(&self, at: usize) -> PathBuf {
        self.data.as_deref().unwrap_or(self.directory.path()).join(at.to_string())
    }

    /// The text of a broker's page.
    pub fn page(&self, at: usize, path: &str) -> Result<String> {
        self.page_as("localhost", at, path)
    }

    /// The same under another name.
    pub fn page_as(&self, host: &str, at: usize, path: &str) -> Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.brokers[at].page.port()))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer)
    }
}

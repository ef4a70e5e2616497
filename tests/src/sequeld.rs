//! sequeld child processes, each with its own database, and the keeper that orders their requests.
//!
//! All functions block.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::sequeld_binary;
use crate::keeperd::Keeperd;
use crate::postgres::{Postgres, binaries};
use crate::process::Process;
use crate::zookeeper::ReservedPort;

/// The deadline of every wait.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(10);

/// A server prints this once it accepts clients.
const SERVES: &str = "listening on ";

/// The databases behind the servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A PostgreSQL server for each.
    Postgres,
    /// A file for each.
    Sqlite,
}

impl Kind {
    fn binaries(self) -> Result<Option<PathBuf>> {
        (self == Self::Postgres).then(binaries).transpose()
    }
}

/// One server, running or not.
pub struct Server {
    process: Process,
    port: ReservedPort,
    /// `None` with SQLite.
    pub postgres: Option<Postgres>,
    /// Its `--database`, if that is not the usual one.
    pub address: Option<String>,
}

/// The servers of one log. Dropping them kills all processes and deletes all data. Field order matters:
/// `sequeld` is dropped first.
pub struct Servers {
    /// The servers, counted from 0.
    pub servers: Vec<Server>,
    /// The keeper that has the log, unless [`Self::zookeeper`] names another.
    pub keeper: Keeperd,
    arguments: Vec<String>,
    directory: TempDir,
    /// Where the log is.
    pub zookeeper: String,
}

impl Servers {
    /// Starts `count` servers, and waits until all serve.
    pub fn start(count: usize, kind: Kind) -> Result<Self> {
        Self::start_with(count, kind, &[])
    }

    /// The same with these arguments for each `sequeld`.
    pub fn start_with(count: usize, kind: Kind, arguments: &[&str]) -> Result<Self> {
        Self::begin(count, kind.binaries()?.as_deref(), arguments, None)
    }

    /// The same with the PostgreSQL whose programs are in this directory.
    pub fn start_from(count: usize, binaries: &Path) -> Result<Self> {
        Self::begin(count, Some(binaries), &[], None)
    }

    /// The same with a log in this ZooKeeper.
    pub fn start_at(count: usize, kind: Kind, arguments: &[&str], zookeeper: String) -> Result<Self> {
        Self::begin(count, kind.binaries()?.as_deref(), arguments, Some(zookeeper))
    }

    fn begin(
        count: usize,
        postgres: Option<&Path>,
        arguments: &[&str],
        zookeeper: Option<String>,
    ) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let begin = |at| {
            let process =
                Process::new(format!("server {at}"), Some(directory.path().join(format!("{at}.log"))));
            let postgres = postgres.map(Path::to_owned);
            thread::spawn(move || server(process, postgres))
        };
        let begun: Vec<_> = (0..count).map(begin).collect();
        let keeper = Keeperd::start(&["--tick-time=500ms"])?;
        let ended = begun.into_iter().map(|begun| begun.join().expect("a server is prepared"));
        let zookeeper = zookeeper.unwrap_or_else(|| keeper.address());
        let mut servers = Self {
            zookeeper,
            servers: ended.collect::<Result<_>>()?,
            keeper,
            arguments: arguments.iter().map(ToString::to_string).collect(),
            directory,
        };
        (0..count).try_for_each(|at| servers.spawn(at))?;
        (0..count).try_for_each(|at| servers.wait_until_serving(at))?;
        Ok(servers)
    }

    /// The port for clients.
    pub fn port(&self, at: usize) -> u16 {
        self.servers[at].port.port()
    }

    /// The URL for clients.
    pub fn url(&self, at: usize) -> String {
        format!("postgres://postgres@127.0.0.1:{}/shop", self.port(at))
    }

    /// The database of a server itself: an address of PostgreSQL, or a file.
    pub fn database(&self, at: usize) -> String {
        let file = || self.directory.path().join(at.to_string()).join("shop.db").display().to_string();
        self.servers[at].postgres.as_ref().map_or_else(file, |postgres| postgres.url("shop"))
    }

    /// The directory with the logs of all servers, and their SQLite databases.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Makes a server reload its certificates and users.
    pub fn reload(&self, at: usize) -> Result<()> {
        self.servers[at].process.signal(Signal::HUP)
    }

    /// Freezes a server, but not its database.
    pub fn pause(&self, at: usize) -> Result<()> {
        self.servers[at].process.signal(Signal::STOP)
    }

    /// Continues a server that was paused.
    pub fn resume(&self, at: usize) -> Result<()> {
        self.servers[at].process.signal(Signal::CONT)
    }

    /// Kills a server, but not its database.
    pub fn kill(&mut self, at: usize) -> Result<()> {
        self.servers[at].process.kill_if_running();
        Ok(())
    }

    /// Stops a server gracefully, so that the others notice immediately.
    pub fn stop(&mut self, at: usize) -> Result<()> {
        self.servers[at].process.stop_blocking()?;
        Ok(())
    }

    /// Starts a server that was killed, and waits until it serves.
    pub fn restart(&mut self, at: usize) -> Result<()> {
        self.spawn(at)?;
        self.wait_until_serving(at)
    }

    /// Starts a server without waiting for it.
    pub fn spawn(&mut self, at: usize) -> Result<()> {
        fs::create_dir_all(self.directory.path().join(at.to_string()))?;
        let process = &self.servers[at].process;
        process.reset()?;
        let mut command = process.command(&sequeld_binary()?)?;
        let database = self.servers[at].address.clone().unwrap_or_else(|| self.database(at));
        command.args(["--database", &database, "--zookeeper", &self.zookeeper]);
        command.args(["--port", &self.port(at).to_string(), "--name", &format!("server{at}")]);
        process.spawn(command.args(&self.arguments))
    }

    /// Waits until a server accepts clients.
    pub fn wait_until_serving(&mut self, at: usize) -> Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while !self.log(at).contains(SERVES) {
            self.check_running(at)?;
            if Instant::now() > deadline {
                bail!("server {at} does not serve:\n{}", self.log(at));
            }
            thread::sleep(POLL);
        }
        Ok(())
    }

    /// Fails unless a server is running.
    pub fn check_running(&mut self, at: usize) -> Result<()> {
        self.servers[at].process.check_running()
    }

    /// A server's log since its last start.
    pub fn log(&self, at: usize) -> String {
        self.servers[at].process.log()
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // A test that returns an error is not panicking. The test runner shows this only on a failure.
        for (at, server) in self.servers.iter().enumerate() {
            println!("the log of server {at} ends with:\n{}", server.process.log_tail());
        }
    }
}

/// Reserves a port, and starts PostgreSQL if `binaries` is given.
fn server(process: Process, binaries: Option<PathBuf>) -> Result<Server> {
    let postgres = match binaries {
        None => None,
        Some(binaries) => {
            let postgres = Postgres::start_from(binaries, &["fsync=off"])?;
            postgres.create_database("shop")?;
            Some(postgres)
        }
    };
    Ok(Server { process, port: ReservedPort::reserve()?, postgres, address: None })
}

//! A `keeperd` child process, with its port, data and log.
//!
//! All functions block, as those of [`crate::zookeeper`] do.

pub mod leaders;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::probe;
use crate::process::Process;
use crate::process::binaries::keeperd_binary;
use crate::process::reserve::ReservedPort;
use crate::process::wait::WAIT_TIMEOUT;

/// The polling interval.
const POLL: Duration = Duration::from_millis(5);
/// The timeout of a four-letter word.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A `keeperd` with a data directory of its own. Dropping it kills it and deletes the directory.
#[derive(Debug)]
pub struct Keeperd {
    pub(crate) process: Process,
    binary: PathBuf,
    arguments: Vec<String>,
    directory: TempDir,
    port: ReservedPort,
    /// The port for other servers of its ensemble.
    _peers: Option<ReservedPort>,
}

impl Keeperd {
    /// Starts one with these arguments, besides port and data directory, and waits until it serves.
    ///
    /// # Errors
    /// It does not compile, or it does not serve; then the end of its log is shown.
    pub fn start(arguments: &[&str]) -> Result<Self> {
        let mut keeperd = Self::new(arguments, ReservedPort::reserve()?, None)?;
        keeperd.restart()?;
        Ok(keeperd)
    }

    /// Starts an ensemble of `count` servers with these arguments, and waits until all serve.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_ensemble(count: usize, arguments: &[&str]) -> Result<Vec<Self>> {
        let mut ensemble = Self::plan_ensemble(count, arguments)?;
        ensemble.iter_mut().try_for_each(Self::spawn)?;
        ensemble.iter_mut().try_for_each(Self::wait_for_leader)?;
        Ok(ensemble)
    }

    /// Prepares an ensemble like [`Self::start_ensemble`], without starting it.
    ///
    /// # Errors
    /// There are no ports, or it does not compile.
    pub fn plan_ensemble(count: usize, arguments: &[&str]) -> Result<Vec<Self>> {
        let reserve = |_| Ok((ReservedPort::reserve()?, ReservedPort::reserve()?));
        let ports = (0..count).map(reserve).collect::<Result<Vec<_>>>()?;
        // ZooKeeper's own port for elections is in the list, and never used.
        let server = |(i, (clients, peers)): (usize, &(ReservedPort, ReservedPort))| {
            format!("server.{}=127.0.0.1:{}:1;{}", i + 1, peers.port(), clients.port())
        };
        let servers = ports.iter().enumerate().map(server).collect::<Vec<_>>().join(" ");
        let mut ensemble = Vec::new();
        for (i, (clients, peers)) in ports.into_iter().enumerate() {
            let id = (i + 1).to_string();
            let own = ["--id", &id, "--servers", &servers];
            ensemble.push(Self::new(&[arguments, &own].concat(), clients, Some(peers))?);
        }
        Ok(ensemble)
    }

    fn new(arguments: &[&str], port: ReservedPort, peers: Option<ReservedPort>) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        Ok(Self {
            process: Process::new("keeperd", Some(directory.path().join("log"))),
            binary: keeperd_binary()?,
            arguments: arguments.iter().map(|&argument| argument.to_owned()).collect(),
            directory,
            port,
            _peers: peers,
        })
    }

    /// The entries of its `--servers`.
    #[must_use]
    pub fn list(&self) -> Vec<String> {
        let after = self.arguments.iter().skip_while(|argument| *argument != "--servers").nth(1);
        after.map(|list| list.split(' ').map(ToOwned::to_owned).collect()).unwrap_or_default()
    }

    /// Sets `--id` and `--servers` for the next start. An empty list makes it standalone.
    pub fn set_list(&mut self, id: usize, list: &[String]) {
        if let Some(place) = self.arguments.iter().position(|argument| argument == "--id") {
            self.arguments.drain(place..place + 4);
        }
        if !list.is_empty() {
            self.arguments.extend([
                "--id".to_owned(),
                id.to_string(),
                "--servers".to_owned(),
                list.join(" "),
            ]);
        }
    }

    /// Adds an argument for later starts.
    pub fn add_argument(&mut self, argument: &str) {
        self.arguments.push(argument.to_owned());
    }

    /// Removes the arguments that begin with `prefix`, for later starts.
    pub fn remove_arguments(&mut self, prefix: &str) {
        self.arguments.retain(|argument| !argument.starts_with(prefix));
    }

    /// The directory that holds its data and its log.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The address for clients: `127.0.0.1:port`. It stays the same over restarts.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port.port())
    }

    /// Starts the process on its existing data and waits until it serves.
    ///
    /// # Errors
    /// It runs already, cannot be started or does not serve.
    pub fn restart(&mut self) -> Result<()> {
        self.spawn()?;
        self.wait_until("ruok", "imok")
    }

    /// Starts the process.
    ///
    /// # Errors
    /// It runs already, or cannot be started.
    pub fn spawn(&mut self) -> Result<()> {
        let mut command = self.process.command(&self.binary)?;
        command.arg("--port").arg(self.port.port().to_string());
        command.arg("--data-dir").arg(self.directory.path().join("data"));
        self.process.spawn(command.args(["--4lw", "*", "--max-client-cnxns", "0"]).args(&self.arguments))
    }

    /// Deletes its data. It must be stopped.
    ///
    /// # Errors
    /// It runs, or the data cannot be deleted.
    pub fn lose_disk(&mut self) -> Result<()> {
        self.process.check_stopped()?;
        fs::remove_dir_all(self.directory.path().join("data")).context("cannot delete the data")
    }

    /// Moves its data away, and returns where to. It must not run.
    ///
    /// # Errors
    /// It runs, or the data cannot be moved.
    pub fn set_data_aside(&mut self) -> Result<PathBuf> {
        self.process.check_stopped()?;
        let aside = self.directory.path().join("aside");
        fs::rename(self.directory.path().join("data"), &aside).context("cannot move the data")?;
        Ok(aside)
    }

    /// The id of the process.
    ///
    /// # Errors
    /// It does not run.
    pub fn pid(&self) -> Result<u32> {
        self.process.pid()
    }

    /// Kills the process with SIGKILL and waits until it is gone.
    ///
    /// # Errors
    /// It has already exited, or has panicked.
    pub fn kill(&mut self) -> Result<()> {
        self.process.check_no_panic()?;
        self.process.kill()
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// It does not run.
    pub fn stop(&mut self) -> Result<ExitStatus> {
        self.process.stop_blocking()
    }

    /// Checks that the process is running and has not panicked.
    ///
    /// # Errors
    /// It has exited or panicked.
    pub fn check_running(&mut self) -> Result<()> {
        self.process.check_no_panic()?;
        self.process.check_running()
    }

    /// The answer to a four-letter word.
    ///
    /// # Errors
    /// There is no answer.
    pub fn ask(&self, word: &str) -> Result<String> {
        probe::exchange(self.port.address(), word, RESPONSE_TIMEOUT)
    }

    /// Whether it leads an ensemble.
    pub fn is_leader(&self) -> bool {
        self.ask("srvr").is_ok_and(|answer| answer.contains("Mode: leader"))
    }

    /// Its log, across restarts.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Waits until it leads, or has a leader.
    ///
    /// # Errors
    /// That takes too long.
    pub fn wait_for_leader(&mut self) -> Result<()> {
        self.wait_until("srvr", "\nMode: ")
    }

    /// Waits until the response to a four-letter word contains `wanted`.
    ///
    /// # Errors
    /// That takes too long.
    pub fn wait_until(&mut self, word: &str, wanted: &str) -> Result<()> {
        let started = Instant::now();
        loop {
            self.check_running()?;
            match self.ask(word) {
                Ok(answer) if answer.contains(wanted) => return Ok(()),
                other if started.elapsed() > WAIT_TIMEOUT => {
                    bail!(
                        "keeperd answers {word} with {other:?}; its log ends with:\n{}",
                        self.process.log_tail()
                    );
                }
                _ => thread::sleep(POLL),
            }
        }
    }
}

impl Drop for Keeperd {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("keeperd's log ends with:\n{}", self.process.log_tail());
        }
    }
}

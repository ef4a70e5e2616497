//! A `keeperd` child process, with its port, data and log.
//!
//! All functions block, as those of [`crate::zookeeper`] do.

pub mod leaders;
pub mod raw;

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::ExitStatus;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::process::binaries::keeperd_binary;
use crate::process::reserve::ReservedPort;
use crate::process::wait::WAIT_TIMEOUT;
use crate::process::{ClusterError, Process};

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
    pub fn start(arguments: &[&str]) -> Result<Self, ClusterError> {
        let mut keeperd = Self::new(arguments, ReservedPort::reserve()?, None)?;
        keeperd.restart()?;
        Ok(keeperd)
    }

    /// Starts an ensemble of `count` servers with these arguments, and waits until all serve.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_ensemble(count: usize, arguments: &[&str]) -> Result<Vec<Self>, ClusterError> {
        let mut ensemble = Self::plan_ensemble(count, arguments)?;
        ensemble.iter_mut().try_for_each(Self::spawn)?;
        ensemble.iter_mut().try_for_each(Self::wait_for_leader)?;
        Ok(ensemble)
    }

    /// Prepares an ensemble like [`Self::start_ensemble`], without starting it.
    ///
    /// # Errors
    /// There are no ports, or it does not compile.
    pub fn plan_ensemble(count: usize, arguments: &[&str]) -> Result<Vec<Self>, ClusterError> {
        let reserve = |_| Ok((ReservedPort::reserve()?, ReservedPort::reserve()?));
        let ports = (0..count).map(reserve).collect::<Result<Vec<_>, ClusterError>>()?;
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

    fn new(
        arguments: &[&str],
        port: ReservedPort,
        peers: Option<ReservedPort>,
    ) -> Result<Self, ClusterError> {
        let directory = tempfile::tempdir().map_err(io("create a temporary directory"))?;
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

    /// The address for clients: `127.0.0.1:port`. It stays the same over restarts.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port.port())
    }

    /// Starts the process on its existing data and waits until it serves.
    ///
    /// # Errors
    /// It runs already, cannot be started or does not serve.
    pub fn restart(&mut self) -> Result<(), ClusterError> {
        self.spawn()?;
        self.wait_until("ruok", "imok")
    }

    /// Starts the process.
    ///
    /// # Errors
    /// It runs already, or cannot be started.
    pub fn spawn(&mut self) -> Result<(), ClusterError> {
        let mut command = self.process.command(&self.binary)?;
        command.arg("--port").arg(self.port.port().to_string());
        command.arg("--data-dir").arg(self.directory.path().join("data"));
        self.process.spawn(command.args(["--4lw", "*", "--max-client-cnxns", "0"]).args(&self.arguments))
    }

    /// Deletes its data. It must be stopped.
    ///
    /// # Errors
    /// It runs, or the data cannot be deleted.
    pub fn lose_disk(&mut self) -> Result<(), ClusterError> {
        self.process.check_stopped()?;
        fs::remove_dir_all(self.directory.path().join("data")).map_err(io("delete the data"))
    }

    /// Moves its data away, and returns where to. It must not run.
    ///
    /// # Errors
    /// It runs, or the data cannot be moved.
    pub fn set_data_aside(&mut self) -> Result<PathBuf, ClusterError> {
        self.process.check_stopped()?;
        let aside = self.directory.path().join("aside");
        fs::rename(self.directory.path().join("data"), &aside).map_err(io("move the data"))?;
        Ok(aside)
    }

    /// The id of the process.
    ///
    /// # Errors
    /// It does not run.
    pub fn pid(&self) -> Result<u32, ClusterError> {
        self.process.pid()
    }

    /// Kills the process with SIGKILL and waits until it is gone.
    ///
    /// # Errors
    /// It has already exited, or has panicked.
    pub fn kill(&mut self) -> Result<(), ClusterError> {
        self.process.check_no_panic()?;
        self.process.kill()
    }

    /// Sends SIGTERM and waits for the exit.
    ///
    /// # Errors
    /// It does not run.
    pub fn stop(&mut self) -> Result<ExitStatus, ClusterError> {
        self.process.stop_blocking()
    }

    /// Checks that the process is running and has not panicked.
    ///
    /// # Errors
    /// It has exited or panicked.
    pub fn check_running(&mut self) -> Result<(), ClusterError> {
        self.process.check_no_panic()?;
        self.process.check_running()
    }

    /// Its resident memory, in bytes.
    ///
    /// # Errors
    /// It does not run.
    pub fn resident_bytes(&self) -> Result<u64, ClusterError> {
        let path = format!("/proc/{}/status", self.pid()?);
        let status = fs::read_to_string(path).map_err(io("read how much memory keeperd has"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kibibytes: u64 = line
            .and_then(|line| line.split_whitespace().next())
            .and_then(|number| number.parse().ok())
            .unwrap_or(0);
        Ok(kibibytes * 1024)
    }

    /// The answer to a four-letter word.
    ///
    /// # Errors
    /// There is no answer.
    pub fn ask(&self, word: &str) -> Result<String, ClusterError> {
        ask(self.port.port(), word).map_err(io("ask keeperd"))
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
    pub fn wait_for_leader(&mut self) -> Result<(), ClusterError> {
        self.wait_until("srvr", "\nMode: ")
    }

    /// Waits until the response to a four-letter word contains `wanted`.
    ///
    /// # Errors
    /// That takes too long.
    pub fn wait_until(&mut self, word: &str, wanted: &str) -> Result<(), ClusterError> {
        let started = Instant::now();
        loop {
            self.check_running()?;
            match self.ask(word) {
                Ok(answer) if answer.contains(wanted) => return Ok(()),
                other if started.elapsed() > WAIT_TIMEOUT => {
                    let last = format!("{other:?}; its log ends with:\n{}", self.process.log_tail());
                    let what = "keeperd serves".to_owned();
                    return Err(ClusterError::TimedOut { what, waited: WAIT_TIMEOUT, last });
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

fn ask(port: u16, word: &str) -> std::io::Result<String> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut stream = TcpStream::connect_timeout(&address, RESPONSE_TIMEOUT)?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(word.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn io(action: &str) -> impl FnOnce(std::io::Error) -> ClusterError {
    ClusterError::io(action.to_owned())
}

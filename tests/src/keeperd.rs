//! `keeperd` as a process of a test: its port, its data, its log.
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

use crate::cluster::{ClusterError, WAIT_TIMEOUT, keeperd_binary};
use crate::process::Process;
use crate::zookeeper::ReservedPort;

/// How often a server that does not serve yet is asked again.
const POLL: Duration = Duration::from_millis(5);
/// How long one question to a server may take.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// A `keeperd` with a data directory of its own. Dropping it kills it and deletes the directory.
#[derive(Debug)]
pub struct Keeperd {
    process: Process,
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
        keeperd.start_again()?;
        Ok(keeperd)
    }

    /// Starts an ensemble of so many, each with these arguments, and waits until all of them serve.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_ensemble(count: usize, arguments: &[&str]) -> Result<Vec<Self>, ClusterError> {
        let mut ensemble = Self::plan_ensemble(count, arguments)?;
        ensemble.iter_mut().try_for_each(Self::spawn)?;
        ensemble.iter_mut().try_for_each(Self::wait_until_led)?;
        Ok(ensemble)
    }

    /// An ensemble as [`Self::start_ensemble`] has it, of which no server is started yet.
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

    /// The list of servers that it is started with, one by one.
    #[must_use]
    pub fn list(&self) -> Vec<String> {
        let after = self.arguments.iter().skip_while(|argument| *argument != "--servers").nth(1);
        after.map(|list| list.split(' ').map(ToOwned::to_owned).collect()).unwrap_or_default()
    }

    /// Has the next start use this list of servers, or none: then the server is alone.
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

    /// Has later starts use this argument as well.
    pub fn add_argument(&mut self, argument: &str) {
        self.arguments.push(argument.to_owned());
    }

    /// The address for clients: `127.0.0.1:port`. It stays the same over restarts.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port.port())
    }

    /// Starts the process, with the data that is there, and waits until it serves.
    ///
    /// # Errors
    /// It runs already, cannot be started or does not serve.
    pub fn start_again(&mut self) -> Result<(), ClusterError> {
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

    /// Deletes its data, as if it had another disk. It must not run.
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
    /// It does not run any more: it ended by itself, which it never should.
    pub fn kill(&mut self) -> Result<(), ClusterError> {
        self.process.check_no_panic()?;
        self.process.kill()
    }

    /// Asks the process to end with SIGTERM and waits until it is gone.
    ///
    /// # Errors
    /// It does not run.
    pub fn stop(&mut self) -> Result<ExitStatus, ClusterError> {
        self.process.stop_blocking()
    }

    /// Checks that the process has not ended by itself and that nothing in it has panicked.
    ///
    /// # Errors
    /// It has, with the end of its log.
    pub fn check_runs(&mut self) -> Result<(), ClusterError> {
        self.process.check_no_panic()?;
        self.process.check_running()
    }

    /// Memory that the process has in use, in bytes.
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

    /// All that the process has written so far, over all restarts.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Waits until it leads, or has a leader.
    ///
    /// # Errors
    /// That takes too long.
    pub fn wait_until_led(&mut self) -> Result<(), ClusterError> {
        self.wait_until("srvr", "\nMode: ")
    }

    /// Waits until the answer to a word has this in it.
    ///
    /// # Errors
    /// That takes too long.
    pub fn wait_until(&mut self, word: &str, wanted: &str) -> Result<(), ClusterError> {
        let started = Instant::now();
        loop {
            self.check_runs()?;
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
    let mut stream = TcpStream::connect_timeout(&address, ASK_TIMEOUT)?;
    stream.set_read_timeout(Some(ASK_TIMEOUT))?;
    stream.write_all(word.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn io(action: &str) -> impl FnOnce(std::io::Error) -> ClusterError {
    ClusterError::io(action.to_owned())
}

//! A child process under test, and its log.

pub(crate) mod binaries;
pub(crate) mod reserve;
pub(crate) mod wait;

use std::env;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio};

use anyhow::{Context, Error, Result, anyhow};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

use wait::{WAIT_TIMEOUT, wait_until};

/// Number of log lines shown on a failure.
const TAIL: usize = 40;

/// The prefixes of the variables that configure the servers.
const SETTINGS_PREFIXES: [&str; 4] = ["KVD_", "KEEPERD_", "BROKERD_", "SEQUELD_"];

/// A restartable child process. Dropping it kills the child.
#[derive(Debug)]
pub(crate) struct Process {
    /// Identifies it in errors, such as "node 2".
    name: String,
    log: Option<PathBuf>,
    /// Set from a spawn until the test stops the child or collects its status. An exited child in here has
    /// therefore exited unexpectedly.
    child: Mutex<Option<Child>>,
}

impl Process {
    /// A process that has not been spawned. `log` is the file that [`Self::command`] sends its output to.
    pub(crate) fn new(name: impl Into<String>, log: Option<PathBuf>) -> Self {
        Self { name: name.into(), log, child: Mutex::new(None) }
    }

    /// A command that appends stdout and stderr to the log, and inherits no server settings from the test's
    /// environment.
    pub(crate) fn command(&self, program: &Path) -> Result<Command> {
        let mut command = Command::new(program);
        let is_setting = |name: &str| SETTINGS_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_setting)) {
            command.env_remove(name);
        }
        command.stdin(Stdio::null());
        if let Some(log) = &self.log {
            let open = || File::options().create(true).append(true).open(log);
            command.stdout(open()?).stderr(open()?);
        }
        Ok(command)
    }

    pub(crate) fn spawn(&self, command: &mut Command) -> Result<()> {
        self.check_stopped()?;
        *self.child.lock() = Some(command.spawn().with_context(|| format!("cannot spawn {}", self.name))?);
        Ok(())
    }

    /// Kills the child, if any, and empties the log.
    pub(crate) fn reset(&self) -> Result<()> {
        self.kill_if_running();
        Ok(self.log.iter().try_for_each(|log| fs::write(log, ""))?)
    }

    /// Takes stdout and stderr, if the command has piped both.
    pub(crate) fn take_pipes(&self) -> Option<(ChildStdout, ChildStderr)> {
        self.child.lock().as_mut().and_then(|child| child.stdout.take().zip(child.stderr.take()))
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.child.lock().as_mut().map(Child::try_wait), Some(Ok(None)))
    }

    pub(crate) fn pid(&self) -> Result<u32> {
        self.check_not_exited()?;
        self.child.lock().as_ref().map(Child::id).ok_or_else(|| self.not_running())
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        self.check_not_exited()?;
        if self.signal_if_running(signal)? { Ok(()) } else { Err(self.not_running()) }
    }

    fn signal_if_running(&self, signal: Signal) -> Result<bool> {
        let mut child = self.child.lock();
        let Some(child) = child.as_mut() else { return Ok(false) };
        // The child is reaped only under this lock, so its id cannot be reused before the signal is sent.
        let is_running = matches!(child.try_wait(), Ok(None));
        if is_running {
            kill_process(Pid::from_child(child), signal)?;
        }
        Ok(is_running)
    }

    /// Sends SIGKILL and reaps the child. Fails if it was not running.
    pub(crate) fn kill(&self) -> Result<()> {
        self.check_running()?;
        self.kill_if_running();
        Ok(())
    }

    pub(crate) fn kill_if_running(&self) {
        if let Some(mut child) = self.child.lock().take() {
            // An error means that it has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM and blocks until the child has exited.
    pub(crate) fn stop_blocking(&self) -> Result<ExitStatus> {
        self.signal_if_running(Signal::TERM)?;
        let mut child = self.child.lock().take().ok_or_else(|| self.not_running())?;
        Ok(child.wait()?)
    }

    /// Sends SIGTERM and waits until the child has exited.
    pub(crate) async fn stop(&self) -> Result<ExitStatus> {
        self.signal_if_running(Signal::TERM)?;
        self.wait_exit().await
    }

    /// Waits for an expected exit.
    pub(crate) async fn wait_exit(&self) -> Result<ExitStatus> {
        let exited = async || self.take_exit_status();
        Ok(wait_until(WAIT_TIMEOUT, &format!("{} has exited", self.name), exited).await?)
    }

    pub(crate) fn take_exit_status(&self) -> Result<ExitStatus> {
        let mut child = self.child.lock();
        let status = child.as_mut().ok_or_else(|| self.not_running())?.try_wait()?;
        let status = status.ok_or_else(|| self.still_running())?;
        *child = None;
        Ok(status)
    }

    pub(crate) fn check_running(&self) -> Result<()> {
        self.pid().map(drop)
    }

    pub(crate) fn check_stopped(&self) -> Result<()> {
        self.check_not_exited()?;
        if self.child.lock().is_some() { Err(self.still_running()) } else { Ok(()) }
    }

    /// Fails if the child has exited unexpectedly.
    pub(crate) fn check_not_exited(&self) -> io::Result<()> {
        let Some(status) = self.child.lock().as_mut().map(Child::try_wait).transpose()?.flatten() else {
            return Ok(());
        };
        let (name, log) = (&self.name, self.log_tail());
        Err(io::Error::other(format!("{name} exited unexpectedly ({status}); its log ends with:\n{log}")))
    }

    pub(crate) fn check_no_panic(&self) -> io::Result<()> {
        match self.read_log()?.lines().find(|line| line.contains("panicked at")) {
            Some(line) => Err(io::Error::other(format!("{} panicked: {line}", self.name))),
            None => Ok(()),
        }
    }

    /// The output of all runs since the last [`Self::reset`]; empty before the first spawn.
    pub(crate) fn read_log(&self) -> io::Result<String> {
        let bytes =
            self.log.as_ref().filter(|log| log.exists()).map(fs::read).transpose()?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The log, or the reason why it cannot be read.
    pub(crate) fn log(&self) -> String {
        self.read_log().unwrap_or_else(|error| error.to_string())
    }

    pub(crate) fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL)..].join("\n")
    }

    fn not_running(&self) -> Error {
        anyhow!("{} is not running", self.name)
    }

    fn still_running(&self) -> Error {
        anyhow!("{} is still running", self.name)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_if_running();
    }
}

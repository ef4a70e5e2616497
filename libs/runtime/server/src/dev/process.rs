//! Servers as child processes, which end with their parent and can be restarted.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use std::{env, future};

use futures::future::{FutureExt, select_all, try_join_all};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::{Instant, sleep, timeout};

use super::Restarts;
use crate::logging;

/// How many bytes [`Process::log_tail`] returns at most.
const TAIL_BYTES: u64 = 64 << 10;

/// A server, whether or not its process runs.
#[derive(Debug)]
pub struct Process {
    program: &'static str,
    binary: PathBuf,
    arguments: Vec<OsString>,
    log: PathBuf,
    /// The offset in the log at which this run begins.
    log_from: u64,
    /// The server stops when its standard input is closed.
    running: Option<(Child, Option<ChildStdin>)>,
    restarts: Restarts,
}

impl Process {
    /// The server `program` in `binary`, not started yet. Its output is appended to `log`.
    #[must_use]
    pub fn new(program: &'static str, binary: &Path, log: PathBuf) -> Self {
        let (binary, restarts) = (binary.to_owned(), Restarts::default());
        Self { program, binary, arguments: Vec::new(), log, log_from: 0, running: None, restarts }
    }

    /// Adds a flag.
    #[must_use]
    pub fn flag(mut self, name: &str, value: impl AsRef<OsStr>) -> Self {
        self.arguments.extend([name.into(), value.as_ref().to_owned()]);
        self
    }

    /// The binary and its arguments.
    pub fn command_line(&self) -> impl Iterator<Item = &OsStr> {
        std::iter::once(self.binary.as_os_str()).chain(self.arguments.iter().map(OsString::as_os_str))
    }

    /// The process id, if the process runs.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.running.as_ref()?.0.id()
    }

    /// Whether it was started, and its exit has not been seen.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Its log file.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Starts the process.
    ///
    /// # Errors
    /// The system's error, with the name of the file.
    ///
    /// # Panics
    /// It runs already.
    pub fn start(&mut self) -> io::Result<()> {
        assert!(self.running.is_none(), "{} runs already", self.program);
        let failed = |action: &'static str, path: &Path| {
            let path = path.display().to_string();
            move |error: io::Error| io::Error::new(error.kind(), format!("cannot {action} {path}: {error}"))
        };
        let log =
            File::options().create(true).append(true).open(&self.log).map_err(failed("open", &self.log))?;
        self.log_from = log.metadata()?.len();
        let mut command = Command::new(&self.binary);
        // The user's variables may have settings for some other server.
        let prefix = format!("{}_", self.program.to_uppercase());
        for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with(&prefix)) {
            command.env_remove(name);
        }
        command.args(&self.arguments).arg("--stop-with-stdin");
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
        // Ctrl-C in a terminal reaches only this process, which then stops the others in order.
        command.process_group(0).kill_on_drop(true);
        let mut child = command.spawn().map_err(failed("run", &self.binary))?;
        // Waiting for a child would close its standard input.
        let stdin = child.stdin.take();
        self.running = Some((child, stdin));
        self.restarts.started(Instant::now());
        Ok(())
    }

    /// Sends a signal, if the process runs.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            // The process has not been waited for, so its id is still its own, even if it has ended.
            let _ = kill_process(pid, signal);
        }
    }

    /// How long to wait before the next start.
    pub fn next_pause(&mut self) -> Duration {
        self.restarts.ended(Instant::now())
    }

    /// The end of the output of its latest run.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn log_tail(&self) -> io::Result<String> {
        let mut file = File::open(&self.log)?;
        let from = self.log_from.max(file.metadata()?.len().saturating_sub(TAIL_BYTES));
        file.seek(SeekFrom::Start(from))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Waits for its exit, and for ever if it does not run. Cancel safe.
    async fn exit(&mut self) -> io::Result<ExitStatus> {
        let Some((child, _)) = &mut self.running else { return future::pending().await };
        let status = child.wait().await;
        self.running = None;
        status
    }
}

/// Waits until one of the processes exits, and returns its index. Waits for ever if none runs. Cancel safe.
///
/// # Panics
/// The slice is empty.
pub async fn next_exit(processes: &mut [Process]) -> (usize, io::Result<ExitStatus>) {
    let (status, index, _) = select_all(processes.iter_mut().map(|process| process.exit().boxed())).await;
    (index, status)
}

/// Starts the processes, and restarts each one that exits, with a message on stdout.
///
/// # Errors
/// A process cannot be started.
pub async fn supervise(processes: &mut [Process]) -> io::Result<Infallible> {
    async fn keep_running(process: &mut Process) -> io::Result<Infallible> {
        loop {
            process.start()?;
            let (status, pause) = (process.exit().await?, process.next_pause());
            let (program, log) = (process.program, process.log.display());
            logging::print(&format!(
                "{program} exited ({status}); restarting in {pause:?}; its log is {log}\n"
            ));
            sleep(pause).await;
        }
    }
    try_join_all(processes.iter_mut().map(keep_running)).await?;
    future::pending().await
}

/// Stops all running processes: with SIGTERM, and after `grace` with SIGKILL. Returns the indexes of those
/// that had to be killed.
pub async fn stop_all(processes: &mut [Process], grace: Duration) -> Vec<usize> {
    async fn signal_and_wait(processes: &mut [Process], signal: Signal) {
        for process in &*processes {
            process.signal(signal);
            // A paused process could not react to SIGTERM.
            process.signal(Signal::CONT);
        }
        while processes.iter().any(Process::is_running) {
            drop(next_exit(processes).await);
        }
    }
    let _ = timeout(grace, signal_and_wait(processes, Signal::TERM)).await;
    let killed = (0..processes.len()).filter(|&index| processes[index].is_running()).collect();
    signal_and_wait(processes, Signal::KILL).await;
    killed
}

//! Runs a test in network and mount namespaces of its own, and real processes inside them.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, keeperd_binary, kvctl_binary, kvd_binary};
use quorumkv_tests::server::Server;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// Set in the process that runs inside the namespaces. With `_NAME` appended, it is the path of a program.
const INSIDE: &str = "KV_TEST_NAMESPACE";

/// Runs the calling test again in new namespaces, where it calls `test`. The network has only loopback.
pub(crate) fn isolated(programs: &[&str], test: impl FnOnce(&Sandbox) -> Result<()>) -> Result<()> {
    if env::var_os(INSIDE).is_some() {
        run("ip link set lo up")?;
        return test(&Sandbox(tempfile::tempdir()?));
    }
    let name = std::thread::current().name().context("a test's thread has its name")?.to_owned();
    // The outer process removes the files, because mounts keep the inner one from doing so.
    let scratch = tempfile::tempdir()?;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net"]).arg(env::current_exe()?).args(["--exact", &name, "--nocapture"]);
    command.env(INSIDE, "1").env("TMPDIR", scratch.path());
    for &program in programs {
        let binary = match program {
            "kvd" => kvd_binary()?,
            "kvctl" => kvctl_binary()?,
            "keeperd" => keeperd_binary()?,
            _ => Server::prepare(program)?.binary().to_owned(),
        };
        command.env(format!("{INSIDE}_{program}"), binary);
    }
    let output = command.output().context("run unshare")?;
    let report =
        format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success() && report.contains("1 passed"), "{report}");
    Ok(())
}

/// Runs a system command, split at spaces.
pub(crate) fn run(line: &str) -> Result<()> {
    let mut words = line.split(' ');
    let output =
        Command::new(words.next().context("a program")?).args(words).output().context(line.to_owned())?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Repeats `attempt` until it succeeds.
pub(crate) fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match attempt() {
            Ok(result) => return Ok(result),
            Err(error) if Instant::now() >= deadline => bail!("waited in vain until {what}: {error:#}"),
            Err(_) => sleep(Duration::from_millis(50)),
        }
    }
}

/// The working directory and the home of all processes of a test.
pub(crate) struct Sandbox(TempDir);

impl Sandbox {
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// A command of one of our programs, whose words are separated by spaces. It is run through `wrapper`.
    fn command(&self, wrapper: &[&str], line: &str) -> Result<Command> {
        let mut words = line.split(' ');
        let program = words.next().context("a program")?;
        let binary = env::var(format!("{INSIDE}_{program}")).context("the test names its programs")?;
        let mut all = wrapper.iter().copied().chain([binary.as_str()]).chain(words);
        let mut command = Command::new(all.next().context("a program")?);
        command.args(all).current_dir(self.path()).stdin(Stdio::null()).env_clear();
        command.envs(env::var_os("PATH").map(|path| ("PATH", path))).env("HOME", self.path());
        command.env("TMPDIR", self.path());
        Ok(command)
    }

    /// Starts a server.
    pub(crate) fn spawn(&self, line: &str) -> Result<Process> {
        let (log, path) = tempfile::NamedTempFile::new_in(self.path())?.keep()?;
        let child = self.command(&[], line)?.stdout(File::try_clone(&log)?).stderr(log).spawn()?;
        Ok(Process { child, log: path })
    }

    /// Runs a command to completion, through `wrapper`.
    pub(crate) fn output(&self, wrapper: &[&str], line: &str) -> Result<Output> {
        Ok(self.command(wrapper, line)?.output()?)
    }

    /// Runs a command that has to succeed, and returns its output.
    pub(crate) fn succeed(&self, line: &str) -> Result<String> {
        let output = self.output(&[], line)?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
    }

    /// Waits until the nodes at these endpoints are healthy.
    pub(crate) fn wait_healthy(&self, endpoints: &str) -> Result<()> {
        until("the cluster is healthy", || self.succeed(&format!("kvctl -e {endpoints} status"))).map(drop)
    }
}

/// A process that is killed when this is dropped.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub(crate) fn wait_exit(&mut self) -> Result<ExitStatus> {
        until("the process exits", || self.child.try_wait()?.context("it still runs"))
    }

    /// Sends SIGTERM, and waits for a successful exit.
    pub(crate) fn stop(&mut self) -> Result<()> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let status = self.wait_exit()?;
        ensure!(status.success(), "{status}: {}", self.log());
        Ok(())
    }

    pub(crate) fn kill(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

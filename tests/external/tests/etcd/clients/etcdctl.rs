//! Runs Debian's `etcdctl`. Command lines are split at spaces.

use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorumkv_tests::cluster::{WAIT_TIMEOUT, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::etcd::peer::ADVICE;

/// Longer than `check perf` takes.
const RUN_TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Etcdctl {
    pub(super) urls: Vec<String>,
}

/// A command that keeps running. Dropping it kills it.
pub(super) struct Running {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Etcdctl {
    pub(super) fn new(urls: &[String]) -> Self {
        Self { urls: urls.to_vec() }
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("etcdctl");
        // The defaults of 2 s and 5 s are too short for a loaded machine.
        command.args(["--dial-timeout=30s", "--command-timeout=30s", "--endpoints", &self.urls.join(",")]);
        command.args(line.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        command
    }

    pub(super) async fn output(&self, line: &str, input: &str) -> Result<Output> {
        let mut child = spawn(self.command(line).stderr(Stdio::piped()))?;
        child.stdin.take().context("a pipe")?.write_all(input.as_bytes()).await?;
        Ok(timeout(RUN_TIMEOUT, child.wait_with_output()).await.context(line.to_owned())??)
    }

    /// The words that a successful command prints, joined by spaces.
    pub(super) async fn feed(&self, line: &str, input: &str) -> Result<String> {
        let output = self.output(line, input).await?;
        ensure!(output.status.success(), "etcdctl {line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    pub(super) async fn run(&self, line: &str) -> Result<String> {
        self.feed(line, "").await
    }

    pub(super) async fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("-w json {line}")).await?)?)
    }

    /// Runs a command, and returns the revision of its answer.
    pub(super) async fn revision(&self, line: &str) -> Result<i64> {
        self.json(line).await?["header"]["revision"].as_i64().context("a revision")
    }

    pub(super) async fn prints(&self, line: &str, expected: &str) -> Result<()> {
        let printed = self.run(line).await?;
        ensure!(printed == expected, "etcdctl {line} prints {printed:?}, not {expected:?}");
        Ok(())
    }

    pub(super) async fn eventually_prints(&self, line: &str, expected: &str) -> Result<()> {
        Ok(wait_until(WAIT_TIMEOUT, line, async || self.prints(line, expected).await).await?)
    }

    pub(super) async fn fails(&self, line: &str, reason: &str) -> Result<()> {
        let output = self.output(line, "").await?;
        let told = String::from_utf8_lossy(&output.stderr);
        ensure!(
            !output.status.success() && told.contains(reason),
            "etcdctl {line}: {}: {told}",
            output.status
        );
        Ok(())
    }

    pub(super) fn start(&self, line: &str) -> Result<Running> {
        Running::start(&mut self.command(line))
    }
}

impl Running {
    pub(super) fn start(command: &mut Command) -> Result<Self> {
        let mut child = spawn(command)?;
        let lines = BufReader::new(child.stdout.take().context("a pipe")?).lines();
        Ok(Self { child, lines })
    }

    /// Its next lines that are not empty, joined by spaces.
    pub(super) async fn read(&mut self, count: usize) -> Result<String> {
        let mut lines = Vec::new();
        while lines.len() < count {
            let line = timeout(WAIT_TIMEOUT, self.lines.next_line()).await;
            let line = line.with_context(|| format!("etcdctl is silent after {lines:?}"))??;
            lines.extend(Some(line.context("etcdctl has exited")?).filter(|line| !line.is_empty()));
        }
        Ok(lines.join(" "))
    }

    /// Sends SIGINT, as Ctrl-C does, and waits for a successful exit.
    pub(super) async fn interrupt(self) -> Result<()> {
        let pid = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        kill_process(pid.context("etcdctl has exited")?, Signal::INT)?;
        self.succeed().await
    }

    pub(super) async fn succeed(mut self) -> Result<()> {
        let status = timeout(WAIT_TIMEOUT, self.child.wait()).await.context("etcdctl does not exit")??;
        ensure!(status.success(), "etcdctl: {status}");
        Ok(())
    }
}

fn spawn(command: &mut Command) -> Result<Child> {
    command.spawn().with_context(|| format!("etcdctl cannot be started: {ADVICE}"))
}

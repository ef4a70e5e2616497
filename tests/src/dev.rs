//! A running `kvd dev`, and its child processes.

use std::fs;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{WAIT_TIMEOUT, kvctl_binary, kvd_binary, mutant_binary, wait_until};
use crate::process::Process;
use crate::zookeeper::ReservedPort;

/// Ports for a cluster of up to five nodes, a keeper, and etcd's API on three nodes.
pub struct Ports {
    reserved: Vec<ReservedPort>,
}

impl Ports {
    /// Reserves them until this is dropped.
    pub fn reserve() -> Result<Self> {
        // Health and metrics are 1000 above.
        let distances = [0, 1, 2, 3, 4, 5, 6, 7, 8, 1000, 1001, 1002, 1003, 1004];
        Ok(Self { reserved: ReservedPort::reserve_together(&distances)? })
    }

    /// The port of node `i`.
    pub fn node(&self, i: u16) -> u16 {
        self.reserved[0].port() + i
    }

    /// The port of the keeper.
    pub fn keeper(&self) -> u16 {
        self.node(5)
    }

    /// The port of node `i` for etcd's API.
    pub fn etcd(&self, i: u16) -> u16 {
        self.node(6 + i)
    }

    /// The flags that choose these ports.
    pub fn flags(&self) -> [String; 2] {
        [format!("--base-port={}", self.node(0)), format!("--keeper-port={}", self.keeper())]
    }
}

/// kvctl at the first three of these nodes.
pub fn kvctl(ports: &Ports, arguments: &[&str]) -> Result<Command> {
    let endpoints: Vec<String> = (0..3).map(|i| format!("127.0.0.1:{}", ports.node(i))).collect();
    let mut command = Command::new(kvctl_binary()?);
    command.args(arguments).env("KVCTL_ENDPOINTS", endpoints.join(",")).stdin(Stdio::null());
    command.current_dir(std::env::temp_dir());
    Ok(command)
}

/// Runs [`kvctl`] to completion.
pub async fn run_kvctl(ports: &Ports, arguments: &[&str]) -> Result<Output> {
    let mut command = kvctl(ports, arguments)?;
    Ok(tokio::task::spawn_blocking(move || command.output()).await??)
}

/// The command `kvd dev`, with unrelated `KVD_…` settings in its environment.
pub fn command(arguments: &[String]) -> Result<Command> {
    Ok(with_dev_arguments(Command::new(kvd_binary()?), arguments))
}

/// The same with a deliberate bug in every node.
pub fn command_with_mutant(mutant: &str, arguments: &[String]) -> Result<Command> {
    let mut command = with_dev_arguments(Command::new(mutant_binary()?), arguments);
    command.env("QUORUMKV_MUTANT", mutant);
    Ok(command)
}

/// Like [`command`], after these shell commands and with SIGXFSZ ignored, so that a file size limit causes
/// errors.
pub fn command_that_survives_limits(arguments: &[String], commands: &str) -> Result<Command> {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("trap '' XFSZ; {commands} exec \"$0\" \"$@\"")]).arg(kvd_binary()?);
    Ok(with_dev_arguments(shell, arguments))
}

fn with_dev_arguments(mut command: Command, arguments: &[String]) -> Command {
    command.arg("dev").args(arguments).stdin(Stdio::null()).env_remove("KVCTL_ENDPOINTS");
    command.env("KVD_PORT", "1").env("KVD_ZOOKEEPER", "127.0.0.1:1").env("KVD_DATA_DIR", "/nowhere");
    // The printed commands must work from another directory.
    command.current_dir("/");
    command
}

/// Runs `kvd dev` until it exits.
pub fn run(arguments: &[String]) -> Result<Output> {
    Ok(command(arguments)?.output()?)
}

/// A running `kvd dev`. Dropping it kills it, which also stops its nodes.
pub struct Dev {
    process: Process,
    stderr: ChildStderr,
    printed: Arc<Mutex<String>>,
}

impl Dev {
    /// Starts it, and does not wait for anything.
    pub fn start(arguments: &[String]) -> Result<Self> {
        Self::spawn(command(arguments)?)
    }

    /// Spawns a customised command.
    pub fn spawn(mut command: Command) -> Result<Self> {
        // Pipes instead of a log file, because tests limit the file size of this process.
        let process = Process::new("kvd dev", None);
        process.spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
        let (mut stdout, stderr) = process.take_pipes().context("the output is piped")?;
        let printed = Arc::new(Mutex::new(String::new()));
        let shared = Arc::clone(&printed);
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = stdout.read(&mut bytes) {
                let text = String::from_utf8_lossy(&bytes[..count]).into_owned();
                shared.lock().push_str(&text);
            }
        });
        Ok(Self { process, stderr, printed })
    }

    /// Everything that it has printed.
    pub fn printed(&self) -> String {
        self.printed.lock().clone()
    }

    /// Waits until it has printed a line with these words, and returns that.
    pub async fn until(&self, words: &str) -> Result<String> {
        self.until_nth(1, words).await
    }

    /// Waits until it has printed the `n`th line with these words, from 1, and returns that.
    pub async fn until_nth(&self, n: usize, words: &str) -> Result<String> {
        let has_printed = async || {
            let printed = self.printed();
            // The last line may be incomplete.
            let whole = printed.rfind('\n').map_or("", |end| &printed[..end]);
            let line = whole.lines().filter(|line| line.contains(words)).nth(n - 1).map(str::to_owned);
            line.with_context(|| format!("it has printed:\n{printed}"))
        };
        Ok(wait_until(WAIT_TIMEOUT, &format!("kvd dev prints {words:?} {n} times"), has_printed).await?)
    }

    /// Waits until it has announced a leader.
    pub async fn until_begun(&self) -> Result<()> {
        self.until("leads (epoch").await?;
        Ok(())
    }

    /// The lines to paste.
    pub fn pasteable(&self) -> Result<[String; 3]> {
        let printed = self.printed();
        let find = |command: &str| {
            let line = printed.lines().find(|line| line.starts_with("  ") && line.ends_with(command));
            line.map(|line| line.trim().to_owned())
                .with_context(|| format!("no line for {command:?} in:\n{printed}"))
        };
        Ok([find(" put greeting hello")?, find(" get greeting")?, find(" kill-leader")?])
    }

    /// The data directory that it has printed.
    pub fn directory(&self) -> Result<PathBuf> {
        let printed = self.printed();
        let line = printed.lines().find_map(|line| line.strip_prefix("The data is in "));
        let path = line
            .and_then(|line| line.split(" and is ").next())
            .context("the data directory was not printed")?;
        Ok(PathBuf::from(path))
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        self.process.signal(signal)
    }

    /// Its process id.
    pub fn id(&self) -> Result<u32> {
        self.process.pid()
    }

    /// Its stderr, after it has exited.
    pub fn stderr(&mut self) -> Result<String> {
        let mut text = String::new();
        self.stderr.read_to_string(&mut text)?;
        Ok(text)
    }

    /// Runs the `n`th command that it has printed for restarting a node by hand.
    pub async fn start_manually(&self, n: usize) -> Result<Child> {
        let line = self.until_nth(n, "start it again with: ").await?;
        let line = line.split("start it again with: ").nth(1).context("a command")?.to_owned();
        // With `exec`, signals and the exit status are those of the command.
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec {line}")]).current_dir(std::env::temp_dir());
        Ok(command.stdin(Stdio::null()).stderr(Stdio::null()).spawn()?)
    }

    /// Waits for its exit.
    pub async fn end(&mut self) -> Result<ExitStatus> {
        self.process.wait_exit().await
    }

    /// Sends SIGINT twice, and checks for a clean exit that leaves no process behind.
    pub async fn interrupt(mut self) -> Result<String> {
        let directory = self.directory()?;
        self.signal(Signal::INT)?;
        self.until("Ctrl-C: stopping").await?;
        // It may have exited by now.
        let _ = self.signal(Signal::INT);
        let status = self.end().await?;
        self.until("stopped: nothing is left running").await?;
        ensure!(status.code() == Some(0), "exited with {status}:\n{}", self.printed());
        ensure!(processes_in(&directory)?.is_empty(), "left behind: {:?}", processes_in(&directory)?);
        Ok(self.printed())
    }
}

/// Runs a line of shell.
pub fn paste(line: &str) -> Result<Output> {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).stdin(Stdio::null()).env_remove("KVCTL_ENDPOINTS");
    let output = shell.current_dir(std::env::temp_dir()).output()?;
    ensure!(output.status.success(), "{line:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output)
}

/// Sends a signal to a process.
pub fn send(process: u32, signal: Signal) -> Result<()> {
    kill_process(Pid::from_raw(process.try_into()?).context("a process has an id")?, signal)?;
    Ok(())
}

/// The processes that have a directory below this one among their arguments: a cluster's nodes.
pub fn processes_in(directory: &Path) -> Result<Vec<u32>> {
    let directory = format!("{}/", directory.display());
    processes_with(|argument| argument.starts_with(directory.as_bytes()))
}

/// The process of node `i`, whoever has started it.
pub fn process_of(directory: &Path, i: usize) -> Result<Option<u32>> {
    let node = directory.join(format!("node-{i}"));
    Ok(processes_with(|argument| argument == node.as_os_str().as_bytes())?.first().copied())
}

fn processes_with(is_match: impl Fn(&[u8]) -> bool) -> Result<Vec<u32>> {
    let is_node = |process: &Path| {
        let command = fs::read(process.join("cmdline")).unwrap_or_default();
        command.split(|&byte| byte == 0).any(&is_match)
    };
    let processes = fs::read_dir("/proc")?.filter_map(|entry| Some(entry.ok()?.path()));
    let nodes = processes.filter(|process| is_node(process));
    Ok(nodes.filter_map(|process| process.file_name()?.to_str()?.parse().ok()).collect())
}

/// Waits until none of them is left.
pub async fn until_none_in(directory: &Path) -> Result<()> {
    let gone = async || {
        let left = processes_in(directory)?;
        ensure!(left.is_empty(), "{left:?} still run");
        Ok(())
    };
    Ok(wait_until(WAIT_TIMEOUT, "all nodes have exited", gone).await?)
}

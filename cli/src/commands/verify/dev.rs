//! Finds the cluster that `kvd dev` runs on this machine.
//!
//! While it runs, `kvd dev` keeps a file with the processes of its nodes in the temporary directory. The file
//! is trusted only if it belongs to this user, and if the lock of the cluster's directory is held. A process
//! gets a signal only if it is a child of that `kvd dev`.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use quorumkv_client::Endpoint;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde::Deserialize;

use crate::exit::{Code, Failure};

/// The prefix and the suffix of the file's name.
const PREFIX: &str = "quorumkv-dev-";
const SUFFIX: &str = ".json";

/// The version of the file's content.
const FORMAT: u32 = 1;

/// Locked by `kvd dev` as long as it runs.
const LOCK: &str = "LOCK";

/// Locked by the program that pauses and kills nodes. During that time, `kvd dev` always restarts nodes.
/// After that, it resumes nodes that are still paused, even if the program has crashed.
const FAULTS: &str = "FAULTS";

/// How long to wait for the lock, which `kvd dev` takes for a moment to check it.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The content of the file.
#[derive(Deserialize)]
struct ProcessFile {
    format: u32,
    /// The process of `kvd dev`.
    pid: i32,
    directory: PathBuf,
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    endpoint: String,
    /// The node's process, if it runs.
    pid: Option<i32>,
}

/// A `kvd dev` cluster. As long as this exists, no other program pauses or kills its nodes.
pub(super) struct DevCluster {
    file: PathBuf,
    /// The process of `kvd dev`.
    pid: i32,
    pub(super) endpoints: Vec<String>,
    _faults: File,
}

impl DevCluster {
    /// Finds the cluster to which these endpoints belong.
    pub(super) fn find(endpoints: &[Endpoint]) -> Result<Self, Failure> {
        let Some((file, content)) = process_file_of(endpoints) else {
            let named: Vec<&str> = endpoints.iter().map(Endpoint::as_str).collect();
            let message = format!(
                "--chaos is only for a cluster that this user runs with kvd dev on this machine, and {} is not one",
                named.join(",")
            );
            return Err(Failure::new(Code::NotPermitted, message)
                .advise("start one with `kvd dev`, or verify without --chaos"));
        };
        let endpoints: Vec<String> = content.nodes.iter().map(|node| node.endpoint.clone()).collect();
        if endpoints.len() < 3 {
            let message = format!(
                "--chaos stops a minority of the nodes at a time, and of {} there is none",
                endpoints.len()
            );
            return Err(
                Failure::new(Code::NotPermitted, message).advise("run `kvd dev` with three nodes or more")
            );
        }
        let faults = hold(&content.directory.join(FAULTS))?;
        Ok(Self { file, pid: content.pid, endpoints, _faults: faults })
    }

    /// Sends a signal to the process of a node, which must be a child of `kvd dev`. Returns the process id.
    pub(super) fn signal(&self, endpoint: &str, signal: Signal) -> Result<i32, Failure> {
        let content = read(&self.file).filter(|content| content.pid == self.pid);
        let node = content.and_then(|content| content.nodes.into_iter().find(|n| n.endpoint == endpoint));
        let pid = node.and_then(|node| node.pid).ok_or_else(|| not_running(endpoint))?;
        self.signal_process(pid, signal).map_err(|_| not_running(endpoint))?;
        Ok(pid)
    }

    /// Sends a signal to a process that belonged to a node.
    pub(super) fn signal_process(&self, pid: i32, signal: Signal) -> io::Result<()> {
        let process = Pid::from_raw(pid).filter(|_| parent(pid) == Some(self.pid));
        let process = process.ok_or(io::ErrorKind::NotFound)?;
        Ok(kill_process(process, signal)?)
    }
}

fn process_file_of(endpoints: &[Endpoint]) -> Option<(PathBuf, ProcessFile)> {
    let has = |content: &ProcessFile, endpoint: &Endpoint| {
        content.nodes.iter().any(|node| node.endpoint == endpoint.as_str())
    };
    let fits = |content: &ProcessFile| endpoints.iter().all(|endpoint| has(content, endpoint));
    process_files(&std::env::temp_dir()).into_iter().find(|(_, content)| fits(content))
}

fn not_running(endpoint: &str) -> Failure {
    Failure::new(Code::Unhealthy, format!("no process of kvd dev runs for {endpoint}"))
        .advise("check the output of kvd dev")
}

/// All trustworthy files.
fn process_files(directory: &Path) -> Vec<(PathBuf, ProcessFile)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let named = entries.filter(|entry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        name.starts_with(PREFIX) && name.ends_with(SUFFIX)
    });
    let read = named.filter_map(|entry| Some((entry.path(), read(&entry.path())?)));
    read.filter(|(_, content)| is_locked(&content.directory.join(LOCK))).collect()
}

fn read(path: &Path) -> Option<ProcessFile> {
    let metadata = fs::symlink_metadata(path).ok()?;
    let is_ours = metadata.is_file() && metadata.uid() == geteuid().as_raw();
    let text = fs::read_to_string(path).ok().filter(|_| is_ours)?;
    serde_json::from_str(&text).ok().filter(|content: &ProcessFile| content.format == FORMAT)
}

fn is_locked(path: &Path) -> bool {
    let lock = OpenOptions::new().write(true).open(path);
    lock.is_ok_and(|lock| matches!(lock.try_lock(), Err(TryLockError::WouldBlock)))
}

/// Takes the lock for pausing and killing nodes.
fn hold(path: &Path) -> Result<File, Failure> {
    let io = |error: &io::Error| Failure::io(&format!("lock {}", path.display()), error);
    let file =
        quorumkv_files::private().create(true).truncate(false).open(path).map_err(|error| io(&error))?;
    let until = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::Error(error)) => return Err(io(&error)),
            Err(TryLockError::WouldBlock) if Instant::now() < until => {
                std::thread::sleep(Duration::from_millis(5));
            }
            Err(TryLockError::WouldBlock) => {
                let message = "another kvctl verify --chaos pauses and kills the nodes of this cluster";
                return Err(Failure::new(Code::NotPermitted, message).advise("wait for it to finish"));
            }
        }
    }
}

/// The parent of a process.
fn parent(pid: i32) -> Option<i32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The process name before it is in parentheses and may contain anything.
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_file_of_a_running_kvd_dev_is_trusted() {
        let place = tempfile::tempdir().expect("a directory");
        let home = place.path().join("home");
        fs::create_dir(&home).expect("made");
        let lock = File::create(home.join(LOCK)).expect("made");
        let text = format!(
            r#"{{"format":1,"pid":1,"directory":{home:?},"nodes":[{{"endpoint":"127.0.0.1:1","pid":2}}]}}"#
        );
        fs::write(place.path().join("quorumkv-dev-1.json"), &text).expect("written");
        fs::write(place.path().join("quorumkv-dev-2.json"), "{}").expect("written");
        assert!(process_files(place.path()).is_empty(), "it has ended");
        lock.lock().expect("locked");
        assert_eq!(process_files(place.path()).len(), 1);
        fs::write(place.path().join("quorumkv-dev-1.json"), text.replace("\"format\":1", "\"format\":2"))
            .expect("written");
        assert!(process_files(place.path()).is_empty(), "what a later one says is not understood");
    }

    #[test]
    fn a_process_that_is_no_child_of_kvd_dev_gets_no_signal() {
        let own = i32::try_from(std::process::id()).expect("an id");
        let place = tempfile::tempdir().expect("a directory");
        let faults = hold(&place.path().join(FAULTS)).expect("held");
        let cluster = DevCluster { file: PathBuf::new(), pid: own, endpoints: Vec::new(), _faults: faults };
        assert!(cluster.signal_process(own, Signal::CONT).is_err(), "we are no child of ours");
        assert!(cluster.signal("127.0.0.1:1", Signal::CONT).is_err());
        assert!(parent(own).is_some());
    }
}

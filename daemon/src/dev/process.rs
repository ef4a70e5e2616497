//! A node as a process of its own.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;

use kvd_node::REMOVED;
use quorumkv_server::dev::{Process, next_exit};

use super::cluster_dir::ClusterDir;
use super::events::ExitCause;
use super::flags::{HOST, Shape};
use super::text;

/// The session timeout of the nodes. It is short enough to watch an election, and long enough for a busy
/// laptop.
const SESSION_TIMEOUT: &str = "3s";

/// A node logs this when a client requests its shutdown. Its exit code is then the same as after SIGTERM.
const KILLED: &str = " shutdown requested from=";

/// Node `i` of the cluster, not started yet.
pub(super) fn node(
    i: usize,
    shape: Shape,
    cluster_dir: &ClusterDir,
    zookeeper: &str,
    binary: &Path,
) -> Process {
    let mut process = Process::new("kvd", binary, cluster_dir.node_log(i))
        .flag("--host", HOST)
        .flag("--port", shape.port(i).to_string())
        .flag("--admin-port", shape.admin_port(i).to_string())
        .flag("--zookeeper", zookeeper)
        .flag("--session-timeout", SESSION_TIMEOUT)
        .flag("--cluster-size", shape.nodes.to_string())
        .flag("--dev-controls", cluster_dir.controls().directory())
        .flag("--data-dir", cluster_dir.node(i));
    if let Some(certificates) = cluster_dir.certificates() {
        process = process.flag("--secure", &certificates.node);
        if certificates.has_plain_zookeeper {
            process = process.flag("--zookeeper-tls", "off");
        }
    }
    match cluster_dir.etcd_ports() {
        Some(ports) => process.flag("--etcd-listen", ports.endpoint(i)),
        None => process,
    }
}

/// The command that starts a node in a terminal.
pub(super) fn command(process: &Process) -> String {
    process.command_line().map(|word| text::quoted(&word.to_string_lossy())).collect::<Vec<_>>().join(" ")
}

/// Waits until a node exits, and returns its index and the cause. Never completes if none is running. Cancel
/// safe.
pub(super) async fn wait_for_exit(processes: &mut [Process]) -> (usize, ExitCause) {
    let (index, status) = next_exit(processes).await;
    (index, cause(&processes[index], status))
}

fn cause(process: &Process, status: io::Result<ExitStatus>) -> ExitCause {
    let log = process.log_tail().unwrap_or_default();
    let failed = |reason| ExitCause::Failed { reason, log: process.log().to_owned() };
    match status {
        Ok(status) if status.success() && log.contains(KILLED) => ExitCause::KilledByKvctl,
        Ok(status) if status.success() => ExitCause::Graceful,
        Ok(status) if status.code() == Some(i32::from(REMOVED)) => ExitCause::Removed,
        Ok(status) => match status.signal() {
            Some(signal) => ExitCause::Killed(signal),
            None => failed(exit_reason(&log).map_or_else(|| status.to_string(), str::to_owned)),
        },
        Err(error) => failed(format!("it cannot be waited for: {error}")),
    }
}

/// The log line with a node's reason for exiting, or else its last line.
fn exit_reason(log: &str) -> Option<&str> {
    let mut lines = log.lines().rev().filter(|line| !line.trim().is_empty());
    let last = lines.clone().next();
    lines.find_map(|line| line.strip_prefix("kvd: ")).or(last)
}

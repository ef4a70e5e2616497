//! The `docker` command line: simple, and the same for every version of the engine.

use std::io;
use std::process::Command;

use anyhow::Result;

use crate::command::run;
use crate::process::reserve::Lock;

/// The label of every container and network that tests create. Its value names the [`Lock`] of their owner.
pub const OWNER_LABEL: &str = "quorumkv.tests.owner";

const MISSING: &str = "tests need Docker for ZooKeeper, and there is no `docker` command: install it (Debian: \
    `apt-get install docker.io`; elsewhere: https://docs.docker.com/engine/install), or set \
    KV_TEST_ZOOKEEPER=embedded to use this workspace's own keeper, or host:port for a ZooKeeper that runs already";
const DAEMON_DOWN: &str = "Docker is installed but its daemon does not answer: start it with \
    `systemctl start docker`, or as root with `dockerd &`, and make sure that this user may use it";

/// Makes sure that Docker is there and answers.
pub fn check() -> Result<()> {
    docker(&["version", "--format", "{{.Server.Version}}"]).map(drop).map_err(|error| {
        let is_missing =
            error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::NotFound);
        error.context(if is_missing { MISSING } else { DAEMON_DOWN })
    })
}

/// Runs `docker` with arguments and returns its stdout without the last newline.
pub fn docker<S: AsRef<str>>(arguments: &[S]) -> Result<String> {
    Ok(run(Command::new("docker").args(arguments.iter().map(AsRef::<str>::as_ref)))?.trim_end().to_owned())
}

/// The last lines of a container's log, for an error message.
pub fn log_tail(container: &str) -> String {
    last_log_lines(container, 20)
}

/// So many lines from the end of a container's log.
pub fn last_log_lines(container: &str, lines: usize) -> String {
    match Command::new("docker").args(["logs", "--tail", &lines.to_string(), container]).output() {
        Ok(output) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim_end().to_owned(),
        Err(error) => format!("no log: {error}"),
    }
}

/// Removes all containers of an owner with their data, and its networks.
pub fn remove_owned(owner: &str) -> Result<()> {
    let filter = format!("label={OWNER_LABEL}={owner}");
    remove(&["ps", "-aq", "--filter", &filter], &["rm", "-f", "-v"])?;
    remove(&["network", "ls", "-q", "--filter", &filter], &["network", "rm"])
}

/// Removes what test processes left behind that were killed before they could clean up.
pub fn remove_leftovers() -> Result<()> {
    let label = format!("label={OWNER_LABEL}");
    let format = format!("{{{{.Label \"{OWNER_LABEL}\"}}}}");
    let containers = docker(&["ps", "-a", "--filter", &label, "--format", &format])?;
    let networks = docker(&["network", "ls", "--filter", &label, "--format", &format])?;
    let mut owners: Vec<&str> = containers.lines().chain(networks.lines()).collect();
    owners.sort_unstable();
    owners.dedup();
    for owner in owners {
        if let Some(lock) = Lock::inherit(owner)? {
            remove_owned(owner)?;
            lock.remove();
        }
    }
    Ok(())
}

fn remove(list: &[&str], remove: &[&str]) -> Result<()> {
    let ids = docker(list)?;
    if ids.is_empty() {
        return Ok(());
    }
    docker(&remove.iter().copied().chain(ids.lines()).collect::<Vec<_>>())?;
    Ok(())
}

//! A file that lists the nodes' process ids for other local programs.
//!
//! It is in the system's directory for temporary files, and named after the first node's port. So it can be
//! found without knowing the cluster's own directory. `kvctl verify --chaos` reads it, and holds the lock
//! `FAULTS` in the cluster's directory while it pauses and kills nodes.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::cluster_dir::ClusterDir;

/// The version of the file's content.
const FORMAT: u32 = 1;

/// The file, which exists as long as the cluster runs.
#[derive(Debug)]
pub(super) struct ProcessFile {
    path: PathBuf,
}

/// The content of the file.
#[derive(Serialize)]
struct Content<'a> {
    format: u32,
    /// The process of `kvd dev`.
    pid: u32,
    directory: &'a Path,
    nodes: Vec<Node>,
}

#[derive(Serialize)]
struct Node {
    endpoint: String,
    /// The node's process; none if it does not run, or was started manually.
    pid: Option<u32>,
}

impl ProcessFile {
    /// The file of a cluster, not written yet.
    pub(super) fn new(cluster_dir: &ClusterDir) -> Self {
        let name = format!("quorumkv-dev-{}.json", cluster_dir.shape().base_port);
        Self { path: std::env::temp_dir().join(name) }
    }

    /// Writes the nodes with their processes. Readers see either the old content or the new one.
    pub(super) fn write(
        &self,
        cluster_dir: &ClusterDir,
        processes: &[(usize, Option<u32>)],
    ) -> io::Result<()> {
        let node = |&(i, pid)| Node { endpoint: cluster_dir.shape().endpoint(i), pid };
        let nodes = processes.iter().map(node).collect();
        let content =
            Content { format: FORMAT, pid: std::process::id(), directory: cluster_dir.path(), nodes };
        let directory = self.path.parent().expect("it is in a directory");
        // Only this user may write to it.
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        file.write_all(serde_json::to_string(&content)?.as_bytes())?;
        file.persist(&self.path)?;
        Ok(())
    }
}

impl Drop for ProcessFile {
    fn drop(&mut self) {
        // Readers ignore a remaining file, because the cluster's lock is not held.
        let _ = std::fs::remove_file(&self.path);
    }
}

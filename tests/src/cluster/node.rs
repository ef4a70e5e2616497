//! One `kvd` node: its process, ports and directory.

use std::path::{Path, PathBuf};

use super::ClusterError;
use crate::process::Process;
use crate::zookeeper::ReservedPort;

/// A node of a cluster, running or not.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) process: Process,
    pub(super) endpoint: String,
    pub(super) data_dir: PathBuf,
    pub(super) admin_port: ReservedPort,
    pub(super) etcd_port: Option<ReservedPort>,
    binary: PathBuf,
    arguments: Vec<String>,
    _port: ReservedPort,
}

impl Node {
    pub(super) fn new(
        index: usize,
        binary: PathBuf,
        arguments: Vec<String>,
        directory: &Path,
        port: ReservedPort,
        admin_port: ReservedPort,
        etcd_port: Option<ReservedPort>,
    ) -> Self {
        Self {
            process: Process::new(format!("node {index}"), Some(directory.join(format!("node-{index}.log")))),
            endpoint: format!("127.0.0.1:{}", port.port()),
            data_dir: Self::data_dir_in(directory, index),
            admin_port,
            etcd_port,
            binary,
            arguments,
            _port: port,
        }
    }

    pub(super) fn data_dir_in(directory: &Path, index: usize) -> PathBuf {
        directory.join(format!("node-{index}"))
    }

    pub(super) fn start_with(&self, change: impl FnOnce(&mut Vec<String>)) -> Result<(), ClusterError> {
        let mut arguments = self.arguments.clone();
        change(&mut arguments);
        self.process.spawn(self.process.command(&self.binary)?.args(arguments))
    }
}

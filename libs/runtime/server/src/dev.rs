//! What the `dev` commands share, which run a whole cluster on this machine.

mod parent_watch;
mod process;
mod restarts;

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use quorumkv_files::create_directory;
use tempfile::TempDir;

pub(crate) use self::parent_watch::stop_with_stdin;
pub use self::process::{Process, next_exit, stop_all, supervise};
pub use self::restarts::{MIN_PAUSE, Restarts};

/// The directory of a cluster.
#[derive(Debug)]
pub enum Workspace {
    /// That of `--data-dir`, which stays.
    Persistent(PathBuf),
    /// One that is deleted when this is dropped.
    Temporary(TempDir),
}

impl Workspace {
    /// Creates the given directory, or else a temporary one.
    ///
    /// # Errors
    /// The system's error.
    pub fn create(program: &str, data_dir: Option<&Path>) -> io::Result<Self> {
        match data_dir {
            Some(path) => create_directory(path).map(|()| Self::Persistent(path.to_owned())),
            None => TempDir::with_prefix(format!("{program}-dev-")).map(Self::Temporary),
        }
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            Self::Persistent(path) => path,
            Self::Temporary(directory) => directory.path(),
        }
    }
}

/// `wanted` if that port is free on loopback, and else any free one.
///
/// # Errors
/// No port is free.
pub fn free_port(wanted: u16) -> io::Result<u16> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    Ok(bind(wanted).or_else(|_| bind(0))?.local_addr()?.port())
}

//! The data directory: the lock that keeps other processes out, and the version of its layout.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub use quorumkv_server::data_dir::DataDirError as DirectoryError;
pub(super) use quorumkv_server::data_dir::io_error;
use quorumkv_server::data_dir::{Layout, LockedDir, move_others, renew_checksum};

use super::disk::Faults;
use super::snapshot;

/// The operator creates `myid`, and ZooKeeper's start scripts the other files of its deployments.
const LAYOUT: Layout = Layout {
    identity: "format",
    data: &[LOG, SNAPSHOTS],
    is_own: |name| {
        ["node.json", "node.json.new", "log.new", "snapshots.new", "starts.json", "starts.json.new"]
            .contains(&name)
            || ["myid", "initialize", "zookeeper_server.pid"].contains(&name)
            || name.contains(".cfg.dynamic")
    },
};

/// The folders of the log and of the snapshots.
pub(super) const LOG: &str = "log";
pub(super) const SNAPSHOTS: &str = "snapshots";

/// The beginning of the file `format`. The version of the directory's layout follows.
const NAME: &str = "quorumkv-keeper ";

/// The version of the directory's layout.
pub(super) const VERSION: u32 = 2;

/// The previous version, which is [converted](super::convert).
pub(super) const SINGLE: u32 = 1;

/// A data directory that this process has locked.
#[derive(Debug)]
pub(super) struct DataDirectory {
    directory: LockedDir,
    /// The version of its layout.
    pub(super) version: u32,
}

impl DataDirectory {
    /// Locks the directory. Creates it if it is absent or empty.
    pub(super) fn open(path: &Path, faults: &Faults) -> Result<Self, DirectoryError> {
        faults.create_directory(path).map_err(io_error("create", path))?;
        let (directory, version) = LockedDir::open(path, &LAYOUT, parse_format)?;
        if version.is_none() {
            write_format(path, faults)?;
        }
        let version = version.unwrap_or(VERSION);
        let directory = Self { directory, version };
        if version == VERSION {
            directory.replace(faults)?;
            directory.finish_replacement(faults)?;
        }
        let snapshots = directory.snapshots();
        faults.create_directory(&snapshots).map_err(io_error("create", &snapshots))?;
        Ok(directory)
    }

    pub(super) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The folder of the log.
    pub(super) fn log(&self) -> PathBuf {
        self.path().join(LOG)
    }

    /// The folder of the snapshots.
    pub(super) fn snapshots(&self) -> PathBuf {
        self.path().join(SNAPSHOTS)
    }

    /// Whether it has a snapshot or a segment of a log.
    pub(super) fn has_data_files(&self) -> Result<bool, DirectoryError> {
        for folder in [self.snapshots(), self.log()].iter().filter(|folder| folder.exists()) {
            for entry in fs::read_dir(folder).map_err(io_error("list", folder))? {
                if entry.map_err(io_error("list", folder))?.file_name().to_str().is_some_and(is_data_file) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// The staging folder that will replace this one.
    pub(super) fn staging(&self, folder: &str) -> PathBuf {
        self.path().join(format!("{folder}.new"))
    }

    /// Commits the staging folders.
    pub(super) fn converted(&self, faults: &Faults) -> Result<(), DirectoryError> {
        write_format(self.path(), faults)?;
        self.replace(faults)
    }

    /// Replaces the old folders with the staging folders.
    fn replace(&self, faults: &Faults) -> Result<(), DirectoryError> {
        for folder in [SNAPSHOTS, LOG] {
            let (new, old) = (self.staging(folder), self.path().join(folder));
            if new.exists() {
                if old.exists() {
                    move_others(&old, &new, is_data_file).map_err(io_error("replace", &old))?;
                    fs::remove_dir_all(&old).map_err(io_error("remove", &old))?;
                }
                faults.rename(&new, &old).map_err(io_error("rename", &new))?;
            }
        }
        Ok(())
    }
}

/// Gives the files of an earlier release their checksums, and corrects flipped bits. `format` needs none, since only two
/// contents are valid, and they differ in two bits.
pub(crate) fn renew_checksums(directory: &Path) {
    for name in ["node.json", "provenance.json", "starts.json", "rescued", "imported.json"] {
        renew_checksum(&directory.join(name));
    }
}

/// Whether a keeper has created this file in the folder of the log or of the snapshots.
fn is_data_file(name: &str) -> bool {
    quorumkv_wal::is_segment(name) || quorumkv_wal::is_spare(name) || snapshot::is_own(name)
}

/// Parses the version in the file `format`.
pub(super) fn parse_format(bytes: &[u8]) -> Result<u32, String> {
    let text = String::from_utf8_lossy(bytes);
    let text = text.trim_end();
    match text.strip_prefix(NAME).map(str::parse) {
        Some(Ok(version @ (SINGLE | VERSION))) if text == format!("{NAME}{version}") => Ok(version),
        Some(Ok::<u32, _>(version)) if version > VERSION => {
            Err(format!("its version is {version}, but this keeper supports {SINGLE} and {VERSION}"))
        }
        Some(_) | None => Err("it is damaged".to_owned()),
    }
}

/// Writes the file atomically, by renaming a temporary one.
pub(super) fn write_format(directory: &Path, faults: &Faults) -> Result<(), DirectoryError> {
    let (path, new) = (directory.join("format"), directory.join("format.new"));
    let write = || -> io::Result<()> {
        let mut file = faults.create(&new)?;
        writeln!(file, "{NAME}{VERSION}")?;
        faults.sync(&file, &new)?;
        faults.rename(&new, &path)
    };
    write().map_err(io_error("write", &path))
}

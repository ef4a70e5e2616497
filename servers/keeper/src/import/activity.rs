//! Notices a ZooKeeper that still runs, or that has run since the import. It takes no lock that would show that.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crc32c::Crc32cWriter;
use quorumkv_server::data_dir::{io_error, read_checked, write_checked};
use serde::{Deserialize, Serialize};

use super::error::{ImportError, Problem, in_file};
use super::files::{self, CURRENT_EPOCH, Files};
use crate::storage::OpenError;

/// The file in the keeper's directory that has the inventory.
const NAME: &str = "imported.json";

/// The names of ZooKeeper's files, with the CRC-32C of those that it would still modify. It has neither times
/// nor folders, so that the directories can be copied and moved.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Inventory(BTreeMap<String, Option<u32>>);

impl Inventory {
    pub(super) fn take(files: &Files) -> Result<Self, ImportError> {
        let entry = |path: PathBuf| {
            let is_live =
                path.ends_with(CURRENT_EPOCH) || files.logs.last().is_some_and(|log| log.path == path);
            Ok((name(&path), is_live.then(|| checksum(&path)).transpose()?))
        };
        paths(files).map(entry).collect::<Result<_, _>>().map(Self)
    }

    /// A file that is new or has changed. Files may be deleted.
    pub(super) fn changed(&self, files: &Files) -> Result<Option<PathBuf>, ImportError> {
        for path in paths(files) {
            match self.0.get(&name(&path)) {
                Some(None) => {}
                Some(Some(before)) if *before == checksum(&path)? => {}
                Some(Some(_)) | None => return Ok(Some(path)),
            }
        }
        Ok(None)
    }

    pub(super) fn read(directory: &Path) -> Result<Option<Self>, ImportError> {
        let path = directory.join(NAME);
        match read_checked(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => serde_json::from_slice(&read.map_err(in_file(&path))?)
                .map_err(|error| Problem::Damaged(error.to_string()).at(&path)),
        }
    }

    pub(super) fn write(&self, directory: &Path) -> Result<(), OpenError> {
        let (path, text) =
            (directory.join(NAME), serde_json::to_vec_pretty(self).expect("its keys are text"));
        Ok(write_checked(&path, &text).map_err(io_error("write", &path))?)
    }
}

/// Refuses a log that is open for writing. This sees only the processes that `/proc` shows to this account.
pub(super) fn check_no_writer(files: &Files) -> Result<(), ImportError> {
    let logs: BTreeSet<_> = files.logs.iter().filter_map(|log| log.path.canonicalize().ok()).collect();
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    for folder in entries(Path::new("/proc")) {
        let Ok(process) = folder.file_name().to_string_lossy().parse() else { continue };
        for descriptor in entries(&folder.path().join("fd")) {
            // The permissions of the link are the mode in which its file was opened.
            if let Some(path) = fs::read_link(descriptor.path()).ok().filter(|path| logs.contains(path))
                && descriptor.metadata().is_ok_and(|link| link.mode() & 0o200 != 0)
            {
                return Err(ImportError::Running { path, process });
            }
        }
    }
    Ok(())
}

fn paths(files: &Files) -> impl Iterator<Item = PathBuf> {
    let epoch = Some(files.snapshot_folder.join(CURRENT_EPOCH)).filter(|path| path.exists());
    files.logs.iter().chain(&files.snapshots).map(|file| file.path.clone()).chain(epoch)
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn checksum(path: &Path) -> Result<u32, ImportError> {
    let mut sink = Crc32cWriter::new(io::sink());
    files::open(path).and_then(|mut file| io::copy(&mut file, &mut sink)).map_err(in_file(path))?;
    Ok(sink.crc32c())
}

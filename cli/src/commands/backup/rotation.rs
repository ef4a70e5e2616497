//! A directory of backups, of which the newest are kept.

use std::collections::BTreeMap;
use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorumkv_files::create_directory;
use quorumkv_records::backup::Header;

use super::check::header_of;
use crate::exit::Failure;
use crate::warnings::warn;

/// The name of a backup, with `0` for each digit of its time. Names sort by time.
const PATTERN: &str = "backup-00000000T000000.000Z.jsonl.gz";

/// A directory that this process alone writes backups to.
pub(super) struct Rotation {
    directory: PathBuf,
    keep: NonZeroUsize,
    /// The file of the new backup.
    pub(super) next: PathBuf,
    _lock: fs::File,
}

impl Rotation {
    /// Creates and locks the directory, and deletes what killed runs have left in it.
    pub(super) fn open(directory: PathBuf, keep: NonZeroUsize) -> Result<Self, Failure> {
        let failed = |error| Failure::io(&format!("use the directory {}", directory.display()), &error);
        create_directory(&directory).map_err(failed)?;
        let lock = fs::File::create(directory.join(".lock")).map_err(failed)?;
        lock.try_lock()
            .map_err(|error| match error {
                fs::TryLockError::WouldBlock => {
                    std::io::Error::other("another backup is being written to it")
                }
                fs::TryLockError::Error(error) => error,
            })
            .map_err(failed)?;
        list(&directory, ".partial")?.iter().try_for_each(|file| remove(file))?;
        let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string().replace(['-', ':'], "");
        let next = directory.join(format!("backup-{time}.jsonl.gz"));
        Ok(Self { directory, keep, next, _lock: lock })
    }

    /// Deletes the oldest of the backups that the new one supersedes, and returns them. The new one stays, even if the
    /// clock has gone back.
    pub(super) fn prune(&self, new: &Header) -> Result<Vec<PathBuf>, Failure> {
        let (mut superseded, mut spared) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
        for file in list(&self.directory, "")?.into_iter().filter(|file| *file != self.next) {
            match header_of(&file)
                .map_or_else(|| Some("has no readable header".to_owned()), |old| distinction(&old, new))
            {
                Some(reason) => spared.entry(reason).or_default().push(file),
                None => superseded.push(file),
            }
        }
        for (reason, files) in spared {
            warn(&format!(
                "{} {reason}: --keep neither counts nor deletes such files ({} here)",
                files[files.len() - 1].display(),
                files.len()
            ));
        }
        superseded.truncate(superseded.len().saturating_sub(self.keep.get() - 1));
        superseded.iter().try_for_each(|file| remove(file))?;
        Ok(superseded)
    }
}

/// Why a new backup is no substitute for an old one, as the predicate of a sentence about the old one.
pub(super) fn distinction(old: &Header, new: &Header) -> Option<String> {
    if old.cluster != new.cluster {
        Some(format!("is a backup of another cluster ({}, not {})", old.cluster, new.cluster))
    } else if old.version > new.version {
        Some("is a backup of a later version than the cluster has now".to_owned())
    } else if old.has_users() && new.lacks_users {
        Some("has the users and roles that the new backup lacks".to_owned())
    } else {
        None
    }
}

/// The files that are named like a backup followed by `suffix`, oldest first.
fn list(directory: &Path, suffix: &str) -> Result<Vec<PathBuf>, Failure> {
    let failed = |error| Failure::io(&format!("list {}", directory.display()), &error);
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let shape = entry.file_name().to_string_lossy().replace(|c: char| c.is_ascii_digit(), "0");
        if shape.strip_suffix(suffix) == Some(PATTERN) {
            files.push(entry.path());
        }
    }
    files.sort_unstable();
    Ok(files)
}

fn remove(file: &Path) -> Result<(), Failure> {
    fs::remove_file(file).map_err(|error| Failure::io(&format!("delete {}", file.display()), &error))
}

//! Stores the progress of an import or a restore on disk.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quorumkv_files::{LockedFile, sync_parent};
use serde::{Deserialize, Serialize};

use crate::exit::{Code, Failure};
use crate::files::{follow_links, is_descriptor, with_suffix};
use crate::output::to_json;
use crate::warnings::warn;

/// The maximum size of a checkpoint. `--checkpoint` may name any file by mistake.
const MAX_BYTES: u64 = 4096;

/// The leading lines of an input that are confirmed as written to a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The cluster that the lines were written to.
    pub(crate) cluster: String,
    /// The number of lines.
    pub(crate) lines: u64,
    /// CRC-32C of these lines, so that the import of a different input does not resume here.
    pub(crate) crc32c: u32,
    /// The checksum of the backup that is being restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<String>,
}

/// The checkpoint file, locked by one process at a time. An empty file has no mark.
///
/// An explicit checkpoint must be usable. The default one is skipped with a warning if it is not.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    held: Option<LockedFile>,
    is_required: bool,
    is_writable: bool,
}

impl Checkpoint {
    /// Locks the `chosen` file, or else the default one beside an `input` that is a regular file.
    pub(crate) fn open(chosen: Option<&Path>, input: Option<&Path>) -> Result<Self, Failure> {
        let mut checkpoint = Self { held: None, is_required: chosen.is_some(), is_writable: false };
        let path = match (chosen, input) {
            (Some(chosen), _) => follow_links(chosen).map_err(|error| failed("open", chosen, &error))?,
            (None, Some(input)) => with_suffix(input, ".progress"),
            (None, None) => return Ok(checkpoint),
        };
        if is_descriptor(&path) {
            return Err(failed("open", &path, &io::Error::other("a file descriptor cannot be replaced")));
        }
        match LockedFile::open(&path) {
            Ok(held) => (checkpoint.held, checkpoint.is_writable) = (Some(held), true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                checkpoint.give_up("open", &path, &io::Error::other("another kvctl is using it"))?;
            }
            Err(error) => checkpoint.give_up("open", &path, &error)?,
        }
        Ok(checkpoint)
    }

    /// Whether the last mark that was saved is on disk.
    pub(crate) const fn is_writable(&self) -> bool {
        self.is_writable
    }

    /// The mark of an earlier run, if there is one. It must belong to this cluster, and to this backup or none.
    pub(crate) fn load(&self, cluster: &str, backup: Option<&str>) -> Result<Option<Mark>, Failure> {
        let Some(held) = &self.held else { return Ok(None) };
        let mut text = Vec::new();
        let read = held.file().take(MAX_BYTES).read_to_end(&mut text);
        if read.map_err(|error| failed("read", held.path(), &error))? == 0 {
            return Ok(None);
        }
        let mark: Mark = serde_json::from_slice(&text)
            .map_err(|error| self.mismatch(&format!("is not a checkpoint ({error})")))?;
        if mark.cluster != cluster {
            return Err(
                self.mismatch(&format!("belongs to cluster {}, and this is cluster {cluster}", mark.cluster))
            );
        }
        if mark.backup.as_deref() != backup {
            let owner = if mark.backup.is_some() { "another restore" } else { "an import" };
            return Err(self.mismatch(&format!("belongs to {owner}")));
        }
        Ok(Some(mark))
    }

    /// The error if the loaded mark does not match this run.
    pub(crate) fn mismatch(&self, why: &str) -> Failure {
        Failure::new(Code::Other, format!("{} {why}", self.path().display()))
            .advise("delete it to start from the first line, or choose another with --checkpoint")
    }

    /// Replaces the mark. A crash leaves either the old or the new one.
    pub(crate) fn save(&mut self, mark: &Mark) -> Result<(), Failure> {
        if !self.is_writable {
            return Ok(());
        }
        let path = self.path();
        match LockedFile::replace(&path, to_json(mark).as_bytes()) {
            Ok(held) => self.held = Some(held),
            Err(error) => {
                // After a failed sync of the directory, the new file has the name, and is the one to remove.
                self.held = LockedFile::open(&path).ok().or_else(|| self.held.take());
                self.give_up("write", &path, &error)?;
            }
        }
        Ok(())
    }

    /// Removes the mark once everything is written. A leftover mark would make a later run skip lines.
    pub(crate) fn remove(&mut self) -> Result<(), Failure> {
        let Some(held) = self.held.take() else { return Ok(()) };
        let empty = |_| held.file().set_len(0).and_then(|()| held.file().sync_all());
        let removed = held.remove().and_then(|()| sync_parent(held.path())).or_else(empty);
        removed.or_else(|error| self.give_up("remove", held.path(), &error))
    }

    fn path(&self) -> PathBuf {
        self.held.as_ref().map(|held| held.path().to_owned()).unwrap_or_default()
    }

    fn give_up(&mut self, doing: &str, path: &Path, error: &io::Error) -> Result<(), Failure> {
        self.is_writable = false;
        if self.is_required {
            return Err(failed(doing, path, error));
        }
        warn(&format!(
            "cannot {doing} the checkpoint {}: {error}; continuing without it (--checkpoint FILE puts it elsewhere)",
            path.display()
        ));
        Ok(())
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if let Some(held) = &self.held
            && held.file().metadata().is_ok_and(|metadata| metadata.len() == 0)
        {
            // A leftover empty file is harmless.
            let _ = held.remove();
        }
    }
}

fn failed(doing: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::io(&format!("{doing} the checkpoint {}", path.display()), error)
        .advise("--checkpoint FILE puts it elsewhere")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_mark_is_loaded_for_its_cluster_only_until_it_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("progress");
        let open = || Checkpoint::open(Some(&path), None).unwrap();
        assert_eq!(open().load("c", None).unwrap(), None);
        assert!(!path.exists());
        let mut mark = Mark { cluster: "c".to_owned(), lines: 3, crc32c: 5, backup: None };
        open().save(&mark).unwrap();
        mark.lines = 4;
        open().save(&mark).unwrap();
        assert_eq!(open().load("c", None).unwrap(), Some(mark));
        assert_eq!(open().load("d", None).unwrap_err().code(), Some(Code::Other));
        assert_eq!(open().load("c", Some("a backup")).unwrap_err().code(), Some(Code::Other));
        open().remove().unwrap();
        assert_eq!(open().load("c", None).unwrap(), None);
    }

    #[test]
    fn a_locked_checkpoint_fails_if_explicit_and_is_skipped_otherwise() {
        let folder = tempfile::tempdir().unwrap();
        let [input, path] = ["in", "in.progress"].map(|name| folder.path().join(name));
        let mut first = Checkpoint::open(None, Some(&input)).unwrap();
        first.save(&Mark { cluster: "c".to_owned(), lines: 3, crc32c: 5, backup: None }).unwrap();
        Checkpoint::open(Some(&path), Some(&input)).unwrap_err();
        let mut second = Checkpoint::open(None, Some(&input)).unwrap();
        assert_eq!(second.load("c", None).unwrap(), None);
        second.remove().unwrap();
        assert!(path.exists());
    }

    #[test]
    fn an_invalid_checkpoint_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("progress");
        fs::write(&path, "{\"lines\":").unwrap();
        assert!(Checkpoint::open(Some(&path), None).unwrap().load("c", None).is_err());
    }
}

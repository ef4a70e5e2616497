//! `provenance.json`, and the file `rescued` that marks the source of a rescue.

use std::path::Path;

use quorumkv_protocol::ClusterId;

use super::directory::DirectoryError;
use super::disk::Faults;
use super::identity::{read_json, write_json};
use crate::core::ensemble::Provenance;

pub(super) const PROVENANCE: &str = "provenance.json";
pub(super) const RESCUED: &str = "rescued";

impl Provenance {
    /// Reads the provenance of a directory. One without the file has the default.
    pub(crate) fn read(directory: &Path) -> Result<Self, DirectoryError> {
        let stored = read_json(&directory.join(PROVENANCE))?.unwrap_or_default();
        Ok(Self { is_rescued: rescued_by(directory)?.is_some(), ..stored })
    }

    /// Writes the provenance of a directory that this process has locked.
    pub(crate) fn write(&self, directory: &Path, faults: &Faults) -> Result<(), DirectoryError> {
        write_json(&directory.join(PROVENANCE), self, faults)
    }
}

/// The ensemble that a rescue has made of this directory, if any.
pub(super) fn rescued_by(directory: &Path) -> Result<Option<ClusterId>, DirectoryError> {
    read_json(&directory.join(RESCUED))
}

pub(super) fn mark_rescued(directory: &Path, by: ClusterId, faults: &Faults) -> Result<(), DirectoryError> {
    write_json(&directory.join(RESCUED), &by, faults)
}

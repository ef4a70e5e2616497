//! `node.json`: generates, reads and writes the identity of this server.

use std::io::Write;
use std::path::Path;

use quorumkv_files::checksum;
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_replica::TargetMembers;
use quorumkv_server::data_dir::{read_checked, read_error};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::directory::{DataDirectory, DirectoryError, SINGLE, io_error};
use super::disk::Faults;
use crate::core::ensemble::{Ensemble, Identity, InitialMember};

pub(super) const IDENTITY: &str = "node.json";

/// The placeholder address of a standalone server.
const NO_ADDRESS: &str = "localhost:0";

impl Identity {
    /// Generates an identity for the server in this slot. A standalone server is an ensemble by itself.
    #[must_use]
    pub fn new(server: u8, is_standalone: bool) -> Self {
        let random = rand::random::<u64>() >> (u64::BITS - TargetMembers::SLOT_SHIFT);
        let node = NodeId::new((u64::from(server) << TargetMembers::SLOT_SHIFT) | random);
        let members = vec![InitialMember { node, address: NO_ADDRESS.to_owned() }];
        let ensemble = is_standalone.then(|| Ensemble { id: ClusterId::new(rand::random()), members });
        Self { node, ensemble, has_begun: is_standalone, has_log: false }
    }

    /// Reads the identity of a directory, if it has one.
    pub(super) fn read(directory: &Path) -> Result<Option<Self>, DirectoryError> {
        read_json(&directory.join(IDENTITY))
    }

    /// Writes the identity atomically.
    pub(super) fn write(&self, directory: &Path, faults: &Faults) -> Result<(), DirectoryError> {
        write_json(&directory.join(IDENTITY), self, faults)
    }
}

impl DataDirectory {
    /// Its identity, if it has one. Data without one is an error, because it would count as a new server's.
    pub(super) fn identity(&self) -> Result<Option<Identity>, DirectoryError> {
        match Identity::read(self.path())? {
            None if self.version != SINGLE && self.has_data_files()? => Err(DirectoryError::Format {
                path: self.path().join(IDENTITY),
                reason: "it is missing".to_owned(),
            }),
            identity => Ok(identity),
        }
    }
}

/// Reads a file, if it exists.
pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, DirectoryError> {
    let text = match read_checked(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(read_error(path)(error)),
    };
    let damaged = |error: serde_json::Error| DirectoryError::Format {
        path: path.to_owned(),
        reason: error.to_string(),
    };
    serde_json::from_slice(&text).map(Some).map_err(damaged)
}

/// Writes a file atomically, by renaming a temporary one.
pub(super) fn write_json(path: &Path, value: &impl Serialize, faults: &Faults) -> Result<(), DirectoryError> {
    let (new, text) =
        (path.with_added_extension("new"), serde_json::to_string_pretty(value).expect("it is text"));
    let written = faults.create(&new).and_then(|mut file| {
        file.write_all(&checksum::add(format!("{text}\n").as_bytes()))?;
        faults.sync(&file, &new)?;
        faults.rename(&new, path)
    });
    written.map_err(io_error("write", path))
}

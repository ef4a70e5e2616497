//! `node.json`: generates, reads and writes the identity of this server.

use std::fs;
use std::io::Write;
use std::path::Path;

use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_replica::TargetMembers;

use super::directory::{DirectoryError, io_error};
use super::disk::Faults;
use crate::core::ensemble::{Ensemble, Identity, InitialMember};

const NAME: &str = "node.json";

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
        let path = directory.join(NAME);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_error("read", &path)(error)),
        };
        let damaged = |error: serde_json::Error| DirectoryError::Format { path, reason: error.to_string() };
        serde_json::from_slice(&text).map(Some).map_err(damaged)
    }

    /// Writes the identity atomically, by renaming a temporary file.
    pub(super) fn write(&self, directory: &Path, faults: &Faults) -> Result<(), DirectoryError> {
        let (path, new) = (directory.join(NAME), directory.join("node.json.new"));
        let text = serde_json::to_string_pretty(self).expect("it is text");
        let written = faults.create(&new).and_then(|mut file| {
            writeln!(file, "{text}")?;
            faults.sync(&file, &new)?;
            faults.rename(&new, &path)
        });
        written.map_err(io_error("write", &path))
    }
}

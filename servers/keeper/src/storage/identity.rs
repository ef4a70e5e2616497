//! The identity of a server and of its ensemble, as stored in `node.json`.

use std::fmt::Display;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::str::FromStr;

use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::directory::{DirectoryError, io_error};
use super::disk::Faults;

const NAME: &str = "node.json";

/// The random bits of a node id. The server's slot is above them.
const RANDOM_BITS: u32 = 56;

/// The placeholder address of a standalone server.
const NO_ADDRESS: &str = "localhost:0";

/// The identity of a server. A lost data directory means a new identity, because promises and votes are lost
/// with it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// The node id. Its highest byte is the slot, so that ids sort as the operator has numbered the servers.
    #[serde(serialize_with = "as_text", deserialize_with = "from_text")]
    pub node: NodeId,
    /// The ensemble, once this server has learned of one.
    #[serde(default)]
    pub ensemble: Option<Ensemble>,
    /// Whether it participates in the ensemble. From then on, the log determines the members.
    #[serde(default)]
    pub has_begun: bool,
    /// Whether it may have voted with others since, in which case its log must exist.
    #[serde(default)]
    pub has_log: bool,
}

/// An ensemble, and its initial members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ensemble {
    /// The cluster id.
    #[serde(serialize_with = "as_text", deserialize_with = "from_text")]
    pub id: ClusterId,
    /// Its initial members, including this server. For a server that joined later, the others that it learned
    /// of.
    pub members: Vec<InitialMember>,
}

/// An initial member of an ensemble.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialMember {
    /// Its node id.
    #[serde(serialize_with = "as_text", deserialize_with = "from_text")]
    pub node: NodeId,
    /// Its peer address.
    pub address: String,
}

impl Ensemble {
    /// The initial configuration of the log.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        let member = |first: &InitialMember| Member { node: first.node, address: first.address.clone() };
        Configuration::first(self.members.iter().map(member).collect())
    }
}

impl Identity {
    /// Generates an identity for the server in this slot. A standalone server is an ensemble by itself.
    #[must_use]
    pub fn new(server: u8, is_standalone: bool) -> Self {
        let random = rand::random::<u64>() >> (u64::BITS - RANDOM_BITS);
        let node = NodeId::new((u64::from(server) << RANDOM_BITS) | random);
        let members = vec![InitialMember { node, address: NO_ADDRESS.to_owned() }];
        let ensemble = is_standalone.then(|| Ensemble { id: ClusterId::new(rand::random()), members });
        Self { node, ensemble, has_begun: is_standalone, has_log: false }
    }

    /// Whether this server started standalone.
    #[must_use]
    pub fn is_single(&self) -> bool {
        let first = self.ensemble.as_ref().map(|ensemble| ensemble.members.as_slice());
        self.has_begun && matches!(first, Some([first]) if first.node == self.node)
    }

    /// The slot in a node id.
    #[must_use]
    pub const fn server_of(node: NodeId) -> u64 {
        node.get() >> RANDOM_BITS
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

fn as_text<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn from_text<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

//! The identity of a server and of its ensemble, as stored in `node.json`.

use std::fmt::Display;
use std::str::FromStr;

use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use quorumkv_replica::TargetMembers;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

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
    /// Whether the server participates in the ensemble. From then on, the log determines the members.
    #[serde(default)]
    pub has_begun: bool,
    /// Whether the server has opened its log, which must exist from then on.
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
    /// Whether this server started standalone.
    #[must_use]
    pub fn is_single(&self) -> bool {
        let first = self.ensemble.as_ref().map(|ensemble| ensemble.members.as_slice());
        self.has_begun && matches!(first, Some([first]) if first.node == self.node)
    }

    /// The slot in a node id.
    #[must_use]
    pub const fn server_of(node: NodeId) -> u64 {
        TargetMembers::slot_in(node) as u64
    }
}

fn as_text<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn from_text<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

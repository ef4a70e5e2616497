//! The lasting znodes of the [registry](super::registry): the members of the cluster, and their start counters.

use std::collections::BTreeMap;

use quorumkv_links::starts::Starts;
use quorumkv_mutants::mutant;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

use super::registry::{Bootstrap, Registration, parse_hex};
use super::standing::Census;
use super::znodes::{ANY_VERSION, OperationError, Znodes};

/// The content of the znode `brokers/members`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct MembersRecord {
    cluster: String,
    /// The first members.
    members: Vec<MemberRecord>,
    /// The present voters, once a leader has published them.
    #[serde(default)]
    voters: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct MemberRecord {
    node: String,
    address: String,
}

fn hex(number: u64) -> String {
    format!("{number:016x}")
}

impl MembersRecord {
    pub(super) fn of((cluster, members): &Bootstrap) -> Self {
        let record = |it: &Member| MemberRecord { node: hex(it.node.get()), address: it.address.clone() };
        Self {
            cluster: hex(cluster.get()),
            members: members.voters.iter().map(record).collect(),
            voters: Vec::new(),
        }
    }

    /// A new cluster of these brokers.
    pub(super) fn founded_by(brokers: &BTreeMap<i32, Registration>, cluster: ClusterId) -> Self {
        let members =
            brokers.values().map(|it| MemberRecord { node: it.node.clone(), address: it.peers.clone() });
        Self { cluster: hex(cluster.get()), members: members.collect(), voters: Vec::new() }
    }

    pub(super) fn with_voters(&self, voters: &[NodeId]) -> Self {
        Self { voters: voters.iter().map(|node| hex(node.get())).collect(), ..self.clone() }
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        parse_hex(&self.cluster).map(ClusterId::new)
    }

    pub(super) fn bootstrap(&self) -> Option<Bootstrap> {
        let member = |it: &MemberRecord| {
            Some(Member { node: NodeId::new(parse_hex(&it.node)?), address: it.address.clone() })
        };
        Some((self.cluster()?, Configuration::first(self.members.iter().filter_map(member).collect())))
    }

    pub(super) fn voters(&self) -> Vec<NodeId> {
        let first = self.members.iter().map(|it| &it.node).filter(|_| self.voters.is_empty());
        self.voters.iter().chain(first).filter_map(|node| parse_hex(node)).map(NodeId::new).collect()
    }
}

/// The registry's answer to a rescue.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RescueVerdict {
    /// The rescue may take the place of this cluster, if the registry names one.
    Replaces(Option<ClusterId>),
    /// A majority of the other voters is registered.
    HasQuorum,
}

/// The znodes below a chroot.
#[derive(Debug)]
pub struct Records<'a, Z> {
    /// The session that reads and writes them.
    pub session: &'a Z,
    /// The chroot: empty, or a path.
    pub root: &'a str,
}

impl<Z: Znodes> Records<'_, Z> {
    /// Judges a rescue from the directory of `survivor`.
    ///
    /// # Errors
    /// ZooKeeper cannot be read.
    pub async fn judge_rescue(&self, survivor: NodeId) -> Result<RescueVerdict, OperationError> {
        let Some((record, _)) = self.members().await? else { return Ok(RescueVerdict::Replaces(None)) };
        let census = self.census(&record).await?;
        let has_quorum =
            mutant!(BrokerRescuedBesideQuorum => false, else census.has_quorum_without(survivor));
        Ok(if has_quorum { RescueVerdict::HasQuorum } else { RescueVerdict::Replaces(record.cluster()) })
    }

    pub(super) fn path(&self, name: &str) -> String {
        format!("{}/brokers/{name}", self.root)
    }

    pub(super) async fn registered(&self) -> Result<BTreeMap<i32, Registration>, OperationError> {
        let (ids, mut found) = (self.path("ids"), BTreeMap::new());
        for name in self.session.children(&ids).await?.unwrap_or_default() {
            let Some((data, _)) = self.session.read(&format!("{ids}/{name}")).await? else { continue };
            // Other programs may have created znodes here.
            if let (Ok(id), Ok(mut broker)) = (name.parse(), serde_json::from_slice::<Registration>(&data)) {
                broker.id = id;
                found.insert(id, broker);
            }
        }
        Ok(found)
    }

    /// The record of the members, with its version.
    pub(super) async fn members(&self) -> Result<Option<(MembersRecord, i32)>, OperationError> {
        let stored = self.session.read(&self.path("members")).await?;
        Ok(stored.and_then(|(data, version)| Some((serde_json::from_slice(&data).ok()?, version))))
    }

    /// Creates the record, or replaces this version of it, unless another broker has been faster. Returns the result.
    pub(super) async fn write(
        &self,
        record: &MembersRecord,
        version: Option<i32>,
    ) -> Result<Option<(MembersRecord, i32)>, OperationError> {
        let (path, data) = (self.path("members"), serde_json::to_vec(record).expect("text is JSON"));
        match version {
            Some(version) => self.session.replace(&path, &data, version).await?,
            None => self.session.create(&path, &data).await?,
        };
        self.members().await
    }

    pub(super) async fn starts(&self, node: NodeId) -> Result<Option<Starts>, OperationError> {
        let stored = self.session.read(&self.starts_path(node)).await?;
        Ok(stored.and_then(|(text, _)| Starts::parse(&text)))
    }

    pub(super) async fn store_starts(&self, node: NodeId, starts: Starts) -> Result<(), OperationError> {
        let (path, text) = (self.starts_path(node), starts.to_string());
        if !self.session.create(&path, text.as_bytes()).await? {
            self.session.replace(&path, text.as_bytes(), ANY_VERSION).await?;
        }
        Ok(())
    }

    pub(super) async fn census(&self, record: &MembersRecord) -> Result<Census, OperationError> {
        let mut census =
            Census { voters: record.voters(), registered: self.registered().await?, ..Census::default() };
        for node in census.registered.values().filter_map(Registration::node).chain(record.voters()) {
            census.starts.extend(self.starts(node).await?.map(|starts| (node, starts)));
        }
        Ok(census)
    }

    /// See [`Census::is_lost`]. While a voter is among `registered`, that takes no further request.
    pub(super) async fn is_lost(
        &self,
        record: &MembersRecord,
        registered: &BTreeMap<i32, Registration>,
    ) -> Result<bool, OperationError> {
        let known = Census { voters: record.voters(), registered: registered.clone(), ..Census::default() };
        Ok(known.is_lost() && self.census(record).await?.is_lost())
    }

    fn starts_path(&self, node: NodeId) -> String {
        self.path(&format!("starts/{}", hex(node.get())))
    }
}

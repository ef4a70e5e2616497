//! The members of a cluster, and the keys of its v2 API: both are in the last `.snap` file and the entries after it.
//!
//! The database has a list of members too, but etcd 3.4 leaves those of the old cluster in it at a restore.
//! So that list counts only where the `.snap` file is missing, which etcd 3.7 no longer reads.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use serde::Deserialize;

use crate::error::{Defect, damaged};
use crate::raft::{ConfChange, Payload, Publication, SnapFile, Snapshot, V2Request};

// The kinds of changes.
const ADD_VOTER: i64 = 0;
const REMOVE: i64 = 1;
const UPDATE: i64 = 2;
const ADD_LEARNER: i64 = 3;

/// A member of etcd's cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its name; empty if it has never started.
    pub name: String,
    /// The URLs at which the other members reach it.
    pub peer_urls: Vec<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) members: BTreeMap<u64, Member>,
    /// The keys that the v2 API may have. In doubt, a write has succeeded and a delete has not.
    pub(crate) v2_keys: BTreeSet<String>,
    removed: BTreeSet<u64>,
}

/// Some of a member's attributes.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct MemberJson {
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Option<Vec<String>>,
    is_learner: bool,
    is_promote: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoreJson {
    root: NodeJson,
}

/// A key of the v2 store, or a directory if it has a map of children.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NodeJson {
    path: String,
    value: String,
    children: Option<BTreeMap<String, NodeJson>>,
}

impl Cluster {
    /// Decodes a `.snap` file.
    pub(crate) fn decode(file: Bytes) -> Result<Self, Defect> {
        let SnapFile { checksum, data } = SnapFile::decode(file)?;
        if crc32c::crc32c(&data) != checksum {
            return Err(damaged("its checksum does not match"));
        }
        let StoreJson { root } = serde_json::from_slice(&Snapshot::decode(data)?.store)?;
        let (mut cluster, mut nodes) = (Self::default(), vec![root]);
        // The last child comes first, so a member's `raftAttributes` precede its `attributes`.
        while let Some(NodeJson { path, value, children }) = nodes.pop() {
            match children {
                Some(children) => nodes.extend(children.into_values()),
                None => cluster.set(&path, value.as_bytes())?,
            }
        }
        Ok(cluster)
    }

    /// Adds a row of the database's members.
    pub(crate) fn add_stored(&mut self, id: &[u8], json: &[u8]) -> Result<(), Defect> {
        let (id, MemberJson { name, peer_urls, is_learner, .. }) =
            (parse_id(id)?, serde_json::from_slice(json)?);
        self.members.insert(id, Member { id, name, peer_urls: peer_urls.unwrap_or_default(), is_learner });
        Ok(())
    }

    /// Adds the id of a removed member.
    pub(crate) fn add_removed(&mut self, id: &[u8]) -> Result<(), Defect> {
        self.removed.insert(parse_id(id)?);
        Ok(())
    }

    /// Applies an entry. The database knows the `admitted` ids as present or former members.
    pub(crate) fn apply(&mut self, payload: Payload, admitted: &BTreeSet<u64>) -> Result<(), Defect> {
        match payload {
            Payload::Members(change) => self.change(&change, admitted)?,
            Payload::V2(request) => self.apply_v2(&request)?,
            Payload::V3(request) => {
                if let Some(Publication { member, attributes: Some(attributes) }) = request.publication {
                    self.members.entry(member).and_modify(|member| member.name = attributes.name);
                }
            }
        }
        Ok(())
    }

    /// etcd validates a change when it applies it, so the log also has those that it refused.
    fn change(&mut self, change: &ConfChange, admitted: &BTreeSet<u64>) -> Result<(), Defect> {
        let id = change.member;
        if change.kind == REMOVE {
            self.removed.extend(self.members.remove(&id).map(|_| id));
            return Ok(());
        }
        let MemberJson { name, peer_urls, is_learner, is_promote } = serde_json::from_slice(&change.context)?;
        let peer_urls = peer_urls.unwrap_or_default();
        let others = || self.members.values().filter(|member| member.id != id);
        let is_taken = others().any(|other| other.peer_urls.iter().any(|url| peer_urls.contains(url)));
        // One learner is the limit, unless a flag has raised it.
        let is_surplus = is_learner && others().any(|other| other.is_learner) && !admitted.contains(&id);
        let may_join = !(is_promote || is_taken || is_surplus || self.removed.contains(&id));
        match (change.kind, self.members.get_mut(&id)) {
            (ADD_VOTER | ADD_LEARNER, Some(member)) if is_promote => member.is_learner = false,
            (ADD_VOTER | ADD_LEARNER, None) if may_join => {
                self.members.insert(id, Member { id, name, peer_urls, is_learner });
            }
            (UPDATE, Some(member)) if !is_taken => member.peer_urls = peer_urls,
            _ => {}
        }
        Ok(())
    }

    fn apply_v2(&mut self, request: &V2Request) -> Result<(), Defect> {
        let path = String::from_utf8_lossy(&request.path);
        match (&*request.method, path.strip_prefix("/1")) {
            ("PUT", _) if !request.is_directory => self.set(&path, &request.value)?,
            // etcd chooses the name of the key.
            ("POST", _) => self.set(&format!("{path}/"), &request.value)?,
            ("DELETE", Some(key)) if request.previous_value.is_empty() && request.previous_index == 0 => {
                self.v2_keys.remove(key);
                if request.is_recursive && !key.is_empty() {
                    self.v2_keys.extract_if(format!("{key}/")..format!("{key}0"), |_| true).for_each(drop);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The store has the cluster's own data under `/0`, and the clients' keys under `/1`.
    fn set(&mut self, path: &str, value: &[u8]) -> Result<(), Defect> {
        match *Vec::from_iter(path.splitn(5, '/')) {
            ["", "0", "members", id, "raftAttributes"] => self.add_stored(id.as_bytes(), value)?,
            ["", "0", "members", id, "attributes"] => {
                let MemberJson { name, .. } = serde_json::from_slice(value)?;
                self.members.entry(parse_id(id.as_bytes())?).and_modify(|member| member.name = name);
            }
            ["", "0", "removed_members", id] => self.add_removed(id.as_bytes())?,
            ["", "1", _, ..] => self.v2_keys.extend([path["/1".len()..].to_owned()]),
            _ => {}
        }
        Ok(())
    }
}

fn parse_id(hexadecimal: &[u8]) -> Result<u64, Defect> {
    u64::from_str_radix(&String::from_utf8_lossy(hexadecimal), 16)
        .map_err(|_| damaged("the id of a member is invalid"))
}

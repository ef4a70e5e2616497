//! The data directory: the identity of the node, and the lock that keeps other processes out.
//!
//! | Path | Holds |
//! |---|---|
//! | `LOCK` | locked while a daemon runs |
//! | `node.json` | identity of the node, and the cluster once it belongs to one |
//! | `log/` | the write-ahead log, in `starts` how often it was opened, in `member-since` a version at which the node was a member, and in `addresses` the last known addresses of names |
//! | `state/` | the applied state |
//! | `removed` | exists if the node was removed from its cluster, and the directory is no longer needed |
//! | `damaged-1`, … | earlier data, set aside because a part of it was lost |
//!
//! A directory with `node.json` is a data directory, whatever else it holds.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorumkv_links::starts::StartsFile;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_protocol::{ClusterId, EntryId, Epoch, LogIndex, NodeId};
pub use quorumkv_server::data_dir::DataDirError;
use quorumkv_server::data_dir::{Layout, LockedDir, io_error, renew_checksum, write_atomic};
use serde::{Deserialize, Serialize};

const LAYOUT: Layout = Layout {
    identity: "node.json",
    data: &["log", "state"],
    is_own: |name| name.starts_with(REMOVED) || name.starts_with(DAMAGED_PREFIX),
};

/// The marker file of a removed node.
const REMOVED: &str = "removed";

/// The name prefix of directories with damaged data.
const DAMAGED_PREFIX: &str = "damaged-";

/// The version of the directory's layout.
const FORMAT: u32 = 1;

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    directory: LockedDir,
    identity: Identity,
}

/// The identity of the node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// Random, made with the directory, or claimed once from an unstarted member.
    pub node: NodeId,
    /// The cluster of the node, once it belongs to one.
    pub membership: Option<Membership>,
}

/// A cluster, and its members at one time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    /// The identity of the cluster.
    pub cluster: ClusterId,
    /// In a data directory: the first members, or [`Configuration::UNKNOWN`] if the node came later. The
    /// current members are in the log.
    pub configuration: Configuration,
}

/// The content of `node.json`. Ids are hexadecimal text, as in logs and tables.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    format: u32,
    node: String,
    cluster: Option<ClusterRecord>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterRecord {
    id: String,
    members: Vec<MemberRecord>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    learners: Vec<MemberRecord>,
    /// The index of the entry that made them members; 0 for the first ones.
    #[serde(default, skip_serializing_if = "is_zero")]
    version: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MemberRecord {
    node: String,
    address: String,
}

/// The file that exists from a restore or a recovery until the node has chosen to serve alone, or has a second voter.
#[must_use]
pub fn restored_mark(data_dir: &Path) -> PathBuf {
    data_dir.join("log/restored")
}

impl DataDir {
    /// Opens the directory. If it is absent or empty, creates it with a new identity.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open(path: &Path) -> Result<Self, DataDirError> {
        let (directory, identity) = LockedDir::open(path, &LAYOUT, decode)?;
        let identity = identity.map_or_else(|| new_identity(&directory), Ok)?;
        Ok(Self { directory, identity })
    }

    /// Whether a node has ever opened this directory.
    pub fn exists(path: &Path) -> bool {
        // An error of the disk must not make the directory look unused.
        path.join(LAYOUT.identity)
            .try_exists()
            .unwrap_or_else(|error| error.kind() != io::ErrorKind::NotADirectory)
    }

    /// The identity of this node.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The folder of the log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.directory.path().join("log")
    }

    /// The folder of the state.
    #[must_use]
    pub fn state(&self) -> PathBuf {
        self.directory.path().join("state")
    }

    /// The file that counts how often this node has started with its log. It is beside the log's own files,
    /// because older builds ignore other files in that folder.
    #[must_use]
    pub fn starts(&self) -> PathBuf {
        self.log().join("starts")
    }

    /// The file that says since when this node has been a member. It goes with the log, as the identity does.
    pub fn member_since(&self) -> PathBuf {
        self.log().join("member-since")
    }

    /// The file with what the members gossip, if they have no outside ZooKeeper.
    #[must_use]
    pub fn peers(&self) -> PathBuf {
        self.log().join("peers.json")
    }

    /// Gives the files of an earlier release their checksums, and corrects flipped bits. That release cannot open the
    /// directory afterwards.
    pub fn renew_checksums(&self) {
        for path in
            [self.directory.path().join(LAYOUT.identity), self.starts(), self.member_since(), self.peers()]
        {
            renew_checksum(&path);
        }
    }

    /// Whether the node is known to have promised more than this directory says.
    pub fn is_older_copy(&self) -> bool {
        StartsFile(self.starts()).is_marked()
    }

    /// Records durably that this node was removed from its cluster.
    ///
    /// # Errors
    /// [`DataDirError::Io`]
    pub fn mark_removed(&self) -> Result<(), DataDirError> {
        let path = self.directory.path().join(REMOVED);
        write_atomic(&path, &[]).map_err(io_error("write", &path))
    }

    /// Whether this node was removed from its cluster.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.directory.path().join(REMOVED).exists()
    }

    /// Whether data of an earlier identity was [set aside](Self::set_aside).
    pub fn has_set_aside(&self) -> bool {
        self.directory.path().join(format!("{DAMAGED_PREFIX}1")).exists()
    }

    /// Moves all data into a new subdirectory, whose path it returns, and creates a new identity. Some of the
    /// node's promises are lost, so it must not keep its old identity.
    ///
    /// # Errors
    /// See [`DataDirError`]. If this is interrupted, the next start notices what is missing.
    pub fn set_aside(mut self) -> Result<(Self, PathBuf), DataDirError> {
        let aside = (1..u32::MAX)
            .map(|n| self.directory.path().join(format!("{DAMAGED_PREFIX}{n}")))
            .find(|path| !path.exists());
        let aside = aside.expect("there are fewer directories than numbers");
        fs::create_dir(&aside).map_err(io_error("create", &aside))?;
        // The identity is moved last, so that the remaining data is never without one.
        for name in ["log", "state", "node.json"] {
            let path = self.directory.path().join(name);
            if path.exists() {
                fs::rename(&path, aside.join(name)).map_err(io_error("set aside", &path))?;
            }
        }
        self.identity = new_identity(&self.directory)?;
        Ok((self, aside))
    }

    /// Deletes all data of this node, and begins with a new identity.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn wipe(mut self) -> Result<Self, DataDirError> {
        for path in [self.log(), self.state()] {
            match fs::remove_dir_all(&path) {
                Err(source) if source.kind() != io::ErrorKind::NotFound => {
                    return Err(DataDirError::Io { action: "remove", path, source });
                }
                _ => {}
            }
        }
        self.identity = new_identity(&self.directory)?;
        Ok(self)
    }

    /// Takes the id that this node has just claimed. Its log must be empty.
    pub fn adopt(&mut self, node: NodeId) -> Result<(), DataDirError> {
        self.store(Identity { node, ..self.identity.clone() })
    }

    /// Records durably which cluster this node belongs to.
    ///
    /// # Errors
    /// [`DataDirError::Io`]; nothing has changed then.
    pub fn join(&mut self, membership: Membership) -> Result<(), DataDirError> {
        self.store(Identity { membership: Some(membership), ..self.identity })
    }

    fn store(&mut self, identity: Identity) -> Result<(), DataDirError> {
        self.directory.write(LAYOUT.identity, &encode(&identity))?;
        self.identity = identity;
        Ok(())
    }
}

/// Gives a directory a random identity.
fn new_identity(directory: &LockedDir) -> Result<Identity, DataDirError> {
    let identity = Identity { node: NodeId::new(rand::random()), membership: None };
    directory.write(LAYOUT.identity, &encode(&identity))?;
    Ok(identity)
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn encode(identity: &Identity) -> Vec<u8> {
    let member =
        |member: &Member| MemberRecord { node: member.node.to_string(), address: member.address.clone() };
    let cluster = identity.membership.as_ref().map(|membership| ClusterRecord {
        id: membership.cluster.to_string(),
        members: membership.configuration.voters.iter().map(member).collect(),
        learners: membership.configuration.learners.iter().map(member).collect(),
        version: membership.configuration.id.index.get(),
    });
    let file = IdentityFile { format: FORMAT, node: identity.node.to_string(), cluster };
    let mut bytes = serde_json::to_vec_pretty(&file).expect("text and numbers always encode");
    bytes.push(b'\n');
    bytes
}

fn decode(bytes: &[u8]) -> Result<Identity, String> {
    let file: IdentityFile = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if file.format != FORMAT {
        return Err(format!("its format is {}, and this kvd knows {FORMAT}", file.format));
    }
    let member = |member: MemberRecord| {
        let node = member.node.parse().map_err(|_| format!("{:?} is not a node id", member.node))?;
        Ok::<_, String>(Member { node, address: member.address })
    };
    let membership = match file.cluster {
        None => None,
        Some(cluster) => {
            let members = cluster.members.into_iter().map(member).collect::<Result<_, _>>()?;
            let learners = cluster.learners.into_iter().map(member).collect::<Result<_, _>>()?;
            let id = cluster.id.parse().map_err(|_| format!("{:?} is not a cluster id", cluster.id))?;
            // Within the log of one cluster, the index alone says which configuration is newer.
            let entry = EntryId::new(Epoch::ZERO, LogIndex::new(cluster.version));
            let configuration = Configuration { id: entry, learners, ..Configuration::first(members) };
            Some(Membership { cluster: id, configuration })
        }
    };
    let node = file.node.parse().map_err(|_| format!("{:?} is not a node id", file.node))?;
    Ok(Identity { node, membership })
}

/// Encodes a membership for ZooKeeper: as in `node.json`, without the node. Of the entry, only the version is
/// kept, not the epoch.
#[must_use]
pub fn encode_membership(membership: &Membership) -> Vec<u8> {
    encode(&Identity { node: NodeId::new(0), membership: Some(membership.clone()) })
}

/// Decodes the result of [`encode_membership`].
///
/// # Errors
/// The content is invalid. The message is for display.
pub fn decode_membership(bytes: &[u8]) -> Result<Membership, String> {
    decode(bytes)?.membership.ok_or_else(|| "it names no cluster".to_owned())
}

#[cfg(test)]
mod tests {
    use quorumkv_server::data_dir::read_checked;

    use super::*;

    #[test]
    fn an_identity_is_made_once_and_kept() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut first = DataDir::open(dir.path()).expect("opened");
        let members = vec![Member { node: first.identity().node, address: "h:1".to_owned() }];
        let configuration = Configuration::first(members);
        first.join(Membership { cluster: ClusterId::new(9), configuration }).expect("joined");
        let identity = first.identity().clone();
        drop(first);
        assert_eq!(*DataDir::open(dir.path()).expect("opened again").identity(), identity);
    }

    #[test]
    fn what_is_set_aside_is_kept_and_the_node_is_another() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut first = DataDir::open(dir.path()).expect("opened");
        let configuration = Configuration::UNKNOWN;
        first.join(Membership { cluster: ClusterId::new(9), configuration }).expect("joined");
        let old = first.identity().clone();
        fs::create_dir(first.log()).expect("made");
        fs::write(first.log().join("1.wal"), "x").expect("written");
        let (second, aside) = first.set_aside().expect("set aside");
        assert!(second.identity().node != old.node && second.identity().membership.is_none());
        assert_eq!(decode(&read_checked(&aside.join("node.json")).expect("kept")), Ok(old));
        assert!(aside.join("log").join("1.wal").exists() && !second.log().exists());
        let identity = second.identity().clone();
        drop(second);
        let third = DataDir::open(dir.path()).expect("opened again");
        assert_eq!(*third.identity(), identity);
        fs::create_dir(third.log()).expect("made");
        let fourth = third.wipe().expect("wiped");
        assert!(fourth.identity().node != identity.node && !fourth.log().exists() && aside.exists());
    }

    #[test]
    fn an_identity_of_a_release_gets_a_checksum_and_then_cannot_change_unnoticed() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("node.json");
        fs::write(&file, r#"{"format":1,"node":"0000000000000010","cluster":null}"#).expect("written");
        DataDir::open(dir.path()).expect("opened").renew_checksums();
        let text = fs::read_to_string(&file).expect("read");
        fs::write(&file, text.replace("0010\"", "0011\"")).expect("written");
        assert_eq!(DataDir::open(dir.path()).expect("corrected").identity().node, NodeId::new(16));
        fs::write(&file, text.replace("0010\"", "0001\"")).expect("written");
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::Format { .. })));
    }

    #[test]
    fn a_directory_in_use_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        let _first = DataDir::open(dir.path()).expect("opened");
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::Locked(_))));
    }

    #[test]
    fn other_peoples_directories_are_left_alone() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("thesis.tex"), "x").expect("written");
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::Foreign(..))));
    }

    #[test]
    fn a_lost_or_broken_identity_is_not_made_anew() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::create_dir(dir.path().join("log")).expect("made");
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::Format { .. })));
        fs::write(dir.path().join("node.json"), "{").expect("written");
        assert!(matches!(DataDir::open(dir.path()), Err(DataDirError::Format { .. })));
    }
}

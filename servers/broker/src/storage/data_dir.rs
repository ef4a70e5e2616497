//! The data directory: the lock that keeps other processes out, and the identity of this broker.
//!
//! | Path | Holds |
//! |---|---|
//! | `LOCK` | locked while a broker runs |
//! | `broker.json` | the version of the layout, and who this broker is |
//! | `addresses` | the last known addresses of names |
//! | `starts` | the start counter |
//! | `rescued` | marks the source of a rescue |
//! | `.superseded/N/` | an older copy that the broker has set aside |
//! | `log/` | the log of the replica |
//! | `checkpoint` | the state after one entry of the log, and the sizes of the files of records |
//! | `records/` | a directory for each partition |
//! | `incoming/`, `complete/` | a peer's checkpoint and records, during and after their transfer |

use std::fs;
use std::path::{Path, PathBuf};

use quorumkv_links::starts::StartsFile;
use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_server::data_dir::{DataDirError, Layout, LockedDir, io_error, renew_checksum, write_atomic};
use serde::{Deserialize, Serialize};
use thiserror::Error;

const LAYOUT: Layout = Layout {
    identity: "broker.json",
    data: &["addresses", "log", "checkpoint", "checkpoint.new", "records", "incoming", "complete"],
    is_own: |name| [STARTS, "starts.new"].contains(&name),
};

const STARTS: &str = "starts";
const RESCUED: &str = "rescued";

/// The version of the layout.
const VERSION: u32 = 1;

/// Why a data directory cannot be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// It is locked, foreign or damaged.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// It belongs to another broker.
    #[error(
        "{path} is the data directory of broker {known}, and --id is {number}: check --id and --data-dir"
    )]
    Number {
        /// The directory.
        path: PathBuf,
        /// The id of its broker.
        known: u64,
        /// The configured id.
        number: u8,
    },
    /// It has records, but no cluster.
    #[error("a rescue into {0} was interrupted: repeat it")]
    Interrupted(PathBuf),
}

/// The identity of a broker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    version: u32,
    /// The node id. A new data directory gets a new one.
    pub node: u64,
    /// Whether the broker may have voted. If so, a missing log is an error.
    #[serde(default)]
    pub has_log: bool,
    /// The cluster id and the initial members; `None` until the broker has learned them.
    pub first: Option<InitialMembers>,
    /// Present from a rescue until its cluster has enough voters to serve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescue: Option<Rescue>,
}

/// A rescue whose cluster does not serve yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rescue {
    /// The cluster that the registry has named before.
    pub replaces: Option<u64>,
}

/// A cluster's id and initial members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitialMembers {
    /// The cluster id.
    pub cluster: u64,
    /// Node ids and peer addresses. A broker that joined later is not among them.
    pub members: Vec<(u64, String)>,
}

impl InitialMembers {
    /// A new cluster of one broker, which has no peer address yet.
    #[must_use]
    pub fn alone(node: NodeId) -> Self {
        Self { cluster: rand::random(), members: vec![(node.get(), "localhost:0".to_owned())] }
    }

    /// The cluster's name, as clients see it.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{:016x}", self.cluster)
    }

    /// The members as a configuration.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        let member =
            |(node, address): &(u64, String)| Member { node: NodeId::new(*node), address: address.clone() };
        Configuration::first(self.members.iter().map(member).collect())
    }
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct DataDir {
    directory: LockedDir,
    /// The identity of this broker.
    pub identity: Identity,
}

impl DataDir {
    /// Locks the data directory of the broker with this id, creating it if necessary.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(path: &Path, number: u8) -> Result<Self, OpenError> {
        let (directory, identity) = LockedDir::open(path, &LAYOUT, parse)?;
        let identity = match identity {
            Some(identity) if identity.node >> 56 == u64::from(number) => identity,
            Some(other) => {
                return Err(OpenError::Number { path: path.to_owned(), known: other.node >> 56, number });
            }
            None => {
                // The highest byte is the broker id, so node ids sort like broker ids.
                let node = (u64::from(number) << 56) | (rand::random::<u64>() >> 8);
                let identity = Identity { version: VERSION, node, has_log: false, first: None, rescue: None };
                write(&directory, &identity)?;
                identity
            }
        };
        for name in [LAYOUT.identity, STARTS] {
            renew_checksum(&path.join(name));
        }
        Ok(Self { directory, identity })
    }

    /// Persists the initial members.
    ///
    /// # Errors
    /// The identity file cannot be written.
    pub fn save_initial_members(&mut self, first: InitialMembers) -> Result<(), OpenError> {
        self.save(Identity { first: Some(first), ..self.identity.clone() })
    }

    fn save(&mut self, identity: Identity) -> Result<(), OpenError> {
        write(&self.directory, &identity)?;
        self.identity = identity;
        Ok(())
    }

    /// Locks the directory of any broker, if there is one.
    pub(crate) fn open_existing(path: &Path) -> Result<Option<Self>, OpenError> {
        if !path.join(LAYOUT.identity).exists() {
            return Ok(None);
        }
        let (directory, identity) = LockedDir::open(path, &LAYOUT, parse)?;
        Ok(identity.map(|identity| Self { directory, identity }))
    }

    /// Refuses the remains of an interrupted rescue, with which the broker would join another cluster.
    pub(crate) fn check_complete(&self) -> Result<(), OpenError> {
        let is_interrupted = self.identity.first.is_none() && self.path().join("checkpoint").exists();
        if is_interrupted { Err(OpenError::Interrupted(self.path().to_owned())) } else { Ok(()) }
    }

    /// Lets a broker without entries join another cluster.
    pub(crate) fn forget_cluster(&mut self) -> Result<(), OpenError> {
        self.save(Identity { first: None, rescue: None, ..self.identity.clone() })
    }

    /// Removes what a broker without entries, or an interrupted rescue, has left.
    pub(crate) fn clear(&mut self) -> Result<(), OpenError> {
        self.save(Identity { first: None, rescue: None, has_log: false, ..self.identity.clone() })?;
        for path in [self.log(), self.records()].iter().filter(|path| path.exists()) {
            fs::remove_dir_all(path).map_err(io_error("remove", path))?;
        }
        Ok(())
    }

    /// Moves all data to a new folder, which is returned. The identity follows last, so the next start repeats an
    /// interrupted move.
    pub(crate) fn set_aside(self) -> Result<PathBuf, OpenError> {
        let mut numbered = (1..u64::MAX).map(|number| self.path().join(format!(".superseded/{number}")));
        let aside = numbered
            .find(|path| !path.join(LAYOUT.identity).exists())
            .expect("a directory has fewer entries");
        fs::create_dir_all(&aside).map_err(io_error("create", &aside))?;
        for name in LAYOUT.data.iter().chain(&[STARTS, LAYOUT.identity]) {
            let from = self.path().join(name);
            if from.exists() {
                let moved =
                    fs::rename(&from, aside.join(name)).and_then(|()| quorumkv_files::sync_parent(&from));
                moved.map_err(io_error("move", &from))?;
            }
        }
        Ok(aside)
    }

    /// Commits a rescue into this directory.
    pub(crate) fn begin_rescued(&mut self, first: InitialMembers, rescue: Rescue) -> Result<(), OpenError> {
        self.save(Identity {
            first: Some(first),
            rescue: Some(rescue),
            has_log: true,
            ..self.identity.clone()
        })
    }

    /// Records that the rescued cluster serves.
    pub(crate) fn end_rescue(&mut self) -> Result<(), OpenError> {
        self.save(Identity { rescue: None, ..self.identity.clone() })
    }

    /// Whether this directory has been the source of a rescue.
    pub(crate) fn is_rescued(&self) -> bool {
        self.path().join(RESCUED).exists()
    }

    pub(crate) fn mark_rescued(&self) -> Result<(), OpenError> {
        let path = self.path().join(RESCUED);
        Ok(write_atomic(&path, b"").map_err(io_error("write", &path))?)
    }

    /// The file with the start counter.
    pub(crate) fn starts(&self) -> StartsFile {
        StartsFile(self.path().join(STARTS))
    }

    /// Whether the log must exist.
    #[must_use]
    pub const fn has_log(&self) -> bool {
        self.identity.has_log
    }

    /// Records that the log exists, and may contain promises.
    ///
    /// # Errors
    /// The identity file cannot be written.
    pub fn mark_log_created(&mut self) -> Result<(), OpenError> {
        if self.identity.has_log {
            return Ok(());
        }
        self.save(Identity { has_log: true, ..self.identity.clone() })
    }

    /// The node id.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        NodeId::new(self.identity.node)
    }

    /// The path of the data directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The directory of the log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.path().join("log")
    }

    /// The directory of the records.
    #[must_use]
    pub fn records(&self) -> PathBuf {
        self.path().join("records")
    }
}

fn parse(bytes: &[u8]) -> Result<Identity, String> {
    let identity: Identity = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if identity.version != VERSION {
        return Err(format!("its version is {}, and this broker supports {VERSION}", identity.version));
    }
    Ok(identity)
}

fn write(directory: &LockedDir, identity: &Identity) -> Result<(), OpenError> {
    let text = serde_json::to_string_pretty(identity).expect("numbers and text are JSON") + "\n";
    Ok(directory.write(LAYOUT.identity, text.as_bytes())?)
}

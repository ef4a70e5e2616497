//! The data directory: the lock that keeps other processes out, and the identity of this broker.
//!
//! | Path | Holds |
//! |---|---|
//! | `LOCK` | locked while a broker runs |
//! | `broker.json` | the version of the layout, and who this broker is |
//! | `addresses` | the last known addresses of names |
//! | `log/` | the log of the replica |
//! | `checkpoint` | the state after one entry of the log, and the sizes of the files of records |
//! | `records/` | a folder for each partition |

use std::path::{Path, PathBuf};

use quorumkv_protocol::NodeId;
use quorumkv_protocol::membership::{Configuration, Member};
use quorumkv_server::data_dir::{DataDirError, Layout, LockedDir};
use serde::{Deserialize, Serialize};
use thiserror::Error;

const LAYOUT: Layout = Layout { identity: "broker.json", data: &[], is_own: |_| false };

/// The version of the layout.
const VERSION: u32 = 1;

/// Why a directory cannot be used.
#[derive(Debug, Error)]
pub enum HomeError {
    /// It is locked, foreign or damaged.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// It is that of another broker.
    #[error(
        "{path} is the data directory of broker {known}, and --id is {number}: check --id and --data-dir"
    )]
    Number {
        /// The directory.
        path: PathBuf,
        /// Whose it is.
        known: u64,
        /// The number that was given.
        number: u8,
    },
}

/// The identity of a broker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    version: u32,
    /// Its identity in the log. A directory that is lost means another one.
    pub node: u64,
    /// Whether the broker has voted: then its log has to be there.
    #[serde(default)]
    pub has_log: bool,
    /// The identity of the cluster, as 16 digits, and its first members: identities and addresses. `None`
    /// until the broker has been told of them.
    pub first: Option<First>,
}

/// A cluster and its first members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct First {
    /// The cluster's identity.
    pub cluster: u64,
    /// Identities and addresses. A broker that came later knows the others.
    pub members: Vec<(u64, String)>,
}

impl First {
    /// The cluster's name, as clients see it.
    #[must_use]
    pub fn name(&self) -> String {
        format!("{:016x}", self.cluster)
    }

    /// The members as the log has them.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        let member =
            |(node, address): &(u64, String)| Member { node: NodeId::new(*node), address: address.clone() };
        Configuration::first(self.members.iter().map(member).collect())
    }
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct Home {
    directory: LockedDir,
    /// The identity of this broker.
    pub identity: Identity,
}

impl Home {
    /// Locks the directory of the broker with this number, and creates it if there is none.
    ///
    /// # Errors
    /// [`HomeError`].
    pub fn open(path: &Path, number: u8) -> Result<Self, HomeError> {
        let (directory, identity) = LockedDir::open(path, &LAYOUT, parse)?;
        let identity = match identity {
            Some(identity) if identity.node >> 56 == u64::from(number) => identity,
            Some(other) => {
                return Err(HomeError::Number { path: path.to_owned(), known: other.node >> 56, number });
            }
            None => {
                // The highest byte orders brokers as the operator has numbered them.
                let node = (u64::from(number) << 56) | (rand::random::<u64>() >> 8);
                let identity = Identity { version: VERSION, node, has_log: false, first: None };
                write(&directory, &identity)?;
                identity
            }
        };
        Ok(Self { directory, identity })
    }

    /// Remembers the first members, durably.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn remember(&mut self, first: First) -> Result<(), HomeError> {
        let identity = Identity { first: Some(first), ..self.identity.clone() };
        write(&self.directory, &identity)?;
        self.identity = identity;
        Ok(())
    }

    /// Whether the log has to be there.
    #[must_use]
    pub const fn has_log(&self) -> bool {
        self.identity.has_log
    }

    /// The log is there from now on, and promises may stand in it.
    ///
    /// # Errors
    /// That cannot be noted.
    pub fn log_exists(&self) -> Result<(), HomeError> {
        if self.identity.has_log {
            return Ok(());
        }
        let identity = Identity { has_log: true, ..self.identity.clone() };
        write(&self.directory, &identity)
    }

    /// Its identity in the log.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        NodeId::new(self.identity.node)
    }

    /// The folder itself.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// The folder of the log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.path().join("log")
    }

    /// The folder of the records.
    #[must_use]
    pub fn records(&self) -> PathBuf {
        self.path().join("records")
    }
}

fn parse(bytes: &[u8]) -> Result<Identity, String> {
    let identity: Identity = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if identity.version != VERSION {
        return Err(format!("its version is {}, and this broker knows {VERSION}", identity.version));
    }
    Ok(identity)
}

fn write(directory: &LockedDir, identity: &Identity) -> Result<(), HomeError> {
    let text = serde_json::to_string_pretty(identity).expect("numbers and text are JSON") + "\n";
    Ok(directory.write(LAYOUT.identity, text.as_bytes())?)
}

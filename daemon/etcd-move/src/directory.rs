//! Converts etcd's data directory at a node's start, and leaves etcd's files as they are (docs/design/etcd-files.md).
//!
//! A file beside kvd's directory records which data of etcd was converted. It is `DIR.converted` until the node belongs
//! to a cluster, and `DIR.moved` from then on. It outlives kvd's data, so stale data is never converted again.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use kvd_data_dir::{DataDir, Membership};
pub use kvd_etcd_files::Member as EtcdMember;
use kvd_etcd_files::{Directory, Paths};
use kvd_recover::membership_of;
use kvd_recover::new::{self, Inheritance};
use kvd_recover::progress::Progress;
use kvd_recover::replacement::{self, Replacement};
use kvd_recover::target::failed;
use kvd_state::{Options, State};
use quorumkv_protocol::NodeId;
use quorumkv_protocol::history::Retention;
use quorumkv_server::data_dir::write_atomic;
use serde::{Deserialize, Serialize};

use crate::error::MoveError;
use crate::import::{Import, Imported};

const CONVERTED: &str = "converted";
const MOVED: &str = "moved";

/// The term of a restored snapshot on which etcd has not run.
const RESTORED_TERM: u64 = 1;

/// etcd does not compact by age unless it is told to.
const KEEP_MS: u64 = 100 * 365 * 24 * 60 * 60 * 1000;

/// etcd's data in a staging folder, which is removed if this is dropped.
#[derive(Debug)]
pub struct Prepared {
    /// The id of etcd's cluster.
    pub cluster: u64,
    /// The id of this directory's member.
    pub member: u64,
    /// The term and the index of its last entry.
    pub position: (u64, u64),
    /// The revision after that entry.
    pub revision: u64,
    /// The members after that entry.
    pub members: Vec<EtcdMember>,
    kvd_dir: PathBuf,
    staging: Replacement,
    inheritance: Inheritance,
    /// Keeps etcd from starting.
    _paths: Paths,
}

/// The record of a conversion.
#[derive(Serialize, Deserialize)]
struct Marker {
    source: Source,
    /// While the files have these times, they need not be read.
    modified: [SystemTime; 2],
}

/// Identifies the data of an etcd.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Source {
    cluster: u64,
    member: u64,
    position: (u64, u64),
    /// All restored snapshots have the same position.
    database_revision: u64,
}

/// Converts the data in etcd's `--data-dir` and `--wal-dir`. Returns `None` if there is none, or if it was moved
/// earlier. Every start calls this before it opens `kvd_dir`.
///
/// # Errors
/// An etcd runs on the data or has changed it since the move, or see [`MoveError`].
pub fn prepare(
    etcd_dir: &Path,
    wal_dir: Option<&Path>,
    kvd_dir: &Path,
) -> Result<Option<Prepared>, MoveError> {
    refuse_misplaced(etcd_dir, kvd_dir)?;
    replacement::complete(kvd_dir)?;
    let snap = etcd_dir.join("member/snap");
    // A log in --wal-dir may outlast the rest of etcd's data.
    if has_moved(kvd_dir) && !snap.exists() {
        return Ok(None);
    }
    let Some(paths) = Paths::find(etcd_dir, wal_dir)? else { return Ok(None) };
    if verify_move(&paths, etcd_dir, kvd_dir)? {
        tracing::warn!(
            "etcd's files lack all writes since the move to kvd, and an etcd that starts here would serve them: move {} \
             and etcd's log away when you no longer need them",
            snap.display()
        );
        return Ok(None);
    }
    tracing::info!(directory = %etcd_dir.display(), "converting etcd's data, whose files stay as they are");
    let directory = Directory::open(&paths)?;
    let (source, members) = (Source::of(&directory), directory.members.clone());
    let Source { cluster, member, position, .. } = source;
    let staging = Replacement::begin(kvd_dir)?;
    let (_data_dir, state) = open(&staging)?;
    let retention = Retention { keep_ms: KEEP_MS, ..Retention::default() };
    let mut import = Import::load(&state, &directory.database, retention, Progress::in_log())?;
    let (revision, metadata) = directory.replay(&mut import)?;
    let Imported { inheritance, warnings } = import.finish(metadata, true)?;
    state.persist().map_err(MoveError::make)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let from_log = revision - source.database_revision;
    tracing::info!(revision, from_log, term = position.0, index = position.1, "converted etcd's data");
    Marker { source, modified: paths.modified()? }.write(&kvd_dir.with_added_extension(CONVERTED))?;
    let kvd_dir = kvd_dir.to_owned();
    Ok(Some(Prepared {
        cluster,
        member,
        position,
        revision,
        members,
        kvd_dir,
        staging,
        inheritance,
        _paths: paths,
    }))
}

impl Prepared {
    /// Replaces kvd's directory, which must be closed, by the converted data with this identity and cluster.
    ///
    /// # Errors
    /// The disk has failed. The next start completes the move, or converts again.
    pub fn install(&self, node: NodeId, membership: &Membership) -> Result<(), MoveError> {
        let (data_dir, state) = open(&self.staging)?;
        new::found(data_dir, state, self.inheritance.clone(), node, membership.clone())?;
        self.staging.commit()?;
        mark_moved(&self.kvd_dir)
    }

    /// Drops the converted data, because the node has joined a cluster that has it.
    ///
    /// # Errors
    /// The disk has failed. The next start tries again.
    pub fn discard(&self) -> Result<(), MoveError> {
        self.staging.clear()?;
        mark_moved(&self.kvd_dir)
    }
}

/// etcd's `--force-new-cluster`: makes the node of a closed directory the only member of a new cluster.
///
/// # Errors
/// The node has none of the cluster's data yet, or see [`MoveError`].
pub fn force_new_cluster(kvd_dir: &Path, address: &str) -> Result<(), MoveError> {
    kvd_recover::in_place(kvd_dir, address, || {
        if !has_moved(kvd_dir) {
            return Ok(());
        }
        let reason =
            "this node has joined a cluster during the move from etcd, but has not received its data";
        let etcd = kvd_dir.parent().unwrap_or(kvd_dir).to_owned();
        Err(MoveError::Conflict { reason, etcd, kvd: kvd_dir.to_owned() })
    })
}

/// Refuses to start empty beside data that is one or two levels too high.
fn refuse_misplaced(etcd_dir: &Path, kvd_dir: &Path) -> Result<(), MoveError> {
    let member = etcd_dir.join("member");
    let (owner, expected) = if DataDir::exists(kvd_dir) || member.join("snap").exists() {
        return Ok(());
    } else if DataDir::exists(etcd_dir) {
        ("kvd", kvd_dir.to_owned())
    } else if etcd_dir.join("snap/db").exists() {
        ("etcd", member)
    } else {
        return Ok(());
    };
    Err(MoveError::Misplaced { owner, found: etcd_dir.to_owned(), expected })
}

fn open(staging: &Replacement) -> Result<(DataDir, State), MoveError> {
    let data_dir = DataDir::open(&staging.path())?;
    let state = State::open(&data_dir.state(), Options::default()).map_err(MoveError::make)?;
    Ok((data_dir, state))
}

/// Whether this directory has taken over from etcd's files.
pub(crate) fn has_moved(kvd_dir: &Path) -> bool {
    kvd_dir.with_added_extension(MOVED).exists()
}

fn mark_moved(kvd_dir: &Path) -> Result<(), MoveError> {
    Ok(replacement::rename(&kvd_dir.with_added_extension(CONVERTED), &kvd_dir.with_added_extension(MOVED))?)
}

/// Whether kvd has taken over. Fails unless it has taken over this very data.
fn verify_move(paths: &Paths, etcd_dir: &Path, kvd_dir: &Path) -> Result<bool, MoveError> {
    let path = kvd_dir.with_added_extension(MOVED);
    let conflict =
        |reason| MoveError::Conflict { reason, etcd: etcd_dir.join("member"), kvd: kvd_dir.to_owned() };
    if !path.exists() {
        if membership_of(kvd_dir)?.is_none() {
            return Ok(false);
        }
        if !kvd_dir.with_added_extension(CONVERTED).exists() {
            return Err(conflict("etcd and kvd each have data of their own"));
        }
        // The node crashed between joining its cluster and recording that.
        Replacement::begin(kvd_dir)?.clear()?;
        mark_moved(kvd_dir)?;
    }
    if !DataDir::exists(kvd_dir) {
        return Err(conflict("etcd's data was moved to kvd earlier, and kvd's is gone"));
    }
    let marker = serde_json::from_slice(&fs::read(&path).map_err(failed(&path))?);
    let Marker { source, modified } =
        marker.map_err(|_| conflict("the record of the move to kvd is damaged"))?;
    if modified == paths.modified()? {
        return Ok(true);
    }
    if source != Source::of(&Directory::open(paths)?) {
        return Err(conflict("etcd has written to its data since the move to kvd"));
    }
    if source.position.0 == RESTORED_TERM {
        return Err(conflict("the snapshot with which kvd began was restored or copied here again"));
    }
    Ok(true)
}

impl Source {
    const fn of(directory: &Directory) -> Self {
        let Directory { cluster, member, position, .. } = *directory;
        Self { cluster, member, position, database_revision: directory.database.revision }
    }
}

impl Marker {
    fn write(&self, path: &Path) -> Result<(), MoveError> {
        Ok(write_atomic(path, &serde_json::to_vec(self).map_err(MoveError::make)?).map_err(failed(path))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_at_the_top_of_the_directory_is_refused() {
        for file in ["node.json", "snap/db"] {
            let dir = tempfile::tempdir().expect("a directory");
            fs::create_dir(dir.path().join("snap")).expect("made");
            let start = || prepare(dir.path(), None, &dir.path().join("member/kvd"));
            assert!(matches!(start(), Ok(None)));
            fs::write(dir.path().join(file), "").expect("written");
            assert!(matches!(start(), Err(MoveError::Misplaced { .. })), "{file}");
        }
    }
}

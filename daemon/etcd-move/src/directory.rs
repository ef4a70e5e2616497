//! Converts etcd's data directory at a node's start, and leaves etcd's files as they are (docs/design/etcd-files.md).
//!
//! The result depends only on the data, so members with equal data get equal states, and need no transfer.

use std::path::{Path, PathBuf};

use kvd_data_dir::{DataDir, Membership};
pub use kvd_etcd_files::Member as EtcdMember;
use kvd_etcd_files::{Directory, Paths};
use kvd_recover::membership_of;
use kvd_recover::new::{self, Inheritance};
use kvd_recover::progress::Progress;
use kvd_recover::replacement::{self, Replacement};
use kvd_state::{Options, State};
use quorumkv_protocol::history::Retention;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, NodeId};
use xxhash_rust::xxh3::Xxh3;

use crate::error::MoveError;
use crate::import::{Import, Imported};
use crate::marker::{self, Marker, Origin, Source, Whereabouts};
use crate::retirement::EtcdDatabase;

/// The node in the epochs of all converted entries, which no leader has written.
pub const NO_LEADER: NodeId = NodeId::new(0);

/// etcd does not compact by age unless it is told to.
const KEEP_MS: u64 = 100 * 365 * 24 * 60 * 60 * 1000;

/// The bytes of the state that are digested at once. Digests depend on it, so it is stable.
const DIGEST_BYTES: usize = 64 << 20;

/// etcd's data in a staging folder, which is removed if this is dropped.
#[derive(Debug)]
pub struct Prepared {
    /// The id of etcd's cluster.
    pub cluster: u64,
    /// The id of this directory's member.
    pub member: u64,
    /// The term and the index of its last entry.
    pub position: (u64, u64),
    /// The members after that entry.
    pub members: Vec<EtcdMember>,
    revision: u64,
    source: Source,
    kvd_dir: PathBuf,
    staging: Replacement,
    inheritance: Inheritance,
    /// Keeps etcd from starting.
    _paths: Paths,
}

/// Converts the data in etcd's `--data-dir` and `--wal-dir`. Returns `None` if there is none, or if it was moved
/// earlier and is not wanted `again`. Every start calls this before it opens `kvd_dir`.
///
/// # Errors
/// An etcd runs on the data or has changed it since the move, or see [`MoveError`].
pub fn prepare(
    etcd_dir: &Path,
    wal_dir: Option<&Path>,
    kvd_dir: &Path,
    again: bool,
) -> Result<Option<Prepared>, MoveError> {
    refuse_misplaced(etcd_dir, kvd_dir)?;
    replacement::complete(kvd_dir)?;
    marker::complete(kvd_dir)?;
    let database = EtcdDatabase::beside(kvd_dir);
    // A log in --wal-dir may outlast the rest of etcd's data.
    if database.is_retired()? || (marker::exists(kvd_dir) && !etcd_dir.join("member/snap").exists()) {
        return Ok(None);
    }
    let Some(paths) = Paths::find(etcd_dir, wal_dir)? else { return Ok(None) };
    let directory = Directory::open(&paths)?;
    let (source, members) = (Source::of(&directory, database.path())?, directory.members.clone());
    if verify_move(&source, etcd_dir, kvd_dir)? && !(again && database.is_untouched()?) {
        return Ok(None);
    }
    tracing::info!(directory = %etcd_dir.display(), "converting etcd's data");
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
    let kvd_dir = kvd_dir.to_owned();
    Ok(Some(Prepared {
        cluster,
        member,
        position,
        members,
        revision,
        source,
        kvd_dir,
        staging,
        inheritance,
        _paths: paths,
    }))
}

impl Prepared {
    /// Completes the data with these members, once, and identifies the result.
    ///
    /// # Errors
    /// The disk has failed. The next start converts again.
    pub fn configure(&self, configuration: Configuration) -> Result<Origin, MoveError> {
        let is_alone = configuration.members().count() == 1;
        let (data_dir, state) = open(&self.staging)?;
        let undecided = Membership { cluster: ClusterId::new(0), configuration };
        new::found(data_dir, state, self.inheritance.clone(), NO_LEADER, undecided)?;
        let digest = if is_alone { 0 } else { digest(&open(&self.staging)?.1)? };
        Ok(Origin { cluster: self.cluster, revision: self.revision, digest })
    }

    /// Replaces kvd's directory, which must be closed, by the [configured](Self::configure) data, which is
    /// the `origin` of this cluster.
    ///
    /// # Errors
    /// The disk has failed. The next start completes the move, or converts again.
    pub fn install(&self, cluster: ClusterId, origin: Origin) -> Result<(), MoveError> {
        let mut data_dir = DataDir::open(&self.staging.path())?;
        let first = data_dir.identity().membership.clone().expect("the data was configured");
        data_dir.adopt(NodeId::new(self.member))?;
        data_dir.join(Membership { cluster, ..first })?;
        drop(data_dir);
        self.commit(cluster, origin)
    }

    /// Like [`install`](Self::install), but without the converted data, since the cluster began with another
    /// `origin`.
    ///
    /// # Errors
    /// As for `install`.
    pub fn install_empty(&self, membership: Membership, origin: Origin) -> Result<(), MoveError> {
        let cluster = membership.cluster;
        self.staging.clear()?;
        new::join_empty(DataDir::open(&self.staging.path())?, NodeId::new(self.member), membership)?;
        self.commit(cluster, origin)
    }

    /// Records the move around the step by which the node will `join` its cluster.
    ///
    /// # Errors
    /// That of `join`, or the disk has failed. The next start completes the move, or converts again.
    pub fn record(
        &self,
        cluster: ClusterId,
        origin: Option<Origin>,
        join: impl FnOnce() -> Result<(), MoveError>,
    ) -> Result<(), MoveError> {
        let marker =
            Marker { source: self.source, cluster: Some(cluster), origin, database: Whereabouts::InPlace };
        marker.propose(&self.kvd_dir)?;
        join()?;
        marker::confirm(&self.kvd_dir)
    }

    fn commit(&self, cluster: ClusterId, origin: Origin) -> Result<(), MoveError> {
        self.record(cluster, Some(origin), || Ok(self.staging.commit()?))
    }
}

/// etcd's `--force-new-cluster`: makes the node of a closed directory the only member of a new cluster.
///
/// # Errors
/// The node has none of the cluster's data yet, or see [`MoveError`].
pub fn force_new_cluster(kvd_dir: &Path, address: &str) -> Result<(), MoveError> {
    kvd_recover::in_place(kvd_dir, address, || {
        if !marker::exists(kvd_dir) {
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

/// The digest by which replicas compare their states.
fn digest(state: &State) -> Result<u128, MoveError> {
    let (view, mut hash) = (state.view().map_err(MoveError::make)?, Xxh3::new());
    let mut cursor = Some(bytes::Bytes::new());
    while let Some(after) = cursor {
        let (part, next) = view.digest(&after, DIGEST_BYTES).map_err(MoveError::make)?;
        hash.update(&part.0.to_le_bytes());
        cursor = next;
    }
    Ok(hash.digest128())
}

/// Whether kvd has taken over. Fails unless it has taken over this very data.
fn verify_move(found: &Source, etcd_dir: &Path, kvd_dir: &Path) -> Result<bool, MoveError> {
    let reason = match Marker::read(kvd_dir)? {
        None if membership_of(kvd_dir)?.is_none() => return Ok(false),
        // A member that had never received an entry has joined as an empty node.
        None if found.position == (0, 0) => return Ok(true),
        None => "etcd and kvd each have data of their own",
        Some(_) if !DataDir::exists(kvd_dir) => "etcd's data was moved to kvd earlier, and kvd's is gone",
        Some(marker) if marker.database == Whereabouts::Retired => {
            "a database of etcd was restored or copied here after kvd had taken writes"
        }
        Some(marker) if marker.source.matches(found) => return Ok(true),
        Some(_) => {
            "etcd has written to its data since the move to kvd, or another snapshot was restored here"
        }
    };
    Err(MoveError::Conflict { reason, etcd: etcd_dir.join("member"), kvd: kvd_dir.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn data_at_the_top_of_the_directory_is_refused() {
        for file in ["node.json", "snap/db"] {
            let dir = tempfile::tempdir().expect("a directory");
            fs::create_dir(dir.path().join("snap")).expect("made");
            let start = || prepare(dir.path(), None, &dir.path().join("member/kvd"), false);
            assert!(matches!(start(), Ok(None)));
            fs::write(dir.path().join(file), "").expect("written");
            assert!(matches!(start(), Err(MoveError::Misplaced { .. })), "{file}");
        }
    }
}

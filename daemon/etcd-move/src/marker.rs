//! The file beside kvd's directory that records a move (docs/design/etcd-files.md).
//!
//! It is `DIR.converted` until the converted data has replaced that directory, and `DIR.moved` from then on.
//! It outlives kvd's data, so stale data is never converted again.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use kvd_etcd_files::Directory;
use kvd_recover::membership_of;
use kvd_recover::replacement::{self, Replacement};
use kvd_recover::target::failed;
use quorumkv_protocol::ClusterId;
use quorumkv_server::data_dir::{is_damage, read_checked, renew_checksum, write_checked};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::error::MoveError;

const CONVERTED: &str = "converted";
const MOVED: &str = "moved";

/// The term of a restored snapshot on which etcd has not run.
const RESTORED_TERM: u64 = 1;

/// Identifies converted data, and so the first state of the cluster that began with it. Fields are stable:
/// nodes exchange them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The id of etcd's cluster.
    pub cluster: u64,
    /// The last revision.
    pub revision: u64,
    /// The digest of all that a snapshot of the state has: keys, history, leases, users, settings and members.
    pub digest: u128,
}

/// The record of a move. Release 0.3.0 has written only the source.
#[derive(Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) source: Source,
    /// The cluster that the node has entered.
    pub(crate) cluster: Option<ClusterId>,
    /// The data with which that cluster began, which may be another member's.
    pub(crate) origin: Option<Origin>,
    #[serde(default)]
    pub(crate) database: Whereabouts,
}

/// What has become of etcd's database.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Whereabouts {
    /// kvd has left it alone.
    #[default]
    InPlace,
    /// kvd has set it aside.
    Retired,
    /// The operator has brought it back, although it lacks writes.
    Returned,
}

/// Identifies the data of an etcd by its content, since a copy changes the times of files.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) cluster: u64,
    pub(crate) member: u64,
    pub(crate) position: (u64, u64),
    pub(crate) database_revision: u64,
    /// Set for a restored snapshot, since all of those have the same position.
    pub(crate) database_digest: Option<u64>,
}

/// Whether this directory has taken over from etcd's files.
pub(crate) fn exists(kvd_dir: &Path) -> bool {
    // An error of the disk must not lead to a second conversion.
    kvd_dir
        .with_added_extension(MOVED)
        .try_exists()
        .unwrap_or_else(|error| error.kind() != io::ErrorKind::NotADirectory)
}

/// Records a move if the node has crashed between entering its cluster and [`confirm`].
pub(crate) fn complete(kvd_dir: &Path) -> Result<(), MoveError> {
    renew_checksum(&kvd_dir.with_added_extension(MOVED));
    let Some(pending) = read(kvd_dir, CONVERTED)? else { return Ok(()) };
    let entered = membership_of(kvd_dir)?.map(|membership| membership.cluster);
    if entered.is_some() && pending.cluster.map_or_else(|| !exists(kvd_dir), |it| Some(it) == entered) {
        Replacement::begin(kvd_dir)?.clear()?;
        confirm(kvd_dir)?;
    }
    Ok(())
}

/// Makes the [proposed](Marker::propose) record count.
pub(crate) fn confirm(kvd_dir: &Path) -> Result<(), MoveError> {
    Ok(replacement::rename(&kvd_dir.with_added_extension(CONVERTED), &kvd_dir.with_added_extension(MOVED))?)
}

impl Marker {
    /// The record of a complete move, if there was one.
    pub(crate) fn read(kvd_dir: &Path) -> Result<Option<Self>, MoveError> {
        read(kvd_dir, MOVED)
    }

    /// Changes the record of a complete move, if there was one.
    pub(crate) fn update(kvd_dir: &Path, database: Whereabouts) -> Result<(), MoveError> {
        match Self::read(kvd_dir)? {
            Some(marker) if marker.database != database => Self { database, ..marker }.write(kvd_dir, MOVED),
            _ => Ok(()),
        }
    }

    /// Writes the record of a move that is about to happen.
    pub(crate) fn propose(&self, kvd_dir: &Path) -> Result<(), MoveError> {
        self.write(kvd_dir, CONVERTED)
    }

    fn write(&self, kvd_dir: &Path, extension: &str) -> Result<(), MoveError> {
        let path = kvd_dir.with_added_extension(extension);
        Ok(write_checked(&path, &serde_json::to_vec(self).map_err(MoveError::make)?)
            .map_err(failed(&path))?)
    }
}

impl Source {
    /// Reads the whole file `database` if it is a restored snapshot.
    pub(crate) fn of(directory: &Directory, database: &Path) -> Result<Self, MoveError> {
        let Directory { cluster, member, position, .. } = *directory;
        let database_digest =
            (position.0 == RESTORED_TERM).then(|| digest(database)).transpose().map_err(failed(database))?;
        Ok(Self {
            cluster,
            member,
            position,
            database_revision: directory.database.revision,
            database_digest,
        })
    }

    /// Whether the data that was found is this recorded one.
    pub(crate) fn matches(&self, found: &Self) -> bool {
        let key = |it: &Self| (it.cluster, it.member, it.position, it.database_revision);
        key(self) == key(found) && self.database_digest.is_none_or(|it| Some(it) == found.database_digest)
    }
}

fn read(kvd_dir: &Path, extension: &str) -> Result<Option<Marker>, MoveError> {
    let path = kvd_dir.with_added_extension(extension);
    match read_checked(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if is_damage(&error) => Err(MoveError::DamagedRecord(path)),
        text => serde_json::from_slice(&text.map_err(failed(&path))?)
            .map(Some)
            .map_err(|_| MoveError::DamagedRecord(path)),
    }
}

fn digest(path: &Path) -> io::Result<u64> {
    let (mut file, mut hash) = (BufReader::with_capacity(256 << 10, File::open(path)?), Xxh3::new());
    while let bytes @ [_, ..] = file.fill_buf()? {
        let length = bytes.len();
        hash.update(bytes);
        file.consume(length);
    }
    Ok(hash.digest())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_known_by_its_content_also_from_the_record_of_release_0_3() {
        let text =
            r#"{"source":{"cluster":1,"member":2,"position":[1,3],"database_revision":4},"modified":[]}"#;
        let Marker { source, cluster, origin, database } = serde_json::from_str(text).unwrap();
        assert_eq!((cluster, origin, database), (None, None, Whereabouts::InPlace));
        let [one, other] = [5, 6].map(|digest| Source { database_digest: Some(digest), ..source });
        assert!(source.matches(&one) && one.matches(&one) && !one.matches(&other));
        assert!(!source.matches(&Source { position: (2, 4), ..source }));
    }
}

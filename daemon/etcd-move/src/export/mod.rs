//! Turns a view of the state into a snapshot that etcd restores (docs/design/etcd-files.md).

mod accounts;
mod sort;

use std::io::{self, Write};
use std::path::Path;

use kvd_etcd_files::{self as etcd, Change, Layout, Metadata, SnapshotWriter};
use kvd_state::{KeyVersion, ReadError, View};
use quorumkv_protocol::Version;
use quorumkv_protocol::lease::{Lease, LeasePhase};
use quorumkv_protocol::range::KeyValue;
use thiserror::Error;

use sort::{Sorted, Sorter};

/// The memory in which versions of keys are sorted, without their values.
const SORT_BYTES: usize = 16 << 20;

/// A snapshot whose size is known. It holds its view until it is written or dropped.
pub struct Export {
    view: View,
    versions: Sorted,
    metadata: Metadata,
    layout: Layout,
    warnings: Vec<String>,
}

/// Why a snapshot is incomplete.
#[derive(Debug, Error)]
pub enum ExportError {
    /// The state cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The output or the temporary file has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Export {
    /// Reads all keys, but not their values. Many keys need an unnamed file in the directory `scratch`. If the node
    /// `requires_login`, so will etcd.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn plan(view: View, requires_login: bool, scratch: &Path) -> Result<Self, ExportError> {
        let (mut sorter, mut encoded) = (Sorter::new(scratch, SORT_BYTES), Vec::new());
        view.key_versions(|version, key| {
            key.encode(&mut encoded);
            sorter.push(version.get(), &encoded).map_err(ExportError::Io)
        })?;
        let versions = sorter.finish();
        let (auth, warnings) = accounts::convert(&view.access()?, requires_login);
        let leases =
            view.leases(None, usize::MAX)?.into_iter().map(lease).map(|lease| (lease.id, lease)).collect();
        let metadata = Metadata { compacted: view.oldest().get(), leases, auth, ..Metadata::default() };
        let layout = SnapshotWriter::plan(&metadata, |writer| {
            add_all(&versions, view.version(), writer, |key| Ok(key.placeholder()))
        })?;
        Ok(Self { view, versions, metadata, layout, warnings })
    }

    /// The length of the database in bytes, without the checksum that follows it.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.layout.bytes()
    }

    /// The logins and rights that will not work in etcd.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Writes the database, and returns its SHA-256, with which the snapshot has to end.
    ///
    /// # Errors
    /// See [`ExportError`].
    pub fn write(self, out: &mut dyn Write) -> Result<[u8; 32], ExportError> {
        SnapshotWriter::write(out, self.layout, &self.metadata, |writer| {
            add_all(&self.versions, self.view.version(), writer, |key| self.view.resolve(key))
        })
    }
}

/// The `newest` version may have no change, as in a cluster that has just begun to count them.
fn add_all(
    versions: &Sorted,
    newest: Version,
    writer: &mut SnapshotWriter<'_>,
    resolve: impl Fn(KeyVersion) -> Result<Option<KeyValue>, ReadError>,
) -> Result<(), ExportError> {
    versions.visit(|revision, encoded| {
        let version =
            KeyVersion::decode(encoded).ok_or_else(|| io::Error::other("the temporary file is damaged"))?;
        let delete = Change::Delete(version.key.clone());
        Ok::<_, ExportError>(
            writer.add(revision, resolve(version)?.map_or(delete, |item| Change::Put(item.into())))?,
        )
    })?;
    Ok(writer.end_at(newest.get())?)
}

/// Times are rounded up, because a lease must not end early.
fn lease(Lease { id, ttl_ms, phase }: Lease) -> etcd::Lease {
    let seconds = |ms: u64| ms.div_ceil(1000).max(1).cast_signed();
    let (ttl, remaining_ttl) = match phase {
        LeasePhase::Fresh => (seconds(ttl_ms), 0),
        LeasePhase::Checkpointed { remaining_ms } => (seconds(ttl_ms), seconds(remaining_ms)),
        LeasePhase::Ending => (1, 1),
    };
    etcd::Lease { id: id.get().cast_signed(), ttl, remaining_ttl }
}

#[cfg(test)]
mod tests {
    use kvd_etcd_files::{Database, FileError};
    use kvd_state::{Options, State};
    use quorumkv_protocol::history::{ClusterSettings, Retention};
    use quorumkv_protocol::mutation::{Body, Control, Effect, Entry, Mutation};
    use quorumkv_protocol::{EntryId, Epoch};

    use super::*;

    /// The compaction mark, the revision, and the revision of each row.
    fn exported(state: &State, scratch: &Path) -> (u64, u64, Vec<u64>) {
        let (mut file, mut rows) = (tempfile::tempfile().unwrap(), Vec::new());
        Export::plan(state.reader(), false, scratch).unwrap().write(&mut file).unwrap();
        let database = Database::of_file(file, scratch).unwrap();
        let collect = |revision, changes: Vec<Change>| {
            rows.extend(changes.iter().map(|_| revision));
            Ok::<_, FileError>(())
        };
        database.revisions(collect).unwrap();
        (database.metadata.compacted, database.revision, rows)
    }

    #[test]
    fn a_snapshot_has_each_readable_version_once() {
        let directory = tempfile::tempdir().unwrap();
        let state = State::open(directory.path(), Options::default()).unwrap();
        let put = |key: &'static str, mark: Option<u64>| {
            let history = Some(Retention::default());
            let settings =
                mark.map(|mark| ClusterSettings { protocol: 4, history, compacted: Version::new(mark) });
            let effects = [Effect::put(key.into(), vec![7; 2000].into())].into();
            let controls = Vec::from_iter(settings.map(Control::Settings));
            let body = Body::Write(Mutation { effects, controls, ..Mutation::default() }).into();
            state
                .apply(&[Entry { id: EntryId::new(Epoch::ZERO, state.applied().index.next()), body }])
                .unwrap();
            let buffered = exported(&state, directory.path());
            state.persist().unwrap();
            assert_eq!(exported(&state, directory.path()), buffered);
            buffered
        };
        assert_eq!(exported(&state, directory.path()), (1, 1, vec![]));
        assert_eq!(put("b", None), (1, 1, vec![1]));
        assert_eq!(put("a", None), (2, 2, vec![1, 2]));
        assert_eq!(put("a", Some(3)), (3, 3, vec![1, 3]));
        assert_eq!(put("b", None), (3, 4, vec![1, 3, 4]));
        assert_eq!(put("b", Some(4)), (4, 5, vec![3, 4, 5]));

        // Before protocol 6, a takeover uses up a version, which etcd must not hand out again.
        let id = EntryId::new(Epoch::ZERO, state.applied().index.next());
        state.apply(&[Entry { id, body: Body::Open.into() }]).unwrap();
        assert_eq!(exported(&state, directory.path()), (4, 6, vec![3, 4, 5]));
    }
}

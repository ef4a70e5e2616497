//! Sets etcd's database aside once it lacks writes, and brings it back (docs/design/etcd-files.md#retirement).
//!
//! A directory takes its place. etcd cannot open that, and neither can a job that copies the file, whereas a
//! missing file would let etcd start empty, or rebuild the old data from its log. So the log stays wherever
//! it is.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use kvd_data_dir::DataDir;
use kvd_recover::target::failed;
use quorumkv_files::{create_private_directory, sync_parent};
use quorumkv_protocol::ClusterId;
use quorumkv_server::data_dir::write_atomic;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::error::MoveError;
use crate::marker::{Marker, Origin, Whereabouts};

const NOTE_FILE: &str = "README";

const NOTE: &str = "This member's data is in member/kvd. This directory keeps etcd from starting with older data, or with \
    none.\nFor a backup, use `etcdctl snapshot save`. For etcd's last database, see `kvd back-to-etcd --help`.\n";

/// etcd's database in a data directory on which kvd runs.
#[derive(Clone, Debug)]
pub struct EtcdDatabase {
    kvd_dir: PathBuf,
    /// Where etcd expects it.
    place: PathBuf,
    /// Where it is kept once it is retired.
    aside: PathBuf,
}

impl EtcdDatabase {
    /// The database beside this `member/kvd`.
    #[must_use]
    pub fn beside(kvd_dir: &Path) -> Self {
        let (place, aside) = (kvd_dir.with_file_name("snap/db"), kvd_dir.with_added_extension("etcd-db"));
        Self { kvd_dir: kvd_dir.to_owned(), place, aside }
    }

    /// The data with which this cluster began and the id of the member, if the node has entered it with
    /// etcd's data.
    ///
    /// # Errors
    /// The record of the move cannot be read.
    pub fn origin(&self, cluster: ClusterId) -> Result<Option<(Origin, u64)>, MoveError> {
        let marker = Marker::read(&self.kvd_dir)?.filter(|marker| marker.cluster == Some(cluster));
        Ok(marker.and_then(|marker| Some((marker.origin?, marker.source.member))))
    }

    /// Whether it is in its place, and has never been retired.
    ///
    /// # Errors
    /// The record of the move cannot be read.
    pub fn is_untouched(&self) -> Result<bool, MoveError> {
        Ok(self.place.is_file()
            && Marker::read(&self.kvd_dir)?.is_some_and(|it| it.database == Whereabouts::InPlace))
    }

    /// Makes the directory unusable for etcd, durably, also if it has no database. Idempotent.
    ///
    /// # Errors
    /// The system's error.
    pub fn retire(&self) -> Result<(), MoveError> {
        if self.place.is_file() {
            self.exchange().map_err(failed(&self.place))?;
            let kept = self.aside.display();
            tracing::info!(%kept, "retired etcd's database, which lacks kvd's writes; `kvd back-to-etcd` undoes that");
        }
        write_note(&self.place).map_err(failed(&self.place))?;
        // Installers take this folder as the sign of a member with data.
        let log = self.kvd_dir.with_file_name("wal");
        create_private_directory(&log).map_err(failed(&log))?;
        Marker::update(&self.kvd_dir, Whereabouts::Retired)
    }

    /// Undoes [`retire`](Self::retire), and leaves kvd's data as it is. Idempotent.
    ///
    /// # Errors
    /// A node runs on the directory, or it has no database of etcd.
    pub fn bring_back(&self) -> Result<(), MoveError> {
        let _lock = DataDir::exists(&self.kvd_dir).then(|| DataDir::open(&self.kvd_dir)).transpose()?;
        if self.place.is_file() {
            return Ok(());
        }
        if !self.aside.is_file() {
            return Err(MoveError::NothingRetired(self.aside.clone()));
        }
        self.refuse_additions()?;
        Marker::update(&self.kvd_dir, Whereabouts::Returned)?;
        let undo = || {
            remove(&self.place)?;
            create_private_directory(&self.kvd_dir.with_file_name("snap"))?;
            fs::rename(&self.aside, &self.place)?;
            self.sync()
        };
        Ok(undo().map_err(failed(&self.place))?)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.place
    }

    /// Whether it is retired, or on its way there or back. Fails if the node would ignore data, or start
    /// empty beside it.
    pub(crate) fn is_retired(&self) -> Result<bool, MoveError> {
        let is_retired = self.place.is_dir() || (self.aside.is_file() && !self.place.exists());
        if is_retired && self.aside.is_file() && !DataDir::exists(&self.kvd_dir) {
            return Err(MoveError::OnlyRetired(self.kvd_dir.clone()));
        }
        self.refuse_additions().map(|()| is_retired)
    }

    /// `cp snapshot.db member/snap/db` puts the file into the directory, without an error.
    fn refuse_additions(&self) -> Result<(), MoveError> {
        let mut entries = self.place.read_dir().into_iter().flatten().flatten();
        let added = entries.find(|entry| !entry.file_name().to_string_lossy().contains(NOTE_FILE));
        added.map_or(Ok(()), |entry| Err(MoveError::Added(entry.path())))
    }

    /// Where the file system can, it leaves no moment in which etcd would find nothing.
    fn exchange(&self) -> io::Result<()> {
        remove(&self.aside)?;
        write_note(&self.aside)?;
        if renameat_with(CWD, &self.place, CWD, &self.aside, RenameFlags::EXCHANGE).is_err() {
            remove(&self.aside)?;
            fs::rename(&self.place, &self.aside)?;
        }
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        sync_parent(&self.aside).and_then(|()| sync_parent(&self.place))
    }
}

/// The note also keeps tools that skip empty directories from dropping this one.
fn write_note(directory: &Path) -> io::Result<()> {
    let note = directory.join(NOTE_FILE);
    if note.exists() {
        return Ok(());
    }
    create_private_directory(directory)?;
    write_atomic(&note, NOTE.as_bytes())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_data(member: &Path) -> EtcdDatabase {
        let database = EtcdDatabase::beside(&member.join("kvd"));
        drop(DataDir::open(&database.kvd_dir).unwrap());
        fs::create_dir(member.join("snap")).unwrap();
        fs::write(&database.place, "data").unwrap();
        database
    }

    #[test]
    fn the_database_is_retired_and_brought_back_after_a_crash_at_any_step() {
        let crashes: [fn(&EtcdDatabase) -> io::Result<()>; 4] = [
            |_| Ok(()),
            |it| write_note(&it.aside),
            |it| fs::rename(&it.place, &it.aside),
            |it| fs::rename(&it.place, &it.aside).and_then(|()| fs::create_dir(&it.place)),
        ];
        for crash in crashes {
            for is_completed in [false, true] {
                let member = tempfile::tempdir().unwrap();
                let database = with_data(member.path());
                crash(&database).unwrap();
                assert_eq!(database.is_retired().unwrap(), !database.place.is_file());
                if is_completed {
                    database.retire().unwrap();
                    assert!(database.is_retired().unwrap() && database.place.join(NOTE_FILE).exists());
                }
                database.bring_back().unwrap();
                assert_eq!(fs::read(&database.place).unwrap(), b"data");
            }
        }
    }

    #[test]
    fn no_data_beside_a_retired_database_is_ignored() {
        let member = tempfile::tempdir().unwrap();
        let database = with_data(member.path());
        database.retire().unwrap();
        let running = DataDir::open(&database.kvd_dir).unwrap();
        assert!(database.bring_back().is_err() && database.place.is_dir());
        drop(running);
        fs::write(database.place.join("snapshot.db"), "").unwrap();
        assert!(matches!(database.is_retired(), Err(MoveError::Added(_))));
        assert!(matches!(database.bring_back(), Err(MoveError::Added(_))));
        fs::remove_dir_all(&database.kvd_dir).unwrap();
        assert!(matches!(database.is_retired(), Err(MoveError::OnlyRetired(_))));
    }
}

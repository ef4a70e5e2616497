//! The data directory of a stopped etcd.
//!
//! | Path in `member/` | Holds |
//! |---|---|
//! | `snap/db` | the database, which lags the log |
//! | `snap/TERM-INDEX.snap` | the members at an entry; etcd 3.7 starts without it |
//! | `snap/INDEX.snap.db` | a database from the leader, which has not replaced `db` yet |
//! | `wal/` | the log, unless `--wal-dir` names another folder |

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use crate::cluster::{Cluster, Member};
use crate::database::{self, Database};
use crate::error::{Defect, FileError, damaged, in_file};
use crate::raft::Payload;
use crate::replay::{Keys, Replay};
use crate::schema::Metadata;
use crate::wal::{self, Log};

/// The files of a data directory, which were not read yet.
#[derive(Debug)]
pub struct Paths {
    member: PathBuf,
    /// At least one.
    segments: Vec<PathBuf>,
    /// Keeps etcd from starting.
    _lock: File,
}

/// A data directory whose log was verified.
#[derive(Debug)]
pub struct Directory {
    /// The id of the cluster.
    pub cluster: u64,
    /// The id of the directory's member.
    pub member: u64,
    /// The term and the index of the last entry, committed or not.
    pub position: (u64, u64),
    /// The members after that entry, in the order of their ids.
    pub members: Vec<Member>,
    /// The database, without the entries that [`replay`](Self::replay) applies.
    pub database: Database,
    /// The term and the index after which the log is complete.
    snapshot: (u64, u64),
    log: Log,
}

impl Paths {
    /// Looks into etcd's `--data-dir` and `--wal-dir`. `None` if they have no data.
    ///
    /// # Errors
    /// An etcd runs on them, or the log or the database is missing.
    pub fn find(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Option<Self>, FileError> {
        let member = data_dir.join("member");
        let (path, wal) =
            (member.join("snap/db"), wal_dir.map_or_else(|| member.join("wal"), Path::to_owned));
        let segments = wal::segments(&wal)?;
        if segments.is_empty() {
            if !path.try_exists().map_err(in_file(&path))? {
                return Ok(None);
            }
            // An etcd that failed to join its cluster leaves a database without buckets.
            return match Database::open(&path) {
                Ok(_) => Err(Defect::NoLog.of(&wal)),
                Err(FileError { defect: Defect::Foreign, .. }) => Ok(None),
                Err(error) => Err(error),
            };
        }
        let lock = File::open(&path).map_err(in_file(&path))?;
        database::lock(&lock).map_err(in_file(&path))?;
        Ok(Some(Self { member, segments, _lock: lock }))
    }

    fn last_segment(&self) -> &Path {
        self.segments.last().expect("there is a segment")
    }
}

impl Directory {
    /// Reads everything but the keys.
    ///
    /// # Errors
    /// See [`Defect`].
    pub fn open(paths: &Paths) -> Result<Self, FileError> {
        let snap = paths.member.join("snap");
        let mut database = Database::open(&snap.join("db"))?;
        let log = Log::open(paths.segments.clone())?;
        let newest @ (_, index) = log.snapshots.last().copied().unwrap_or_default();
        if database.consistent_index < index {
            let received = snap.join(format!("{index:016x}.snap.db"));
            if !received.exists() {
                return Err(
                    damaged(format!("it is older than the snapshot at entry {index}")).of(&snap.join("db"))
                );
            }
            database = Database::open(&received)?;
        }
        let (term, index) = log.last.max(newest);
        // A follower may apply committed entries before it has written them.
        if database.consistent_index > index && !log.has_clean_end {
            let what =
                format!("it ends at entry {index}, and the database has {}", database.consistent_index);
            return Err(damaged(what).of(paths.last_segment()));
        }
        let (snapshot, mut cluster) = last_members(&snap, &log, &database)?;
        log.entries(snapshot, |path, entry| {
            entry
                .payload()
                .and_then(|payload| cluster.apply(payload, &database.member_ids))
                .map_err(in_file(path))
        })?;
        if let Some(key) = cluster.v2_keys.pop_first() {
            return Err(Defect::V2Keys(key).of(&paths.member));
        }
        Ok(Self {
            cluster: log.identity.cluster,
            member: log.identity.member,
            position: (term, index.max(database.consistent_index)),
            members: cluster.members.into_values().collect(),
            database,
            snapshot,
            log,
        })
    }

    /// Applies all entries that the database lacks, also uncommitted ones, as this member would as the next leader.
    /// `keys` must have the database's keys. Returns the last revision, and the metadata then.
    ///
    /// # Errors
    /// That of `keys`, or see [`Defect`].
    pub fn replay<K: Keys<Error: From<FileError>>>(self, keys: &mut K) -> Result<(u64, Metadata), K::Error> {
        let Database { metadata, revision, consistent_index, schema, .. } = self.database;
        let mut replay =
            Replay { keys, metadata, revision, has_latest_rules: schema >= Some(7), is_undecided: false };
        if self.position.1 > consistent_index {
            self.log.entries((self.snapshot.0, consistent_index), |path, entry| {
                let index = entry.index;
                if let Payload::V3(request) = entry.payload().map_err(in_file(path))? {
                    replay.apply(*request)?;
                }
                if replay.is_undecided {
                    Err(K::Error::from(Defect::Undecided(index).of(path)))
                } else {
                    Ok(())
                }
            })?;
        }
        Ok((replay.revision, replay.metadata))
    }
}

/// The members, with the term and the index after which the log changes them: those of the last snapshot that
/// the log names, or none before its first entry.
fn last_members(snap: &Path, log: &Log, database: &Database) -> Result<((u64, u64), Cluster), FileError> {
    let Some(&(term, index @ 1..)) = log.snapshots.last() else { return Ok(Default::default()) };
    let path = snap.join(format!("{term:016x}-{index:016x}.snap"));
    match fs::read(&path).map_err(Defect::from).and_then(|file| Cluster::decode(file.into())) {
        Ok(cluster) => Ok(((term, index), cluster)),
        // From 3.6 on, the database has the right members, and there are no keys of the v2 API.
        Err(_) if database.schema >= Some(6) => {
            Ok(((term, database.consistent_index.max(index)), database.cluster()?))
        }
        Err(defect) => Err(defect.of(&path)),
    }
}

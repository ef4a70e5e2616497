//! The data on disk: the log, and snapshots of the state.
//!
//! | Path | Holds |
//! |---|---|
//! | `LOCK` | locked while a server runs |
//! | `format` | the marker of a keeper's directory, and the version of its layout |
//! | `node.json` | the identity of this server and of its ensemble |
//! | `provenance.json` | where the data comes from, and whether it is still current; optional |
//! | `rescued` | the mark of a directory that `--rescue` has copied |
//! | `incomplete` | created by an operator: `--rescue` may use this directory without its log |
//! | `.superseded/N/` | earlier content of the directory |
//! | `log/` | the log of the replica |
//! | `snapshots/snapshot.<version>` | the state right after that entry |
//!
//! A snapshot is exact, because it is taken from an immutable copy of the state. The two newest are retained,
//! with the log from the older one on. So a damaged newest snapshot costs only time.
//!
//! A failed write or sync is never retried: nothing more becomes durable, and the server has to exit.

mod convert;
mod directory;
mod disk;
mod force_new_ensemble;
#[cfg(test)]
mod fuzz;
mod identity;
mod provenance;
mod recover;
mod replacement;
mod rescue;
mod snapshot;
mod snapshots;
mod space_monitor;
mod transfer;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorumkv_links::log::{OnFailure, OpenLogError, Synced};
use quorumkv_links::{LogWriter, Routes};
use quorumkv_protocol::EntryId;
use quorumkv_replica::{LogRecord, Outgoing, PersistId, Recovered, footprint};
use quorumkv_wal as wal;
use thiserror::Error;

pub use self::directory::DirectoryError;
pub(crate) use self::directory::renew_checksums;
use self::directory::{DataDirectory, SINGLE};
pub use self::disk::Faults;
pub use self::force_new_ensemble::{Seed, open_rescued_epoch};
use self::recover::{Recovery, entry_at};
pub(crate) use self::replacement::Old;
pub(crate) use self::rescue::RescuePlan;
pub use self::snapshot::{SnapshotError, SnapshotMeta};
use self::snapshots::Snapshots;
use self::space_monitor::SpaceMonitor;
pub use self::transfer::{SnapshotReceiver, SnapshotSource};
use crate::core::ensemble::Provenance;
pub use crate::core::ensemble::{Ensemble, Identity, InitialMember};
use crate::core::state::State;
use crate::core::txn::LoggedTxn;

/// Settings of snapshots and log.
#[derive(Clone, Debug)]
pub struct Options {
    /// Take a snapshot after this many transactions. Default 100,000.
    pub snapshot_txns: u64,
    /// Take a snapshot after this many bytes of transactions. Default 64 MiB.
    pub snapshot_bytes: u64,
    /// The size of a log segment in bytes. Two are allocated at startup. The largest transaction must fit
    /// into one. Default 16 MiB.
    pub segment_bytes: u64,
    /// The free space below which the disk [is nearly full](Storage::is_nearly_full). It must suffice for all
    /// requests in flight, and for those that are accepted on a full disk. Default 128 MiB.
    pub min_free_bytes: u64,
    /// Injects faults; for tests. Default none.
    pub faults: Faults,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            snapshot_txns: 100_000,
            snapshot_bytes: 64 << 20,
            segment_bytes: 16 << 20,
            min_free_bytes: 128 << 20,
            faults: Faults::default(),
        }
    }
}

/// Why the storage cannot be opened.
#[derive(Debug, Error)]
pub enum OpenError {
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The log cannot be opened, or is damaged.
    #[error("the log cannot be opened: {}{}", chain(.0), if .0.is_loss() { RESTORE } else { "" })]
    Log(#[from] wal::OpenError),
    /// The log cannot be read.
    #[error("the log cannot be read: {}", chain(.0))]
    Read(#[from] wal::ReadError),
    /// The log cannot be used.
    #[error("the log cannot be used: {}{}", chain(.0), if matches!(.0, OpenLogError::Missing) { RESTORE } else { "" })]
    Replica(OpenLogError),
    /// A directory of an earlier version cannot be converted. It is unchanged.
    #[error("cannot convert the data directory to its new format; it is unchanged: {0}")]
    Convert(String),
    /// A rescue is impossible. No data was changed.
    #[error("--rescue: {0}")]
    Rescue(String),
    /// An undamaged record is not a transaction.
    #[error("the log's record {zxid:#x} is not a transaction: {reason}")]
    NoTxn {
        /// The zxid of the record.
        zxid: u64,
        /// The problem.
        reason: String,
    },
    /// Transactions between the snapshot and the log are missing.
    #[error(
        "transactions are missing: {snapshot}, and the log in {log} begins at {first:#x}; restore the newer snapshots or \
         the older part of the log"
    )]
    Gap {
        /// The newest undamaged snapshot, if there is one, and the damaged ones.
        snapshot: String,
        /// The folder of the log.
        log: PathBuf,
        /// The version of the first entry in the log.
        first: u64,
    },
    /// A snapshot was written by another version of this software.
    #[error(transparent)]
    Snapshot(SnapshotError),
    /// The newest snapshot cannot be read now, but may be undamaged.
    #[error(
        "{0}; if this persists, move the file away: the previous snapshot and the log may hold the same data"
    )]
    Unreadable(SnapshotError),
    /// A background thread could not be started.
    #[error("cannot start a storage thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// The advice if a part of the log is lost. A member that starts from a copy would forget its votes.
const RESTORE: &str = "; nothing was changed. Start a member of an ensemble with an empty directory, while a quorum of \
    the others runs. Only for a standalone server, restore the data directory from a complete copy, or keep the rest \
    with --rescue (docs/keeperd/recovery.md#damage)";

/// An error with its sources in one line.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }
    text
}

/// Writes the log and the snapshots.
pub struct Storage {
    log: LogWriter<LoggedTxn>,
    snapshots: Snapshots,
    incoming: SnapshotReceiver,
    space: SpaceMonitor,
    options: Options,
    on_failure: OnFailure,
    // Dropped last, so that the lock is held until all writes have stopped.
    directory: DataDirectory,
}

/// The data recovered from a directory.
#[derive(Debug)]
pub struct Opened {
    /// The state after the entries that are known to be committed.
    pub state: State,
    /// The rest of the log.
    pub recovered: Recovered<LoggedTxn>,
}

/// A data directory that this process has locked, before its log is opened.
#[derive(Debug)]
pub struct Directory {
    directory: DataDirectory,
    options: Options,
    identity: Identity,
    has_list: bool,
}

impl Directory {
    /// Opens the directory of the server in this slot, creating it if necessary. A server that
    /// `is_standalone` is an ensemble by itself from then on.
    ///
    /// # Errors
    /// See [`OpenError`]. Nothing is lost then.
    pub fn open(dir: &Path, options: Options, server: u8, is_standalone: bool) -> Result<Self, OpenError> {
        let directory = DataDirectory::open(dir, &options.faults)?;
        let identity = match directory.identity()? {
            Some(identity) => identity,
            None => {
                // A directory of an earlier version belongs to a standalone server.
                let identity = Identity::new(server, is_standalone || directory.version == SINGLE);
                identity.write(dir, &options.faults)?;
                identity
            }
        };
        let mut opened = Self { directory, options, identity, has_list: false };
        if opened.directory.version == SINGLE {
            convert::convert(&opened.directory, &opened.options, opened.identity.node, opened.first())?;
            opened.directory.version = directory::VERSION;
        }
        Ok(opened)
    }

    /// The identity of this server.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Records that the server was started with a server list. It may vote with others from now on, so it
    /// does not start unless it has recorded that its log must exist.
    pub const fn expect_others(&mut self) {
        self.has_list = true;
    }

    /// Persists what this server has learned about its ensemble. Blocks.
    ///
    /// # Errors
    /// The identity cannot be written.
    pub fn persist_identity(&mut self, identity: Identity) -> Result<(), OpenError> {
        identity.write(self.directory.path(), &self.options.faults)?;
        self.identity = identity;
        Ok(())
    }

    fn first(&self) -> quorumkv_protocol::membership::Configuration {
        self.identity
            .ensemble
            .as_ref()
            .map_or(quorumkv_protocol::membership::Configuration::UNKNOWN, Ensemble::configuration)
    }
}

impl Storage {
    /// Opens log and snapshots: loads the newest undamaged snapshot, and reads the log after it.
    ///
    /// `on_durable` is called on the log's thread. `on_failure` is called with a message, at most once for
    /// the log and once for the snapshots. From then on, nothing becomes durable or no snapshot is taken, and
    /// the server should exit.
    ///
    /// # Errors
    /// See [`OpenError`]. Nothing is lost then, and nothing was changed except a torn tail of the log.
    pub fn open(
        directory: Directory,
        routes: Arc<Routes<LoggedTxn>>,
        on_durable: impl FnMut(Option<PersistId>, Synced) + Send + 'static,
        on_failure: OnFailure,
    ) -> Result<(Self, Opened), OpenError> {
        let first = directory.first();
        let Directory { directory, options, identity, has_list } = directory;
        let found = recover::recover(
            &directory,
            &options,
            &identity,
            first,
            routes,
            on_durable,
            Arc::clone(&on_failure),
        )?;
        if !identity.has_log
            && let Err(error) =
                (Identity { has_log: true, ..identity }).write(directory.path(), &options.faults)
        {
            if has_list {
                return Err(error.into());
            }
            // A standalone server has no votes to forget, and has to start on a full disk.
            tracing::warn!("{error}; the next start will try again");
        }
        let Recovery { state, recovered, log, snapshots, logged_bytes } = found;
        let snapshots =
            Snapshots::new(directory.snapshots(), snapshots, logged_bytes, Arc::clone(&on_failure));
        let space = SpaceMonitor::watch(directory.log(), options.faults.clone(), options.min_free_bytes)?;
        let incoming = SnapshotReceiver::new(directory.snapshots(), options.faults.clone());
        let storage = Self { log, snapshots, incoming, space, options, on_failure, directory };
        Ok((storage, Opened { state, recovered }))
    }

    /// Hands a batch to the log. Never blocks: if the log's queue is full, the batch is buffered. The
    /// messages in `when_durable` are sent when the batch and all before it are on disk.
    pub fn submit(
        &mut self,
        log: &[LogRecord<LoggedTxn>],
        persist: Option<PersistId>,
        when_durable: Vec<Outgoing<LoggedTxn>>,
    ) {
        let bytes = log.iter().map(bytes_of).sum();
        self.log.submit(log, persist, when_durable);
        self.snapshots.logged(bytes);
        self.space.take(bytes);
    }

    /// Reads the log.
    #[must_use]
    pub fn reader(&self) -> wal::Reader {
        self.log.reader()
    }

    /// Whether the disk is nearly full. The server should then refuse requests that add data: deletes need
    /// log space too, and a server that cannot write its log counts as down.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.space.shortage().is_some() || self.log.is_blocked()
    }

    /// Whether the log keeps up. While it does not, no new requests should be accepted.
    pub fn keeps_up(&mut self) -> bool {
        self.log.push();
        self.log.keeps_up()
    }

    /// Starts a snapshot if one is due. When one has completed, trims the log and returns its new base. Never
    /// blocks.
    pub fn maybe_snapshot(&mut self, state: &State) -> Option<EntryId> {
        let trim_version = self.snapshots.collect();
        self.snapshots.maybe_begin(state, &self.options, self.space.shortage());
        Some(self.log.trim(entry_at(trim_version?), None, None))
    }

    /// The newest snapshot, for sending to a peer. `None` if there is none, or it cannot be read.
    #[must_use]
    pub fn source(&self) -> Option<SnapshotSource> {
        let newest = self.snapshots.retained().last().filter(|meta| meta.applied != EntryId::ZERO)?;
        SnapshotSource::open(&self.directory.snapshots(), *newest).ok()
    }

    /// The receiver for a peer's snapshot.
    #[must_use]
    pub fn incoming(&self) -> SnapshotReceiver {
        self.incoming.clone()
    }

    /// Persists the provenance of the data. Blocks.
    pub(crate) fn persist_provenance(&self, provenance: &Provenance) -> Result<(), DirectoryError> {
        provenance.write(self.directory.path(), &self.options.faults)
    }

    /// Reports a fatal error, after which the server exits.
    pub fn fail(&self, reason: &str) {
        (self.on_failure)(reason);
    }

    /// Registers an installed snapshot of a peer.
    pub fn adopt(&mut self, meta: SnapshotMeta) {
        self.snapshots.adopt(meta);
    }

    /// Writes and syncs all that was submitted, and waits for a running snapshot. Blocks.
    pub fn close(self) {
        let Self { log, snapshots, space: _, options: _, on_failure: _, directory, incoming } = self;
        incoming.close();
        log.close();
        drop(snapshots);
        drop(directory);
    }
}

fn bytes_of(record: &LogRecord<LoggedTxn>) -> u64 {
    match record {
        LogRecord::Entry(entry) => footprint(entry) as u64,
        LogRecord::Promise(_) | LogRecord::Base(_) => 0,
    }
}

impl std::fmt::Debug for Storage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Storage")
            .field("log", &self.log)
            .field("snapshots", &self.snapshots)
            .finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Snapshots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshots").field("kept", &self.retained()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;

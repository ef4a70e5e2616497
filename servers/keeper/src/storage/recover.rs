//! Recovers the state from the newest undamaged snapshot and the log after it.

use std::path::Path;
use std::sync::Arc;

use quorumkv_links::log::{LogOptions, OpenLogError, Synced, entry_id, read_entries};
use quorumkv_links::{LogWriter, Routes};
use quorumkv_protocol::entry::{Body, Entry};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, LogIndex};
use quorumkv_replica::{PersistId, Recovered};
use quorumkv_wal as wal;

use super::directory::DataDirectory;
use super::disk::Faults;
use super::snapshot::{self, SnapshotError, SnapshotMeta};
use super::{Identity, OnFailure, OpenError, Options};
use crate::core::state::State;
use crate::core::txn::LoggedTxn;

/// The bytes of the log to read at once.
const REPLAY_BYTES: u64 = if cfg!(test) { 1 << 10 } else { 4 << 20 };

/// The result of a recovery.
pub(super) struct Recovery {
    pub(super) state: State,
    pub(super) recovered: Recovered<LoggedTxn>,
    pub(super) log: LogWriter<LoggedTxn>,
    /// Snapshots on disk that are not known to be damaged, oldest first.
    pub(super) snapshots: Vec<SnapshotMeta>,
    /// The bytes of the log after the newest of them.
    pub(super) logged_bytes: u64,
}

/// Recovers the directory of a server whose ensemble had the initial members `first`. A missing log is an
/// error if `identity.has_log` is set.
pub(super) fn recover(
    directory: &DataDirectory,
    options: &Options,
    identity: &Identity,
    first: Configuration,
    routes: Arc<Routes<LoggedTxn>>,
    on_durable: impl FnMut(Option<PersistId>, Synced) + Send + 'static,
    on_failure: OnFailure,
) -> Result<Recovery, OpenError> {
    let at = directory.snapshots();
    let mut snapshots = snapshot::list(&at).map_err(OpenError::Snapshot)?;
    let newest = snapshots.last().map_or(0, |newest| newest.version);
    let (found, damaged) = load_newest(&at, &mut snapshots)?;
    let mut state = found.unwrap_or_else(|| State::first(first));
    let snapshot = state.applied;
    // In an ensemble, the state may be ahead of this server's log. A single voter applies only what is
    // durable, so its log must have reached every snapshot, even one that can no longer be read.
    let is_standalone = state.is_standalone(identity.node);
    let known_durable = if is_standalone { newest } else { 0 };
    let replayed = if is_standalone { replay(&directory.log(), &mut state)? } else { 0 };
    let log_options = LogOptions {
        // With a version that it has reached, the log itself reports the loss, and more precisely.
        must_exist: identity.has_log && known_durable == 0,
        files: wal::Options {
            segment_bytes: options.segment_bytes,
            // Much less arrives during one sync, and the memory of a group is never freed.
            group_bytes: 1 << 20,
            // The queued transactions must fit on a disk that is nearly full.
            queue_bytes: 16 << 20,
            // In an ensemble, the others serve meanwhile. The clients of a standalone server would only hang.
            wait_for_space: !is_standalone,
            faults: options.faults.hook.clone(),
            ..wal::Options::default()
        },
        retain_bytes: 0,
        known_durable,
    };
    let opened =
        LogWriter::open(&directory.log(), log_options, state.applied, routes, on_durable, on_failure);
    let (log, recovered) = opened.map_err(|error| match error {
        OpenLogError::Open(error) => OpenError::Log(error),
        OpenLogError::Gap { base, .. } => OpenError::Gap {
            snapshot: describe(snapshots.last(), &damaged),
            log: directory.log(),
            first: base.index.get() + 1,
        },
        error => OpenError::Replica(error),
    })?;
    for version in damaged {
        set_aside(&at, version, &options.faults);
    }
    let logged = recovered.unapplied.iter().rev().find_map(|entry| match &*entry.body {
        Body::Write(logged) => Some(logged.txn.zxid),
        Body::Open | Body::Configure(_) => None,
    });
    tracing::info!(
        znodes = state.tree.len(),
        sessions = state.tree.sessions_len(),
        // Operators choose the server for a rescue by it, so the unconfirmed entries count.
        zxid = format_args!("{:#x}", logged.unwrap_or_else(|| state.tree.last_zxid())),
        snapshot = %snapshot,
        replayed = state.applied.index.since(snapshot.index),
        // Only the ensemble can confirm that these are committed.
        to_confirm = recovered.unapplied.len(),
        "recovered"
    );
    let waiting: u64 = recovered.unapplied.iter().map(|entry| entry.body.bytes().len() as u64).sum();
    Ok(Recovery { state, recovered, log, snapshots, logged_bytes: replayed + waiting })
}

/// The state of the newest undamaged snapshot, if there is one. Damaged newer ones are removed from the list
/// and returned.
pub(super) fn load_newest(
    directory: &Path,
    snapshots: &mut Vec<SnapshotMeta>,
) -> Result<(Option<State>, Vec<u64>), OpenError> {
    let mut damaged = Vec::new();
    while let Some(newest) = snapshots.last_mut() {
        match snapshot::read(directory, newest.version) {
            Ok(state) => {
                newest.applied = state.applied;
                return Ok((Some(state), damaged));
            }
            Err(error @ SnapshotError::Format { .. }) => return Err(OpenError::Snapshot(error)),
            // This error says nothing about the content of the file.
            Err(error @ SnapshotError::Io { .. }) => return Err(OpenError::Unreadable(error)),
            Err(error @ SnapshotError::Damaged { .. }) => {
                tracing::error!(
                    "{error}; falling back to the previous snapshot and replaying more of the log"
                );
                damaged.push(newest.version);
                snapshots.pop();
            }
        }
    }
    Ok((None, damaged))
}

/// Applies the log of a sole voter, all of which is committed. Stops at a membership change, after which
/// entries may not be. Damage to the log is reported when it is opened.
fn replay(path: &Path, state: &mut State) -> Result<u64, OpenError> {
    let Ok(Some((reader, found))) = wal::Log::read_only(path) else { return Ok(0) };
    let reaches = reader.mark(state.applied.index.get()).map(entry_id) == Some(state.applied);
    let mut bytes = 0;
    while reaches && state.applied.index.get() < found.last.index {
        let entries = read_entries(&reader, state.applied.index.next(), REPLAY_BYTES)
            .map_err(|error| OpenError::Replica(OpenLogError::Read(error)))?;
        for entry in entries {
            if entry.configuration().is_some() {
                return Ok(bytes);
            }
            bytes += entry.body.bytes().len() as u64;
            apply(state, &entry);
        }
    }
    Ok(bytes)
}

fn apply(state: &mut State, entry: &Entry<LoggedTxn>) {
    if let Body::Write(logged) = &*entry.body {
        state.tree.apply(&logged.txn);
    }
    state.applied = entry.id;
}

fn describe(intact: Option<&SnapshotMeta>, damaged: &[u64]) -> String {
    let mut text = match intact {
        Some(meta) => format!("the newest undamaged snapshot is of version {:#x}", meta.version),
        None => "there is no undamaged snapshot".to_owned(),
    };
    if !damaged.is_empty() {
        let list: Vec<_> = damaged.iter().map(|version| format!("{version:#x}")).collect();
        text += &format!(" (damaged: {})", list.join(", "));
    }
    text
}

/// Renames a damaged snapshot, so that it is ignored but remains available for inspection.
fn set_aside(directory: &Path, version: u64, faults: &Faults) {
    let path = snapshot::path(directory, version);
    let aside = directory.join(format!("damaged.{version:016x}"));
    match faults.rename(&path, &aside) {
        Ok(()) => tracing::warn!("renamed the damaged snapshot to {}", aside.display()),
        Err(error) => tracing::warn!("cannot rename the damaged snapshot {}: {error}", path.display()),
    }
}

/// An entry id for callers that need only its version.
pub(super) const fn entry_at(version: u64) -> EntryId {
    EntryId::new(EntryId::ZERO.epoch, LogIndex::new(version))
}

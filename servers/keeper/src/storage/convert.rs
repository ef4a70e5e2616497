//! Converts directories of version 1 (standalone keeperd 0.1.0): a log of transactions by zxid, and snapshots
//! of the tree alone.
//!
//! All data is read, and the new files are written beside the old ones. Writing the new version to the file
//! `format` is the commit point: before it nothing has changed, and after it the new files replace the old
//! ones, at this start or the next.

use std::fs;

use quorumkv_links::log::mark;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};
use quorumkv_wal as wal;

use super::directory::{DataDirectory, LOG, SNAPSHOTS, io_error};
use super::snapshot::{self, SnapshotError};
use super::{OpenError, Options};
use crate::core::state::State;
use crate::core::tree::Tree;
use crate::core::txn::Txn;

/// The bytes of the log to read at once.
const REPLAY_BYTES: u64 = 4 << 20;

/// Converts a directory of version 1 for this node, which is the only voter.
pub(super) fn convert(
    directory: &DataDirectory,
    options: &Options,
    node: NodeId,
    members: Configuration,
) -> Result<(), OpenError> {
    let tree = recover(directory)?;
    let zxid = tree.last_zxid();
    let applied = match u64::try_from(zxid).expect("a zxid is not negative") {
        0 => EntryId::ZERO,
        version => EntryId::new(Epoch::new(1, node), LogIndex::new(version)),
    };
    begin(directory, options, &State { tree, applied, members })?;
    tracing::info!(zxid = format_args!("{zxid:#x}"), "converted the data directory to its new format");
    Ok(())
}

/// Replaces the content of a directory with this state.
pub(super) fn begin(directory: &DataDirectory, options: &Options, state: &State) -> Result<(), OpenError> {
    let applied = state.applied;
    let (log, snapshots) = (directory.staging(LOG), directory.staging(SNAPSHOTS));
    for unfinished in [&log, &snapshots] {
        if unfinished.exists() {
            fs::remove_dir_all(unfinished).map_err(io_error("remove", unfinished))?;
        }
    }
    let faults = &options.faults;
    faults.create_directory(&snapshots).map_err(io_error("create", &snapshots))?;
    if applied != EntryId::ZERO {
        snapshot::write(&snapshots, state, faults, 0).map_err(OpenError::Snapshot)?;
    }
    let files = wal::Options {
        segment_bytes: options.segment_bytes,
        faults: faults.hook.clone(),
        ..wal::Options::default()
    };
    let mut begun = wal::Log::open(&log, files, 0)?.0.in_steps();
    if applied != EntryId::ZERO {
        let base = vec![wal::Record::Base { mark: mark(applied) }];
        let written = begun.write(base).map_err(|error| error.to_string());
        written.and_then(|()| begun.sync().map_err(|error| error.to_string())).map_err(OpenError::Convert)?;
    }
    drop(begun);
    Ok(directory.converted(faults)?)
}

/// The tree of a directory of version 1.
fn recover(directory: &DataDirectory) -> Result<Tree, OpenError> {
    let at = directory.snapshots();
    let mut snapshots = snapshot::list(&at).map_err(OpenError::Snapshot)?;
    // A snapshot holds durable transactions only. So the log must have reached it, even if the snapshot can
    // no longer be read.
    let known_durable = snapshots.last().map_or(0, |newest| newest.version);
    let mut tree = Tree::new();
    while let Some(newest) = snapshots.pop() {
        match snapshot::read(&at, newest.version) {
            Ok(state) => {
                tree = state.tree;
                break;
            }
            Err(error @ SnapshotError::Format { .. }) => return Err(OpenError::Snapshot(error)),
            Err(error @ SnapshotError::Io { .. }) => return Err(OpenError::Unreadable(error)),
            Err(error @ SnapshotError::Damaged { .. }) => {
                tracing::error!(
                    "{error}; falling back to the previous snapshot and replaying more of the log"
                );
            }
        }
    }
    // Opened for writing, because that truncates a torn tail and checks the rest.
    let (log, found) = wal::Log::open(directory.log(), wal::Options::default(), known_durable)?;
    let last = u64::try_from(tree.last_zxid()).expect("a zxid is not negative");
    if last < found.base.index {
        let snapshot = format!("the newest undamaged snapshot is of zxid {last:#x}");
        return Err(OpenError::Gap { snapshot, log: directory.log(), first: found.base.index + 1 });
    }
    replay(&log.reader(), &mut tree, found.last.index)?;
    Ok(tree)
}

fn replay(reader: &wal::Reader, tree: &mut Tree, last: u64) -> Result<(), OpenError> {
    let mut next = u64::try_from(tree.last_zxid()).expect("a zxid is not negative") + 1;
    while next <= last {
        for entry in reader.read(next, REPLAY_BYTES)? {
            tree.apply(&decode(&entry)?);
            next = entry.mark.index + 1;
        }
    }
    Ok(())
}

/// Decodes a transaction.
pub(super) fn decode(entry: &wal::Entry) -> Result<Txn, OpenError> {
    let zxid = entry.mark.index;
    let no_txn = |reason: String| OpenError::NoTxn { zxid, reason };
    let (txn, rest) =
        postcard::take_from_bytes::<Txn>(&entry.payload).map_err(|error| no_txn(error.to_string()))?;
    if !rest.is_empty() {
        return Err(no_txn("it has trailing bytes".to_owned()));
    }
    // A varint also has longer encodings, which are never written.
    if postcard::experimental::serialized_size(&txn) != Ok(entry.payload.len()) {
        return Err(no_txn("its encoding is not canonical".to_owned()));
    }
    if u64::try_from(txn.zxid) != Ok(zxid) {
        return Err(no_txn(format!("it contains the zxid {:#x}", txn.zxid)));
    }
    Ok(txn)
}

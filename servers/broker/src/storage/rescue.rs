//! Makes the first broker of a new cluster from the directory of a survivor.
//!
//! The old log cannot be extended without a quorum, because the others may extend it too. So all its entries are applied
//! to a copy of the records, committed or not, and the result is the first checkpoint of a cluster with a new id.

use std::fs::{self, File};
use std::io;
use std::sync::Arc;

use quorumkv_links::LogWriter;
use quorumkv_links::log::{LogOptions, OpenLogError};
use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Body;
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, EntryId, Epoch, NodeId};
use quorumkv_replica::{LogRecord, Recovered};
use quorumkv_wal as wal;
use thiserror::Error;

use super::checkpoint::{Checkpoint, Checkpoints};
use super::data_dir::{DataDir, InitialMembers, OpenError, Rescue};
use super::{Store, file_name, transfer};
use crate::core::log::Change;
use crate::core::state::State;

/// The elections that the survivor may have missed. Clients have seen their epochs, and producer ids contain them.
const SKIPPED_EPOCHS: u64 = 1 << 16;

/// Why a directory cannot be read or filled.
#[derive(Debug, Error)]
pub enum RescueError {
    /// A directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] OpenError),
    /// A log cannot be used.
    #[error("the log cannot be used: {0}")]
    Log(#[from] OpenLogError),
    /// The records cannot be read or written.
    #[error("the records cannot be copied: {0}")]
    Records(#[from] io::Error),
}

/// Turns a survivor's checkpoint and log into the first state of a cluster of `members`, which `node` founds.
/// `store` gets each change before the state does. Returns the epoch that the new log must begin by
/// promising.
///
/// # Errors
/// That of `store`.
pub fn take_over(
    state: &mut State,
    recovered: &Recovered<Change>,
    node: NodeId,
    members: Configuration,
    mut store: impl FnMut(&Change, &State) -> io::Result<()>,
) -> io::Result<Epoch> {
    for entry in mutant!(RescueDropsLogTail => &[], else recovered.unapplied.as_slice()) {
        if let Body::Write(change) = &*entry.body {
            store(change, state)?;
            state.apply(change);
        }
    }
    let epoch = Epoch::new(recovered.promise.max(recovered.last.epoch).counter() + SKIPPED_EPOCHS, node);
    (state.applied, state.members) = (EntryId::new(epoch, recovered.last.index.next()), members);
    Ok(epoch)
}

/// Whether a broker has ever stored an entry in this directory. Blocks.
pub(crate) fn has_entries(data_dir: &DataDir) -> Result<bool, RescueError> {
    if Checkpoint::read(data_dir.path())?.is_some() {
        return Ok(true);
    }
    Ok(data_dir.has_log() && read_log(data_dir, EntryId::ZERO)?.last != EntryId::ZERO)
}

/// Fills `target`, whose identity is written last, so that an interrupted rescue can be repeated. Blocks.
pub(crate) fn run(
    source: &DataDir,
    target: &mut DataDir,
    replaces: Option<ClusterId>,
) -> Result<(), RescueError> {
    target.clear()?;
    transfer::adopt(source.path())?;
    let empty = || Checkpoint { state: State::new(Configuration::UNKNOWN), files: Vec::new() };
    let Checkpoint { mut state, files } = Checkpoint::read(source.path())?.unwrap_or_else(empty);
    let recovered = read_log(source, state.applied)?;
    for (number, (id, segments)) in (1..).zip(&files) {
        tracing::info!(partition = number, of = files.len(), "copying records");
        for name in segments.iter().filter(|meta| meta.bytes > 0).map(|meta| file_name(*id, meta)) {
            let (from, to) = (source.records().join(&name), target.records().join(&name));
            let directory = to.parent().expect("a segment is in its partition's directory");
            fs::create_dir_all(directory)?;
            fs::copy(&from, &to)
                .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", from.display())))?;
            File::open(&to)?.sync_all()?;
            File::open(directory)?.sync_all()?;
        }
    }
    let store = Arc::new(Store::open(&target.records(), &state, files)?);
    if let Some(suspect) = store.take_suspects().pop() {
        return Err(
            io::Error::other(format!("the original of {} is too short", suspect.path().display())).into()
        );
    }
    let first = InitialMembers::alone(target.node());
    let apply = |change: &Change, state: &State| store.apply(change, state);
    let epoch = take_over(&mut state, &recovered, target.node(), first.configuration(), apply)?;
    Checkpoints::new(target.path().to_owned(), store, EntryId::ZERO).close(&state)?;
    let (mut log, _) = open_log(target, state.applied)?;
    log.submit(&[LogRecord::Promise(epoch)], None, Vec::new());
    log.close();
    target.begin_rescued(first, Rescue { replaces: replaces.map(ClusterId::get) })?;
    source.mark_rescued()?;
    tracing::warn!(
        topics = state.topics.len(),
        "rescued {} into a new cluster: records that only the other brokers had are lost",
        source.path().display()
    );
    Ok(())
}

fn read_log(data_dir: &DataDir, applied: EntryId) -> Result<Recovered<Change>, OpenLogError> {
    let (log, recovered) = open_log(data_dir, applied)?;
    log.close();
    Ok(recovered)
}

/// A log that ends before `applied` is reset to follow it.
fn open_log(
    data_dir: &DataDir,
    applied: EntryId,
) -> Result<(LogWriter<Change>, Recovered<Change>), OpenLogError> {
    let options = LogOptions {
        must_exist: data_dir.has_log(),
        files: wal::Options::default(),
        retain_bytes: 0,
        known_durable: 0,
    };
    let on_failure = Arc::new(|reason: &str| tracing::error!("{reason}"));
    LogWriter::open(&data_dir.log(), options, applied, Arc::default(), |_, _| {}, on_failure)
}

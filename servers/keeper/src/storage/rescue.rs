//! `--rescue`: begins a successor with the data of one survivor, after a permanent loss of quorum.
//!
//! The mark in the source is the commit point. Before it, an interrupted rescue starts over. After it, only
//! the directory that holds the prepared copy can complete it.

use std::path::Path;

use quorumkv_links::log::{entry_id, read_entries};
use quorumkv_protocol::membership::Configuration;
use quorumkv_protocol::{ClusterId, EntryId};
use quorumkv_wal as wal;

use super::directory::{DataDirectory, DirectoryError, SINGLE};
use super::provenance::{mark_rescued, rescued_by};
use super::recover::load_newest;
use super::{Directory, Ensemble, Identity, OpenError, Options, snapshot};
use crate::core::ensemble::{Holdings, Provenance, Situation};
use crate::core::state::State;

/// The bytes of the log to read at once.
const REPLAY_BYTES: u64 = 4 << 20;

/// The file with which an operator accepts a source that has lost its log.
const INCOMPLETE: &str = "incomplete";

/// What `--rescue` has to do.
pub(crate) enum RescuePlan {
    /// Nothing: the new directory has data.
    Done,
    /// Nothing, although the new directory is empty: the source was rescued before.
    Spent,
    /// The rescue.
    Due(Box<Rescue>),
}

/// A rescue that has locked both directories, and read the source.
pub(crate) struct Rescue {
    /// The situation of the survivor.
    pub(crate) situation: Situation,
    holdings: Holdings,
    source: DataDirectory,
    target: DataDirectory,
}

impl Directory {
    /// Fills the empty directory `dir` with all data of the directory `from`, committed or not, and marks `from`
    /// as rescued. Returns false if `dir` was filled before.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn rescue(from: &Path, dir: &Path, options: &Options, server: u8) -> Result<bool, OpenError> {
        match RescuePlan::new(from, dir, options)? {
            RescuePlan::Done => Ok(false),
            RescuePlan::Spent => Err(RescuePlan::spent(from)),
            RescuePlan::Due(rescue) => rescue.run(options, server).map(|()| true),
        }
    }
}

impl RescuePlan {
    pub(crate) fn new(from: &Path, dir: &Path, options: &Options) -> Result<Self, OpenError> {
        if from.canonicalize().is_ok_and(|from| dir.canonicalize().is_ok_and(|dir| dir == from)) {
            return Err(OpenError::Rescue("--data-dir must be another, empty directory".to_owned()));
        }
        let (target, mark) = (DataDirectory::open(dir, &options.faults)?, rescued_by(from)?);
        if target.version == SINGLE {
            return Err(OpenError::Rescue(format!("{} has data: --data-dir must be empty", dir.display())));
        }
        // A server that has only waited for the others has no data.
        if let Some(present) = target.identity()?.filter(|present| present.has_begun) {
            if mark.is_none() && !present.is_single() {
                let problem = "has joined an ensemble: --data-dir must be empty";
                return Err(OpenError::Rescue(format!("{} {problem}", dir.display())));
            }
            if mark.is_none()
                && let Err(error) = mark_earlier_rescue(from, &target, &present, options)
            {
                tracing::warn!("the loss of --data-dir would bring back the old data: {error}");
            }
            tracing::warn!(
                "--rescue is ignored: --data-dir already has data, as after an earlier rescue. Remove the flag"
            );
            return Ok(Self::Done);
        }
        if mark.is_some() {
            if target.staged()?.as_ref().and_then(ensemble_of) != mark {
                return Ok(Self::Spent);
            }
            target.commit(&options.faults)?;
            return Ok(Self::Done);
        }
        let no_data = || OpenError::Rescue(format!("{} has no server data", from.display()));
        // Opening would create a directory whose name is misspelled.
        if !from.join("format").exists() {
            return Err(no_data());
        }
        let source = DataDirectory::open(from, &options.faults).map_err(unwritable)?;
        let identity = source.identity()?.filter(|lost| lost.has_begun).ok_or_else(no_data)?;
        let holdings = read_holdings(&source, &identity)?;
        let mut situation = Situation::new(identity, Provenance::read(from)?, None);
        situation.loaded(&holdings);
        if situation.is_empty() {
            return Err(no_data());
        }
        Ok(Self::Due(Box::new(Rescue { situation, holdings, source, target })))
    }

    /// The error for a source that was rescued before.
    pub(crate) fn spent(from: &Path) -> OpenError {
        OpenError::Rescue(format!(
            "{} was rescued before, and lacks all writes since: remove the flag, and let this server join the others. If all of their data is lost too, delete the file `rescued` in that directory",
            from.display()
        ))
    }
}

impl Rescue {
    pub(crate) fn run(&self, options: &Options, server: u8) -> Result<(), OpenError> {
        let Self { situation, holdings, source, target } = self;
        let identity = target.stage_successor(options, server, situation, holdings, false)?;
        let ensemble = ensemble_of(&identity).expect("a standalone server is an ensemble");
        mark_rescued(source.path(), ensemble, &options.faults).map_err(unwritable)?;
        target.commit(&options.faults)?;
        tracing::info!(
            from = %source.path().display(), zxid = format_args!("{:#x}", holdings.state().tree.last_zxid()),
            "forced a new ensemble from the data of one server, so writes that only others had are lost: start the others, and remove --rescue"
        );
        Ok(())
    }
}

/// Marks the source of a rescue from before 0.3.0, which left no mark.
fn mark_earlier_rescue(
    from: &Path,
    target: &DataDirectory,
    present: &Identity,
    options: &Options,
) -> Result<(), OpenError> {
    let mut situation = Situation::new(present.clone(), Provenance::read(target.path())?, None);
    let lineage = &situation.provenance.lineage;
    if !lineage.ancestors.is_empty() || lineage.seed.is_some() || Identity::read(from)?.is_none() {
        return Ok(());
    }
    situation.loaded(&read_holdings(target, present)?);
    if let Some(ensemble) = ensemble_of(present).filter(|_| situation.provenance.lineage.begun_ms > 0) {
        mark_rescued(DataDirectory::open(from, &options.faults)?.path(), ensemble, &options.faults)?;
    }
    Ok(())
}

/// Reads the newest snapshot and the log after it, and changes neither.
fn read_holdings(directory: &DataDirectory, identity: &Identity) -> Result<Holdings, OpenError> {
    let mut snapshots = snapshot::list(&directory.snapshots()).map_err(OpenError::Snapshot)?;
    let newest = snapshots.last().map(|newest| newest.version);
    let (found, _) = load_newest(&directory.snapshots(), &mut snapshots)?;
    let first = identity.ensemble.as_ref().map_or(Configuration::UNKNOWN, Ensemble::configuration);
    let mut holdings = Holdings::new(found.unwrap_or_else(|| State::first(first)), &[]);
    let log = wal::Log::salvage(directory.log())?;
    let has_lost_log = log.as_ref().is_none_or(|log| log.loss.is_some());
    if let Some(wal::Salvaged { reader, recovered: log, .. }) = log {
        // The snapshot is committed, so a log that differs from it continues with entries that never were.
        let applied = holdings.state().applied;
        let is_replaced = reader.mark(applied.index.get()).is_some_and(|mark| entry_id(mark) != applied);
        while !is_replaced && holdings.state().applied.index.get() < log.last.index {
            let entries = read_entries(&reader, holdings.state().applied.index.next(), REPLAY_BYTES);
            for entry in entries.map_err(|error| OpenError::Rescue(error.to_string()))? {
                holdings.append(&entry);
            }
        }
    }
    // Even a damaged snapshot proves how far the server had come.
    if has_lost_log || Some(holdings.state().applied.index.get()) < newest {
        check_loss_is_accepted(directory.path(), holdings.state())?;
    }
    Ok(holdings)
}

/// A partial copy, or a volume that is not mounted, looks like a lost log. So only the operator can accept the loss.
fn check_loss_is_accepted(dir: &Path, state: &State) -> Result<(), OpenError> {
    let (marker, dir, zxid) = (dir.join(INCOMPLETE), dir.display(), state.tree.last_zxid());
    if state.applied == EntryId::ZERO {
        Err(OpenError::Rescue(format!(
            "{dir} has lost its log, and has no undamaged snapshot: rescue another server, or restore a backup"
        )))
    } else if marker.exists() {
        tracing::warn!("{dir} has lost its log after zxid {zxid:#x}: continuing without the later writes");
        Ok(())
    } else {
        Err(OpenError::Rescue(format!(
            "{dir} has lost its log after zxid {zxid:#x}: restore its folder `log`, or rescue another server. To give up the later writes, create the file {}",
            marker.display()
        )))
    }
}

fn ensemble_of(identity: &Identity) -> Option<ClusterId> {
    identity.ensemble.as_ref().map(|ensemble| ensemble.id)
}

fn unwritable(error: DirectoryError) -> OpenError {
    match error {
        DirectoryError::Io { .. } => OpenError::Rescue(format!(
            "the old directory must be writable, so that it can be marked as rescued: {error}"
        )),
        error => error.into(),
    }
}

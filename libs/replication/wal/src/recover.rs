//! Opens a directory: creates a log, or prepares the one that a [`replay()`] has found for new records.

mod error;
mod replay;

use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;

use quorumkv_mutants::mutant;

use self::error::damaged;
pub use self::error::{Damage, OpenError};
use self::replay::{MissingSeal, ReplayResult, replay};
use crate::append::End;
use crate::disk::{Disk, IoError};
use crate::format::{LogId, SEGMENT_HEADER, SegmentHeader};
use crate::index::{Index, Shared};
use crate::read_only::ReadOnlyFiles;
use crate::reader::Reader;
use crate::record::{Epoch, Mark};
use crate::segment::{Segment, install_spare, prepare_spare, remove_spares, segment_path};
use crate::space::is_out_of_space;
use crate::tail::Tail;

/// The minimum segment size: twice the header.
const MIN_SEGMENT_BYTES: u64 = 2 * SEGMENT_HEADER as u64;

/// The content of an opened log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The promise in force, if one was ever made.
    pub promise: Option<Epoch>,
    /// The mark before the first retained entry; [`Mark::ZERO`] if the log was never trimmed.
    pub base: Mark,
    /// The last entry, or the base if no entry is retained after it.
    pub last: Mark,
    /// The epochs of the retained entries, ascending, each with its first retained index.
    pub epochs: Vec<(Epoch, u64)>,
}

/// What remains of a log.
#[derive(Debug)]
pub struct Salvaged {
    /// Reads its entries.
    pub reader: Reader,
    /// The content of its segments.
    pub recovered: Recovered,
    /// The loss of later segments, if there were any.
    pub loss: Option<OpenError>,
}

/// The parts of an open log.
pub(crate) struct OpenLog {
    pub(crate) shared: Shared,
    pub(crate) end: End,
    pub(crate) recovered: Recovered,
}

/// See [`crate::Log::open`].
pub(crate) fn open(
    disk: &Disk,
    directory: &Path,
    segment_bytes: u64,
    known_durable: u64,
) -> Result<OpenLog, OpenError> {
    if segment_bytes < MIN_SEGMENT_BYTES {
        return Err(OpenError::SegmentBytes { segment_bytes });
    }
    make_directory(disk, directory)?;
    let Some(replayed) = replay(disk, directory)? else {
        if let Some(known_durable) = NonZeroU64::new(known_durable) {
            return Err(OpenError::Absent { directory: directory.to_owned(), known_durable });
        }
        return create(disk, directory, segment_bytes);
    };
    let ReplayResult { index, log, end, rest, missing_seals, is_sealed } = replayed;
    refuse_if_sealed(directory, &index, is_sealed)?;
    let active = Arc::clone(index.active());
    let last = index.tail.last.index;
    if last < known_durable {
        return Err(damaged(
            &active.path,
            end.position - active.start,
            Damage::TooShort { last, known_durable },
        ));
    }

    // Nothing is changed before this point.
    // On a copy-on-write file system, clearing needs the space that the spares free.
    remove_spares(disk, directory)?;
    clear(disk, &active, end.position - active.start, rest)?;
    // An earlier process may have ended before the name of the last segment was durable.
    disk.sync_directory(directory)?;
    mutant!(SegmentNotSealed => (), else missing_seals.iter().try_for_each(|seal| write_seal(disk, seal))?);
    let recovered = recovered(&index.tail);
    Ok(OpenLog { shared: Shared::new(log, index), end, recovered })
}

/// See [`crate::Log::salvage`].
pub(crate) fn salvage(directory: &Path) -> Result<Option<Salvaged>, OpenError> {
    let disk = Disk::new(Some(Arc::new(ReadOnlyFiles)), None);
    let Some(ReplayResult { index, log, is_sealed, .. }) = replay(&disk, directory)? else {
        return Ok(None);
    };
    let loss = refuse_if_sealed(directory, &index, is_sealed).err();
    let recovered = recovered(&index.tail);
    Ok(Some(Salvaged { reader: Reader::new(Arc::new(Shared::new(log, index))), recovered, loss }))
}

fn refuse_if_sealed(directory: &Path, index: &Index, is_sealed: bool) -> Result<(), OpenError> {
    let missing = || OpenError::Missing { segment: segment_path(directory, index.active().sequence + 1) };
    if is_sealed { Err(missing()) } else { Ok(()) }
}

fn write_seal(disk: &Disk, seal: &MissingSeal) -> Result<(), IoError> {
    let Segment { file, path, .. } = &*seal.segment;
    match disk.write(&**file, path, &seal.bytes, seal.offset).and_then(|()| disk.sync(&**file, path)) {
        // A full copy-on-write file system must not prevent the start that frees its space.
        Err(error) if is_out_of_space(&error.source) => Ok(()),
        result => result,
    }
}

fn recovered(tail: &Tail) -> Recovered {
    Recovered { promise: tail.promise, base: tail.base, last: tail.last, epochs: tail.runs() }
}

/// Creates the directory durably, if it does not exist.
fn make_directory(disk: &Disk, directory: &Path) -> Result<(), IoError> {
    if disk.files().names(directory).map_err(IoError::at("list", directory))?.is_some() {
        return Ok(());
    }
    disk.files().make_directory(directory).map_err(IoError::at("create directory", directory))?;
    match directory.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => disk.sync_directory(parent),
        None => disk.sync_directory(Path::new(".")),
    }
}

/// Creates a new log with its first segment.
fn create(disk: &Disk, directory: &Path, segment_bytes: u64) -> Result<OpenLog, OpenError> {
    let log = LogId::new(disk.files().entropy());
    let header = SegmentHeader {
        log,
        sequence: 1,
        start: 0,
        size: segment_bytes,
        previous: 0,
        promise: None,
        last: Mark::ZERO,
    };
    let spare = prepare_spare(disk, directory, segment_bytes, |_| true)?.expect("nothing cancels it");
    let segment = install_spare(disk, directory, spare, &header)?;
    let end = End { position: SEGMENT_HEADER as u64, previous: 0 };
    let mut index = Index::new(Tail::default());
    index.push_segment(Arc::new(segment), end.position);
    let recovered = recovered(&index.tail);
    Ok(OpenLog { shared: Shared::new(log, index), end, recovered })
}

/// Clears, durably, what a torn write may have left after the end. This happens before anything new is
/// written there. Otherwise old and new bytes together could form an old record, if the new write is torn as
/// well.
///
/// A crash during this is harmless: it is idempotent. If zeros complete a record, that record counts, since
/// its absence has not been reported yet.
fn clear(disk: &Disk, segment: &Segment, offset: u64, rest: usize) -> Result<(), IoError> {
    if mutant!(TornTailStays => true, PredecessorIgnored => true, else rest == 0) {
        return Ok(());
    }
    disk.write(&*segment.file, &segment.path, &vec![0; rest], offset)?;
    disk.sync(&*segment.file, &segment.path)
}

#[cfg(test)]
mod bad_read_tests;
#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

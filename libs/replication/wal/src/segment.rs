//! Segment files: their names, and how they are created.
//!
//! A segment begins as a spare: a file of its full size with any content, such as zeros or the records of a
//! trimmed segment. Its header is written and synced, and only then does it get its name. So a file that is
//! named as a segment always has a valid header and its full size, even after a crash.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorumkv_mutants::mutant;

use crate::disk::{Disk, IoError};
use crate::files::{Blocks, LogFile};
use crate::format::SegmentHeader;

/// Zeros are written in chunks of this size, so that a sync of the log never waits for more.
const ZERO_CHUNK: u64 = 256 << 10;

/// An open segment. Its holder can still read the file after its removal.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    /// Absolute position of the first byte.
    pub(crate) start: u64,
    pub(crate) size: u64,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn LogFile>,
    /// Whether damage was found in it.
    pub(crate) is_damaged: AtomicBool,
}

impl Segment {
    pub(crate) fn new(header: &SegmentHeader, path: PathBuf, file: Arc<dyn LogFile>) -> Segment {
        let SegmentHeader { sequence, start, size, .. } = *header;
        Segment { sequence, start, size, path, file, is_damaged: AtomicBool::new(false) }
    }

    /// Damage was found in the segment, so its file must not be reused.
    pub(crate) fn mark_damaged(&self) {
        self.is_damaged.store(true, Ordering::Relaxed);
    }

    /// The absolute position after the segment's last byte, where the next segment starts.
    pub(crate) fn limit(&self) -> u64 {
        self.start + self.size
    }
}

/// A file that can become a segment. Its blocks are allocated, so that a sync of records need not record an
/// allocation. Its content does not matter.
#[derive(Debug)]
pub(crate) struct Spare {
    path: PathBuf,
    pub(crate) file: Arc<dyn LogFile>,
}

impl Spare {
    /// Extends the file with zeros from one size to another, durably.
    pub(crate) fn enlarge(self, disk: &Disk, from: u64, to: u64) -> Result<Spare, IoError> {
        let mut partial = PartialSpare { spare: self, written: from };
        partial.resume(disk, to, |_| true)?;
        Ok(partial.finish())
    }

    /// Removes the file. If that fails, the next start removes it.
    pub(crate) fn discard(self, disk: &Disk) {
        if let Err(error) = disk.remove(&self.path) {
            tracing::warn!(%error, source = %error.source, "cannot remove a spare segment");
        }
    }
}

/// The name of a zero-filled spare.
pub(crate) fn spare_path(directory: &Path) -> PathBuf {
    directory.join("spare.tmp")
}

/// The name of a spare that was the segment `sequence`.
pub(crate) fn used_path(directory: &Path, sequence: u64) -> PathBuf {
    directory.join(format!("{sequence:016x}{USED_SUFFIX}"))
}

/// Whether a file has the name of a spare.
#[must_use]
pub fn is_spare(name: &str) -> bool {
    name == "spare.tmp" || name.strip_suffix(USED_SUFFIX).and_then(parse_sequence).is_some()
}

/// Whether this is the name of a segment.
#[must_use]
pub fn is_segment(name: &str) -> bool {
    parse_name(name).is_some()
}

/// The name suffix of a recycled segment.
const USED_SUFFIX: &str = ".used.tmp";

/// Removes the spares that an earlier process left. They will not become segments.
pub(crate) fn remove_spares(disk: &Disk, directory: &Path) -> Result<(), IoError> {
    let names = disk.files().names(directory).map_err(IoError::at("list", directory))?.unwrap_or_default();
    names.iter().filter(|name| is_spare(name)).try_for_each(|name| disk.remove(&directory.join(name)))
}

pub(crate) fn segment_path(directory: &Path, sequence: u64) -> PathBuf {
    directory.join(format!("{sequence:016x}.wal"))
}

/// The sequence in a segment's name; `None` for any other file.
pub(crate) fn parse_name(name: &str) -> Option<u64> {
    name.strip_suffix(".wal").and_then(parse_sequence)
}

fn parse_sequence(digits: &str) -> Option<u64> {
    let canonical =
        digits.len() == 16 && digits.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    canonical.then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// Creates a durable spare of `size` zero bytes. Real zeros are written, so that the blocks are allocated.
/// Before each chunk, `should_continue` gets the number of bytes so far; if it returns false, the result is
/// `Ok(None)`.
pub(crate) fn prepare_spare(
    disk: &Disk,
    directory: &Path,
    size: u64,
    should_continue: impl Fn(u64) -> bool,
) -> Result<Option<Spare>, IoError> {
    let mut begun = PartialSpare::new(disk, directory)?;
    let is_whole = begun.resume(disk, size, should_continue)?;
    Ok(is_whole.then(|| begun.finish()))
}

/// A spare that is not complete.
#[derive(Debug)]
pub(crate) struct PartialSpare {
    spare: Spare,
    written: u64,
}

impl PartialSpare {
    pub(crate) fn new(disk: &Disk, directory: &Path) -> Result<PartialSpare, IoError> {
        let path = spare_path(directory);
        let file = disk.create(&path)?;
        Ok(PartialSpare { spare: Spare { path, file }, written: 0 })
    }

    /// Resumes zero-filling, like [`prepare_spare`]. Returns whether the spare is complete. If the disk fills
    /// up, the progress is kept, and this can be called again later.
    pub(crate) fn resume(
        &mut self,
        disk: &Disk,
        size: u64,
        should_continue: impl Fn(u64) -> bool,
    ) -> Result<bool, IoError> {
        let Spare { path, file } = &self.spare;
        let mut memory = Blocks::default();
        let zeros = memory.of(usize::try_from(size.min(ZERO_CHUNK)).expect("a small number"));
        zeros.fill(0);
        while self.written < size {
            if !should_continue(self.written) {
                return Ok(false);
            }
            let length = (size - self.written).min(ZERO_CHUNK);
            let chunk = &zeros[..usize::try_from(length).expect("at most a chunk")];
            disk.write(&**file, path, chunk, self.written)?;
            self.written += length;
        }
        disk.sync(&**file, path)?;
        Ok(true)
    }

    /// Removes what is written so far.
    pub(crate) fn discard(self, disk: &Disk) {
        self.spare.discard(disk);
    }

    /// The spare, which must be complete.
    pub(crate) fn finish(self) -> Spare {
        self.spare
    }
}

/// Turns a trimmed segment without readers into a spare. When this returns, its old name is gone permanently.
/// If a crash could bring the name back, with the header of another segment, the log would be damaged.
pub(crate) fn reuse(disk: &Disk, directory: &Path, segment: &Segment) -> Result<Spare, IoError> {
    let path = used_path(directory, segment.sequence);
    disk.rename(&segment.path, &path)?;
    mutant!(ReusedSegmentKeepsName => (), else disk.sync_directory(directory)?);
    Ok(Spare { path, file: Arc::clone(&segment.file) })
}

/// Turns a spare into the segment that `header` describes. When this returns, the segment is durable under
/// its name.
pub(crate) fn install_spare(
    disk: &Disk,
    directory: &Path,
    spare: Spare,
    header: &SegmentHeader,
) -> Result<Segment, IoError> {
    let Spare { path: from, file } = spare;
    let path = segment_path(directory, header.sequence);
    disk.write(&*file, &from, &header.encode(), 0)?;
    mutant!(SegmentHeaderNotSynced => (), else disk.sync(&*file, &from)?);
    disk.rename(&from, &path)?;
    mutant!(SegmentNameNotSynced => (), else disk.sync_directory(directory)?);
    Ok(Segment::new(header, path, file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_names_are_segments() {
        let path = segment_path(Path::new("d"), 0x1f);
        assert_eq!(parse_name(path.file_name().unwrap().to_str().unwrap()), Some(0x1f));
        for name in [
            "spare.tmp",
            "1f.wal",
            "000000000000001F.wal",
            "+00000000000001f.wal",
            "000000000000001f.wal.bak",
        ] {
            assert_eq!(parse_name(name), None, "{name}");
        }
    }
}

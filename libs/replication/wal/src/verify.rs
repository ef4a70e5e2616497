//! Scrubs the log segment by segment, to find damage before the data is needed.

use std::path::PathBuf;

use crate::disk::IoError;
use crate::format::{SEGMENT_HEADER, SegmentHeader, decode_record};
use crate::index::{SegmentExtent, Shared};
use crate::segment::Segment;

/// Bytes per read. A longer record needs more.
const WINDOW_BYTES: usize = 1 << 20;

/// A segment that the disk does not return as it was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is damaged at offset {offset}", segment.display())]
pub struct DamagedSegment {
    /// The segment file.
    pub segment: PathBuf,
    /// The offset of the first bad record or byte.
    pub offset: u64,
    /// Its sequence. Once everything [up to it](crate::Reader::highest_upto) is applied and persisted
    /// elsewhere, [`trim`](crate::Writer::trim) removes it.
    pub sequence: u64,
    /// Whether the segment is still being written. A [`roll`](crate::Writer::roll) ends that.
    pub is_active: bool,
}

/// Why a segment could not be verified.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The disk returned different bytes than were written.
    #[error(transparent)]
    Damaged(#[from] DamagedSegment),
    /// The disk returned an error.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// Verifies the oldest segment with a sequence above `after`. Returns its sequence, or `None` if there is no
/// such segment.
pub(crate) fn verify_after(shared: &Shared, after: u64) -> Result<Option<u64>, VerifyError> {
    let Some(written) = shared.read().written_after(after) else { return Ok(None) };
    let sequence = written.segment.sequence;
    // One bad read proves nothing.
    let found = match first_bad(shared, &written) {
        Ok(None) => Ok(None),
        Ok(Some(_)) | Err(_) => first_bad(shared, &written),
    };
    let bad = match found {
        // The medium cannot return what was written to it.
        Err(error) if is_medium_error(&error.source) => Some(written.segment.start),
        found => found?,
    };
    match bad {
        None => Ok(Some(sequence)),
        Some(position) => {
            written.segment.mark_damaged();
            Err(VerifyError::Damaged(DamagedSegment {
                segment: written.segment.path.clone(),
                offset: position - written.segment.start,
                sequence,
                is_active: written.is_active,
            }))
        }
    }
}

/// Whether an error means that data is lost, and not only unreadable at this moment.
pub(crate) fn is_medium_error(error: &std::io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
        || error.kind() == std::io::ErrorKind::UnexpectedEof
}

/// The absolute position of the first bad record or byte in the segment.
fn first_bad(shared: &Shared, written: &SegmentExtent) -> Result<Option<u64>, IoError> {
    let segment = &*written.segment;
    let mut window = Window { bytes: Vec::new(), start: segment.start };
    window.read(segment, segment.start, SEGMENT_HEADER)?;
    let header = SegmentHeader::decode(&window.bytes).ok();
    let is_its_own = |header: &SegmentHeader| {
        (header.log, header.sequence, header.start, header.size)
            == (shared.log, segment.sequence, segment.start, segment.size)
    };
    let Some(header) = header.filter(is_its_own) else { return Ok(Some(segment.start)) };
    let (mut position, mut previous) = (segment.start + SEGMENT_HEADER as u64, header.previous);
    while position < written.end {
        let found = loop {
            let at = usize::try_from(position - window.start).expect("within the window");
            let found = decode_record(&window.bytes[at..], shared.log, position);
            if found.is_some() || window.end() >= written.end {
                break found;
            }
            window.advance(segment, position, written.end)?;
        };
        match found {
            Some(found) if found.previous == previous => {
                (position, previous) = (position + found.size as u64, found.checksum);
            }
            _ => return Ok(Some(position)),
        }
    }
    Ok(None)
}

/// The offset after the last record of a segment, given all its bytes; `None` if its header is not valid. For
/// tests that damage logs on purpose.
#[must_use]
pub fn records_end(segment: &[u8]) -> Option<usize> {
    let header = SegmentHeader::decode(segment.get(..SEGMENT_HEADER)?).ok()?;
    let (mut end, mut previous) = (SEGMENT_HEADER, header.previous);
    while let Some(found) = decode_record(&segment[end..], header.log, header.start + end as u64)
        && found.previous == previous
    {
        (end, previous) = (end + found.size, found.checksum);
    }
    Some(end)
}

/// A part of a segment in memory.
struct Window {
    bytes: Vec<u8>,
    /// The absolute position of its first byte.
    start: u64,
}

impl Window {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// Reads ahead from `position`: at least twice as much as is buffered from there.
    fn advance(&mut self, segment: &Segment, position: u64, end: u64) -> Result<(), IoError> {
        let left = usize::try_from(end - position).expect("a segment fits memory");
        let here = usize::try_from(self.end() - position).expect("the window reaches there");
        self.read(segment, position, left.min(WINDOW_BYTES.max(here * 2)))
    }

    fn read(&mut self, segment: &Segment, position: u64, length: usize) -> Result<(), IoError> {
        self.start = position;
        self.bytes.resize(length, 0);
        let offset = position - segment.start;
        segment.file.read_exact_at(&mut self.bytes, offset).map_err(IoError::at("read", &segment.path))
    }
}

//! Reads current entries from any thread.

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::IoError;
use crate::format::decode_record;
use crate::index::{Shared, Span};
use crate::record::{Change, Entry, Mark};
use crate::verify::{VerifyError, is_medium_error, verify_after};

/// Why entries cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The index is below the first retained one.
    #[error("the log starts at index {first}")]
    Trimmed {
        /// The first index that the log holds, or will hold next.
        first: u64,
    },
    /// The disk returned different bytes than were written.
    #[error("the record of index {index} in {} at offset {offset} is damaged", segment.display())]
    Damaged {
        /// The segment file.
        segment: PathBuf,
        /// The record's offset in it.
        offset: u64,
        /// The entry's index.
        index: u64,
    },
    /// The disk returned an error.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// Reads the log. Cheap to clone.
///
/// An entry can be read as soon as it is written, which is before it is durable. A caller that must not act
/// on an entry that a crash may lose has to wait for its ticket first.
#[derive(Clone, Debug)]
pub struct Reader {
    shared: Arc<Shared>,
}

impl Reader {
    pub(crate) fn new(shared: Arc<Shared>) -> Reader {
        Reader { shared }
    }

    /// The current entries from index `from` on, in order: as many as fit into `max_bytes` of log (payloads
    /// and 48 to 55 bytes each), but at least one if there is one. Empty if the log ends before `from`. The
    /// checksums are verified again.
    ///
    /// # Errors
    /// See [`ReadError`]. It is not an error if an entry is overwritten or trimmed during the call: the
    /// result is a consistent snapshot.
    pub fn read(&self, from: u64, max_bytes: u64) -> Result<Vec<Entry>, ReadError> {
        let spans = {
            let index = self.shared.read();
            let first = index.tail.base.index + 1;
            if from < first {
                return Err(ReadError::Trimmed { first });
            }
            index.plan(from, max_bytes)
        };
        let mut entries = Vec::with_capacity(spans.iter().map(|span| span.positions.len()).sum());
        for span in &spans {
            self.read_span(span, &mut entries)?;
        }
        Ok(entries)
    }

    /// Reads back the oldest segment with a sequence above `after`, and checks everything in it as recovery
    /// would. Returns its sequence, or `None` if there is no such segment. A caller that starts with 0 and
    /// then passes the last result iterates over the whole log. Of the active segment, it checks what was
    /// written before the call.
    ///
    /// # Errors
    /// See [`VerifyError`].
    pub fn verify_after(&self, after: u64) -> Result<Option<u64>, VerifyError> {
        verify_after(&self.shared, after)
    }

    /// The id of the entry at `index`, or of the base; `None` if the log holds neither.
    #[must_use]
    pub fn mark(&self, index: u64) -> Option<Mark> {
        self.shared.read().tail.mark(index)
    }

    /// The mark before the first retained entry.
    #[must_use]
    pub fn base(&self) -> Mark {
        self.shared.read().tail.base
    }

    /// The first index that the log holds, or will hold next.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.base().index + 1
    }

    /// The highest index of any entry in the segments up to this one; 0 if they hold none. Overwritten
    /// entries count as well.
    #[must_use]
    pub fn highest_upto(&self, sequence: u64) -> u64 {
        self.shared.read().highest_upto(sequence)
    }

    /// The highest index of any entry in the oldest segments that are not needed to keep this many bytes of
    /// log; 0 if all are needed. A [`trim`](crate::Writer::trim) of everything up to it leaves at least that
    /// many bytes, unless later entries were written again at lower indexes.
    #[must_use]
    pub fn highest_beyond(&self, bytes: u64) -> u64 {
        self.shared.read().highest_beyond(bytes)
    }

    /// The sequence of the oldest retained segment.
    #[must_use]
    pub fn first_segment(&self) -> u64 {
        self.shared.read().oldest().sequence
    }

    /// The last entry that was written, or the base if there is none after it.
    #[must_use]
    pub fn last(&self) -> Mark {
        self.shared.read().tail.last
    }

    /// The size of the retained log in bytes: whole segments, and the used part of the last one.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.shared.read().bytes()
    }

    /// The absolute position after the last written record. It grows with every byte of log, and never
    /// decreases.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.shared.read().end()
    }

    fn read_span(&self, span: &Span, entries: &mut Vec<Entry>) -> Result<(), ReadError> {
        let segment = &span.segment;
        let start = span.positions[0];
        let mut buffer = vec![0; usize::try_from(span.end - start).expect("a part of a segment fits memory")];
        segment.file.read_exact_at(&mut buffer, start - segment.start).map_err(|error| {
            if is_medium_error(&error) {
                segment.mark_damaged();
            }
            IoError::at("read", &segment.path)(error)
        })?;
        let buffer = Bytes::from(buffer);
        for (index, position) in (span.first..).zip(&span.positions) {
            let at = usize::try_from(position - start).expect("within the buffer");
            let found = decode_record(&buffer[at..], self.shared.log, *position);
            let (mark, payload) = match found.as_ref().map(|record| (record.change, record.payload.clone())) {
                Some((Change::Entry(mark), payload)) if mark.index == index => (mark, payload),
                _ => {
                    segment.mark_damaged();
                    let offset = position - segment.start;
                    return Err(ReadError::Damaged { segment: segment.path.clone(), offset, index });
                }
            };
            entries.push(Entry { mark, payload: buffer.slice(at + payload.start..at + payload.end) });
        }
        Ok(())
    }
}

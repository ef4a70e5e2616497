//! Bounded copies of records, for the page. They keep no decompressed batch alive.

use std::ops::Range;

use bytes::Bytes;

use super::{Record, read};
use crate::wire::batch::Batch;

/// The bytes that are kept of a key or a value, and of the name or the value of a header.
const FIELD_BYTES: usize = 2 << 10;
const HEADER_FIELD_BYTES: usize = 256;

/// The headers that are kept of a record.
const MAX_HEADERS: usize = 20;

/// The beginning of a field.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Excerpt {
    /// Its first bytes.
    pub start: Vec<u8>,
    /// The length of the whole field.
    pub length: usize,
}

/// The beginning of each part of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Preview {
    /// Its offset.
    pub offset: i64,
    /// Its time, in milliseconds since 1970.
    pub time_ms: i64,
    /// Its key.
    pub key: Option<Excerpt>,
    /// Its value; `None` for a tombstone.
    pub value: Option<Excerpt>,
    /// Its first headers.
    pub headers: Vec<(Excerpt, Option<Excerpt>)>,
    /// How many more headers it has.
    pub more_headers: usize,
}

impl Preview {
    fn of(record: &Record<'_>) -> Self {
        let cut = |most: usize| {
            move |field: &[u8]| Excerpt {
                start: field[..field.len().min(most)].to_vec(),
                length: field.len(),
            }
        };
        let (long, short) = (cut(FIELD_BYTES), cut(HEADER_FIELD_BYTES));
        let headers = record.headers().take(MAX_HEADERS);
        Self {
            offset: record.offset,
            time_ms: record.time_ms,
            key: record.key.map(long),
            value: record.value.map(long),
            headers: headers.map(|(name, value)| (short(name), value.map(short))).collect(),
            more_headers: record.header_count.saturating_sub(MAX_HEADERS),
        }
    }
}

/// The records of several batches that have these offsets, and the offset after the last batch. A malformed
/// batch yields the records before its fault.
#[must_use]
pub fn previews(batches: &Bytes, offsets: &Range<i64>) -> (Vec<Preview>, i64) {
    let (mut rest, mut found, mut end) = (batches.clone(), Vec::new(), offsets.start);
    while let Ok(header) = Batch::read(&rest)
        && header.bytes <= rest.len()
    {
        end = header.end();
        // The page shows whatever is readable.
        let _ = read(&rest.split_to(header.bytes), |record| {
            if offsets.contains(&record.offset) {
                found.push(Preview::of(&record));
            }
            true
        });
    }
    (found, end)
}

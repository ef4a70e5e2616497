//! Reads one page of a topic's records, within a budget.
//!
//! Each partition is read in the order of its offsets, and the partitions are merged by timestamp. A scan
//! ends when its page is full or its budget is spent, and returns a cursor. The pages along the cursors have
//! every matching record exactly once.

mod cursor;
mod lane;

use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

pub use self::cursor::{Cursor, InvalidCursor};
use self::lane::Lane;
use crate::core::log::PartitionId;
use crate::storage::Store;
use crate::storage::records::{Preview, Record};

/// The direction in which offsets are read.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Order {
    /// From the end.
    #[default]
    NewestFirst,
    /// From the start.
    OldestFirst,
}

/// Where the first page begins in each partition. Both are inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// At this offset.
    Offset(i64),
    /// At this time, in Unix milliseconds.
    Time(i64),
}

/// The work after which a scan stops. It always reads one batch, so that its cursor advances.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// The bytes that it reads, plus those that it decompresses.
    pub bytes: usize,
    /// Its duration.
    pub time: Duration,
}

/// A request for one page.
#[derive(Clone, Debug)]
pub struct Scan {
    /// The partitions, with their start and end offsets.
    pub partitions: Vec<(PartitionId, i64, i64)>,
    /// The direction.
    pub order: Order,
    /// Where the first page begins; `None` for the newest or oldest record.
    pub origin: Option<Origin>,
    /// The cursor of the previous page of the same request.
    pub cursor: Option<Cursor>,
    /// A text that the key, the value or a header must contain, in any case.
    pub search: String,
    /// Maximum number of records.
    pub limit: usize,
    /// Maximum bytes kept of each key and value.
    pub field_bytes: usize,
    /// The bound on its work.
    pub budget: Budget,
}

/// The result of a scan.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Page {
    /// The records, each with its partition index.
    pub records: Vec<(i32, Preview)>,
    /// Where the next page begins; `None` at the end.
    pub next: Option<Cursor>,
    /// The number of offsets that this page covers.
    pub covered: i64,
    /// The number of offsets after it.
    pub left: i64,
    /// The number of batches that were skipped, because they cannot be decoded.
    pub undecodable: usize,
    /// The partitions that were given up after a failed read, on this page or an earlier one.
    pub unreadable: Vec<i32>,
}

/// What the lanes of a scan share.
struct Context<'a> {
    store: &'a Store,
    scan: &'a Scan,
    /// The search text, in lower case.
    needle: String,
    started: Instant,
    spent_bytes: usize,
    undecodable: usize,
}

impl Scan {
    /// Reads the page. Blocks.
    #[must_use]
    pub fn run(&self, store: &Store) -> Page {
        let (needle, started) = (self.search.to_lowercase(), Instant::now());
        let mut context = Context { store, scan: self, needle, started, spent_bytes: 0, undecodable: 0 };
        let mut lanes: Vec<Lane> =
            self.partitions.iter().map(|&(id, start, end)| Lane::new(&context, id, start, end)).collect();
        let ranked = |lane: &Lane, at: usize| Some((lane.rank()?, at));
        let mut queue: BinaryHeap<_> = lanes.iter().zip(0..).filter_map(|(it, at)| ranked(it, at)).collect();
        let mut records = Vec::new();
        while records.len() < self.limit
            && let Some((_, at)) = queue.pop()
        {
            let lane = &mut lanes[at];
            if let Some(record) = lane.pop() {
                records.push((lane.index(), record));
            } else if context.is_spent() {
                // The other lanes still hand over what they have found, or the next page could not advance.
                continue;
            } else {
                lane.advance(&mut context, self.limit - records.len());
            }
            queue.extend(ranked(lane, at));
        }
        let left = lanes.iter().map(Lane::left).sum();
        let positions = lanes.iter().filter_map(|lane| Some((lane.index(), lane.position()?)));
        Page {
            records,
            next: (left > 0).then(|| Cursor::new(positions)),
            covered: lanes.iter().map(Lane::covered).sum(),
            left,
            undecodable: context.undecodable,
            unreadable: lanes.iter().filter(|lane| lane.has_failed()).map(Lane::index).collect(),
        }
    }
}

impl Context<'_> {
    fn is_spent(&self) -> bool {
        let Budget { bytes, time } = self.scan.budget;
        self.spent_bytes > 0 && (self.spent_bytes >= bytes || self.started.elapsed() >= time)
    }

    fn matches(&self, record: &Record<'_>) -> bool {
        // Binary formats such as Avro and Protobuf hold their strings as runs of UTF-8.
        let contains = |field: &[u8]| {
            field.utf8_chunks().any(|chunk| chunk.valid().to_lowercase().contains(&self.needle))
        };
        let headers = record.headers().flat_map(|(name, value)| [Some(name), value]);
        self.needle.is_empty()
            || [record.key, record.value].into_iter().chain(headers).flatten().any(contains)
    }
}

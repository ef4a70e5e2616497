//! Delivers the znodes of the log in order.
//!
//! Znodes are read by name, so normal operation never lists them. If one is missing although a later one
//! exists, a foreign znode may have consumed its number. Otherwise a request was deleted, and no server that
//! needs it may proceed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorumkv_mutants::mutant;

use crate::core::request::{Batch, DecodeError};

/// The maximum number of reads in flight.
const MAX_WINDOW: u64 = 64;

/// How long a znode may be missing before the gap is investigated, in microseconds.
const GAP_TIMEOUT: i64 = 1_000_000;

/// The content of one position of the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Entry {
    pub(super) position: u64,
    /// `None` for a foreign znode, which every server skips.
    pub(super) batch: Option<Arc<Batch>>,
}

#[derive(Debug, Default)]
pub(super) struct Reader {
    /// The next position that the applier gets.
    next: u64,
    found: BTreeMap<u64, Option<Arc<Batch>>>,
    /// The start time of each read in flight.
    in_flight: BTreeMap<u64, i64>,
    /// The number of responses that may still arrive for each position, also to reads that were superseded.
    unanswered: BTreeMap<u64, u32>,
    /// The positions of released holds. An operator may have removed their batches.
    released: BTreeSet<u64>,
    /// Those of them for which a response from before the release may still arrive.
    suspect: BTreeSet<u64>,
    /// All positions before this one were requested or found.
    requested_end: u64,
    /// The read window: small at first, and growing as znodes arrive. The initial 0 counts as 1.
    width: u64,
    connected: bool,
    /// The position of a request that was deleted before this server applied it.
    deleted: Option<u64>,
}

impl Reader {
    /// The position of a znode with this number.
    pub(super) fn position(&self, number: i32) -> u64 {
        let wrapped = mutant!(NumbersDoNotWrap => number as i64 - self.next as i64,
            else number.wrapping_sub(Self::number(self.next)) as i64);
        self.next.saturating_add_signed(wrapped)
    }

    /// The number of the znode at a position: its lower half.
    const fn number(position: u64) -> i32 {
        let [a, b, c, d, ..] = position.to_le_bytes();
        i32::from_le_bytes([a, b, c, d])
    }

    /// Restarts at this position. Later entries and reads in flight stay valid.
    pub(super) fn reset(&mut self, position: u64) {
        self.found = self.found.split_off(&position);
        self.in_flight = self.in_flight.split_off(&position);
        (self.next, self.requested_end) = (position, position);
        self.deleted = None;
    }

    /// Invalidates the entry at this position, and all responses about it that are under way. It is reread after
    /// the next reset.
    pub(super) fn forget(&mut self, position: u64) {
        self.found.remove(&position);
        self.released.insert(position);
        if self.unanswered.contains_key(&position) {
            self.suspect.insert(position);
        }
    }

    pub(super) const fn connected(&mut self) {
        self.connected = true;
    }

    pub(super) fn lost(&mut self) {
        self.connected = false;
        self.in_flight.clear();
        self.unanswered.clear();
        self.suspect.clear();
        self.requested_end = 0;
    }

    /// Inserts one of this server's batches, which saves reading it.
    pub(super) fn own(&mut self, position: u64, batch: Arc<Batch>) {
        if !self.released.contains(&position) {
            self.put(position, Some(batch));
        }
    }

    /// Counts a response. Responses may overtake each other, so a suspect position is reread after the last one.
    fn answered(&mut self, position: u64) {
        match self.unanswered.get_mut(&position) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                self.unanswered.remove(&position);
                if self.suspect.remove(&position) {
                    self.in_flight.remove(&position);
                    self.requested_end = self.requested_end.min(position);
                }
            }
        }
    }

    fn put(&mut self, position: u64, batch: Option<Arc<Batch>>) {
        if position >= self.next {
            self.found.insert(position, batch);
        }
        self.in_flight.remove(&position);
    }

    /// Handles the data of the znode with this number. The error is a status message.
    pub(super) fn found(&mut self, number: i32, data: &[u8]) -> Result<(), String> {
        let position = self.position(number);
        if self.in_flight.contains_key(&position) {
            self.width = (self.width * 2).clamp(2, MAX_WINDOW);
        }
        let is_suspect = mutant!(ResponseOutlivesHold => false, else self.suspect.contains(&position));
        self.answered(position);
        match Batch::decode(data) {
            // A tombstone is final, but a batch may have been replaced by one.
            Ok(_) if is_suspect => {}
            Ok(batch) => self.put(position, Some(Arc::new(batch))),
            Err(DecodeError::Foreign) => {
                tracing::warn!(number, "skipping a foreign znode among the requests");
                self.put(position, None);
            }
            Err(newer @ DecodeError::Newer(_)) => return Err(format!("request {number}: {newer}")),
        }
        Ok(())
    }

    /// The next entry, if it is there.
    pub(super) fn take(&mut self) -> Option<Entry> {
        let batch = self.found.remove(&self.next)?;
        let position = self.next;
        self.next += 1;
        Some(Entry { position, batch })
    }

    /// The numbers of the znodes to read next.
    pub(super) fn next_reads(&mut self, now: i64) -> Vec<i32> {
        if !self.connected || self.deleted.is_some() {
            return Vec::new();
        }
        // Every znode before a known one already exists, or never will.
        let known = self.found.last_key_value().map_or(self.next, |(&last, _)| last);
        let end = known.max(self.next + self.width.max(1)).min(self.next + MAX_WINDOW);
        let mut wanted = Vec::new();
        for position in self.requested_end.max(self.next)..end {
            if !self.found.contains_key(&position) && !self.in_flight.contains_key(&position) {
                self.in_flight.insert(position, now);
                *self.unanswered.entry(position).or_default() += 1;
                wanted.push(Self::number(position));
            }
        }
        self.requested_end = self.requested_end.max(end);
        wanted
    }

    /// The number of the next znode, if it is missing although a later one exists. While nothing arrives, the
    /// window grows, because the next znode may be missing permanently.
    pub(super) fn suspected_gap(&mut self, now: i64) -> Option<i32> {
        let &since = self.in_flight.get(&self.next)?;
        if now - since < GAP_TIMEOUT || self.deleted.is_some() {
            return None;
        }
        self.in_flight.insert(self.next, now);
        if self.found.is_empty() {
            self.width = (self.width + 1).min(MAX_WINDOW);
            return None;
        }
        *self.unanswered.entry(self.next).or_default() += 1;
        Some(Self::number(self.next))
    }

    /// Handles the explanation of a gap.
    pub(super) fn explained(&mut self, number: i32, foreign: bool) {
        let position = self.position(number);
        if foreign {
            // No request will ever have this number, so its reads get no response.
            self.unanswered.remove(&position);
        }
        self.answered(position);
        if position != self.next || self.found.contains_key(&position) {
            return;
        }
        if foreign {
            self.put(position, None);
        } else {
            self.deleted = Some(position);
        }
    }

    pub(super) fn trouble(&self) -> Option<String> {
        self.deleted.map(|position| {
            format!(
                "request {position} was deleted, and this database lacks it: give it a copy of another one \
                 (sequeld copy)"
            )
        })
    }
}

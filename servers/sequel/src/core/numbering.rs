//! Numbers batches, also after ZooKeeper's sequence counter is exhausted.
//!
//! keeperd wraps from 2^31 - 1 to -2^31. Apache ZooKeeper repeats 2^31 - 1, so every sequential create fails
//! while that znode exists. From then on, the servers number the znodes themselves: each creates the first
//! free name. The names are those that keeperd would assign, so readers are unaffected. A marker informs the
//! other servers before the last znode that ZooKeeper numbered can be trimmed.

use quorumkv_mutants::mutant;

/// The first position that Apache ZooKeeper cannot number.
pub const COUNTER_END: u64 = 1 << 31;

/// An operation on ZooKeeper.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attempt {
    /// Look for the marker.
    ReadMarker,
    /// Create the batch with the next number of the counter.
    Sequential,
    /// Create the marker.
    CreateMarker,
    /// Create the batch at this position, unless that is trimmed.
    At(u64),
}

/// Why a batch has no number yet after an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// Whether the marker exists.
    Marker(bool),
    /// The counter is exhausted.
    Exhausted,
    /// All positions before this one are taken or trimmed.
    TakenBefore(u64),
}

/// One session's view of the numbering.
#[derive(Clone, Copy, Debug)]
pub struct Numbering {
    counter_end: u64,
    /// Once the servers number the znodes: a position before which all are taken.
    next: Option<u64>,
}

impl Numbering {
    /// Creates the state for a counter that may be exhausted at this position.
    #[must_use]
    pub const fn new(counter_end: u64) -> Self {
        Self { counter_end, next: None }
    }

    /// The first attempt to append a batch to a log that has reached the position `end`.
    #[must_use]
    pub fn first(&self, end: u64) -> Attempt {
        match self.next {
            Some(next) => Attempt::At(next.max(end)),
            None if mutant!(ExhaustedCounterUsed => false, else end >= self.counter_end) => {
                Attempt::ReadMarker
            }
            None => Attempt::Sequential,
        }
    }

    /// The attempt after a finding. A position is tried only if all before it are taken, so no gap is left.
    pub fn next(&mut self, end: u64, finding: Finding) -> Attempt {
        let next = match finding {
            Finding::Marker(false) => return Attempt::Sequential,
            Finding::Exhausted => return Attempt::CreateMarker,
            Finding::Marker(true) => self.counter_end,
            Finding::TakenBefore(position) => position,
        };
        self.next = self.next.max(Some(next));
        self.first(end)
    }

    /// The batch was created at this position.
    pub fn created(&mut self, position: u64) {
        self.next = self.next.max(Some(position + 1));
    }
}

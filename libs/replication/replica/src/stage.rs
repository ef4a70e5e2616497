//! The stages of a write at which a disk can stall.

use std::fmt;

/// How a follower's disk keeps it from following. Its text is for display.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stall {
    /// The follower's log does not sync, so it casts no votes. It still applies entries from memory.
    Log,
    /// The follower applies nothing, so its clients need another node.
    State,
    /// The follower's reads from its disk do not return.
    Reads,
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self {
            Self::Log => "the log cannot be synced",
            Self::State => "committed entries cannot be applied",
            Self::Reads => "keys cannot be read",
        };
        write!(f, "the disk is stalled or full, and {what}: this member counts as down until that ends")
    }
}

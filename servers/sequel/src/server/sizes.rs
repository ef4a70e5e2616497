//! Estimates how much of the log fits into ZooKeeper's memory.

use std::collections::{BTreeMap, VecDeque};

use crate::core::changes::MAX_CHANGES;
use crate::core::trim::MAX_RETAINED;

/// The maximum size of the batches that ZooKeeper retains.
const MAX_BYTES: usize = 256 << 20;

/// The same for the changes of turns. A server that runs must not fall behind by a few of the largest.
const MAX_SCRIPT_BYTES: usize = 4 * MAX_CHANGES;

/// The sizes of the newest requests, for size-based retention.
#[derive(Debug, Default)]
pub(super) struct RequestSizes {
    sizes: VecDeque<usize>,
    total: usize,
    /// The sizes of scripts, by their positions.
    scripts: BTreeMap<u64, usize>,
    script_total: usize,
    /// The scripts before this position exceed the limit.
    scripts_from: u64,
}

impl RequestSizes {
    pub(super) fn add(&mut self, size: usize) {
        self.sizes.push_back(size);
        self.total += size;
        while self.total > MAX_BYTES
            && let Some(oldest) = self.sizes.pop_front()
        {
            self.total -= oldest;
        }
        if self.sizes.len() as u64 > 2 * MAX_RETAINED {
            self.total -= self.sizes.pop_front().unwrap_or(0);
        }
    }

    pub(super) fn add_script(&mut self, position: u64, size: usize) {
        self.script_total += size;
        self.script_total -= self.scripts.insert(position, size).unwrap_or(0);
        while (self.script_total > MAX_SCRIPT_BYTES || self.scripts.len() as u64 > MAX_RETAINED)
            && let Some((oldest, size)) = self.scripts.pop_first()
        {
            self.script_total -= size;
            self.scripts_from = self.scripts_from.max(oldest + 1);
        }
    }

    /// The position before which the requests exceed a limit, for a server at this position.
    pub(super) fn trim_before(&self, position: u64) -> u64 {
        let retainable = if self.total < MAX_BYTES / 2 { u64::MAX } else { self.sizes.len() as u64 };
        position.saturating_sub(retainable).max(self.scripts_from.min(position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_trimmed_by_their_size_and_count_once() {
        let mut sizes = RequestSizes::default();
        for position in [10, 20, 20, 30, 40] {
            sizes.add_script(position, MAX_SCRIPT_BYTES / 4);
        }
        assert_eq!(sizes.trim_before(41), 0);
        sizes.add_script(50, 1);
        assert_eq!((sizes.trim_before(51), sizes.trim_before(5)), (11, 5));
    }
}

//! Settings of the state.

use quorumkv_replica::requests::MAX_RESULTS;

use crate::worker::{CACHE_PER_MEMTABLE, MAX_MEMTABLE_BYTES};

/// Settings of the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// The size of the read cache in bytes: three quarters for rows, one quarter for blocks of tables.
    pub cache_bytes: u64,
    /// The number of request results to remember. Replicas must agree on it, so only tests change it.
    pub(crate) max_results: usize,
    /// Applied entries are gathered in memory up to this many bytes, before they go into the database.
    pub(crate) recent_bytes: usize,
    /// Values of this many bytes are kept in files of their own.
    pub(crate) large_value_bytes: usize,
    /// The size of the reserve file, which frees space on a full disk.
    pub(crate) reserve_bytes: u64,
}

/// The number of tables that a state keeps open at most, in a process that may open `file_limit` files.
#[must_use]
pub fn max_open_tables(file_limit: usize) -> usize {
    (file_limit / 8).clamp(10, 256)
}

/// From this size on, a value costs less in a file than in a table, where it is copied whenever tables are
/// merged.
const LARGE_VALUE_BYTES: usize = 8 << 10;

impl Options {
    /// The settings of a node: a cache of this many bytes, and a reserve.
    #[must_use]
    pub fn with_cache(cache_bytes: u64) -> Self {
        Self { cache_bytes, reserve_bytes: 64 << 20, ..Self::default() }
    }

    /// The settings of a state that is loaded once and not read. Its cache stays empty, but permits the largest
    /// memtables. Those make few tables, and fjall lists all tables again for each new one.
    #[must_use]
    pub fn for_loading() -> Self {
        Self { cache_bytes: CACHE_PER_MEMTABLE * MAX_MEMTABLE_BYTES, ..Self::default() }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            cache_bytes: 32 << 20,
            max_results: MAX_RESULTS,
            recent_bytes: 8 << 20,
            large_value_bytes: LARGE_VALUE_BYTES,
            reserve_bytes: 0,
        }
    }
}

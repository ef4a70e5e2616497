//! Settings of the state.

use quorumkv_replica::requests::MAX_RESULTS;
use quorumkv_server::open_files::file_limit;

use crate::format::SCHEMAS;

/// The usual size of a file of values, and of the write buffer.
pub const FILE_BYTES: u64 = 8 << 20;

/// From this size on, a value costs less in the value log than in its row, which merges copy.
const LARGE_VALUE_BYTES: usize = 48;

/// Settings of the state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// The size of the read cache in bytes: three quarters for rows, and one quarter for blocks of tables.
    pub cache_bytes: u64,
    /// The number of request results to remember. Replicas must agree on it, so only tests change it.
    pub(crate) max_results: usize,
    /// Applied entries are gathered in memory up to this many bytes, before they go into the database.
    pub(crate) recent_bytes: usize,
    /// The size of a file of values.
    pub(crate) file_bytes: u64,
    /// Values of this many bytes are kept in the value log.
    pub(crate) large_value_bytes: usize,
    /// The size of the reserve file, which frees space on a full disk.
    pub(crate) reserve_bytes: u64,
}

/// The number of tables that a state keeps open at most, in a process that may open `file_limit` files.
#[must_use]
pub fn max_open_tables(file_limit: usize) -> usize {
    (file_limit / 8).clamp(10, 4096)
}

impl Options {
    /// The settings of a node: a cache of this many bytes, and a reserve.
    #[must_use]
    pub fn with_cache(cache_bytes: u64) -> Self {
        Self { cache_bytes, reserve_bytes: 64 << 20, ..Self::default() }
    }

    /// The same with another size of the files and of the write buffer, at least 1 KiB.
    #[must_use]
    pub fn with_file_bytes(self, file_bytes: u64) -> Self {
        Self { file_bytes, recent_bytes: usize::try_from(file_bytes).unwrap_or(usize::MAX), ..self }
    }

    pub(crate) const fn block_cache_bytes(&self) -> u64 {
        self.cache_bytes / 4
    }

    pub(crate) fn of_tables(&self) -> kvd_storage_engine::Options {
        kvd_storage_engine::Options {
            keyspaces: &SCHEMAS,
            file_bytes: self.file_bytes,
            cache_bytes: self.block_cache_bytes(),
            // The other half is for a snapshot that is being received.
            open_files: max_open_tables(file_limit()) / 2,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        let options = Self {
            cache_bytes: 32 << 20,
            max_results: MAX_RESULTS,
            recent_bytes: 0,
            file_bytes: 0,
            large_value_bytes: LARGE_VALUE_BYTES,
            reserve_bytes: 0,
        };
        options.with_file_bytes(FILE_BYTES)
    }
}

//! The settings of a log.

use std::fmt;
use std::sync::Arc;

use crate::disk::FaultHook;
use crate::files::Files;

/// Settings of a log.
#[derive(Clone)]
pub struct Options {
    /// The size of new segments in bytes. Default 32 MiB, at least 8 KiB. A record that does not fit gets a
    /// larger segment. Existing segments keep their size.
    pub segment_bytes: u64,
    /// Whether to sync writes. Default true. Without it, a power failure loses acknowledged records, so
    /// `false` is only for benchmarks.
    pub sync: bool,
    /// The maximum number of queued batches. Default 4,096.
    pub queue_batches: usize,
    /// The maximum number of bytes of records that wait for the writer. Default 64 MiB. An empty queue
    /// accepts a batch of any size.
    pub queue_bytes: usize,
    /// The maximum number of bytes of records in one group, unless a single batch is larger. Default 4 MiB.
    pub group_bytes: usize,
    /// Whether the log waits when the disk has no space for a write or for the next segment. Nothing is
    /// written during that time, and nothing is lost. Default false: the log fails.
    pub wait_for_space: bool,
    /// The storage backend. Default `None`: the file system.
    pub files: Option<Arc<dyn Files>>,
    /// Injects faults; for tests. Default none.
    pub faults: Option<FaultHook>,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 32 << 20,
            sync: true,
            queue_batches: 4096,
            queue_bytes: 64 << 20,
            group_bytes: 4 << 20,
            wait_for_space: false,
            files: None,
            faults: None,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("segment_bytes", &self.segment_bytes)
            .field("sync", &self.sync)
            .field("queue_batches", &self.queue_batches)
            .field("queue_bytes", &self.queue_bytes)
            .field("group_bytes", &self.group_bytes)
            .field("wait_for_space", &self.wait_for_space)
            .field("faults", &self.faults.is_some())
            .finish()
    }
}

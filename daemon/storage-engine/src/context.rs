//! What the tables of one database share: the directory, open files and the cache.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ahash::RandomState;
use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, UnitWeighter, Weighter};

use crate::error::{Error, Result};
use crate::files::{File, FileSystem};
use crate::options::Options;

const SUFFIX: &str = ".table";

/// The size of a shard of the cache. It takes no frame that is larger.
const SHARD_BYTES: u64 = 16 << 20;

/// The cache remembers an evicted frame for every two of this size that fit.
const USUAL_FRAME_BYTES: u64 = 8 << 10;

/// The approximate memory of a cached frame, besides its payload.
const OVERHEAD_BYTES: usize = 128;

/// The number of a table, and that of a frame in it.
type FrameId = (u64, usize);

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) files: Arc<dyn FileSystem>,
    pub(crate) directory: PathBuf,
    pub(crate) options: Options,
    /// Payloads that were checked and decompressed.
    pub(crate) frames: Cache<FrameId, Bytes, Memory, RandomState>,
    pub(crate) open_files: Cache<u64, Arc<dyn File>, UnitWeighter, RandomState>,
    next_table: AtomicU64,
    is_inconsistent: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory;

impl Weighter<FrameId, Bytes> for Memory {
    fn weight(&self, _: &FrameId, payload: &Bytes) -> u64 {
        // Blocks end just above a power of two, where the allocator rounds up by a quarter.
        (payload.len() / 4 * 5 + OVERHEAD_BYTES) as u64
    }
}

impl Context {
    pub(crate) fn new(
        files: Arc<dyn FileSystem>,
        directory: &Path,
        options: Options,
        next_table: u64,
    ) -> Arc<Self> {
        let sized = |weight, items, shards| {
            let options = OptionsBuilder::new()
                .weight_capacity(weight)
                .estimated_items_capacity(items)
                .shards(shards)
                .build();
            options.expect("both capacities are given")
        };
        let count = |each| usize::try_from(options.cache_bytes / each).unwrap_or(usize::MAX);
        let frames = sized(options.cache_bytes, count(USUAL_FRAME_BYTES), count(SHARD_BYTES).clamp(1, 64));
        let open_files = sized(options.open_files as u64, options.open_files, 1);
        Arc::new(Self {
            files,
            directory: directory.to_owned(),
            options,
            frames: Cache::with_options(frames, Memory, RandomState::new(), DefaultLifecycle::default()),
            open_files: Cache::with_options(
                open_files,
                UnitWeighter,
                RandomState::new(),
                DefaultLifecycle::default(),
            ),
            next_table: AtomicU64::new(next_table),
            is_inconsistent: AtomicBool::new(false),
        })
    }

    /// The error for damage behind valid checksums, which reads need not notice.
    pub(crate) fn inconsistent(&self, path: &Path, problem: impl Into<String>) -> Error {
        self.is_inconsistent.store(true, Ordering::Relaxed);
        Error::damaged(path, problem)
    }

    pub(crate) fn is_inconsistent(&self) -> bool {
        self.is_inconsistent.load(Ordering::Relaxed)
    }

    pub(crate) fn next_table(&self) -> u64 {
        self.next_table.load(Ordering::Relaxed)
    }

    pub(crate) fn allocate_table(&self) -> u64 {
        self.next_table.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn path(&self, table: u64) -> PathBuf {
        self.directory.join(format!("{table}{SUFFIX}"))
    }

    /// The numbers of the tables in the directory. Files of other programs are ignored.
    pub(crate) fn list(&self) -> Result<Vec<u64>> {
        let number = |name: String| {
            let digits = name.strip_suffix(SUFFIX)?;
            digits.parse().ok().filter(|number: &u64| number.to_string() == digits)
        };
        let names = self.files.list(&self.directory).map_err(Error::io(&self.directory))?;
        Ok(names.into_iter().filter_map(number).collect())
    }

    /// Closes and removes the file of a table.
    pub(crate) fn remove(&self, table: u64) {
        self.open_files.remove(&table);
        let path = self.path(table);
        if let Err(error) = self.files.remove(&path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(path = %path.display(), %error, "cannot remove an unused table; the next start will");
        }
    }

    pub(crate) fn sync_directory(&self) -> Result<()> {
        self.files.sync_directory(&self.directory).map_err(Error::io(&self.directory))
    }
}

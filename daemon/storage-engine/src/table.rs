//! Reads one table.
//!
//! A table is a sequence of [frames](crate::frame): its [blocks](crate::block), the pages of its
//! [filter], and its [index](crate::index). Their places are in its [`Descriptor`] in the manifest, so
//! opening a database reads no table.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorumkv_mutants::mutant;
use serde::{Deserialize, Serialize};

use crate::block::Block;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::files::File;
use crate::filter::{self, Fingerprint};
use crate::frame;
use crate::index::Index;
use crate::key_check;
use crate::reindex;
use crate::reread::read_checked;

/// A larger frame takes too long for a reader that must not wait, even from the page cache.
const MAX_RESIDENT_BYTES: usize = 128 << 10;

/// How a read treats the cache and the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Access {
    /// Whether blocks enter the cache. Indexes and filters always do.
    pub fills_cache: bool,
    /// Whether it waits for the disk, or fails with [`Error::WouldBlock`].
    pub waits: bool,
}

impl Access {
    /// An ordinary read.
    pub const CACHED: Self = Self { fills_cache: true, waits: true };
    /// A read of data that will not be needed again soon.
    pub const ONCE: Self = Self { fills_cache: false, waits: true };
    /// A read from memory alone, which includes the page cache.
    pub const RESIDENT: Self = Self { fills_cache: true, waits: false };
}

/// What the manifest says about a table.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Descriptor {
    pub(crate) number: u64,
    pub(crate) blocks: u32,
    pub(crate) filter_pages: u32,
    pub(crate) filter_at: u32,
    pub(crate) index_at: u32,
    pub(crate) length: u32,
    pub(crate) rows: u32,
    pub(crate) tombstones: u32,
    /// The [size](crate::block::row_bytes) of its rows.
    pub(crate) row_bytes: u64,
    pub(crate) first: Bytes,
    pub(crate) last: Bytes,
    /// The earliest and the latest time of its rows, if they expire.
    pub(crate) times: Option<(u64, u64)>,
    /// The content of a table that has no file.
    pub(crate) embedded: Option<Bytes>,
}

impl Descriptor {
    /// Whether the numbers fit each other.
    pub(crate) fn is_valid(&self) -> bool {
        [self.blocks, self.filter_at, self.index_at, self.length].is_sorted()
            && self.filter_pages <= self.index_at - self.filter_at
            && (1..=u64::from(u32::MAX)).contains(&self.row_bytes)
            && self.first <= self.last
            && self.times.is_none_or(|(earliest, latest)| earliest <= latest)
            && self.embedded.as_ref().is_none_or(|content| content.len() == self.length as usize)
    }
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) descriptor: Descriptor,
    context: Arc<Context>,
    /// Whether no layout with this table was published. Its file then goes with it.
    is_draft: AtomicBool,
    /// Whether a manifest on the disk may list it.
    is_listed: AtomicBool,
    faults: Faults,
}

/// What reads have found out about a table. Only a [verification](Table::verify) refutes it.
#[derive(Default, Debug)]
struct Faults {
    is_damaged: AtomicBool,
    is_unreadable: AtomicBool,
    /// What replaces a damaged index, if anything can.
    derived_index: OnceLock<Option<Bytes>>,
}

impl std::ops::Deref for Table {
    type Target = Descriptor;

    fn deref(&self) -> &Descriptor {
        &self.descriptor
    }
}

impl Table {
    /// A table that is about to be written.
    pub(crate) fn draft(context: &Arc<Context>) -> Self {
        let descriptor = Descriptor { number: context.allocate_table(), ..Descriptor::default() };
        Self {
            descriptor,
            context: Arc::clone(context),
            is_draft: true.into(),
            is_listed: false.into(),
            faults: Faults::default(),
        }
    }

    /// A table of the manifest.
    pub(crate) fn listed(context: &Arc<Context>, descriptor: Descriptor) -> Arc<Self> {
        Arc::new(Self {
            descriptor,
            context: Arc::clone(context),
            is_draft: false.into(),
            is_listed: true.into(),
            faults: Faults::default(),
        })
    }

    /// Keeps the file from now on. Returns whether the table was a draft.
    pub(crate) fn publish(&self) -> bool {
        self.is_draft.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn is_listed(&self) -> bool {
        self.is_listed.load(Ordering::Relaxed)
    }

    pub(crate) fn set_listed(&self, is_listed: bool) {
        self.is_listed.store(is_listed, Ordering::Relaxed);
    }

    /// Whether maintenance must leave it alone, because it is damaged.
    pub(crate) fn is_avoided(&self) -> bool {
        mutant!(DamagedTableMaintained => false, else self.faults.is_damaged.load(Ordering::Relaxed))
    }

    /// Whether a read has failed since it was last verified.
    pub(crate) fn is_unreadable(&self) -> bool {
        self.faults.is_unreadable.load(Ordering::Relaxed)
    }

    /// The block and the row of a key, which may be a tombstone.
    pub(crate) fn find(&self, key: &[u8], access: Access) -> Result<Option<(Block, usize)>> {
        let index = self.index(access)?;
        let block = self.block(&index, index.find(key), access)?;
        Ok(block.search(key).ok().map(|row| (block, row)))
    }

    /// Asks the filter, if there is an undamaged one.
    pub(crate) fn may_contain(&self, key: Fingerprint, access: Access) -> Result<bool> {
        if self.filter_pages == 0 {
            return Ok(true);
        }
        let (page, access) = (key.page(self.filter_pages as usize), Access { fills_cache: true, ..access });
        match self.load(1 + page, self.filter_frame(page), access, filter::is_valid) {
            Err(Error::Damaged { .. }) => Ok(true),
            page => Ok(key.is_in(&page?)),
        }
    }

    pub(crate) fn index(&self, access: Access) -> Result<Index> {
        let access = Access { fills_cache: true, ..access };
        match self.load(0, self.index_at..self.length, access, Index::is_valid) {
            Err(error @ Error::Damaged { .. }) if access.waits => self.derived_index()?.ok_or(error),
            index => index,
        }
        .map(Index::new)
    }

    #[cold]
    fn derived_index(&self) -> Result<Option<Bytes>> {
        if let Some(index) = self.faults.derived_index.get() {
            return Ok(index.clone());
        }
        let (path, read) =
            (|| self.context.path(self.number), || self.read(&(0..self.filter_at), Access::ONCE));
        let derive = |blocks: Vec<u8>| {
            reindex::index_of(self.number, &blocks).ok_or_else(|| self.damaged("a block is damaged too"))
        };
        let index = match self.noting(read_checked(path, read, derive)) {
            Err(Error::Damaged { .. }) => None,
            index => Some(index?),
        };
        Ok(self.faults.derived_index.get_or_init(|| index).clone())
    }

    pub(crate) fn block(&self, index: &Index, block: usize, access: Access) -> Result<Block> {
        let place = index.frame(block);
        let payload = self.load(1 + self.filter_pages as usize + block, place, access, Block::is_valid);
        payload.map(Block::new).map_err(|error| self.naming_keys(error, index, block))
    }

    /// Adds the keys of a damaged block to its error. Only tables with a filter have keys that a user would know.
    #[cold]
    fn naming_keys(&self, mut error: Error, index: &Index, block: usize) -> Error {
        if let Error::Damaged { problem, .. } = &mut error
            && self.filter_pages > 0
        {
            let from = if block == 0 { &self.first[..] } else { index.separator(block) };
            let to = if block + 1 == index.blocks() { &self.last[..] } else { index.separator(block + 1) };
            *problem = format!(
                "{problem}; it has keys from \"{}\" to \"{}\"",
                from.escape_ascii(),
                to.escape_ascii()
            );
        }
        error
    }

    /// Checks every byte of the file that has the table's name now, and that a search finds each row.
    pub(crate) fn verify(&self) -> Result<()> {
        let path = self.context.path(self.number);
        let read = || match &self.embedded {
            Some(content) => Ok(content.to_vec()),
            None => self.context.files.read(&path).map_err(Error::unreadable(&path)),
        };
        let verified = read_checked(|| path.clone(), read, |content| self.verify_content(&content));
        self.faults.is_unreadable.store(matches!(verified, Err(Error::Unreadable { .. })), Ordering::Relaxed);
        if verified.is_ok() {
            self.faults.is_damaged.store(false, Ordering::Relaxed);
        }
        self.noting(verified)
    }

    fn verify_content(&self, content: &[u8]) -> Result<()> {
        let check = |place: Range<u32>, is_valid| {
            let frame = content.get(place.start as usize..place.end as usize);
            self.decode(frame.ok_or_else(|| self.damaged("it is truncated"))?.to_vec(), place.start, is_valid)
        };
        let index = Index::new(check(self.index_at..self.length, Index::is_valid)?);
        let pages =
            (0..self.filter_pages as usize).map(|page| check(self.filter_frame(page), filter::is_valid));
        let pages = pages.collect::<Result<Vec<_>>>()?;
        for number in 0..index.blocks() {
            let block = check(index.frame(number), Block::is_valid);
            let block = Block::new(block.map_err(|error| self.naming_keys(error, &index, number))?);
            self.check_order(&index, number, &block)?;
            key_check::filter(&pages, &block).map_err(|problem| self.inconsistent(problem))?;
        }
        Ok(())
    }

    /// Checks the [order](key_check::order) of the keys in one of its blocks.
    pub(crate) fn check_order(&self, index: &Index, number: usize, block: &Block) -> Result<()> {
        key_check::order([&self.first, &self.last], index, number, block)
            .map_err(|problem| self.inconsistent(problem))
    }

    /// Frees its file, and its part of the cache.
    pub(crate) fn remove(&self) {
        for frame in 0..=self.filter_pages as usize + self.blocks as usize {
            self.context.frames.remove(&(self.number, frame));
        }
        if self.embedded.is_none() {
            self.context.remove(self.number);
        }
    }

    pub(crate) fn damaged(&self, problem: impl Into<String>) -> Error {
        Error::damaged(&self.context.path(self.number), problem)
    }

    /// See [`Context::inconsistent`].
    pub(crate) fn inconsistent(&self, problem: impl Into<String>) -> Error {
        self.context.inconsistent(&self.context.path(self.number), problem)
    }

    /// Remembers what a read has found.
    fn noting<T>(&self, read: Result<T>) -> Result<T> {
        match &read {
            Err(Error::Damaged { .. }) => self.faults.is_damaged.store(true, Ordering::Relaxed),
            Err(Error::Unreadable { .. }) => self.faults.is_unreadable.store(true, Ordering::Relaxed),
            Ok(_) | Err(Error::Io { .. } | Error::WouldBlock) => {}
        }
        read
    }

    fn filter_frame(&self, page: usize) -> Range<u32> {
        let length = (self.index_at - self.filter_at) / self.filter_pages;
        let start = self.filter_at + frame::narrow(page) * length;
        start..start + length
    }

    fn load(
        &self,
        frame: usize,
        place: Range<u32>,
        access: Access,
        is_valid: fn(&[u8]) -> bool,
    ) -> Result<Bytes> {
        if let Some(payload) = self.context.frames.get(&(self.number, frame)) {
            return Ok(payload);
        }
        let (path, read) = (|| self.context.path(self.number), || self.read(&place, access));
        let payload =
            self.noting(read_checked(path, read, |frame| self.decode(frame, place.start, is_valid)))?;
        if access.fills_cache {
            self.context.frames.insert((self.number, frame), payload.clone());
        }
        Ok(payload)
    }

    fn decode(&self, frame: Vec<u8>, offset: u32, is_valid: fn(&[u8]) -> bool) -> Result<Bytes> {
        match frame::open(frame, frame::seed(self.number, offset)) {
            Some(payload) if is_valid(&payload) => Ok(payload),
            Some(_) => Err(self.damaged(format!("the frame at {offset} is malformed"))),
            None => Err(self.damaged(format!("the frame at {offset} does not match its checksum"))),
        }
    }

    fn read(&self, place: &Range<u32>, access: Access) -> Result<Vec<u8>> {
        if place.is_empty() || place.end > self.length {
            return Err(self.damaged("a frame is out of bounds"));
        }
        if let Some(content) = &self.embedded {
            return Ok(content[place.start as usize..place.end as usize].to_vec());
        }
        if !access.waits {
            // Opening a file may wait for the disk too.
            let file =
                self.context.open_files.get(&self.number).filter(|_| place.len() <= MAX_RESIDENT_BYTES);
            let (file, mut frame) = (file.ok_or(Error::WouldBlock)?, vec![0; place.len()]);
            return file
                .read_resident(&mut frame, place.start.into())
                .then_some(frame)
                .ok_or(Error::WouldBlock);
        }
        let mut frame = vec![0; place.len()];
        let read = self.file().and_then(|file| file.read(&mut frame, place.start.into()));
        read.map(|()| frame).map_err(|source| {
            // The descriptor may be stale, as after an outage of a network file system.
            self.context.open_files.remove(&self.number);
            Error::unreadable(&self.context.path(self.number))(source)
        })
    }

    fn file(&self) -> std::io::Result<Arc<dyn File>> {
        let open = || self.context.files.open(&self.context.path(self.number));
        self.context.open_files.get_or_insert_with(&self.number, open)
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        if *self.is_draft.get_mut() {
            self.remove();
        }
    }
}

//! An in-memory disk for the real write-ahead log. Unsynced sectors may be lost, syncs may fail, and durable
//! data may be corrupted.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use fastrand::Rng;
use parking_lot::Mutex;
use quorumkv_wal::{Files, LogFile};

/// The atomic write unit of a disk.
const SECTOR: usize = 512;

/// The atomic write unit of persistent memory.
const LINE: usize = 64;

/// A directory on the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimDisk(Arc<Mutex<Directory>>);

#[derive(Debug, Default)]
struct Directory {
    /// The entries visible to a process.
    names: BTreeMap<String, SimFile>,
    /// The entries guaranteed to survive a crash.
    durable_names: BTreeMap<String, SimFile>,
    /// Shared with the files.
    syncs: Arc<Syncs>,
    made: u64,
}

/// A file, independent of its name (an inode).
#[derive(Clone, Debug)]
struct SimFile {
    content: Arc<Mutex<Content>>,
    syncs: Arc<Syncs>,
}

/// How many syncs still succeed.
#[derive(Debug)]
struct Syncs(AtomicU32);

impl Default for Syncs {
    fn default() -> Self {
        Self(AtomicU32::new(u32::MAX))
    }
}

impl Syncs {
    fn attempt(&self) -> io::Result<()> {
        let next = |left: u32| if left == u32::MAX { Some(left) } else { left.checked_sub(1) };
        let succeeds = self.0.fetch_update(Relaxed, Relaxed, next).is_ok();
        if succeeds { Ok(()) } else { Err(io::Error::other("the sync fails")) }
    }
}

#[derive(Debug, Default)]
struct Content {
    /// The bytes visible to a process.
    seen: Vec<u8>,
    /// The bytes guaranteed to be on the medium.
    durable: Vec<u8>,
    /// Offset and length of each write since the last sync.
    unsynced: Vec<(usize, usize)>,
}

fn name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

fn not_found() -> io::Error {
    io::Error::from(io::ErrorKind::NotFound)
}

impl SimDisk {
    /// Fails all syncs after the next `more`, until a crash or `heal_syncs`.
    pub(crate) fn fail_syncs_after(&self, more: u32) {
        self.0.lock().syncs.0.store(more, Relaxed);
    }

    /// Syncs succeed again.
    pub(crate) fn heal_syncs(&self) {
        self.fail_syncs_after(u32::MAX);
    }

    /// Simulates a power loss: only some unsynced data reaches the medium.
    pub(crate) fn crash(&self, rng: &mut Rng) {
        self.heal_syncs();
        let mut directory = self.0.lock();
        // Unsynced directory changes survive entirely or not at all.
        if rng.bool() {
            directory.names = directory.durable_names.clone();
        } else {
            directory.durable_names = directory.names.clone();
        }
        for file in directory.names.values() {
            file.content.lock().crash(rng);
        }
    }

    /// Deletes the newest of several segments. Returns whether there were several.
    pub(crate) fn lose_newest_segment(&self) -> bool {
        let mut directory = self.0.lock();
        let mut newest_first = directory.names.keys().rev().filter(|name| quorumkv_wal::is_segment(name));
        let (Some(newest), Some(_)) = (newest_first.next().cloned(), newest_first.next()) else {
            return false;
        };
        directory.names.remove(&newest);
        directory.durable_names.remove(&newest);
        true
    }

    /// Corrupts durable data in the first `end` bytes of the last segment, or in the records of an earlier
    /// one: a bit flip, a zeroed sector or a misdirected write. Returns whether any byte changed.
    pub(crate) fn damage(&self, rng: &mut Rng, end: u64) -> bool {
        let directory = self.0.lock();
        let files: Vec<&SimFile> =
            directory.names.iter().filter(|(name, _)| name.ends_with(".wal")).map(|(_, file)| file).collect();
        let Some(at) = (!files.is_empty()).then(|| rng.usize(0..files.len())) else { return false };
        let mut content = files[at].content.lock();
        let is_last = at + 1 == files.len();
        let end =
            if is_last { usize::try_from(end).ok() } else { quorumkv_wal::records_end(&content.durable) };
        let end = end.map_or(content.durable.len(), |end| end.min(content.durable.len()));
        if end == 0 {
            return false;
        }
        let place = rng.usize(0..end);
        let before = content.durable.clone();
        match rng.u8(0..3) {
            0 => content.durable[place] ^= 1 << rng.u8(0..8),
            kind => {
                let start = place / SECTOR * SECTOR;
                let length = SECTOR.min(end - start);
                let source = rng.usize(0..content.durable.len() / SECTOR) * SECTOR;
                let misplaced = before[source..source + length].to_vec();
                let replacement = if kind == 1 { vec![0; length] } else { misplaced };
                content.durable[start..start + length].copy_from_slice(&replacement);
            }
        }
        content.seen = content.durable.clone();
        content.durable != before
    }
}

impl Content {
    fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        if self.seen.len() < end {
            self.seen.resize(end, 0);
        }
        self.seen[offset..end].copy_from_slice(bytes);
        self.unsynced.push((offset, bytes.len()));
    }

    fn sync(&mut self) {
        for (offset, length) in std::mem::take(&mut self.unsynced) {
            self.keep(offset, offset + length);
        }
        let length = self.seen.len();
        self.durable.resize(length, 0);
    }

    /// Persists the bytes from `start` to `end`.
    fn keep(&mut self, start: usize, end: usize) {
        if self.durable.len() < end {
            self.durable.resize(end, 0);
        }
        self.durable[start..end].copy_from_slice(&self.seen[start..end]);
    }

    /// Persists none, all, a prefix or a random subset of the unsynced sectors.
    fn crash(&mut self, rng: &mut Rng) {
        let unsynced = std::mem::take(&mut self.unsynced);
        // Persistent memory is written by cache line.
        let sector = *rng.choice(&[SECTOR, SECTOR, LINE]).expect("there are choices");
        let sectors: Vec<usize> = unsynced
            .iter()
            .flat_map(|&(offset, length)| offset / sector..(offset + length).div_ceil(sector))
            .collect();
        let kind = rng.u8(0..4);
        let upto = rng.usize(0..=sectors.len());
        for (at, number) in sectors.into_iter().enumerate() {
            let is_kept = match kind {
                0 => false,
                1 => true,
                2 => at < upto,
                _ => rng.bool(),
            };
            if is_kept {
                let start = number * sector;
                self.keep(start, (start + sector).min(self.seen.len()));
            }
        }
        self.seen = self.durable.clone();
    }
}

impl Files for SimDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn LogFile>> {
        let mut directory = self.0.lock();
        let file = SimFile { content: Arc::default(), syncs: Arc::clone(&directory.syncs) };
        directory.names.insert(name(path), file.clone());
        Ok(Arc::new(file))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn LogFile>> {
        let file = self.0.lock().names.get(&name(path)).cloned();
        Ok(Arc::new(file.ok_or_else(not_found)?))
    }

    fn names(&self, _directory: &Path) -> io::Result<Option<Vec<String>>> {
        Ok(Some(self.0.lock().names.keys().cloned().collect()))
    }

    fn make_directory(&self, _directory: &Path) -> io::Result<()> {
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut directory = self.0.lock();
        let file = directory.names.remove(&name(from)).ok_or_else(not_found)?;
        directory.names.insert(name(to), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.lock().names.remove(&name(path)).map(|_| ()).ok_or_else(not_found)
    }

    fn sync_directory(&self, _directory: &Path) -> io::Result<()> {
        let mut directory = self.0.lock();
        directory.syncs.attempt()?;
        directory.durable_names = directory.names.clone();
        Ok(())
    }

    fn entropy(&self) -> u64 {
        let mut directory = self.0.lock();
        directory.made += 1;
        directory.made
    }
}

impl LogFile for SimFile {
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        self.content.lock().write(bytes, offset);
        Ok(())
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let content = self.content.lock();
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let found = content.seen.get(offset..).and_then(|rest| rest.get(..bytes.len()));
        bytes.copy_from_slice(found.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.syncs.attempt()?;
        self.content.lock().sync();
        Ok(())
    }

    fn read_all(&self, from_medium: bool) -> io::Result<Vec<u8>> {
        let mut content = self.content.lock();
        if from_medium {
            self.syncs.attempt()?;
            content.sync();
        }
        Ok(content.seen.clone())
    }
}

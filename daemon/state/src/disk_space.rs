//! Decides whether the disk has space for a write of the state, and uses the [reserve](super::reserve) if not.
//!
//! Bytes and inodes are measured with `statvfs`. Most quotas do not show there, so they are found by a failed
//! write, or by a probe: a temporary file is allocated and dropped. From then on, probes answer all questions
//! about space, until one shows that there is enough again.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorumkv_wal::FreeSpace;
use rustix::fs::FallocateFlags;

use crate::error::Cause;
use crate::reserve::{RELEASE_BYTES, RESERVED_INODES, Reserve};

/// With less free space than this, the database may be unable to write a batch.
const MIN_FREE_BYTES: u64 = 16 << 20;

/// The inodes that a flush or a step of maintenance needs: for tables and a manifest.
const MIN_FREE_INODES: u64 = 6;

/// Puts need this many free inodes, besides the reserved ones.
const INODES_FOR_PUTS: u64 = 2 * MIN_FREE_INODES;

/// The most that a quota has to leave before puts are accepted again.
const AMPLE_BYTES: u64 = 256 << 20;

/// The size of the probe that looks for a quota while none is known, and the pause between such probes.
const PROBE_BYTES: u64 = 1 << 20;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after the reserve could not be made. Some file systems cannot allocate space in advance.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The result of measuring the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskStatus {
    /// The free bytes, without the reserve; 0 while a quota is exhausted.
    pub free_bytes: u64,
    /// Why puts must be refused, if they must.
    pub shortage: Option<Shortage>,
}

/// What a disk lacks. Its text is for display.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shortage {
    /// Bytes.
    Bytes,
    /// Inodes.
    Inodes,
    /// Writes fail although the file system reports free space.
    Quota,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bytes => "the disk is nearly full",
            Self::Inodes => "the disk is nearly full (too few free inodes)",
            Self::Quota => "the disk is nearly full (a quota is exhausted)",
        })
    }
}

/// The space on the disk of one state.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    directory: PathBuf,
    reserve: Mutex<Reserve>,
    /// Whether to probe without a known quota. A state without a reserve does not.
    probes: bool,
    /// Whether there is less space than `statvfs` reports.
    has_hit_quota: AtomicBool,
    /// See [`require_under_quota`](Self::require_under_quota).
    required_bytes: AtomicU64,
    /// Whether the last [status](Self::status) had a shortage.
    is_full: AtomicBool,
    /// The number of [`Claim`]s.
    claims: AtomicUsize,
    /// The earliest times of the next probe, and of the next attempt to refill the reserve.
    due: Mutex<(Instant, Instant)>,
}

/// Space that is set aside for some work. The reserve does not take it while this is held.
#[derive(Debug)]
pub(crate) struct Claim<'a>(&'a AtomicUsize);

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl DiskSpace {
    pub(crate) fn new(directory: &Path, reserve_bytes: u64) -> Self {
        Self {
            directory: directory.to_owned(),
            reserve: Mutex::new(Reserve::open(directory, reserve_bytes)),
            probes: reserve_bytes > 0,
            has_hit_quota: AtomicBool::new(false),
            required_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            claims: AtomicUsize::new(0),
            due: Mutex::new((Instant::now(), Instant::now())),
        }
    }

    /// Measures the disk, on which `least` bytes must be free for puts.
    pub(crate) fn status(&self, least: u64) -> io::Result<DiskStatus> {
        let reserve = self.reserve.lock();
        let free = FreeSpace::of(&self.directory)?;
        let shortage = if free.inodes < INODES_FOR_PUTS {
            Some(Shortage::Inodes)
        } else if free.bytes.saturating_add(reserve.bytes()) < least {
            Some(Shortage::Bytes)
        } else if self.has_hit_quota() {
            Some(Shortage::Quota)
        } else {
            reserve.is_used().then_some(Shortage::Bytes)
        };
        self.is_full.store(shortage.is_some(), Ordering::Relaxed);
        Ok(DiskStatus {
            free_bytes: if shortage == Some(Shortage::Quota) { 0 } else { free.bytes },
            shortage,
        })
    }

    /// A quota counts as exhausted until it leaves so many bytes, with the reserve, and some in any case.
    pub(crate) fn require_under_quota(&self, bytes: u64) {
        let bytes = bytes.min(AMPLE_BYTES).saturating_sub(self.held());
        self.required_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether the last [status](Self::status) had a shortage.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Whether there is space to write to the database. Frees a part of the reserve if necessary.
    pub(crate) fn suffices(&self) -> bool {
        self.has(MIN_FREE_BYTES) || self.release_until(|| self.has(MIN_FREE_BYTES))
    }

    /// Like [`suffices`](Self::suffices), for a write of so many bytes. When the reserve is used up, these are enough:
    /// deletes must reach the database to free space.
    pub(crate) fn permits_writes(&self, bytes: u64) -> bool {
        (self.suffices() && bytes <= MIN_FREE_BYTES) || self.claim(bytes).is_some()
    }

    /// Finds space to write so many bytes. Frees as much of the reserve as that takes, but only if it is
    /// enough.
    pub(crate) fn claim(&self, bytes: u64) -> Option<Claim<'_>> {
        self.claims.fetch_add(1, Ordering::Relaxed);
        let claim = Claim(&self.claims);
        let fits = |bytes| self.free().bytes >= bytes && (!self.is_tight() || self.can_allocate(bytes));
        let has_all = || self.free().inodes >= MIN_FREE_INODES && fits(bytes);
        // If the reserve covers it all, there is nothing to probe, and a probe would fail without a free byte.
        let reserve_suffices = || match bytes.saturating_sub(self.held()) {
            0 => true,
            missing => fits(missing),
        };
        (has_all() || (reserve_suffices() && self.release_until(has_all))).then_some(claim)
    }

    /// Whether there is space for so many bytes. The reserve does not count.
    pub(crate) fn has(&self, bytes: u64) -> bool {
        let free = self.free();
        free.inodes >= MIN_FREE_INODES
            && free.bytes >= bytes
            && (!self.has_hit_quota() || self.can_allocate(bytes))
    }

    /// Like [`has`](Self::has), but it also finds a quota that is not known yet.
    pub(crate) fn has_verified(&self, bytes: u64) -> bool {
        self.has(bytes) && self.can_allocate(bytes)
    }

    /// Whether there is space for a chunk of another node's state. The reserve does not count: it is for the
    /// state that is there, and only ends a write of a chunk that has begun.
    pub(crate) fn permits_restore(&self) -> bool {
        self.has(2 * MIN_FREE_BYTES)
    }

    /// Looks for a quota that leaves too little space to write to the database.
    pub(crate) fn probe_for_quota(&self) {
        if self.probes {
            self.probe(MIN_FREE_BYTES);
        }
    }

    /// Refills the reserve if there is space for it, and probes for a quota.
    pub(crate) fn refresh(&self) {
        let free = self.free();
        let (probe_due, refill_due) = &mut *self.due.lock();
        let now = Instant::now();
        let is_probe_due = now >= *probe_due;
        if self.claims.load(Ordering::Relaxed) > 0 || (self.is_tight() && !is_probe_due) {
            return;
        }
        if now >= *refill_due
            && let Err(error) = self.refill()
        {
            tracing::debug!(target: crate::LOG_TARGET, "cannot make the reserve: {error}");
            *refill_due = now + if self.is_tight() { PROBE_INTERVAL } else { RETRY_PAUSE };
        }
        if !is_probe_due {
            return;
        }
        *probe_due = now + PROBE_INTERVAL;
        let is_used = self.reserve.lock().is_used();
        let required = self.required_bytes.load(Ordering::Relaxed).max(2 * MIN_FREE_BYTES);
        if !self.has_hit_quota() {
            // A file system that has no reserve may be unable to allocate.
            if is_used || self.held() > 0 {
                self.probe(PROBE_BYTES);
            }
        } else if free.bytes < MIN_FREE_BYTES || (!is_used && self.has(required)) {
            self.has_hit_quota.store(false, Ordering::Relaxed);
        }
    }

    /// Whether a lack of space has caused the error, which is then recorded.
    pub(crate) fn explains(&self, error: &kvd_storage_engine::Error) -> bool {
        let is_out_of_space = Cause::of(error) == Cause::NoSpace;
        if is_out_of_space {
            self.record_exhausted();
        }
        is_out_of_space
    }

    /// Records that a write failed for lack of space, which a later measurement might miss.
    pub(crate) fn record_exhausted(&self) {
        let free = self.free();
        // A large flush needs more than the usual inodes, and has returned them by now.
        if (MIN_FREE_INODES..RESERVED_INODES).contains(&free.inodes)
            && self.reserve.lock().release_inode().unwrap_or(false)
        {
            return;
        }
        if free.bytes >= 2 * MIN_FREE_BYTES && free.inodes >= MIN_FREE_INODES {
            self.has_hit_quota.store(true, Ordering::Relaxed);
        }
    }

    /// The size of the reserve in bytes.
    pub(crate) fn held(&self) -> u64 {
        self.reserve.lock().bytes()
    }

    fn has_hit_quota(&self) -> bool {
        self.has_hit_quota.load(Ordering::Relaxed)
    }

    /// Whether space has run out, and has not come back yet.
    fn is_tight(&self) -> bool {
        self.has_hit_quota() || self.reserve.lock().is_used()
    }

    /// What the file system reports; the highest numbers if that is unknown.
    fn free(&self) -> FreeSpace {
        FreeSpace::of(&self.directory).unwrap_or(FreeSpace { bytes: u64::MAX, inodes: u64::MAX })
    }

    /// Records a lack of space unless so many bytes can be allocated. A disk that reports fewer is not
    /// probed.
    fn probe(&self, bytes: u64) {
        if self.free().bytes >= bytes && !self.can_allocate(bytes) {
            self.record_exhausted();
        }
    }

    /// Whether a new file of this size can be allocated. Errors other than a lack of space prove nothing.
    fn can_allocate(&self, bytes: u64) -> bool {
        // Two probes at once would take each other's space.
        let _one_at_a_time = self.reserve.lock();
        let allocate = |file| Ok(rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes.max(1))?);
        let allocated = tempfile::tempfile_in(&self.directory).and_then(allocate);
        !allocated.is_err_and(|error| quorumkv_wal::is_out_of_space(&error))
    }

    /// Releases the reserve incrementally until `is_enough`. Returns `false` if it is exhausted first.
    fn release_until(&self, is_enough: impl Fn() -> bool) -> bool {
        loop {
            let released = match self.free().inodes < MIN_FREE_INODES {
                true => self.reserve.lock().release_inode(),
                false => self.reserve.lock().release_bytes(),
            };
            match released {
                Ok(true) if is_enough() => return true,
                Ok(true) => {}
                Ok(false) => return false,
                Err(error) => {
                    tracing::warn!(target: crate::LOG_TARGET, "cannot use the reserve: {error}");
                    return false;
                }
            }
        }
    }

    fn refill(&self) -> io::Result<()> {
        let missing = self.reserve.lock().missing_bytes();
        let is_used = self.reserve.lock().is_used();
        let needed = missing + 2 * MIN_FREE_BYTES;
        if missing > 0 && self.has(needed) {
            self.reserve.lock().refill_bytes(missing)?;
        } else if missing > RELEASE_BYTES && is_used && self.has(RELEASE_BYTES + MIN_FREE_BYTES * 5 / 4) {
            // Other programs could take the free space before the deletes arrive.
            self.reserve.lock().refill_bytes(RELEASE_BYTES)?;
        }
        let mut reserve = self.reserve.lock();
        let missing = RESERVED_INODES.saturating_sub(reserve.inodes());
        if missing > 0 && reserve.bytes() > 0 && self.free().inodes >= missing + INODES_FOR_PUTS {
            reserve.refill_inodes()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_aborted_in_steps_and_made_whole_again() {
        let directory = tempfile::tempdir().expect("a directory");
        let space = DiskSpace::new(directory.path(), 40 << 20);
        assert!(!space.reserve.lock().is_used(), "there is none yet");
        space.refresh();
        assert_eq!((space.held(), space.reserve.lock().is_used()), (40 << 20, false));
        let steps = std::iter::from_fn(|| {
            let is_released = space.reserve.lock().release_bytes().expect("the disk works");
            is_released.then(|| space.held() >> 20)
        });
        assert_eq!(steps.collect::<Vec<_>>(), [24, 8, 0]);
        assert!(space.reserve.lock().is_used());
        // The next process knows it too.
        let space = DiskSpace::new(directory.path(), 40 << 20);
        assert!(space.reserve.lock().is_used());
        space.refresh();
        assert_eq!((space.held(), space.reserve.lock().is_used()), (40 << 20, false));
        assert!(space.suffices() && space.held() == 40 << 20, "nothing is given up while there is room");
    }

    #[test]
    fn a_write_that_hits_a_quota_has_puts_refused_until_a_probe_succeeds() {
        let directory = tempfile::tempdir().expect("a directory");
        let space = DiskSpace::new(directory.path(), 16 << 20);
        let status = || space.status(0).expect("the disk can be measured");
        let failure = |code: rustix::io::Errno| kvd_storage_engine::Error::Io {
            path: PathBuf::new(),
            source: code.into(),
        };
        assert!(!space.explains(&failure(rustix::io::Errno::IO)) && status().shortage.is_none());
        assert!(space.explains(&failure(rustix::io::Errno::DQUOT)));
        assert_eq!(status(), DiskStatus { free_bytes: 0, shortage: Some(Shortage::Quota) });
        space.refresh();
        assert_eq!(status().shortage, None);
    }

    mod on_fuse {
        use std::fs::{self, File};

        use quorumkv_disks::faulty::Disk;

        use super::*;
        use crate::reserve::RESERVE;

        /// The disk of the chaos tests cannot allocate space in advance.
        #[test]
        #[ignore = "needs root: scripts/test mounts"]
        fn without_a_way_to_refill_it_there_is_no_reserve() {
            let directory = tempfile::tempdir().expect("a directory");
            let disk =
                Disk::mount(&directory.path().join("disk")).expect("a disk: that needs root and /dev/fuse");
            File::create(disk.path().join(RESERVE)).expect("what an interrupted process left");
            let space = DiskSpace::new(disk.path(), 40 << 20);
            assert!(space.reserve.lock().is_used());
            space.refresh();
            assert!(!space.reserve.lock().is_used());
            assert_eq!(fs::read_dir(disk.path()).expect("it can be listed").count(), 0);
        }
    }
}

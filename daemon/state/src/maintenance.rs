//! The state's interface for maintenance: disk space and damage.

use std::sync::atomic::Ordering;

use crate::{Cause, DiskStatus, ReadError, Scrub, Scrubbed, Shared, State};

/// What reads have found out about the tables of a state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Faults {
    /// The read of a table has failed, and [no check](State::verify_unreadable) has read it since.
    pub is_unreadable: bool,
    /// There is damage behind valid checksums, so reads may return wrong results without an error.
    pub is_inconsistent: bool,
}

/// A read whose caller could not pass the reason on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FailedRead {
    /// Its meaning for the state.
    pub cause: Cause,
    /// The error, for display.
    pub what: String,
}

impl State {
    /// Refills the reserve, and probes for a quota.
    pub fn maintain_disk_space(&self) {
        self.shared.space.refresh();
    }

    /// Measures the disk, on which `least` bytes must be free for puts. The reserve counts as free, but it
    /// must be complete. While the result has a shortage, space is reclaimed more eagerly.
    ///
    /// # Errors
    /// The file system cannot be measured.
    pub fn disk_status(&self, least: u64) -> std::io::Result<DiskStatus> {
        let store = self.store();
        // A quota may be too small ever to leave `least` free. Deletes must make puts possible anyway.
        self.shared.space.require_under_quota(if store.has_deleted() { 0 } else { least });
        self.shared.space.status(least)
    }

    /// Another writer on this disk has run out of space. It gets a part of the reserve.
    pub fn share_reserve(&self) {
        self.shared.space.record_exhausted();
        self.shared.space.suffices();
    }

    /// Whether the log should release the entries that it retains, because the disk stays full after deletes,
    /// or has no space to store them or to reclaim their values.
    #[must_use]
    pub fn needs_log_space(&self) -> bool {
        let Shared { needs_log_space, is_move_blocked, space, .. } = &*self.shared;
        space.is_full()
            && (needs_log_space.load(Ordering::Relaxed) || is_move_blocked.load(Ordering::Relaxed))
    }

    /// The size of the state on disk in bytes. It includes databases that are about to be removed, but not
    /// the reserve.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn disk_bytes(&self) -> std::io::Result<u64> {
        Ok(self.shared.state_dir.disk_bytes()?.saturating_sub(self.shared.space.held()))
    }

    /// Records durably that the state in this database is damaged. This does not affect other databases.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn mark_damaged(&self, database: u64) -> std::io::Result<()> {
        self.shared.state_dir.mark_damaged(database)
    }

    /// Records durably that the state in this database differs from that of other replicas. That is damage which no
    /// check of its files can refute.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn mark_differing(&self, database: u64) -> std::io::Result<()> {
        self.shared.state_dir.mark_differing(database)
    }

    /// Removes the record that the state in this database is damaged.
    ///
    /// # Errors
    /// The disk cannot be written.
    pub fn unmark(&self, database: u64) -> std::io::Result<()> {
        self.shared.state_dir.unmark(database)
    }

    /// Whether this state was recorded as [differing](Self::mark_differing), or as damaged by release 0.3, which
    /// recorded no cause.
    ///
    /// # Errors
    /// The record cannot be read.
    pub fn is_marked_differing(&self) -> std::io::Result<bool> {
        self.shared.state_dir.is_marked_differing(self.database())
    }

    /// What reads have found out about the tables. This does not read the disk.
    #[must_use]
    pub fn faults(&self) -> Faults {
        let store = self.store();
        let snapshot = store.database().snapshot();
        Faults { is_unreadable: snapshot.has_unreadable(), is_inconsistent: snapshot.is_inconsistent() }
    }

    /// Keeps an error for [`last_failed_read`](Self::last_failed_read). Returns whether it differs from the last one.
    #[must_use]
    pub fn note_failed_read(&self, error: &ReadError) -> bool {
        let failed = FailedRead { cause: error.cause(), what: error.to_string() };
        self.store().failed_read.lock().replace(failed.clone()) != Some(failed)
    }

    /// The last error that was noted for the current database.
    #[must_use]
    pub fn last_failed_read(&self) -> Option<FailedRead> {
        self.store().failed_read.lock().clone()
    }

    /// From now on, a flush replaces a damaged row of the current database without knowing it. The history then has a
    /// hole, at which reads fail. Until then, such a flush fails.
    pub fn tolerate_damage(&self) {
        self.store().tolerates_damage.store(true, Ordering::Relaxed);
    }

    /// Whether the current database [tolerates damage](Self::tolerate_damage).
    #[must_use]
    pub fn tolerates_damage(&self) -> bool {
        self.store().tolerates_damage.load(Ordering::Relaxed)
    }

    /// Whether this state was recorded as damaged.
    #[must_use]
    pub fn is_marked_damaged(&self) -> bool {
        self.shared.state_dir.is_marked_damaged(self.store().directory().number())
    }

    /// Reads all tables on disk, and returns a description if one is damaged.
    ///
    /// # Errors
    /// The disk cannot be read, for a reason that has nothing to do with this state.
    pub fn find_damage(&self) -> std::io::Result<Option<String>> {
        match Scrub::new(self).step(u64::MAX)? {
            Scrubbed::Damaged(what) => Ok(Some(what)),
            Scrubbed::Intact | Scrubbed::Continues => Ok(None),
        }
    }
}

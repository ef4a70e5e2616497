//! The state's interface for maintenance: disk space and damage.

use std::sync::atomic::Ordering;

use crate::{DiskStatus, Scrub, Scrubbed, Shared, State};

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

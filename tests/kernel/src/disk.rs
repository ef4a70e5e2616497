//! The faults of a host's disk, and the writes that it has not made durable.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use anyhow::Result;

use crate::Host;
use crate::Kernel;
use crate::ProcessId;
use crate::outcome::{Attempt, Wait};

/// A kind of system call on files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Opening or creating a file or a directory.
    Open,
    /// Reading a file.
    Read,
    /// Writing a file.
    Write,
    /// `fsync` and `fdatasync`.
    Sync,
    /// Allocating or truncating a file.
    Resize,
    /// Renaming or linking.
    Rename,
    /// Removing a file or a directory.
    Remove,
    /// Listing a directory, or asking for sizes and other metadata.
    Inspect,
}

/// What a fault does to a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// It does not return while the fault lasts.
    Hang,
    /// It takes this much longer.
    Slow(Duration),
    /// It fails with `EIO`.
    Fail,
    /// One read of this many returns a flipped bit. The file stays intact.
    Flip(u32),
    /// The disk reports that it has no free space.
    Full,
}

/// A fault of some calls on some files.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DiskFault {
    /// The beginning of the paths of the files, within the host's directory.
    pub prefix: String,
    /// `None` for all calls.
    pub operation: Option<Operation>,
    /// What happens to them.
    pub effect: Effect,
}

#[derive(Default)]
pub(crate) struct Disk {
    faults: Vec<DiskFault>,
    /// By inode.
    pub(crate) unsynced: BTreeMap<u64, Unsynced>,
}

/// A file with changes that a power cut may lose.
pub(crate) struct Unsynced {
    pub(crate) file: File,
    /// The order of the first change among the calls. Inodes differ between runs.
    pub(crate) since: u64,
    pub(crate) changes: Vec<Change>,
}

/// What a write has replaced.
pub(crate) struct Change {
    pub(crate) length: u64,
    pub(crate) offset: u64,
    pub(crate) bytes: Vec<u8>,
}

impl Operation {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::Open,
        Self::Read,
        Self::Write,
        Self::Sync,
        Self::Resize,
        Self::Rename,
        Self::Remove,
        Self::Inspect,
    ];
}

impl Disk {
    pub(crate) fn effects(&self, path: &str, operation: Operation) -> Vec<Effect> {
        let applies = |fault: &&DiskFault| {
            path.starts_with(&fault.prefix) && fault.operation.is_none_or(|kind| kind == operation)
        };
        self.faults.iter().filter(applies).map(|fault| fault.effect).collect()
    }
}

impl Kernel {
    /// Replaces the faults of a host's disk.
    pub fn set_disk_faults(&mut self, host: Host, faults: Vec<DiskFault>) {
        self.host(host).disk.faults = faults;
        for thread in
            self.waiting(|process, wait| wait == Wait::Disk && self.processes[process.0].host == host)
        {
            self.wake(thread, Attempt::Woken);
        }
    }

    /// Ends the processes of a host without a packet to their peers. Each file loses some of its last writes that were
    /// not synced. Changes of directories are kept.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn cut_power(&mut self, host: Host) -> Result<()> {
        for process in 0..self.processes.len() {
            if self.processes[process].host == host {
                self.kill(ProcessId(process));
            }
        }
        self.objects.sockets.retain(|_, socket| socket.host != host);
        let mut files = Vec::from_iter(std::mem::take(&mut self.host(host).disk.unsynced).into_values());
        files.sort_by_key(|file| file.since);
        for Unsynced { file, mut changes, .. } in files {
            let kept = if self.random.bool() { 0 } else { self.random.usize(..=changes.len()) };
            for Change { length, offset, bytes } in changes.drain(kept..).rev() {
                file.write_all_at(&bytes, offset)?;
                file.set_len(length)?;
            }
        }
        Ok(())
    }
}

//! The system calls on files. Linux makes them, after the delays and unless the failures of the host's disk.

use std::fs::File;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use nix::errno::Errno;
use nix::libc;

use crate::Host;
use crate::Kernel;
use crate::ProcessId;
use crate::disk::{Change, Effect, Operation, Unsynced};
use crate::handles::{Descriptor, OpenFile};
use crate::outcome::{Attempt, DONE, Outcome, Wait, fail};
use crate::tracee::Call;

/// The size of each disk, in blocks of 4 KiB.
const DISK_BLOCKS: u64 = 25 << 20;

/// The arguments that name the file of a call.
#[derive(Clone, Copy)]
enum Naming {
    Descriptor,
    Path,
    /// A directory, and a path from there.
    At,
}

const fn classify(number: i64) -> Option<(Operation, Naming)> {
    Some(match number {
        libc::SYS_open | libc::SYS_mkdir => (Operation::Open, Naming::Path),
        libc::SYS_openat | libc::SYS_mkdirat => (Operation::Open, Naming::At),
        libc::SYS_read | libc::SYS_readv | libc::SYS_pread64 | libc::SYS_preadv2 => {
            (Operation::Read, Naming::Descriptor)
        }
        libc::SYS_write | libc::SYS_writev | libc::SYS_pwrite64 => (Operation::Write, Naming::Descriptor),
        libc::SYS_fsync | libc::SYS_fdatasync => (Operation::Sync, Naming::Descriptor),
        libc::SYS_ftruncate | libc::SYS_fallocate => (Operation::Resize, Naming::Descriptor),
        libc::SYS_rename | libc::SYS_link => (Operation::Rename, Naming::Path),
        libc::SYS_renameat | libc::SYS_renameat2 | libc::SYS_linkat => (Operation::Rename, Naming::At),
        libc::SYS_unlink | libc::SYS_rmdir => (Operation::Remove, Naming::Path),
        libc::SYS_unlinkat => (Operation::Remove, Naming::At),
        libc::SYS_access | libc::SYS_readlink | libc::SYS_statfs | libc::SYS_chmod => {
            (Operation::Inspect, Naming::Path)
        }
        libc::SYS_statx | libc::SYS_newfstatat | libc::SYS_faccessat2 | libc::SYS_readlinkat => {
            (Operation::Inspect, Naming::At)
        }
        libc::SYS_getdents64 | libc::SYS_fstat | libc::SYS_fstatfs | libc::SYS_flock | libc::SYS_fchmod => {
            (Operation::Inspect, Naming::Descriptor)
        }
        _ => return None,
    })
}

impl Kernel {
    /// Handles a call if it is one on files.
    pub(crate) fn file_call(
        &mut self,
        process: ProcessId,
        call: &Call,
        attempt: Attempt,
    ) -> Result<Option<Outcome>> {
        let Some((operation, naming)) = classify(call.number) else { return Ok(None) };
        let host = self.processes[process.0].host;
        let is_open = matches!(call.number, libc::SYS_open | libc::SYS_openat);
        if is_open && self.host(host).lacks_descriptors {
            return Ok(Some(fail(Errno::EMFILE)));
        }
        // Libraries and /proc are not on the simulated disk.
        let Some(path) = self.path_of(process, call, naming)? else { return Ok(Some(Outcome::Continue)) };
        let effects = self.host(host).disk.effects(&path, operation);
        // With this call, a program asks only the page cache, which has half of the data of a healthy disk.
        if call.number == libc::SYS_preadv2 && (!effects.is_empty() || self.random.bool()) {
            return Ok(Some(fail(Errno::EAGAIN)));
        }
        let mut delay = match operation {
            Operation::Sync => self.micros(200, 2000),
            _ => Duration::ZERO,
        };
        for effect in &effects {
            match *effect {
                Effect::Hang => return Ok(Some(Outcome::Wait(Wait::Disk, None))),
                Effect::Slow(more) => delay += more,
                Effect::Fail => return Ok(Some(fail(Errno::EIO))),
                Effect::Flip(_) | Effect::Full => {}
            }
        }
        if !delay.is_zero() && attempt != Attempt::TimedOut {
            return Ok(Some(Outcome::Wait(Wait::Time, Some(delay))));
        }
        match call.number {
            _ if is_open => self.open(process, call, path)?,
            libc::SYS_statfs | libc::SYS_fstatfs => {
                return Ok(Some(statfs(call, effects.contains(&Effect::Full))?));
            }
            libc::SYS_read | libc::SYS_pread64 => self.read_file(call, &effects)?,
            libc::SYS_preadv2 => {
                let [descriptor, buffers, count, ..] = call.arguments;
                call.execute_instead(libc::SYS_preadv, [descriptor, buffers, count])?;
            }
            _ if operation == Operation::Write => self.write_file(process, host, call)?,
            _ if operation == Operation::Sync => {
                let inode = self.open_file(process, call.int(0)).map(|file| file.inode);
                inode.and_then(|inode| self.host(host).disk.unsynced.remove(&inode));
                return Ok(Some(DONE));
            }
            _ => _ = call.execute()?,
        }
        Ok(Some(Outcome::Continue))
    }

    fn open_file(&self, process: ProcessId, number: i32) -> Option<&OpenFile> {
        match self.processes[process.0].descriptors.get(&number) {
            Some(Descriptor::File(file)) => Some(file),
            _ => None,
        }
    }

    /// The path of a call's file within the host's directory, if it is there.
    fn path_of(&self, process: ProcessId, call: &Call, naming: Naming) -> Result<Option<String>> {
        let of_descriptor = || self.open_file(process, call.int(0)).map(|file| file.path.clone());
        let (base, address) = match naming {
            Naming::Descriptor => return Ok(of_descriptor()),
            Naming::Path => (Some(String::new()), call.arguments[0]),
            Naming::At if call.int(0) == libc::AT_FDCWD => (Some(String::new()), call.arguments[1]),
            Naming::At => (of_descriptor(), call.arguments[1]),
        };
        // Rust probes for `statx` with a null path.
        let (Some(base), true) = (base, address != 0) else { return Ok(None) };
        let directory = self.directory(self.processes[process.0].host);
        let path = directory.join(base).join(call.tracee.read_path(address)?);
        Ok(path.strip_prefix(directory).ok().and_then(Path::to_str).map(str::to_owned))
    }

    fn open(&mut self, process: ProcessId, call: &Call, path: String) -> Result<()> {
        let number = call.execute()?;
        if number >= 0 {
            let inode = std::fs::metadata(link(call, number))?.ino();
            self.register(process, number, Descriptor::File(OpenFile { path, inode }));
        }
        Ok(())
    }

    fn read_file(&mut self, call: &Call, effects: &[Effect]) -> Result<()> {
        let length = call.execute()?;
        for effect in effects {
            if matches!(*effect, Effect::Flip(reads) if length > 0 && self.random.u32(..reads) == 0) {
                let address = call.arguments[1] + self.random.u64(..length.cast_unsigned());
                let [byte] = call.tracee.read_array(address)?;
                call.tracee.write(address, &[byte ^ 1 << self.random.u8(..8)])?;
            }
        }
        Ok(())
    }

    /// A write without an offset is taken for an append.
    fn write_file(&mut self, process: ProcessId, host: Host, call: &Call) -> Result<()> {
        let (inode, since) =
            (self.open_file(process, call.int(0)).expect("it is on the disk").inode, self.calls);
        let unsynced = &mut self.host(host).disk.unsynced;
        if let std::collections::btree_map::Entry::Vacant(entry) = unsynced.entry(inode) {
            let file = File::options().read(true).write(true).open(link(call, call.int(0).into()))?;
            entry.insert(Unsynced { file, since, changes: Vec::new() });
        }
        let Unsynced { file, changes, .. } = unsynced.get_mut(&inode).expect("it was added");
        let length = file.metadata()?.len();
        let offset = if call.number == libc::SYS_pwrite64 { call.arguments[3] } else { length };
        let mut bytes = vec![0; length.saturating_sub(offset).min(call.arguments[2]).try_into()?];
        file.read_exact_at(&mut bytes, offset)?;
        changes.push(Change { length, offset, bytes });
        call.execute().map(drop)
    }
}

/// The path at which another process finds a descriptor of the calling one.
fn link(call: &Call, number: i64) -> String {
    format!("/proc/{}/fd/{number}", call.tracee.0)
}

fn statfs(call: &Call, is_full: bool) -> Result<Outcome> {
    let free = if is_full { 0 } else { DISK_BLOCKS / 2 };
    // The type, the size of a block, three numbers of blocks, two of inodes, the id, the longest name, the size of a
    // fragment, and the flags.
    let fields = [0xef53, 4096, DISK_BLOCKS, free, free, DISK_BLOCKS, DISK_BLOCKS / 2, 0, 255, 4096, 0];
    call.tracee.write(call.arguments[1], fields.map(u64::to_le_bytes).as_flattened())?;
    Ok(DONE)
}

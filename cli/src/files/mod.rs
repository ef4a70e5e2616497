//! The files and pipes that kvctl reads and writes.

mod replay;
mod source;
mod target;

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quorumkv_files::PRIVATE_MODE;
pub(crate) use replay::Recorder;
pub(crate) use source::{Input, Source};
pub(crate) use target::{ExistingPartial, Target};

/// The maximum length of a chain of symbolic links, as in Linux.
const MAX_LINKS: usize = 40;

/// Makes stdout private if it is a regular file, before a secret is written to it. A shell creates such a file
/// readable by all.
pub(crate) fn make_stdout_private() {
    if let Ok(stdout) = io::stdout().as_fd().try_clone_to_owned() {
        make_private(&stdout.into());
    }
}

/// The same for any open file. The owner of a file whose mode cannot be changed has chosen that mode.
fn make_private(file: &File) {
    if file.metadata().is_ok_and(|metadata| metadata.is_file()) {
        let _ = restrict(file, PRIVATE_MODE);
    }
}

/// Syncs a regular file, which reveals errors that its file system has deferred. A pipe has nothing to sync.
pub(crate) fn sync(file: &File) -> io::Result<()> {
    if file.metadata()?.is_file() { file.sync_all() } else { Ok(()) }
}

/// The same for stdout.
pub(crate) fn sync_stdout() -> io::Result<()> {
    sync(&io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// Appends a suffix to the whole name of a file.
pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// The path to which symbolic links lead, whether or not a file exists there. Resolution stops at the name of
/// a descriptor, which denotes an open file and not for the path that it shows.
pub(crate) fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..MAX_LINKS {
        if is_descriptor(&path) {
            return Ok(path);
        }
        let Ok(destination) = fs::read_link(&path) else { return Ok(path) };
        path.pop();
        path.push(destination);
    }
    Err(rustix::io::Errno::LOOP.into())
}

/// Whether the path is an entry of a directory of file descriptors, such as `/dev/fd/3` or `/proc/self/fd/3`.
pub(crate) fn is_descriptor(path: &Path) -> bool {
    let directory = std::path::absolute(path).ok().and_then(|path| path.parent()?.canonicalize().ok());
    directory.is_some_and(|directory| {
        directory == Path::new("/dev/fd") || (directory.starts_with("/proc") && directory.ends_with("fd"))
    })
}

/// Clears all permissions but those in `allowed`.
fn restrict(file: &File, allowed: u32) -> io::Result<()> {
    let mode = file.metadata()?.permissions().mode() & 0o777;
    if mode & !allowed == 0 {
        return Ok(());
    }
    match file.set_permissions(Permissions::from_mode(mode & allowed)) {
        // FAT and SMB give all files the mode of the mount, and refuse to change it.
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported) => Ok(()),
        changed => changed,
    }
}

/// Whether kvctl was started without stdout. The runtime then opens the null device for reading and writing in its
/// place, whereas a shell's redirection only writes.
pub(crate) fn is_stdout_closed() -> bool {
    use rustix::fs::{OFlags, fcntl_getfl, fstat, stat};
    let stdout = io::stdout();
    let is_null = |out: rustix::fs::Stat| {
        stat("/dev/null").is_ok_and(|null| (null.st_dev, null.st_ino) == (out.st_dev, out.st_ino))
    };
    fstat(&stdout).is_ok_and(is_null) && fcntl_getfl(&stdout).is_ok_and(|flags| flags.contains(OFlags::RDWR))
}

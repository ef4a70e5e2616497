//! The data directory of a server: its lock, its identity file, who can read it, and entries that other
//! programs put there.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use quorumkv_files::await_descriptor;
pub use quorumkv_files::checksum::is_damage;
use quorumkv_files::checksum::{self, Condition};
use quorumkv_files::{create_directory, sync_parent};
use rustix::fs::Mode;
use rustix::process::umask;
use thiserror::Error;

/// The file that is locked while a server runs.
const LOCK: &str = "LOCK";

/// Entries that file systems, storage appliances and file managers create, besides hidden ones.
const SYSTEM_ENTRIES: [&str; 13] = [
    "lost+found",
    "aquota.user",
    "aquota.group",
    "~snapshot",
    "#snapshot",
    "#recycle",
    "@eaDir",
    "@Recycle",
    "@Recently-Snapshot",
    "$RECYCLE.BIN",
    "System Volume Information",
    "Thumbs.db",
    "desktop.ini",
];

/// The most entries that a message names.
const MAX_NAMED: usize = 5;

/// The names that a server uses in its directory.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The file that makes a directory this server's, whatever else it holds.
    pub identity: &'static str,
    /// The folders with data. If one is there, the identity must be too.
    pub data: &'static [&'static str],
    /// Whether another entry may be there before the first start.
    pub is_own: fn(&str) -> bool,
}

/// A data directory that this process has locked.
#[derive(Debug)]
pub struct LockedDir {
    path: PathBuf,
    _lock: File,
}

/// Why a directory cannot be used.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// Another server uses it.
    #[error(
        "the data directory {0} is in use by another server: stop that one, or choose another --data-dir"
    )]
    Locked(PathBuf),
    /// A file cannot be read or written.
    #[error("cannot {action} {path}: {source}")]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// It lacks the identity file of this name, and holds other files.
    #[error(
        "{0} is not empty, and not a data directory of this server: it has no file named {1}, and holds {2}; move that away, or choose another --data-dir"
    )]
    Foreign(PathBuf, &'static str, ForeignEntries),
    /// The identity file is missing, damaged, or of a newer version.
    #[error(
        "cannot read the identity of this node from {path} ({reason}): if a newer version wrote it, run that version; if it is missing or damaged, restore it, or move the directory away to start as a new node"
    )]
    Format {
        /// The file.
        path: PathBuf,
        /// The problem.
        reason: String,
    },
}

/// For `map_err`: adds the context to the system's error.
pub fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DataDirError + use<> {
    let path = path.to_owned();
    move |source| DataDirError::Io { action, path, source }
}

/// For `map_err` after [`read_checked`] of a file without which the server has no identity.
pub fn read_error(path: &Path) -> impl FnOnce(io::Error) -> DataDirError + use<> {
    let path = path.to_owned();
    move |source| match is_damage(&source) {
        true => DataDirError::Format { path, reason: source.to_string() },
        false => DataDirError::Io { action: "read", path, source },
    }
}

impl LockedDir {
    /// Locks the directory, and creates it if need be. Also returns what `parse` makes of the identity file, or
    /// `None` for a new directory, where the caller has to write that file.
    ///
    /// # Errors
    /// See [`DataDirError`].
    pub fn open<I>(
        path: &Path,
        layout: &Layout,
        parse: impl Fn(&[u8]) -> Result<I, String>,
    ) -> Result<(Self, Option<I>), DataDirError> {
        let file = path.join(layout.identity);
        let unusable = |reason| DataDirError::Format { path: file.clone(), reason };
        let inspect = || {
            let names = Listing::of(path).map_err(io_error("list", path))?;
            if names.contains(layout.identity) {
                return parse(&read_checked(&file).map_err(read_error(&file))?).map(Some).map_err(unusable);
            }
            let is_own = |name: &str| {
                let is_unfinished = name.strip_suffix(".new") == Some(layout.identity);
                name == LOCK || is_unfinished || layout.data.contains(&name) || (layout.is_own)(name)
            };
            match names.foreign(is_own) {
                Some(entries) => Err(DataDirError::Foreign(path.to_owned(), layout.identity, entries)),
                None if layout.data.iter().any(|name| names.contains(name)) => {
                    Err(unusable("it is missing".to_owned()))
                }
                None => Ok(None),
            }
        };
        create_directory(path).map_err(io_error("create", path))?;
        // The directory of another program must not get a lock file.
        inspect()?;
        let lock_path = path.join(LOCK);
        let lock = File::options().create(true).truncate(false).write(true).open(&lock_path);
        let lock = lock.map_err(io_error("open", &lock_path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => DataDirError::Locked(path.to_owned()),
            TryLockError::Error(source) => io_error("lock", &lock_path)(source),
        })?;
        // The directories of release 0.1.0 have the default umask.
        let is_open = |path: &Path, bit: u32| fs::metadata(path).is_ok_and(|found| found.mode() & bit != 0);
        if is_open(path, 0o001) && is_open(&file, 0o004) {
            tracing::warn!("other accounts can read the data directory: run chmod 700 {}", path.display());
        }
        Ok((Self { path: path.to_owned(), _lock: lock }, inspect()?))
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces a file in the directory with [`write_checked`].
    ///
    /// # Errors
    /// [`DataDirError::Io`].
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
        let path = self.path.join(name);
        write_checked(&path, bytes).map_err(io_error("write", &path))
    }
}

/// Writes a small file durably, through `NAME.new`, so that a crash leaves either the old one or the new one.
///
/// # Errors
/// The system's error.
pub fn write_atomic(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut file = await_descriptor(|| File::create(&new))?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    await_descriptor(|| File::open(path.with_file_name(".")))?.sync_all()
}

/// Like [`write_atomic`], with a [checksum].
///
/// # Errors
/// The system's error.
pub fn write_checked(path: &Path, content: &[u8]) -> io::Result<()> {
    write_atomic(path, &checksum::add(content))
}

/// The content of a file that [`write_checked`] or an earlier release has written. The file is not changed.
///
/// # Errors
/// The file [is damaged](is_damage), or cannot be read.
pub fn read_checked(path: &Path) -> io::Result<Vec<u8>> {
    checksum::read(path).map(|checked| checked.content)
}

/// Writes a file again if it has no checksum, or a flipped bit. No other thread may write it meanwhile. A failure is
/// left to the file's reader, or to the next start.
pub fn renew_checksum(path: &Path) {
    let Ok(checked) = checksum::read(path) else { return };
    match checked.condition {
        Condition::Intact => return,
        Condition::Unprotected => {}
        Condition::Corrected => tracing::warn!("{} is damaged: correcting a flipped bit", path.display()),
    }
    if let Err(error) = write_checked(path, &checked.content) {
        tracing::warn!("cannot write {} with a checksum: {error}", path.display());
    }
}

/// The names in a directory.
#[derive(Debug)]
pub struct Listing(BTreeSet<OsString>);

/// Entries that neither the server nor the system has created. There is at least one.
#[derive(Debug)]
pub struct ForeignEntries(Vec<OsString>);

impl Listing {
    /// Lists a directory.
    ///
    /// # Errors
    /// The system's error.
    pub fn of(directory: &Path) -> io::Result<Self> {
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect::<Result<_, _>>().map(Self)
    }

    /// Whether the directory has an entry of this name.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(OsStr::new(name))
    }

    /// The entries that keep a server from initialising the directory; `None` if it counts as empty.
    pub fn foreign(&self, is_own: impl Fn(&str) -> bool) -> Option<ForeignEntries> {
        let foreign: Vec<_> = self.others(is_own).filter(|name| !is_system_entry(name)).cloned().collect();
        (!foreign.is_empty()).then_some(ForeignEntries(foreign))
    }

    /// All entries but the server's own.
    pub fn others(&self, is_own: impl Fn(&str) -> bool) -> impl Iterator<Item = &OsString> {
        self.0.iter().filter(move |name| !name.to_str().is_some_and(&is_own))
    }
}

impl fmt::Display for ForeignEntries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Quoted, because a name can hold spaces and line ends.
        let named: Vec<_> = self.0.iter().take(MAX_NAMED).map(|name| format!("{name:?}")).collect();
        f.write_str(&named.join(", "))?;
        match self.0.len() - named.len() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// Whether an entry is hidden (`.snapshot`, `.nfs0001`, `.DS_Store`) or belongs to the volume (`lost+found`).
/// A fresh volume can have such entries, and the server may be unable to read them.
#[must_use]
pub fn is_system_entry(name: &OsStr) -> bool {
    name.as_encoded_bytes().starts_with(b".") || SYSTEM_ENTRIES.iter().any(|entry| name == *entry)
}

/// Moves all entries but the server's own from one directory to another, which is created if there are any.
/// A server does this before it replaces a directory, so that it deletes only its own files. An entry whose
/// name is taken gets a `~` at its end.
///
/// # Errors
/// The system's error, with the name of the entry.
pub fn move_others(from: &Path, to: &Path, is_own: impl Fn(&str) -> bool) -> io::Result<()> {
    for name in Listing::of(from)?.others(is_own) {
        let (source, mut target) = (from.join(name), to.join(name));
        while target.symlink_metadata().is_ok() {
            target.as_mut_os_string().push("~");
        }
        let moved = create_directory(to)
            .and_then(|()| fs::rename(&source, &target))
            .and_then(|()| sync_parent(&target));
        moved.map_err(|error| {
            let (source, to) = (source.display(), to.display());
            io::Error::new(error.kind(), format!("cannot move the foreign entry {source} to {to}: {error}"))
        })?;
    }
    Ok(())
}

/// From now on, new directories get mode 700 and new files 600, or less if the umask was stricter. The umask
/// also covers the files of libraries and of child processes.
pub(crate) fn make_new_files_private() {
    let private = Mode::RWXG | Mode::RWXO;
    umask(umask(private) | private);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn foreign(names: &[&str]) -> Option<String> {
        let listing = Listing(names.iter().map(OsString::from).collect());
        listing.foreign(|name| name == "LOCK").map(|entries| entries.to_string())
    }

    #[test]
    fn a_fresh_volume_counts_as_empty_and_other_entries_are_named() {
        assert_eq!(foreign(&["lost+found", ".snapshot", ".nfs0001", "@eaDir", "LOCK"]), None);
        assert_eq!(foreign(&["lost+found", "two\nlines", "a.txt"]).unwrap(), r#""a.txt", "two\nlines""#);
        let many = foreign(&["a", "b", "c", "d", "e", "f", "g"]).unwrap();
        assert_eq!(many, r#""a", "b", "c", "d", "e" and 2 more"#);
    }

    #[test]
    fn moving_leaves_own_files_and_replaces_nothing() {
        let (from, place) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (from, to) = (from.path(), place.path().join("new"));
        fs::write(from.join("own"), "").unwrap();
        fs::write(from.join("note"), "first").unwrap();
        move_others(from, &to, |name| name == "own").unwrap();
        assert!(from.join("own").exists() && !from.join("note").exists());
        fs::write(from.join("note"), "second").unwrap();
        move_others(from, &to, |name| name == "own").unwrap();
        assert_eq!(fs::read_to_string(to.join("note~")).unwrap(), "second");
        assert_eq!(fs::read_to_string(to.join("note")).unwrap(), "first");
    }
}

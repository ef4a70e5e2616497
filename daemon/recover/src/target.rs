//! The directory that a recovery or a restore fills. It may be a mount point, so it is filled in place and never replaced.
//!
//! From the first write to the last, `node.json` holds a placeholder with which no build of kvd
//! starts. The data is built in a work directory inside and moved up. The real `node.json` replaces the
//! placeholder last.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use quorumkv_server::data_dir::Listing;

use crate::RecoverError;

const LOCK: &str = "LOCK";
const IDENTITY: &str = "node.json";
const WORK: &str = ".kvd-recover";

/// The folders of a node's data.
const DATA: [&str; 2] = ["log", "state"];

/// The command that fills a directory.
#[derive(Clone, Copy, Debug)]
pub enum Operation {
    /// `kvd recover`
    Recover,
    /// `kvd restore`
    Restore,
}

impl Operation {
    /// The content of `node.json` meanwhile. A node quotes the unknown field when it refuses to start.
    const fn placeholder(self) -> &'static [u8] {
        match self {
            Self::Recover => {
                b"{\"the recovery into this directory did not finish: run kvd recover again\": true}\n"
            }
            Self::Restore => {
                b"{\"the restore into this directory did not finish: run kvd restore again\": true}\n"
            }
        }
    }

    fn is_placeholder(text: &[u8]) -> bool {
        [Self::Recover, Self::Restore].iter().any(|operation| operation.placeholder() == text)
    }
}

/// A locked directory with the placeholder. Dropping it before [`finish`](Self::finish) removes all that the
/// recovery has written.
#[derive(Debug)]
pub struct Target {
    path: PathBuf,
    /// Whether the recovery has created the directory itself.
    is_created: bool,
    is_finished: bool,
    _lock: File,
}

/// Checks that the directory is free, and not inside one of the old ones.
pub fn check(to: &Path, left: &[PathBuf]) -> Result<(), RecoverError> {
    let absolute = std::path::absolute(to).unwrap_or_else(|_| to.to_owned());
    let real = absolute.ancestors().find_map(|path| fs::canonicalize(path).ok());
    let inside = left.iter().find(|path| {
        fs::canonicalize(path).is_ok_and(|path| real.as_ref().is_some_and(|real| real.starts_with(path)))
    });
    match inside {
        Some(inside) => Err(RecoverError::Inside { to: to.to_owned(), inside: inside.clone() }),
        None => check_free(to),
    }
}

/// A directory is free if it is absent, counts as empty, or holds an interrupted recovery.
fn check_free(to: &Path) -> Result<(), RecoverError> {
    let names = match Listing::of(to) {
        Ok(names) => names,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotADirectory => {
            return Err(RecoverError::Occupied(to.to_owned()));
        }
        Err(error) => return Err(failed(to)(error)),
    };
    let identity = fs::read(to.join(IDENTITY)).ok();
    let is_leftover = |name: &str| match &identity {
        Some(text) if Operation::is_placeholder(text) => name == IDENTITY || DATA.contains(&name),
        // The interruption came before the placeholder was written, and so before any data.
        Some(text) if text.is_empty() => name == IDENTITY,
        Some(_) | None => false,
    };
    match names.foreign(|name| name == LOCK || is_leftover(name)) {
        Some(_) => Err(RecoverError::Occupied(to.to_owned())),
        None => Ok(()),
    }
}

impl Target {
    /// Creates the directory if necessary, locks it, and clears what an interrupted recovery has left.
    pub fn claim(path: &Path, operation: Operation) -> Result<Self, RecoverError> {
        let is_created = match DirBuilder::new().mode(0o700).create(path) {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            Err(error) => return Err(failed(path)(error)),
        };
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK));
        let lock = lock.map_err(failed(path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(RecoverError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => return Err(failed(path)(error)),
        }
        // Another process may have filled it between the first check and the lock.
        check_free(path)?;
        let target = Self { path: path.to_owned(), is_created, is_finished: false, _lock: lock };
        target.prepare(operation).map_err(failed(path))?;
        Ok(target)
    }

    /// A directory on the target's file system, which is removed in the end.
    pub fn work_directory(&self) -> PathBuf {
        self.path.join(WORK)
    }

    /// Moves a complete and durable data directory, which is inside the work directory, into place.
    pub fn finish(mut self, built: &Path) -> Result<(), RecoverError> {
        self.install(built).map_err(failed(&self.path))?;
        self.is_finished = true;
        Ok(())
    }

    fn prepare(&self, operation: Operation) -> io::Result<()> {
        self.remove_data()?;
        let mut placeholder = File::create(self.path.join(IDENTITY))?;
        placeholder.write_all(operation.placeholder())?;
        placeholder.sync_all()?;
        sync(&self.path)?;
        if self.is_created {
            sync(&self.path.join(".."))?;
        }
        fs::create_dir(self.work_directory())
    }

    fn install(&self, built: &Path) -> io::Result<()> {
        for name in DATA {
            fs::rename(built.join(name), self.path.join(name))?;
        }
        sync(&self.path)?;
        fs::rename(built.join(IDENTITY), self.path.join(IDENTITY))?;
        fs::remove_dir_all(self.work_directory())?;
        sync(&self.path)
    }

    fn remove_data(&self) -> io::Result<()> {
        DATA.iter()
            .chain(&[WORK])
            .try_for_each(|name| unless_absent(fs::remove_dir_all(self.path.join(name))))
    }

    /// The placeholder goes after the data, so that an interruption leaves nothing to start with.
    fn remove_all(&self) -> io::Result<()> {
        self.remove_data()?;
        unless_absent(fs::remove_file(self.path.join(IDENTITY)))?;
        fs::remove_file(self.path.join(LOCK))?;
        if self.is_created { fs::remove_dir(&self.path) } else { Ok(()) }
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if !self.is_finished {
            // The error that aborted the recovery is reported. The next recovery clears what remains.
            let _ = self.remove_all();
        }
    }
}

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

pub(crate) fn unless_absent(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// Turns an error into one that names the path.
pub fn failed(path: &Path) -> impl FnOnce(io::Error) -> RecoverError + use<> {
    let path = path.display().to_string();
    move |error| RecoverError::Make(format!("{path}: {error}"))
}

#[cfg(test)]
mod tests {
    use kvd_data_dir::DataDir;

    use super::*;

    fn names(path: &Path) -> Vec<String> {
        let listing = Listing::of(path).unwrap();
        listing.others(|_| false).map(|name| name.to_string_lossy().into_owned()).collect()
    }

    /// A data directory in the target's work directory.
    fn build(target: &Target) -> PathBuf {
        let built = target.work_directory().join("new");
        drop(DataDir::open(&built).unwrap());
        DATA.iter().for_each(|name| fs::create_dir(built.join(name)).unwrap());
        built
    }

    #[test]
    fn no_node_starts_with_an_interrupted_recovery_and_the_next_one_clears_it() {
        for moved in 0..=DATA.len() {
            let volume = tempfile::tempdir().unwrap();
            let path = volume.path();
            fs::create_dir(path.join("lost+found")).unwrap();
            let mut target = Target::claim(path, Operation::Recover).unwrap();
            let built = build(&target);
            DATA[..moved].iter().for_each(|name| fs::rename(built.join(name), path.join(name)).unwrap());
            // A killed process releases its lock and cleans nothing up.
            target.is_finished = true;
            drop(target);
            let refusal = DataDir::open(path).unwrap_err().to_string();
            assert!(refusal.contains("run kvd recover again"), "{refusal}");

            check(path, &[]).unwrap();
            let target = Target::claim(path, Operation::Restore).unwrap();
            let built = build(&target);
            target.finish(&built).unwrap();
            assert_eq!(names(path), ["LOCK", "log", "lost+found", "node.json", "state"]);
            drop(DataDir::open(path).unwrap());
            assert!(matches!(Target::claim(path, Operation::Recover), Err(RecoverError::Occupied(_))));
            assert_eq!(names(path).len(), 5, "a finished directory is left alone");
        }
    }

    #[test]
    fn a_failed_recovery_leaves_the_directory_as_it_was() {
        let volume = tempfile::tempdir().unwrap();
        for path in [volume.path().to_owned(), volume.path().join("absent")] {
            build(&Target::claim(&path, Operation::Recover).unwrap());
            assert_eq!(names(volume.path()), [""; 0]);
        }
    }

    #[test]
    fn a_second_recovery_into_the_same_directory_is_refused() {
        let volume = tempfile::tempdir().unwrap();
        let first = Target::claim(volume.path(), Operation::Recover).unwrap();
        assert!(matches!(Target::claim(volume.path(), Operation::Recover), Err(RecoverError::InUse(_))));
        assert!(first.work_directory().is_dir());
    }

    #[test]
    fn data_without_the_placeholder_is_never_cleared() {
        let volume = tempfile::tempdir().unwrap();
        fs::create_dir(volume.path().join("state")).unwrap();
        assert!(matches!(check(volume.path(), &[]), Err(RecoverError::Occupied(_))));
        fs::write(volume.path().join(IDENTITY), "").unwrap();
        assert!(matches!(check(volume.path(), &[]), Err(RecoverError::Occupied(_))));
    }
}

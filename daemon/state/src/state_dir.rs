//! The directory of the state. It records which database is current, and switches to another one atomically.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvd_storage_engine::{FileSystem, Lock};
use parking_lot::Mutex;
use quorumkv_files::checksum::{self, Checked, Condition};
use quorumkv_mutants::mutant;
use quorumkv_server::data_dir::is_system_entry;

use crate::error::OpenStateError;
use crate::format::{OLDEST_NATIVE_VERSION, OLDEST_VERSION, VERSION};

const CURRENT: &str = "CURRENT";
const CURRENT_NEW: &str = "CURRENT.new";
const DATABASE_PREFIX: &str = "state-";
const DAMAGED_SUFFIX: &str = ".damaged";
const MARK_NEW: &str = "MARK.new";
const FORMAT_LINE: &str = "quorumkv state format ";

/// The content of a mark that a check of the tables can refute. Only its length counts, which no flipped bit changes.
/// Any other mark means that the state may differ from those of other replicas: release 0.3 wrote an empty one for
/// every cause.
const BAD_BLOCKS: &[u8] = b"bad blocks\n";

/// The content of `CURRENT` until the first database is complete.
const NONE: u64 = 0;

/// The directory of the state.
#[derive(Debug)]
pub(crate) struct StateDir {
    files: Arc<dyn FileSystem>,
    path: PathBuf,
    /// Held while a mark is written, so that a lesser one cannot replace a graver one.
    marking: Mutex<()>,
    _lock: Lock,
}

impl StateDir {
    /// Opens and locks `path`, which is created if necessary.
    pub(crate) fn open(files: Arc<dyn FileSystem>, path: &Path) -> Result<Self, OpenStateError> {
        let failed = |source| OpenStateError::io(path, source);
        let lock = files.create_directory(path).and_then(|()| files.lock(path)).map_err(failed)?;
        // The last process may have died between renaming `CURRENT` and syncing its name.
        mutant!(OpenedCurrentNotSynced => (), else files.sync_directory(path).map_err(failed)?);
        Ok(Self { files, path: path.to_owned(), marking: Mutex::new(()), _lock: lock })
    }

    /// The path of a database.
    pub(crate) fn database(&self, number: u64) -> Directory {
        let path = self.path.join(format!("{DATABASE_PREFIX}{number}"));
        Directory { files: Arc::clone(&self.files), path, number, is_doomed: AtomicBool::new(false) }
    }

    /// The format and the number of the database that is the state; `None` if there has never been one.
    pub(crate) fn current(&self) -> Result<Option<(u32, u64)>, OpenStateError> {
        let damaged = |problem| OpenStateError::Damaged { path: self.path.join(CURRENT), problem };
        let Checked { content, condition } =
            match checksum::read_with(|| self.files.read(&self.path.join(CURRENT))) {
                Ok(checked) => checked,
                Err(error) if checksum::is_damage(&error) => {
                    return Err(damaged("it does not match its checksum"));
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    // The first database is created after `CURRENT`, so a database without `CURRENT` is not a new
                    // state.
                    return match self.databases()?.as_slice() {
                        [] => self.initialize().map(|()| None),
                        _ => Err(damaged("it is missing, but there are databases")),
                    };
                }
                Err(source) => return Err(self.failed(CURRENT, source)),
            };
        let text = String::from_utf8(content).map_err(|_| damaged("it is not text"))?;
        let (format, number) = parse_current(&text).map_err(|unfit| match unfit {
            InvalidCurrent::Format(found) => OpenStateError::Format { found },
            InvalidCurrent::Damaged(problem) => damaged(problem),
        })?;
        if number != NONE && !self.databases()?.contains(&number) {
            return Err(damaged("the database that it names is missing"));
        }
        if condition == Condition::Corrected && format == VERSION {
            tracing::warn!(target: crate::LOG_TARGET, "{} is damaged: correcting a flipped bit", self.path.join(CURRENT).display());
            // If this fails, the next start corrects it again.
            let _ = self.set_current(number);
        }
        Ok((number != NONE).then_some((format, number)))
    }

    /// Makes a new directory durable, without a database.
    fn initialize(&self) -> Result<(), OpenStateError> {
        if let Some(parent) = self.path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            self.files.sync_directory(parent).map_err(|source| OpenStateError::io(parent, source))?;
        }
        self.set_current(NONE)
    }

    /// Makes a database the state, durably. The database must be durable itself.
    pub(crate) fn set_current(&self, number: u64) -> Result<(), OpenStateError> {
        self.prepare_current(number)
            .and_then(|()| self.switch_current())
            .map_err(|source| self.failed(CURRENT, source))
    }

    /// Makes no database the state, durably.
    pub(crate) fn forget_current(&self) -> Result<(), OpenStateError> {
        self.set_current(NONE)
    }

    /// The first half of [`Self::set_current`], which changes nothing yet.
    pub(crate) fn prepare_current(&self, number: u64) -> io::Result<()> {
        let file = self.files.create(&self.path.join(CURRENT_NEW))?;
        file.append(&checksum::add(current_text(number).as_bytes()))?;
        mutant!(CurrentNotSynced => (), else file.sync()?);
        mutant!(DatabaseNameNotSynced => Ok(()), else self.files.sync_directory(&self.path))
    }

    /// The second half of [`Self::set_current`].
    pub(crate) fn switch_current(&self) -> io::Result<()> {
        self.files.rename(&self.path.join(CURRENT_NEW), &self.path.join(CURRENT))?;
        mutant!(CurrentNameNotSynced => Ok(()), else self.files.sync_directory(&self.path))
    }

    /// Records durably that a database is damaged, unless it has a mark. An incomplete mark would count as differing.
    pub(crate) fn mark_damaged(&self, number: u64) -> io::Result<()> {
        let _marking = self.marking.lock();
        if !self.is_marked_damaged(number) {
            let new = self.path.join(MARK_NEW);
            let file = self.files.create(&new)?;
            file.append(BAD_BLOCKS)?;
            file.sync()?;
            self.files.rename(&new, &self.damage_mark(number))?;
        }
        self.files.sync_directory(&self.path)
    }

    /// Records durably that a database differs from those of other replicas.
    pub(crate) fn mark_differing(&self, number: u64) -> io::Result<()> {
        let _marking = self.marking.lock();
        self.files.create(&self.damage_mark(number))?.sync()?;
        self.files.sync_directory(&self.path)
    }

    /// Removes the record of damage, if there is one. If a crash brings it back, the database is checked again.
    pub(crate) fn unmark(&self, number: u64) -> io::Result<()> {
        match self.files.remove(&self.damage_mark(number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Whether a database has a mark other than [`BAD_BLOCKS`].
    pub(crate) fn is_marked_differing(&self, number: u64) -> io::Result<bool> {
        match self.files.open(&self.damage_mark(number)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            file => Ok(file?.length()? != BAD_BLOCKS.len() as u64),
        }
    }

    /// Whether a database was recorded as damaged.
    pub(crate) fn is_marked_damaged(&self, number: u64) -> bool {
        !self
            .files
            .open(&self.damage_mark(number))
            .is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
    }

    /// The databases that were recorded as damaged.
    pub(crate) fn marked_damaged(&self) -> Result<Vec<u64>, OpenStateError> {
        self.numbers(DAMAGED_SUFFIX)
    }

    fn damage_mark(&self, number: u64) -> PathBuf {
        self.path.join(format!("{DATABASE_PREFIX}{number}{DAMAGED_SUFFIX}"))
    }

    /// Removes all databases but one. The others are left from interrupted restores and removals. Records of
    /// damage are removed as well, because later databases can have the same numbers.
    pub(crate) fn remove_all_but(&self, kept: Option<u64>) -> Result<(), OpenStateError> {
        for number in self.marked_damaged()? {
            if Some(number) != kept {
                let mark = self.damage_mark(number);
                self.files.remove(&mark).map_err(|source| OpenStateError::Io { path: mark, source })?;
            }
        }
        for number in self.databases()? {
            if Some(number) != kept {
                let directory = self.database(number);
                self.files
                    .remove_directory(directory.path())
                    .map_err(|source| OpenStateError::Io { path: directory.path.clone(), source })?;
            }
        }
        Ok(())
    }

    /// The numbers of the existing databases.
    fn databases(&self) -> Result<Vec<u64>, OpenStateError> {
        self.numbers("")
    }

    /// The numbers in the names of databases that end with `suffix`.
    fn numbers(&self, suffix: &str) -> Result<Vec<u64>, OpenStateError> {
        let number =
            |name: &str| name.strip_prefix(DATABASE_PREFIX)?.strip_suffix(suffix)?.parse::<u64>().ok();
        let names = self.files.list(&self.path).map_err(|source| self.failed("", source))?;
        Ok(names.iter().filter_map(|name| number(name)).collect())
    }

    /// The size of the directory on disk in bytes.
    pub(crate) fn disk_bytes(&self) -> io::Result<u64> {
        disk_bytes(&self.path)
    }

    pub(crate) fn failed(&self, name: &str, source: io::Error) -> OpenStateError {
        OpenStateError::Io { path: self.path.join(name), source }
    }
}

/// The allocated bytes of a file or a directory. Files that vanish during the call do not count.
pub(crate) fn disk_bytes(path: &Path) -> io::Result<u64> {
    let metadata = fs::symlink_metadata(path)?;
    let mut total = metadata.blocks() * 512;
    if metadata.is_dir() {
        for file in fs::read_dir(path)? {
            let path = file?.path();
            if path.file_name().is_some_and(is_system_entry) {
                continue;
            }
            match disk_bytes(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                bytes => total += bytes?,
            }
        }
    }
    Ok(total)
}

/// Whether `CURRENT` in this directory names a database that has to be converted, after which earlier releases
/// refuse it.
#[must_use]
pub fn needs_conversion(path: &Path) -> bool {
    let current = checksum::read(&path.join(CURRENT)).ok();
    let current = current.and_then(|it| parse_current(std::str::from_utf8(&it.content).ok()?).ok());
    current.is_some_and(|(format, number)| format < OLDEST_NATIVE_VERSION && number != NONE)
}

/// The content of `CURRENT` for this database.
pub(crate) fn current_text(number: u64) -> String {
    text_of(VERSION, number)
}

fn text_of(format: u32, number: u64) -> String {
    format!("{FORMAT_LINE}{format}\n{number}\n")
}

/// Why the content of `CURRENT` is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InvalidCurrent {
    /// It has another version of the format.
    Format(u32),
    /// It is malformed.
    Damaged(&'static str),
}

/// Parses the content of `CURRENT`: the version of the format, and the number of the database.
pub(crate) fn parse_current(text: &str) -> Result<(u32, u64), InvalidCurrent> {
    let mut lines = text.lines();
    let format = lines.next().and_then(|line| line.strip_prefix(FORMAT_LINE)?.parse().ok());
    let format = match format {
        Some(known @ OLDEST_VERSION..=VERSION) => known,
        Some(found) => return Err(InvalidCurrent::Format(found)),
        None => return Err(InvalidCurrent::Damaged("its first line does not name a format")),
    };
    let number = lines.next().and_then(|line| line.parse().ok());
    let number = number.ok_or(InvalidCurrent::Damaged("its second line does not name a database"))?;
    if text == text_of(format, number) {
        Ok((format, number))
    } else {
        Err(InvalidCurrent::Damaged("it has unexpected content"))
    }
}

/// The directory of one database. It is the last field of the database's owner, so it is dropped when nothing
/// uses the directory any more.
#[derive(Debug)]
pub(crate) struct Directory {
    files: Arc<dyn FileSystem>,
    path: PathBuf,
    number: u64,
    is_doomed: AtomicBool,
}

impl Directory {
    pub(crate) fn create(&self) -> io::Result<()> {
        self.files.create_directory(&self.path)
    }

    pub(crate) fn files(&self) -> Arc<dyn FileSystem> {
        Arc::clone(&self.files)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    /// Whether to remove the directory and its content when this is dropped.
    pub(crate) fn remove_on_drop(&self, is_doomed: bool) {
        self.is_doomed.store(is_doomed, Ordering::Relaxed);
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.is_doomed.load(Ordering::Relaxed)
            && let Err(error) = self.files.remove_directory(&self.path)
        {
            tracing::warn!(target: crate::LOG_TARGET, path = %self.path.display(), %error, "cannot remove an old database; the next start will");
        }
    }
}

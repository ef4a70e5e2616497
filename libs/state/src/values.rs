//! The files that hold large values.
//!
//! Compaction rewrites everything in a table several times. So a large value is written once to a file, and
//! its row in the database points to it. A file is a plain sequence of values. The keyspace `places` maps
//! each of them to its key, so that replaced values can be [garbage-collected](super::value_gc).
//!
//! A value is durable before any row refers to it, and a file is removed only after no durable row refers to
//! it. So the state is consistent after a power loss, whichever of the last batches have reached the disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::Record;
use crate::error::{ReadError, is_medium_error};
use crate::format::{DataRow, StoredValue, ValuePointer};

/// The directory of the files, in that of the database.
const DIRECTORY: &str = "values";

/// The size at which a file is sealed. Its space is freed only after all live values were copied out, so it
/// must not exceed what a nearly full disk can still copy.
const FILE_BYTES: u64 = 32 << 20;

/// The part of a value that is compressed first, to see whether the rest is worth it.
const PROBE_BYTES: usize = 4 << 10;

/// Values that are not in the tables of the database.
#[derive(Debug)]
pub(crate) struct Values {
    directory: PathBuf,
    files: Mutex<Files>,
    writing: Mutex<WriterState>,
    /// The bytes that were written since [`take_written`](Self::take_written) was last called.
    written: AtomicU64,
}

/// A snapshot of the set of files. They stay readable while this exists, even if they are removed meanwhile.
#[derive(Clone, Default, Debug)]
pub(crate) struct Files(Arc<BTreeMap<u64, Arc<ValueFile>>>);

/// A file. It is opened for each read, so that any number of them leaves enough open files for clients.
#[derive(Debug)]
struct ValueFile {
    path: PathBuf,
    length: AtomicU64,
    /// Whether to remove the file when nobody reads it any more.
    is_doomed: AtomicBool,
}

#[derive(Default, Debug)]
struct WriterState {
    /// The number of the next file.
    next: u64,
    /// The file that the next value goes to.
    current: Option<Current>,
    /// Whether the file has values that were not synced.
    is_dirty: bool,
}

/// The file that is being written.
#[derive(Debug)]
struct Current {
    number: u64,
    file: File,
    shared: Arc<ValueFile>,
}

impl Values {
    /// The values of the database in this directory. Its files are found by [`open`](Self::open).
    pub(crate) fn new(database: &Path) -> Self {
        Self {
            directory: database.join(DIRECTORY),
            files: Mutex::default(),
            writing: Mutex::default(),
            written: AtomicU64::new(0),
        }
    }

    /// Opens the files to which rows refer, and removes the others, which are left from an interruption.
    pub(crate) fn open(&self, referred: &[u64]) -> io::Result<()> {
        let mut files = BTreeMap::new();
        for number in self.numbers()? {
            let path = self.path(number);
            if referred.contains(&number) {
                let length = fs::metadata(&path)?.len();
                files.insert(number, Arc::new(ValueFile::new(path, length)));
            } else {
                fs::remove_file(path)?;
            }
        }
        if let Some(missing) = referred.iter().find(|number| !files.contains_key(number)) {
            return Err(missing_file(*missing));
        }
        self.writing().next = files.last_key_value().map_or(0, |(number, _)| number + 1);
        *self.lock_files() = Files(Arc::new(files));
        Ok(())
    }

    fn numbers(&self) -> io::Result<Vec<u64>> {
        let found = match fs::read_dir(&self.directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            found => found?,
        };
        let number = |file: io::Result<fs::DirEntry>| {
            file.map(|file| file.file_name().to_str().and_then(|name| name.parse().ok())).transpose()
        };
        found.filter_map(number).collect()
    }

    fn path(&self, number: u64) -> PathBuf {
        self.directory.join(number.to_string())
    }

    /// The current files.
    pub(crate) fn files(&self) -> Files {
        self.lock_files().clone()
    }

    /// Writes a value. No row may refer to it before the next [`sync`](Self::sync).
    pub(crate) fn append(&self, value: &[u8]) -> io::Result<ValuePointer> {
        let length = u32::try_from(value.len()).expect("the log has no longer values");
        match compressed(value) {
            Some(bytes) => self.write(&bytes, length),
            None => self.write(value, length),
        }
    }

    /// Writes a value again, which is in one of these files, as it is there.
    pub(crate) fn copy(&self, files: &Files, pointer: &ValuePointer) -> io::Result<ValuePointer> {
        let bytes = files.stored(pointer).map_err(|error| match is_medium_error(&error) {
            // An error of the medium would look like a failed write.
            true => io::Error::new(io::ErrorKind::InvalidData, error),
            false => error,
        })?;
        self.write(&bytes, pointer.value_length)
    }

    fn write(&self, bytes: &[u8], value_length: u32) -> io::Result<ValuePointer> {
        let mut writing = self.writing();
        let current = match writing.current.take() {
            Some(current) if current.shared.length() < FILE_BYTES => current,
            complete => {
                if let (true, Some(complete)) = (writing.is_dirty, complete) {
                    complete.file.sync_data()?;
                }
                writing.next += 1;
                self.create(writing.next - 1)?
            }
        };
        let (number, offset) = (current.number, current.shared.length());
        writing.is_dirty = true;
        current.file.write_all_at(bytes, offset)?;
        current.shared.length.store(offset + bytes.len() as u64, Ordering::Relaxed);
        self.written.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        // After an error, there is no current file: the next value goes to another one.
        writing.current = Some(current);
        let length = u32::try_from(bytes.len()).expect("it is no longer than the value");
        Ok(ValuePointer { file: number, offset, length, value_length, checksum: crc32c::crc32c(bytes) })
    }

    fn create(&self, number: u64) -> io::Result<Current> {
        if !self.directory.is_dir() {
            fs::create_dir_all(&self.directory)?;
            File::open(self.directory.parent().unwrap_or(&self.directory))?.sync_all()?;
        }
        let path = self.path(number);
        let file = File::options().write(true).create_new(true).open(&path)?;
        File::open(&self.directory)?.sync_all()?;
        let shared = Arc::new(ValueFile::new(path, 0));
        Arc::make_mut(&mut self.lock_files().0).insert(number, Arc::clone(&shared));
        Ok(Current { number, file, shared })
    }

    /// Makes all values durable.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let mut writing = self.writing();
        if writing.is_dirty {
            // If this fails, it is unknown what the disk has of the file.
            let current = writing.current.take();
            if let Some(current) = &current {
                current.file.sync_data()?;
            }
            (writing.current, writing.is_dirty) = (current, false);
        }
        Ok(())
    }

    /// Completes the file that is being written, so that it can be emptied. The next value begins another one.
    pub(crate) fn seal(&self) -> io::Result<()> {
        self.sync()?;
        self.writing().current = None;
        Ok(())
    }

    /// The file that is being written.
    pub(crate) fn current(&self) -> Option<u64> {
        self.writing().current.as_ref().map(|current| current.number)
    }

    /// The bytes that were written since the last call of [`take_written`](Self::take_written).
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// The bytes that were written since the last call.
    pub(crate) fn take_written(&self) -> u64 {
        self.written.swap(0, Ordering::Relaxed)
    }

    /// Removes a file to which no row on the disk refers, as soon as nobody reads it.
    pub(crate) fn remove(&self, number: u64) {
        let removed = Arc::make_mut(&mut self.lock_files().0).remove(&number);
        if let Some(file) = removed {
            file.is_doomed.store(true, Ordering::Relaxed);
        }
    }

    fn lock_files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn writing(&self) -> MutexGuard<'_, WriterState> {
        self.writing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ValueFile {
    const fn new(path: PathBuf, length: u64) -> Self {
        Self { path, length: AtomicU64::new(length), is_doomed: AtomicBool::new(false) }
    }

    fn length(&self) -> u64 {
        self.length.load(Ordering::Relaxed)
    }
}

impl Drop for ValueFile {
    fn drop(&mut self) {
        if self.is_doomed.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(target: crate::LOG_TARGET, path = %self.path.display(), %error, "cannot remove replaced values; the next start will");
        }
    }
}

impl Files {
    /// The numbers and lengths of the files.
    pub(crate) fn lengths(&self) -> impl ExactSizeIterator<Item = (u64, u64)> {
        self.0.iter().map(|(number, file)| (*number, file.length()))
    }

    /// The bytes of all files.
    pub(crate) fn bytes(&self) -> u64 {
        self.lengths().map(|(_, length)| length).sum()
    }

    /// The record that a row stands for.
    pub(crate) fn record(&self, row: DataRow, values: super::Values) -> Result<Record, ReadError> {
        Ok(Record::new(row.id, self.value(row.value, values)?).with_meta(row.meta))
    }

    /// The value of a row; nothing if it is omitted.
    pub(crate) fn value(&self, value: StoredValue, values: super::Values) -> Result<Bytes, ReadError> {
        match (value, values) {
            (_, super::Values::Omit) => Ok(Bytes::new()),
            (StoredValue::Inline(value), super::Values::Read) => Ok(value),
            (StoredValue::InFile(pointer), super::Values::Read) => {
                Ok(self.read(&pointer).map_err(fjall::Error::Io)?)
            }
        }
    }

    /// Reads a value.
    pub(crate) fn read(&self, pointer: &ValuePointer) -> io::Result<Bytes> {
        let bytes = self.stored(pointer)?;
        if pointer.length == pointer.value_length {
            return Ok(bytes.into());
        }
        let value = lz4_flex::block::decompress(&bytes, pointer.value_length as usize);
        value.map(Bytes::from).map_err(|_| damaged(pointer))
    }

    /// Reads the bytes of a value in its file, and compares them with their checksum.
    fn stored(&self, pointer: &ValuePointer) -> io::Result<Vec<u8>> {
        let file = self.0.get(&pointer.file).ok_or_else(|| missing_file(pointer.file))?;
        let mut bytes = vec![0; pointer.length as usize];
        File::open(&file.path)?.read_exact_at(&mut bytes, pointer.offset)?;
        if crc32c::crc32c(&bytes) == pointer.checksum { Ok(bytes) } else { Err(damaged(pointer)) }
    }
}

/// The compressed value, if that saves an eighth. A prefix is compressed first, to see whether it is
/// worthwhile.
fn compressed(value: &[u8]) -> Option<Vec<u8>> {
    let is_smaller = |value: &[u8]| {
        let compressed = lz4_flex::block::compress(value);
        (compressed.len() < value.len() / 8 * 7).then_some(compressed)
    };
    let middle = value.len() / 2;
    is_smaller(&value[middle..value.len().min(middle + PROBE_BYTES)])?;
    is_smaller(value)
}

fn damaged(pointer: &ValuePointer) -> io::Error {
    let what = format!("a value in the file {DIRECTORY}/{} does not match its checksum", pointer.file);
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn missing_file(number: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the file {DIRECTORY}/{number} is missing"))
}

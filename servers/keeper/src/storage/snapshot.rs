//! The snapshot file: the state right after an entry of the log.
//!
//! Magic (8 bytes), format (u32), version of the entry (u64), the position (its length as u32, then the
//! entry's id and the members in postcard), the tree, the length of position and tree in bytes (u64), and the
//! CRC-32C of everything before (u32). Integers are big-endian. The whole file is verified before any of it
//! is decoded. Format 1 has no position, and its version is the zxid.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use quorumkv_protocol::EntryId;
use quorumkv_protocol::membership::Configuration;
use thiserror::Error;

use super::disk::Faults;
use super::recover::entry_at;
use crate::core::state::State;
use crate::core::tree::{DecodeError, Tree};

const MAGIC: [u8; 8] = *b"qkvksnap";
const FORMAT: u32 = 2;

/// The format of directories of version 1.
const SINGLE: u32 = 1;

/// The maximum length of a position: the largest membership, with the longest addresses.
const MAX_POSITION: u32 = 64 << 10;
const HEADER: usize = 8 + 4 + 8;
const TRAILER: usize = 8 + 4;

/// The bytes to write between two syncs. A single sync at the end would delay those of the log for long.
const SYNC_BYTES: u64 = 8 << 20;

const BUFFER: usize = 256 << 10;

/// Why a snapshot cannot be used.
#[derive(Debug, Error)]
pub enum SnapshotError {
    /// It is damaged.
    #[error("the snapshot {path} is damaged: {reason}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The kind of damage.
        reason: String,
    },
    /// It was written by another version of this software.
    #[error("the snapshot {path} has format {format}, but this keeper supports {FORMAT}")]
    Format {
        /// The file.
        path: PathBuf,
        /// The format that it names.
        format: u32,
    },
    /// It cannot be read or written.
    #[error("cannot {action} the snapshot {path}: {source}")]
    Io {
        /// The action that failed.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
    let path = path.to_owned();
    move |source| SnapshotError::Io { action, path, source }
}

/// A snapshot on disk that is not known to be damaged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotMeta {
    /// The version of the last entry that it covers.
    pub version: u64,
    /// The entry with that version; [`EntryId::ZERO`] if the file was not read yet.
    pub applied: EntryId,
    /// The size of the file.
    pub bytes: u64,
}

/// The name of the snapshot at `version`.
pub(super) fn path(directory: &Path, version: u64) -> PathBuf {
    directory.join(format!("snapshot.{version:016x}"))
}

/// The snapshots in a directory, oldest first. Unfinished ones of an earlier process are removed.
pub(super) fn list(directory: &Path) -> Result<Vec<SnapshotMeta>, SnapshotError> {
    let mut snapshots = Vec::new();
    for entry in fs::read_dir(directory).map_err(io_error("list", directory))? {
        let entry = entry.map_err(io_error("list", directory))?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        if is_unfinished(name) {
            fs::remove_file(entry.path()).map_err(io_error("remove", &entry.path()))?;
        } else if let Some(version) = parse_version(name) {
            let bytes = entry.metadata().map_err(io_error("read", &entry.path()))?.len();
            snapshots.push(SnapshotMeta { version, applied: EntryId::ZERO, bytes });
        }
    }
    snapshots.sort_unstable_by_key(|meta| meta.version);
    Ok(snapshots)
}

/// Whether this is the name of a snapshot, finished or not.
pub(super) fn is_own(name: &str) -> bool {
    parse_version(name).is_some() || is_unfinished(name)
}

fn is_unfinished(name: &str) -> bool {
    name == super::transfer::INCOMING || name.strip_suffix(".new").and_then(parse_version).is_some()
}

fn parse_version(name: &str) -> Option<u64> {
    let hex = name.strip_prefix("snapshot.")?;
    let is_hex = hex.len() == 16 && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex.then(|| u64::from_str_radix(hex, 16).ok()).flatten()
}

/// Writes a snapshot of the state, durably. Aborts if fewer than `min_free` bytes would remain, which are
/// reserved for the log.
pub(super) fn write(
    directory: &Path,
    state: &State,
    faults: &Faults,
    min_free: u64,
) -> Result<SnapshotMeta, SnapshotError> {
    let version = state.applied.index.get();
    let path = path(directory, version);
    let new = path.with_extension(format!("{version:016x}.new"));
    let file = faults.create(&new).map_err(io_error("create", &new))?;
    let syncing = SyncingWriter { file, unsynced: 0, faults, path: &new, directory, min_free };
    let mut out = ChecksumWriter { inner: BufWriter::with_capacity(BUFFER, syncing), crc: 0, bytes: 0 };
    let write = |out: &mut ChecksumWriter<BufWriter<SyncingWriter<'_>>>| {
        out.write_all(&MAGIC)?;
        out.write_all(&FORMAT.to_be_bytes())?;
        out.write_all(&version.to_be_bytes())?;
        let position = postcard::to_allocvec(&(state.applied, &state.members)).expect("it encodes");
        out.write_all(&u32::try_from(position.len()).expect("members are few").to_be_bytes())?;
        out.write_all(&position)?;
        state.tree.encode(out)?;
        out.write_all(&(out.bytes - HEADER as u64).to_be_bytes())?;
        out.write_all(&out.crc.to_be_bytes())?;
        out.flush()
    };
    if let Err(error) = write(&mut out) {
        // The disk may be full, so the useless file is removed now and not only at the next start.
        let _ = fs::remove_file(&new);
        return Err(io_error("write", &new)(error));
    }
    faults.rename(&new, &path).map_err(io_error("rename", &new))?;
    Ok(SnapshotMeta { version, applied: state.applied, bytes: out.bytes })
}

/// Reads a snapshot.
pub(super) fn read(directory: &Path, version: u64) -> Result<State, SnapshotError> {
    let path = path(directory, version);
    let length = fs::metadata(&path).map_err(io_error("read", &path))?.len();
    let read = || decode(&path, version, length, || File::open(&path));
    match read() {
        // One bad read proves nothing, and a damaged snapshot is set aside for good.
        Err(SnapshotError::Damaged { .. }) => read(),
        result => result,
    }
}

/// Reads a snapshot of this length. `open` is called twice.
pub(super) fn decode<R: Read>(
    path: &Path,
    version: u64,
    length: u64,
    open: impl Fn() -> io::Result<R>,
) -> Result<State, SnapshotError> {
    let damaged = |reason: &str| SnapshotError::Damaged { path: path.to_owned(), reason: reason.to_owned() };
    let open = || open().map_err(io_error("open", path));
    let body = length.checked_sub((HEADER + TRAILER) as u64).ok_or_else(|| damaged("it is too short"))?;
    let mut header = [0; HEADER];
    let buffer = usize::try_from(length).map_or(BUFFER, |length| length.min(BUFFER));
    let checked = check(&mut BufReader::with_capacity(buffer, open()?), &mut header, body);
    let intact = checked.map_err(io_error("read", path))?;
    if header[..8] != MAGIC {
        return Err(damaged("its magic number is wrong"));
    }
    if !intact {
        return Err(damaged("its checksum is wrong"));
    }
    let format = u32::from_be_bytes(header[8..12].try_into().expect("four bytes"));
    if format != FORMAT && format != SINGLE {
        return Err(SnapshotError::Format { path: path.to_owned(), format });
    }
    if header[12..] != version.to_be_bytes() {
        return Err(damaged("its header is of another entry"));
    }
    let mut input = BufReader::with_capacity(buffer, open()?);
    input.read_exact(&mut header).map_err(io_error("read", path))?;
    let mut input = input.take(body);
    let (applied, members) = if format == FORMAT {
        match read_position(&mut input) {
            Ok(Some(position)) => position,
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                return Err(io_error("read", path)(error));
            }
            Ok(None) | Err(_) => return Err(damaged("its log position is malformed")),
        }
    } else {
        (entry_at(version), Configuration::UNKNOWN)
    };
    let tree = Tree::decode(&mut input).map_err(|error| match error {
        DecodeError::Io(source) if source.kind() != io::ErrorKind::UnexpectedEof => {
            io_error("read", path)(source)
        }
        error => damaged(&error.to_string()),
    })?;
    if input.limit() > 0 {
        return Err(damaged("it has trailing bytes"));
    }
    let is_its_own = match format {
        SINGLE => u64::try_from(tree.last_zxid()) == Ok(version),
        _ => applied.index.get() == version,
    };
    if !is_its_own {
        return Err(damaged("its content is of another entry"));
    }
    Ok(State { tree, applied, members })
}

/// Reads a snapshot's log position and members. `None` if they are malformed.
fn read_position(input: &mut impl Read) -> io::Result<Option<(EntryId, Configuration)>> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > MAX_POSITION {
        return Ok(None);
    }
    let mut position = vec![0; length as usize];
    input.read_exact(&mut position)?;
    Ok(decode_position(&position))
}

fn decode_position(bytes: &[u8]) -> Option<(EntryId, Configuration)> {
    // Decoded like a message, which bounds its allocations.
    let position: (EntryId, Configuration) = quorumkv_protocol::frame::decode(bytes).ok()?;
    Some(position)
}

/// Reads everything once, and checks length and checksum.
fn check(input: &mut impl Read, header: &mut [u8], body: u64) -> io::Result<bool> {
    input.read_exact(header)?;
    let mut crc = crc32c::crc32c(header);
    let mut left = body;
    let mut buffer = vec![0; usize::try_from(left).map_or(BUFFER, |left| left.min(BUFFER))];
    while left > 0 {
        let part = usize::try_from(left).map_or(buffer.len(), |left| left.min(buffer.len()));
        input.read_exact(&mut buffer[..part])?;
        crc = crc32c::crc32c_append(crc, &buffer[..part]);
        left -= part as u64;
    }
    let mut trailer = [0; TRAILER];
    input.read_exact(&mut trailer)?;
    crc = crc32c::crc32c_append(crc, &trailer[..8]);
    Ok(trailer[..8] == body.to_be_bytes() && trailer[8..] == crc.to_be_bytes())
}

/// Computes the checksum of the written bytes.
struct ChecksumWriter<W> {
    inner: W,
    crc: u32,
    bytes: u64,
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.crc = crc32c::crc32c_append(self.crc, &bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Syncs the written bytes periodically.
struct SyncingWriter<'a> {
    file: File,
    unsynced: u64,
    faults: &'a Faults,
    path: &'a Path,
    directory: &'a Path,
    min_free: u64,
}

impl Write for SyncingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written as u64;
        if self.unsynced >= SYNC_BYTES {
            self.flush()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.faults.sync(&self.file, self.path)?;
        self.unsynced = 0;
        if self.faults.free(self.directory)? < self.min_free {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is nearly full"));
        }
        Ok(())
    }
}

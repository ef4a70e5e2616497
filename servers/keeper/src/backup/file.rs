//! The backup file: a magic number (8 bytes), the format (u32), the [encoded tree](Tree::encode), and the
//! CRC-32C of everything before (u32). Integers are big-endian.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use crc32c::Crc32cWriter;
use quorumkv_files::sync_parent;
use thiserror::Error;

use crate::core::tree::{DecodeError, Tree};

pub(super) const MAGIC: [u8; 8] = *b"qkvkback";
pub(super) const FORMAT: u32 = 1;
const HEADER_BYTES: u64 = 12;
const CHECKSUM_BYTES: u64 = 4;

/// The highest zxid that is accepted, so that a restore can skip epochs.
const MAX_ZXID: i64 = 3 << 61;

/// Why a file cannot be written or read as a backup.
#[derive(Debug, Error)]
pub(crate) enum FileError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it is not a backup of keeperd")]
    Foreign,
    #[error("it exists, and is not a backup of keeperd: choose another name")]
    Occupied,
    #[error("it has format {0}, but this keeperd supports {FORMAT}: use the version that wrote it")]
    Format(u32),
    #[error("it is damaged or truncated")]
    Damaged,
    #[error(transparent)]
    Tree(#[from] DecodeError),
}

/// Writes a backup under a temporary name, which is removed unless the backup is [finished](Self::finish).
pub(super) struct Writer {
    out: Crc32cWriter<File>,
    temporary: PathBuf,
    path: PathBuf,
}

impl Writer {
    /// Only an earlier backup or an empty file is ever replaced.
    pub(super) fn create(path: &Path) -> Result<Self, FileError> {
        if let Ok(found) = fs::symlink_metadata(path)
            && !(found.is_file() && (found.len() == 0 || has_magic(&mut File::open(path)?)?))
        {
            return Err(FileError::Occupied);
        }
        let temporary = path.with_added_extension(format!("{:08x}.partial", rand::random::<u32>()));
        let out = Crc32cWriter::new(File::create_new(&temporary)?);
        let mut writer = Self { out, temporary, path: path.to_owned() };
        writer.append(&MAGIC)?;
        writer.append(&FORMAT.to_be_bytes())?;
        Ok(writer)
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        Ok(self.out.write_all(bytes)?)
    }

    /// Reads the file back as a restore would, and only then gives it its name, durably.
    pub(super) fn finish(mut self) -> Result<Tree, FileError> {
        self.append(&self.out.crc32c().to_be_bytes())?;
        File::open(&self.temporary)?.sync_all()?;
        let tree = read(&self.temporary)?;
        fs::rename(&self.temporary, &self.path)?;
        sync_parent(&self.path)?;
        Ok(tree)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // A finished backup no longer has this name.
        let _ = fs::remove_file(&self.temporary);
    }
}

pub(super) fn read(path: &Path) -> Result<Tree, FileError> {
    if !fs::metadata(path)?.is_file() {
        return Err(FileError::Foreign);
    }
    decode(BufReader::new(File::open(path)?))
}

/// The whole input is verified before any of the tree is decoded.
pub(super) fn decode(mut input: impl Read + Seek) -> Result<Tree, FileError> {
    if !has_magic(&mut input)? {
        return Err(FileError::Foreign);
    }
    let body = input.seek(SeekFrom::End(0))?.checked_sub(HEADER_BYTES + CHECKSUM_BYTES);
    let body = body.ok_or(FileError::Damaged)?;
    input.rewind()?;
    let mut checksum = Crc32cWriter::new(io::sink());
    io::copy(&mut input.by_ref().take(HEADER_BYTES + body), &mut checksum)?;
    if read_number(&mut input)? != checksum.crc32c() {
        return Err(FileError::Damaged);
    }
    input.seek(SeekFrom::Start(MAGIC.len() as u64))?;
    match read_number(&mut input)? {
        FORMAT => {}
        other => return Err(FileError::Format(other)),
    }
    let mut body = input.take(body);
    let tree = Tree::decode(&mut body)?;
    let is_valid = body.limit() == 0 && (0..=MAX_ZXID).contains(&tree.last_zxid());
    if is_valid { Ok(tree) } else { Err(FileError::Damaged) }
}

fn has_magic(input: &mut impl Read) -> io::Result<bool> {
    let mut start = Vec::new();
    input.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    Ok(start == MAGIC)
}

fn read_number(input: &mut impl Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes))
}

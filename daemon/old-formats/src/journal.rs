//! Repairs fjall's journal after a power loss.
//!
//! Earlier releases did not sync each batch, so the last batches of a journal can reach the disk in
//! part and out of order. fjall 3.1 drops a batch that ends too soon. But if a batch has a hole in it, fjall
//! cannot open the database at all. Everything that was not synced is replayed from our log. So the journal
//! is cut after its last complete batch, before fjall reads it.
//!
//! This is the part of fjall's format, version 3, that the repair needs. Numbers are little-endian.
//!
//! | what | bytes |
//! |---|---|
//! | start of a batch | 1, count of items u32, sequence number u64 |
//! | item | 2, type u8, compression u8 (0: none), keyspace u64, key's length u16, value's u32, stored value's u32, key, value |
//! | clearing of a keyspace, which is in effect as an item | 4, keyspace u64 |
//! | end | 3, XXH3 of the items u64, `FJL` 3 |

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use quorumkv_wal::is_out_of_space;
use rustix::fs::Advice;
use xxhash_rust::xxh3::Xxh3;

use quorumkv_server::data_dir::{read_checked, write_checked};

const START_LENGTH: usize = 1 + 4 + 8;
const ITEM_LENGTH: usize = 1 + 1 + 8 + 2 + 4 + 4;
const CLEAR_LENGTH: usize = 8;
const END_LENGTH: usize = 1 + 8 + 4;
const MAGIC: &[u8] = b"FJL\x03";

/// Cuts the journal that was being written when the process exited. Older journals were synced before it was
/// begun. Returns the sequence number of the last complete batch, if anything was cut now, or earlier without
/// [a check](cut_is_checked) since.
///
/// # Errors
/// Of kind [`io::ErrorKind::WouldBlock`] if another process uses the database.
pub(crate) fn repair(database: &Path) -> io::Result<Option<u64>> {
    // fjall's own lock. It is released at the end of this function, for fjall to take it.
    let lock = File::options().read(true).write(true).open(database.join("lock"))?;
    lock.try_lock()?;
    let Some(path) = journals(database)?.pop() else { return Ok(None) };
    let file = File::options().read(true).write(true).open(path)?;
    let length = file.metadata()?.len();
    // Data that a process has left only in memory, perhaps after a failed sync, must not count as durable.
    file.sync_data()?;
    rustix::fs::fadvise(&file, 0, None, Advice::DontNeed)?;
    let (whole, last) = whole(BufReader::with_capacity(1 << 16, &file), length)?;
    let note = cut_marker(database);
    if whole < length {
        // If the process exits before the tables were compared with what is left, the next one does it.
        if let Some(last) = last
            && let Err(error) = write_checked(&note, format!("{last}\n").as_bytes())
            && !is_out_of_space(&error)
        {
            return Err(error);
        }
        file.set_len(whole)?;
        file.sync_all()?;
        return Ok(last);
    }
    match read_checked(&note) {
        Ok(last) => Ok(String::from_utf8_lossy(&last).trim().parse().ok()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The tables go no further than the journal that was cut.
pub(crate) fn cut_is_checked(database: &Path) -> io::Result<()> {
    match fs::remove_file(cut_marker(database)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The file with the number of the last batch in a journal that was cut. fjall leaves it alone.
fn cut_marker(database: &Path) -> PathBuf {
    database.join("cut")
}

/// The length of the complete batches in a journal, and the sequence number of the last one.
pub(crate) fn whole(reader: impl Read, length: u64) -> io::Result<(u64, Option<u64>)> {
    let mut scan = Scan { reader, left: length, chunk: Vec::new() };
    let (mut whole, mut last) = (0, None);
    while let Some(sequence) = scan.batch()? {
        whole = length - scan.left;
        last = Some(sequence);
    }
    Ok((whole, last))
}

/// The journals of a database, oldest first.
fn journals(database: &Path) -> io::Result<Vec<PathBuf>> {
    let mut numbers = Vec::new();
    for file in fs::read_dir(database)? {
        let name = file?.file_name();
        numbers.extend(name.to_str().and_then(|name| name.strip_suffix(".jnl")?.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers.into_iter().map(|number| database.join(format!("{number}.jnl"))).collect())
}

/// Reads a journal front to back.
struct Scan<R> {
    reader: R,
    /// Bytes until the end of the file.
    left: u64,
    chunk: Vec<u8>,
}

impl<R: Read> Scan<R> {
    /// The sequence number of the next batch; `None` if it is not complete.
    fn batch(&mut self) -> io::Result<Option<u64>> {
        let Some([1, start @ ..]) = self.take(START_LENGTH)? else { return Ok(None) };
        let (count, sequence) = (number(&start[..4]), number(&start[4..]));
        let mut hash = Xxh3::new();
        for _ in 0..count {
            if !self.item(&mut hash)? {
                return Ok(None);
            }
        }
        let Some([3, end @ ..]) = self.take(END_LENGTH)? else { return Ok(None) };
        let is_whole = number(&end[..8]) == hash.digest() && end[8..] == *MAGIC;
        Ok(is_whole.then_some(sequence))
    }

    /// Whether the next item is complete, by its lengths.
    fn item(&mut self, hash: &mut Xxh3) -> io::Result<bool> {
        let Some([tag]) = self.take(1)? else { return Ok(false) };
        let tag = *tag;
        hash.update(&[tag]);
        let header_length = match tag {
            2 => ITEM_LENGTH,
            4 => CLEAR_LENGTH,
            _ => return Ok(false),
        };
        let Some(header) = self.take(header_length)? else { return Ok(false) };
        hash.update(header);
        if tag == 4 {
            return Ok(true);
        }
        let (compression, key) = (header[1], number(&header[10..12]));
        let (value, stored_value) = (number(&header[12..16]), number(&header[16..20]));
        if compression != 0 || value != stored_value {
            return Ok(false);
        }
        let Ok(length) = usize::try_from(key + value) else { return Ok(false) };
        let Some(content) = self.take(length)? else { return Ok(false) };
        hash.update(content);
        Ok(true)
    }

    /// The next bytes; `None` if the file has too few.
    fn take(&mut self, length: usize) -> io::Result<Option<&[u8]>> {
        let Some(left) = self.left.checked_sub(length as u64) else { return Ok(None) };
        self.chunk.resize(length, 0);
        self.reader.read_exact(&mut self.chunk)?;
        self.left = left;
        Ok(Some(&self.chunk))
    }
}

/// A little-endian number of up to eight bytes.
fn number(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

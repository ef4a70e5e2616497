//! Reads an input twice, and guarantees that the second pass delivers only bytes that the first one has seen.
//!
//! The first pass records a hash of each block. The second pass compares each block before it delivers any of
//! it. A pipe is copied to a temporary file during the first pass.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Cursor, Read, Seek, SeekFrom, Write};

use quorumkv_files::private;
use xxhash_rust::xxh3::xxh3_64;

use super::Source;

/// The size of a block. The hashes of a terabyte take 16 MiB.
const BLOCK_BYTES: u64 = 1 << 20;

/// The first pass.
pub(crate) struct Recorder {
    input: File,
    /// The copy of an input that can be read only once.
    spool: Option<File>,
    /// The offset at which the second pass begins. Stdin may be a file of which a part was read before.
    start: u64,
    hashes: VecDeque<BlockHash>,
    block: Cursor<Vec<u8>>,
}

/// The second pass.
pub(crate) struct Replay {
    input: File,
    hashes: VecDeque<BlockHash>,
    block: Cursor<Vec<u8>>,
}

struct BlockHash {
    length: u64,
    hash: u64,
}

impl Recorder {
    pub(crate) fn new(source: Source) -> io::Result<Self> {
        let Source { file: mut input, size, .. } = source;
        let (spool, start) = match size {
            Some(_) => (None, input.stream_position()?),
            None => (Some(anonymous_file().map_err(|error| spool_error(&error))?), 0),
        };
        Ok(Self { input, spool, start, hashes: VecDeque::new(), block: Cursor::default() })
    }

    /// Starts the second pass.
    pub(crate) fn replay(self) -> io::Result<Replay> {
        let mut input = self.spool.unwrap_or(self.input);
        input.seek(SeekFrom::Start(self.start))?;
        Ok(Replay { input, hashes: self.hashes, block: Cursor::default() })
    }
}

impl Read for Recorder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if is_consumed(&self.block) {
            let block = read_block(&self.input, BLOCK_BYTES)?;
            if let Some(spool) = &mut self.spool {
                spool.write_all(&block).map_err(|error| spool_error(&error))?;
            }
            if !block.is_empty() {
                self.hashes.push_back(BlockHash { length: block.len() as u64, hash: xxh3_64(&block) });
            }
            self.block = Cursor::new(block);
        }
        self.block.read(buffer)
    }
}

impl Replay {
    /// The remaining bytes.
    pub(crate) fn size(&self) -> u64 {
        self.hashes.iter().map(|block| block.length).sum()
    }
}

impl Read for Replay {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if is_consumed(&self.block)
            && let Some(expected) = self.hashes.front()
        {
            let block = read_block(&self.input, expected.length)?;
            if xxh3_64(&block) != expected.hash {
                return Err(io::Error::other("it has changed since it was checked"));
            }
            self.hashes.pop_front();
            self.block = Cursor::new(block);
        }
        self.block.read(buffer)
    }
}

fn is_consumed(block: &Cursor<Vec<u8>>) -> bool {
    block.position() == block.get_ref().len() as u64
}

fn read_block(input: &File, length: u64) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    input.take(length).read_to_end(&mut block)?;
    Ok(block)
}

/// An unlinked file, which disappears however the process exits.
fn anonymous_file() -> io::Result<File> {
    let path = std::env::temp_dir().join(format!("kvctl-{:032x}", fastrand::u128(..)));
    let file = private().read(true).create_new(true).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

fn spool_error(error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "a pipe is copied to a temporary file in {}, which failed: {error}; TMPDIR selects another directory",
        std::env::temp_dir().display()
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::files::Input;

    /// What the second pass delivers after `change`, and whether it reaches its end.
    fn replayed(content: &[u8], change: impl FnOnce(&File)) -> (Vec<u8>, bool) {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), content).unwrap();
        let mut recorder = Recorder::new(Input::File(file.path().to_owned()).open().unwrap()).unwrap();
        io::copy(&mut recorder, &mut io::sink()).unwrap();
        change(file.as_file());
        let mut again = Vec::new();
        let is_whole = recorder.replay().unwrap().read_to_end(&mut again).is_ok();
        (again, is_whole)
    }

    #[test]
    fn no_byte_that_has_changed_is_delivered() {
        let block = usize::try_from(BLOCK_BYTES).unwrap();
        let content = vec![b'a'; block + 10];
        let (whole, first_block) = ((content.clone(), true), (content[..block].to_vec(), false));
        assert!(replayed(&content, |_| {}) == whole);
        assert!(replayed(&content, |file| file.write_all_at(b"more", BLOCK_BYTES + 10).unwrap()) == whole);
        assert!(replayed(&content, |file| file.write_all_at(b"b", BLOCK_BYTES + 9).unwrap()) == first_block);
        assert!(replayed(&content, |file| file.set_len(BLOCK_BYTES).unwrap()) == first_block);
    }
}

//! Recovery on a disk that returns a flipped bit once.

use std::io;
use std::sync::Mutex;

use super::tests::{SIZE, entry, header, segment};
use super::*;
use crate::files::{FileSystem, Files, LogFile};

/// Has the offset of the byte that the next read of a whole file gets wrong.
#[derive(Debug)]
struct Flipping<T>(T, Arc<Mutex<Option<usize>>>);

impl LogFile for Flipping<Arc<dyn LogFile>> {
    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        panic!("an intact log is changed")
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn read_all(&self, _: bool) -> io::Result<Vec<u8>> {
        let mut bytes = self.0.read_all(false)?;
        if let Some(at) = self.1.lock().unwrap().take() {
            bytes[at] ^= 1;
        }
        Ok(bytes)
    }
}

impl Files for Flipping<FileSystem> {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn LogFile>> {
        self.0.create(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn LogFile>> {
        Ok(Arc::new(Flipping(self.0.open(path)?, Arc::clone(&self.1))))
    }

    fn names(&self, directory: &Path) -> io::Result<Option<Vec<String>>> {
        self.0.names(directory)
    }

    fn make_directory(&self, directory: &Path) -> io::Result<()> {
        self.0.make_directory(directory)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn entropy(&self) -> u64 {
        self.0.entropy()
    }
}

#[test]
fn a_bit_that_is_flipped_in_one_read_is_neither_damage_nor_a_torn_end() {
    let (directory, _) = segment(&header(), &[entry(1), entry(2)], |previous| previous);
    for at in (0..64).chain(SEGMENT_HEADER..SEGMENT_HEADER + 160) {
        let files = Flipping(FileSystem, Arc::new(Mutex::new(Some(at))));
        let opened = open(&Disk::new(Some(Arc::new(files)), None), directory.path(), SIZE, 0);
        assert_eq!(opened.unwrap().recovered.last.index, 2, "at {at}");
    }
}

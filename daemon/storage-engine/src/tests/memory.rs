//! One directory in memory, so that thousands of commits wait for no sync.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::{File, FileSystem, Lock};

#[derive(Default, Debug)]
pub(super) struct Memory(Mutex<BTreeMap<String, Arc<Content>>>);

#[derive(Default, Debug)]
struct Content(Mutex<Vec<u8>>);

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic")
}

fn name(path: &Path) -> &str {
    path.to_str().expect("paths are text")
}

impl Memory {
    pub(super) fn names(&self) -> Vec<String> {
        locked(&self.0).keys().cloned().collect()
    }

    pub(super) fn get(&self, name: &str) -> Vec<u8> {
        self.read(Path::new(name)).expect("read")
    }

    pub(super) fn set(&self, name: &str, content: &[u8]) {
        self.create(Path::new(name)).and_then(|file| file.append(content)).expect("write");
    }
}

impl FileSystem for Memory {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        locked(&self.0).insert(name(path).to_owned(), Arc::default());
        self.open(path)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(locked(&self.0).get(name(path)).ok_or(io::ErrorKind::NotFound)?.clone())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.set(name(to), &self.read(from)?);
        self.remove(from)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        locked(&self.0).remove(name(path)).map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn list(&self, _: &Path) -> io::Result<Vec<String>> {
        Ok(self.names())
    }

    fn create_directory(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove_directory(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, _: &Path) -> io::Result<Lock> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl File for Content {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        locked(&self.0).extend_from_slice(bytes);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(locked(&self.0).len() as u64)
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let (content, start) = (locked(&self.0), usize::try_from(offset).expect("files are small"));
        buffer.copy_from_slice(content.get(start..start + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

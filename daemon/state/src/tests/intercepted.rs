//! The real file system behind a hook, which sees each operation and may fail it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use kvd_storage_engine::{File, FileSystem, Lock, OsFileSystem};

use crate::{OpenStateError, Options, State};

/// Gets the name of an operation and its path, before it happens.
type Hook = dyn Fn(&str, &Path) -> io::Result<()> + Send + Sync;

/// Opens a state on a file system that seems to have no page cache. Syncs only reach the hook: no power is lost.
pub(super) fn open_intercepted(
    dir: &Path,
    options: Options,
    hook: impl Fn(&str, &Path) -> io::Result<()> + Send + Sync + 'static,
) -> Result<State, OpenStateError> {
    State::open_on(intercepted(hook), dir, options)
}

/// The file system of [`open_intercepted`].
pub(super) fn intercepted(
    hook: impl Fn(&str, &Path) -> io::Result<()> + Send + Sync + 'static,
) -> Arc<dyn FileSystem> {
    Arc::new(Intercepted(Arc::new(hook)))
}

#[derive(Clone)]
struct Intercepted(Arc<Hook>);

impl fmt::Debug for Intercepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Intercepted")
    }
}

impl Intercepted {
    fn permit(&self, operation: &str, path: &Path) -> io::Result<OsFileSystem> {
        (self.0)(operation, path).map(|()| OsFileSystem)
    }

    fn wrap(&self, path: &Path, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(InterceptedFile { files: self.clone(), path: path.to_owned(), file })
    }
}

impl FileSystem for Intercepted {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(self.wrap(path, self.permit("create", path)?.create(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(self.wrap(path, self.permit("open", path)?.open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.permit("rename", to)?.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.permit("remove", path)?.remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.permit("list", directory)?.list(directory)
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        self.permit("create_directory", directory)?.create_directory(directory)
    }

    fn remove_directory(&self, directory: &Path) -> io::Result<()> {
        self.permit("remove_directory", directory)?.remove_directory(directory)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.permit("sync_directory", directory).map(drop)
    }

    fn lock(&self, directory: &Path) -> io::Result<Lock> {
        self.permit("lock", directory)?.lock(directory)
    }
}

#[derive(Debug)]
struct InterceptedFile {
    files: Intercepted,
    path: PathBuf,
    file: Arc<dyn File>,
}

impl InterceptedFile {
    fn permit(&self, operation: &str) -> io::Result<&dyn File> {
        self.files.permit(operation, &self.path).map(|_| &*self.file)
    }
}

impl File for InterceptedFile {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.permit("append")?.append(bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.permit("sync").map(drop)
    }

    fn length(&self) -> io::Result<u64> {
        self.permit("length")?.length()
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.permit("read")?.read(buffer, offset)
    }
}

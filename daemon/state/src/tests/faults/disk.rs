//! A file system in memory, which fails a chosen operation, or records its image after each change.

use std::io;
use std::path::Path;
use std::sync::Arc;

use kvd_storage_engine::{File, FileSystem, Lock};
use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use super::image::{Image, parent};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    /// One operation of any kind fails.
    Io,
    /// All operations that may need space fail, until [`Disk::free_space`].
    Full,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    Remove,
}

#[derive(Clone, Debug)]
pub(super) struct Disk(Arc<Mutex<Inner>>);

#[derive(Default, Debug)]
struct Inner {
    image: Image,
    trace: Option<Vec<Image>>,
    /// The fault, and the number of the operation that it hits, among those that it can hit.
    fault: Option<(Fault, usize)>,
    operations: usize,
    failures: usize,
}

impl Disk {
    pub(super) fn new(image: Image, fault: Option<(Fault, usize)>) -> Self {
        Self(Arc::new(Mutex::new(Inner { image, fault, ..Inner::default() })))
    }

    pub(super) fn recording(image: Image) -> Self {
        Self(Arc::new(Mutex::new(Inner { image, trace: Some(Vec::new()), ..Inner::default() })))
    }

    /// What a kill would leave.
    pub(super) fn image(&self) -> Image {
        self.inner().image.clone()
    }

    /// Ends the recording. A crash at any operation so far would have found one of these images, or the first.
    pub(super) fn take_trace(&self) -> Vec<Image> {
        self.inner().trace.take().expect("the disk is recording")
    }

    pub(super) fn failures(&self) -> usize {
        self.inner().failures
    }

    pub(super) fn free_space(&self) {
        self.inner().fault = None;
    }

    /// The state has reported this version as durable.
    pub(super) fn promise(&self, version: u64) {
        let mut inner = self.inner();
        if version > inner.image.persisted {
            inner.image.persisted = version;
            inner.record();
        }
    }

    fn operate<T>(&self, kind: Kind, work: impl FnOnce(&mut Image) -> io::Result<T>) -> io::Result<T> {
        let mut inner = self.inner();
        inner.admit(kind)?;
        let result = work(&mut inner.image);
        if kind != Kind::Read {
            inner.record();
        }
        result
    }

    fn handle(&self, file: usize) -> Arc<dyn File> {
        Arc::new(Handle { disk: self.clone(), file })
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

impl Inner {
    fn admit(&mut self, kind: Kind) -> io::Result<()> {
        let error = match self.fault {
            Some((Fault::Io, at)) => (self.operations == at).then_some(Errno::IO),
            Some((Fault::Full, at)) if kind == Kind::Write => (self.operations >= at).then_some(Errno::NOSPC),
            _ => return Ok(()),
        };
        self.operations += 1;
        self.failures += usize::from(error.is_some());
        error.map_or(Ok(()), |error| Err(error.into()))
    }

    fn record(&mut self) {
        if let Some(trace) = &mut self.trace {
            trace.push(self.image.clone());
        }
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("paths are text")
}

impl FileSystem for Disk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        let path = text(path);
        self.operate(Kind::Write, |image| image.node(parent(path)).map(|_| self.handle(image.create(path))))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.operate(Kind::Read, |image| Ok(self.handle(image.node(text(path))?.ok_or(Errno::ISDIR)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (text(from), text(to));
        self.operate(Kind::Write, |image| {
            image.node(from).map(|node| image.link(Some(from), Some((to, node))))
        })?;
        // A rename can also take effect and report an error.
        self.inner().admit(Kind::Write)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.operate(Kind::Remove, |image| image.node(text(path)).map(|_| image.link(Some(text(path)), None)))
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.operate(Kind::Read, |image| image.node(text(directory)).map(|_| image.list(text(directory))))
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        let path = text(directory);
        if self.operate(Kind::Read, |image| Ok(image.node(path).is_ok()))? {
            return Ok(());
        }
        self.operate(Kind::Write, |image| {
            image.node(parent(path)).map(|_| image.link(None, Some((path, None))))
        })
    }

    fn remove_directory(&self, directory: &Path) -> io::Result<()> {
        self.list(directory)?.iter().try_for_each(|name| self.remove(&directory.join(name)))?;
        self.remove(directory)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        let path = text(directory);
        self.operate(Kind::Write, |image| image.node(path).map(|_| image.sync_directory(path)))
    }

    fn lock(&self, directory: &Path) -> io::Result<Lock> {
        self.operate(Kind::Read, |image| image.node(text(directory)))?;
        Ok(Box::new(()))
    }
}

#[derive(Debug)]
struct Handle {
    disk: Disk,
    file: usize,
}

impl File for Handle {
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut inner = self.disk.inner();
        let admitted = inner.admit(Kind::Write);
        let written = if admitted.is_ok() { bytes } else { &bytes[..bytes.len() / 2] };
        let content = [inner.image.content(self.file), written].concat();
        inner.image.write(self.file, content.into());
        inner.record();
        admitted
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.operate(Kind::Write, |image| {
            image.sync(self.file);
            Ok(())
        })
    }

    fn length(&self) -> io::Result<u64> {
        self.disk.operate(Kind::Read, |image| Ok(image.content(self.file).len() as u64))
    }

    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let start = usize::try_from(offset).expect("files are small");
        self.disk.operate(Kind::Read, |image| {
            let part = image.content(self.file).get(start..start + buffer.len());
            buffer.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }
}

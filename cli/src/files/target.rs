//! The destination of a backup or an export: a file that gets its name when it is complete, or a stream.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::write::GzEncoder;
use quorumkv_files::{LockedFile, PRIVATE_MODE, is_same_file};
use rustix::fs::OFlags;
use rustix::io::Errno;

use super::{follow_links, is_descriptor, make_private, restrict, sync, with_suffix};
use crate::exit::{Code, Failure};
use crate::warnings::warn;

/// How long to wait for the reader of a named pipe, which a script may have started just before kvctl.
const READER_TIMEOUT: Duration = Duration::from_secs(2);

/// Extensions of formats that kvctl does not write.
const FOREIGN_EXTENSIONS: [&str; 15] = [
    "zst", "zstd", "xz", "bz2", "lz4", "zip", "7z", "tar", "tgz", "csv", "tsv", "xlsx", "xml", "yaml", "yml",
];

/// A destination that is being written. Unless it is completed or suspended, its partial file is removed.
pub(crate) struct Target {
    sink: Sink,
    is_compressed: bool,
    /// The gzip member that is being written, with the output that has not reached the sink.
    encoder: Option<GzEncoder<Vec<u8>>>,
    is_partial_kept: bool,
}

/// What to do with the partial file of an earlier run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ExistingPartial {
    Replace,
    Keep,
}

enum Sink {
    Stdout(File),
    /// A pipe, or the file behind a descriptor.
    Stream {
        file: File,
        path: PathBuf,
    },
    File {
        partial: LockedFile,
        path: PathBuf,
    },
}

impl Target {
    /// Opens the destination: `-` is stdout, and a name that ends with `.gz` is compressed.
    pub(crate) fn open(path: &Path, existing: ExistingPartial) -> Result<Self, Failure> {
        let is_compressed = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("gz"));
        let sink = Sink::open(path, existing)?;
        let uncompressed = if is_compressed { path.with_extension("") } else { path.to_owned() };
        if let Some(extension) = uncompressed.extension()
            && FOREIGN_EXTENSIONS.iter().any(|foreign| extension.eq_ignore_ascii_case(foreign))
        {
            warn(&format!(
                "{} gets JSON lines, not the format .{}; only a name that ends with .gz is compressed",
                path.display(),
                extension.display()
            ));
        }
        Ok(Self { sink, is_compressed, encoder: None, is_partial_kept: existing == ExistingPartial::Keep })
    }

    /// Whether the data goes to stdout, which then cannot carry a summary.
    pub(crate) const fn is_stdout(&self) -> bool {
        matches!(self.sink, Sink::Stdout(_))
    }

    pub(crate) const fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// The file that is being written; `None` for a stream.
    pub(crate) const fn partial(&self) -> Option<&LockedFile> {
        match &self.sink {
            Sink::File { partial, .. } => Some(partial),
            Sink::Stdout(_) | Sink::Stream { .. } => None,
        }
    }

    /// Makes the file behind stdout or a descriptor private, as a file with a name always is.
    pub(crate) fn make_private(&self) {
        make_private(self.sink.file());
    }

    /// Continues after the first `length` bytes of the partial file.
    pub(crate) fn truncate(&mut self, length: u64) -> Result<(), Failure> {
        self.encoder = None;
        let mut file = self.sink.file();
        let truncated = file.set_len(length).and_then(|()| file.seek(SeekFrom::Start(length)));
        truncated.map(drop).map_err(|error| self.sink.failed(&error))
    }

    pub(crate) fn write(&mut self, text: &[u8]) -> Result<(), Failure> {
        let mut file = self.sink.file();
        let written = if self.is_compressed {
            let encoder = self.encoder.get_or_insert_with(|| GzEncoder::new(Vec::new(), Compression::fast()));
            encoder.write_all(text).and_then(|()| file.write_all(&std::mem::take(encoder.get_mut())))
        } else {
            file.write_all(text)
        };
        written.map_err(|error| self.sink.failed(&error))
    }

    /// Writes the last bytes. A file then replaces the existing one, and gets no wider permissions than that
    /// had.
    pub(crate) fn complete(&mut self) -> Result<(), Failure> {
        // Even without content, a compressed file needs its header.
        self.write(b"")?;
        self.finish_member()?;
        let completed = match &mut self.sink {
            Sink::Stdout(file) | Sink::Stream { file, .. } => sync(file),
            Sink::File { partial, path } => {
                let replaced = fs::metadata(&path).map_or(PRIVATE_MODE, |old| old.permissions().mode());
                // Synced first, so that a deferred write error is not reported as one of the rename.
                match sync(partial.file()) {
                    Ok(()) => {
                        partial.commit(path).map_err(|error| not_replaced(path, &error))?;
                        restrict(partial.file(), replaced & PRIVATE_MODE)
                    }
                    unsynced => unsynced,
                }
            }
        };
        completed.map_err(|error| self.sink.failed(&error))
    }

    /// Keeps the partial file for a later run.
    pub(crate) fn suspend(&mut self) -> Result<(), Failure> {
        self.is_partial_kept = true;
        self.finish_member()?;
        sync(self.sink.file()).map_err(|error| self.sink.failed(&error))
    }

    fn finish_member(&mut self) -> Result<(), Failure> {
        let Some(encoder) = self.encoder.take() else { return Ok(()) };
        let written = encoder.finish().and_then(|rest| self.sink.file().write_all(&rest));
        written.map_err(|error| self.sink.failed(&error))
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        let Sink::File { partial, path } = &self.sink else { return };
        let is_empty = partial.file().metadata().is_ok_and(|metadata| metadata.len() == 0);
        if partial.path() != path && (is_empty || !self.is_partial_kept) {
            // If removal fails, the next run replaces the file.
            let _ = partial.remove();
        }
    }
}

impl Sink {
    fn open(path: &Path, existing: ExistingPartial) -> Result<Self, Failure> {
        // Before stdout is duplicated, because the duplicate may get the number that the path names.
        let metadata = path.metadata().ok();
        let stdout = io::stdout().as_fd().try_clone_to_owned().map(File::from);
        let stdout = stdout.map_err(|error| Failure::io("write to stdout", &error))?;
        let resolved =
            follow_links(path).map_err(|error| Failure::io(&format!("find {}", path.display()), &error))?;
        // Names such as /dev/stdout. An ordinary file is replaced, even if stdout is redirected to it.
        let is_descriptor = is_descriptor(&resolved);
        let is_stdout = |named: &Metadata| {
            (is_descriptor || !named.is_file())
                && stdout.metadata().is_ok_and(|out| is_same_file(&out, named))
        };
        if path.as_os_str() == "-" || metadata.as_ref().is_some_and(is_stdout) {
            return Ok(Self::Stdout(stdout));
        }
        match metadata.map(|metadata| metadata.file_type()) {
            Some(kind) if kind.is_fifo() => {
                Ok(Self::Stream { file: open_pipe(path)?, path: path.to_owned() })
            }
            Some(kind) if kind.is_dir() => Err(not_a_file(path).advise("name a file in it")),
            Some(kind) if !kind.is_file() => Err(not_a_file(path).advise("the name - writes to stdout")),
            Some(_) if is_descriptor => {
                Ok(Self::Stream { file: open_descriptor(&resolved)?, path: path.to_owned() })
            }
            None if is_descriptor => Err(not_a_file(path).advise("the descriptor is not open")),
            Some(_) | None => Self::open_file(resolved, existing),
        }
    }

    fn open_file(path: PathBuf, existing: ExistingPartial) -> Result<Self, Failure> {
        let partial = with_suffix(&path, ".partial");
        let opened = match existing {
            ExistingPartial::Replace => LockedFile::create(&partial),
            ExistingPartial::Keep => {
                LockedFile::open(&partial).and_then(|kept| restrict(kept.file(), PRIVATE_MODE).map(|()| kept))
            }
        };
        match opened {
            Ok(partial) => Ok(Self::File { partial, path }),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                Err(Failure::new(Code::Other, format!("another kvctl is writing {}", path.display()))
                    .advise("wait for it to finish, or choose another name"))
            }
            Err(error) => Err(Failure::io(&format!("create {}", partial.display()), &error)),
        }
    }

    const fn file(&self) -> &File {
        match self {
            Self::Stdout(file) | Self::Stream { file, .. } => file,
            Self::File { partial, .. } => partial.file(),
        }
    }

    /// A reader that exits early has only part of the data, so that is a failure.
    fn failed(&self, error: &io::Error) -> Failure {
        let name = match self {
            Self::Stdout(_) => "stdout".to_owned(),
            Self::Stream { path, .. } => path.display().to_string(),
            Self::File { partial, .. } => partial.path().display().to_string(),
        };
        if error.kind() == ErrorKind::BrokenPipe {
            return Failure::new(Code::Other, format!("the reader of {name} has exited"));
        }
        Failure::io(&format!("write to {name}"), error)
    }
}

/// Opens a pipe for writing. A blocking open would wait forever if the pipe has no reader.
fn open_pipe(path: &Path) -> Result<File, Failure> {
    let failed = |error: &io::Error| Failure::io(&format!("open {}", path.display()), error);
    let deadline = Instant::now() + READER_TIMEOUT;
    loop {
        match File::options().write(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed()).open(path) {
            Ok(file) => {
                rustix::fs::fcntl_setfl(&file, OFlags::empty()).map_err(|error| failed(&error.into()))?;
                return Ok(file);
            }
            Err(error) if Errno::from_io_error(&error) != Some(Errno::NXIO) => return Err(failed(&error)),
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(20)),
            Err(_) => return Err(not_a_file(path).advise("it is a pipe: start its reader first")),
        }
    }
}

/// Opens the regular file behind a descriptor for appending.
fn open_descriptor(path: &Path) -> Result<File, Failure> {
    let failed = |error: io::Error| Failure::io(&format!("open {}", path.display()), &error);
    // Linux reopens the file, whatever the descriptor permits, and shows that as the mode of the link.
    if fs::symlink_metadata(path).map_err(failed)?.permissions().readonly() {
        return Err(Failure::new(Code::Usage, format!("{} is not open for writing", path.display())));
    }
    File::options().append(true).open(path).map_err(failed)
}

fn not_replaced(path: &Path, error: &io::Error) -> Failure {
    let failure = Failure::io(&format!("replace {}", path.display()), error);
    if error.kind() == ErrorKind::ResourceBusy {
        return failure.advise("it is a mount point: mount its directory instead, or write to stdout with -");
    }
    failure
}

fn not_a_file(path: &Path) -> Failure {
    Failure::new(Code::Usage, format!("{} is not a file", path.display()))
}

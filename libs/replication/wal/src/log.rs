//! An open log, before its writer runs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::append::{Appender, End};
use crate::disk::{Disk, IoError};
use crate::gate::Gate;
use crate::housekeeper::Housekeeper;
use crate::index::Shared;
use crate::options::Options;
use crate::reader::Reader;
use crate::recover::{self, OpenError, Recovered, Salvaged};
use crate::stepped::SteppedLog;
use crate::writer::{DurableGroup, Writer};

/// An opened log. It can be read, and after [`Log::spawn`] written.
#[derive(Debug)]
pub struct Log {
    shared: Arc<Shared>,
    disk: Disk,
    directory: PathBuf,
    options: Options,
    end: End,
}

impl Log {
    /// Opens the log in `directory`, and recovers its records. The directory is created if it does not exist.
    ///
    /// `known_durable` is an index that the log is known to have reached durably (0 if nothing is known):
    /// what the caller has applied and persisted elsewhere. A log that ends below it is damaged, even if its
    /// end looks torn.
    ///
    /// Any bytes after the end, such as a torn write from a crash, are cleared durably. If the log is
    /// damaged, nothing on disk is changed.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        directory: impl Into<PathBuf>,
        options: Options,
        known_durable: u64,
    ) -> Result<(Log, Recovered), OpenError> {
        let directory = directory.into();
        let disk = Disk::new(options.files.clone(), options.faults.clone());
        let opened = recover::open(&disk, &directory, options.segment_bytes, known_durable)?;
        let log = Log { shared: Arc::new(opened.shared), disk, directory, options, end: opened.end };
        Ok((log, opened.recovered))
    }

    /// Reads the log in `directory` and changes nothing. `None` if there is no log.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn read_only(directory: impl Into<PathBuf>) -> Result<Option<(Reader, Recovered)>, OpenError> {
        let whole = |Salvaged { reader, recovered, loss }| loss.map_or(Ok((reader, recovered)), Err);
        Log::salvage(directory)?.map(whole).transpose()
    }

    /// As [`Log::read_only`], but a log that has lost its newest segments is read as far as it goes.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn salvage(directory: impl Into<PathBuf>) -> Result<Option<Salvaged>, OpenError> {
        recover::salvage(&directory.into())
    }

    /// Frees the space of the spare segments in `directory`, whose log must not be open. [`Log::open`] does
    /// this too.
    ///
    /// # Errors
    /// The directory cannot be listed, or a file cannot be removed.
    pub fn remove_spares(directory: &Path) -> Result<(), IoError> {
        crate::segment::remove_spares(&Disk::default(), directory)
    }

    /// A handle for reading.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.shared))
    }

    /// The log without threads, for a caller that controls when to write and sync.
    #[must_use]
    pub fn in_steps(self) -> SteppedLog {
        let Log { shared, disk, directory, options, end } = self;
        let housekeeper =
            Arc::new(Housekeeper::without_thread(disk.clone(), directory.clone(), options.segment_bytes));
        let appender = Appender::new(
            Arc::clone(&shared),
            disk,
            directory,
            Arc::clone(&housekeeper),
            options.segment_bytes,
            options.sync,
            end,
        );
        SteppedLog::new(Gate::new(&shared), appender, shared, housekeeper)
    }

    /// Starts the thread that writes, and its helper thread.
    ///
    /// `on_durable` is called on that thread after every sync, with the tickets of the batches that the sync
    /// covered. It should only pass them on, because the next group waits for it.
    ///
    /// `on_failure` is called at most once, after a failed write or sync. The thread has then stopped
    /// permanently, and the remaining tickets are dropped. Nothing is retried, because a sync that succeeds
    /// after a failed one proves nothing. The process should exit, and reopen the log to find out what it
    /// holds.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn spawn<T, D, F>(self, on_durable: D, on_failure: F) -> io::Result<Writer<T>>
    where
        T: Send + 'static,
        D: FnMut(DurableGroup<T>) + Send + 'static,
        F: FnOnce(IoError) + Send + 'static,
    {
        let Log { shared, disk, directory, options, end } = self;
        let housekeeper = Arc::new(Housekeeper::start(
            disk.clone(),
            directory.clone(),
            options.segment_bytes,
            options.wait_for_space,
        )?);
        let disk = disk.waiting(housekeeper.space_wait());
        let appender = Appender::new(
            Arc::clone(&shared),
            disk,
            directory,
            Arc::clone(&housekeeper),
            options.segment_bytes,
            options.sync,
            end,
        );
        Writer::spawn(shared, housekeeper, &options, appender, on_durable, on_failure)
    }
}

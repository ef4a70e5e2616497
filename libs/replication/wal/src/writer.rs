//! Writes to the log: a handle that submits batches, and the thread that makes them durable in groups.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::append::Appender;
use crate::disk::IoError;
use crate::format::{ALIGNMENT, RECORD_HEADER, record_size};
use crate::gate::Gate;
use crate::housekeeper::Housekeeper;
use crate::index::Shared;
use crate::options::Options;
use crate::queue::{Capacity, Queue};
use crate::reader::Reader;
use crate::record::Record;
use crate::tail::InvalidRecord;

/// Records to append, in order, and a ticket that is returned when they are durable.
///
/// A batch without records is a barrier: its ticket is returned after those before it. A batch is not atomic:
/// after a crash, the log may hold a prefix of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch<T> {
    /// The records to append.
    pub records: Vec<Record>,
    /// Passed to `on_durable`.
    pub ticket: T,
}

/// The batches that one sync covered.
#[derive(Debug)]
pub struct DurableGroup<T> {
    /// The tickets of the batches, in the order of their submission.
    pub tickets: Vec<T>,
    /// The number of records. Zero if all batches were barriers, so that there was nothing to write or sync.
    pub records: usize,
    /// The bytes of the records on disk.
    pub bytes: usize,
    /// The time that encoding and writing took, including a segment roll.
    pub write_time: Duration,
    /// The time that the sync took.
    pub sync_time: Duration,
}

/// Why a batch was refused. Nothing of it is in the log.
#[derive(thiserror::Error)]
pub enum SubmitError<T> {
    /// The queue is full; the batch is returned. `on_durable` (or `on_failure`) will be called at least once
    /// more: retry then.
    #[error("the log's queue is full")]
    Full(Batch<T>),
    /// The writer has stopped after a failure.
    #[error("the log is closed")]
    Closed,
    /// A record cannot follow what the log holds.
    #[error("a record cannot be appended")]
    Invalid(#[from] InvalidRecord),
}

impl<T> fmt::Debug for SubmitError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SubmitError::Full(batch) => write!(f, "Full({} records)", batch.records.len()),
            SubmitError::Closed => write!(f, "Closed"),
            SubmitError::Invalid(reason) => f.debug_tuple("Invalid").field(reason).finish(),
        }
    }
}

/// Submits batches to the log. There is one for each log. Dropping it is the same as [`Writer::close`].
#[derive(Debug)]
pub struct Writer<T> {
    gate: Gate,
    queue: Arc<Queue<Batch<T>>>,
    shared: Arc<Shared>,
    housekeeper: Arc<Housekeeper>,
    thread: Option<JoinHandle<()>>,
}

impl<T> Writer<T> {
    /// Queues a batch without waiting.
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub fn try_submit(&mut self, batch: Batch<T>) -> Result<(), SubmitError<T>> {
        let bytes = batch_bytes(&batch.records);
        match self.queue.capacity(bytes) {
            Capacity::Free => self.push(batch),
            Capacity::Full => Err(SubmitError::Full(batch)),
            Capacity::Closed => Err(SubmitError::Closed),
        }
    }

    /// Queues a batch, and waits for space if necessary. Never returns [`SubmitError::Full`].
    ///
    /// # Errors
    /// See [`SubmitError`].
    pub fn submit(&mut self, batch: Batch<T>) -> Result<(), SubmitError<T>> {
        match self.queue.wait_for_capacity(batch_bytes(&batch.records)) {
            Capacity::Free => self.push(batch),
            Capacity::Full | Capacity::Closed => Err(SubmitError::Closed),
        }
    }

    /// Whether [`Writer::try_submit`] would find space for a batch of `bytes` of payloads in `records`
    /// records.
    #[must_use]
    pub fn has_capacity(&self, records: usize, bytes: usize) -> bool {
        let overhead = records.saturating_mul(RECORD_HEADER + ALIGNMENT);
        self.queue.capacity(bytes.saturating_add(overhead)) == Capacity::Free
    }

    /// Drops the segments that hold only entries below `below`, oldest first, and returns the first retained
    /// index. Their files are removed in the background. The promise and the base are preserved.
    ///
    /// Entries below `below` must never be needed or overwritten again: the caller has applied them and
    /// persisted the result elsewhere.
    pub fn trim(&mut self, below: u64) -> u64 {
        self.gate.trim(&self.shared, &self.housekeeper, below)
    }

    /// Makes the next batch, which may be a barrier, roll to a new segment, so that the current one can be
    /// trimmed even if little is written.
    pub fn roll(&mut self) {
        self.shared.roll.store(true, Ordering::Relaxed);
    }

    /// Whether the disk has no space for the next segment, or for a write. The log will then wait for space
    /// ([`Options::wait_for_space`]), or for a [trim](Self::trim), whose segments are reused.
    #[must_use]
    pub fn lacks_space(&self) -> bool {
        self.housekeeper.lacks_space()
    }

    /// Whether the log waits for space, and so writes nothing.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        self.housekeeper.is_blocked()
    }

    /// Whether to leave the last free space to others: a spare segment that does not fit is then dropped
    /// until the log needs it, and so are all spares while a write waits for space. Call it about once a
    /// second.
    pub fn defer_spare(&self, defers: bool) {
        self.housekeeper.defer_spare(defers);
    }

    /// Whether to keep a single spare segment. Other trimmed segments are then removed instead of being reused.
    pub fn save_space(&self, saves_space: bool) {
        self.housekeeper.save_space(saves_space);
    }

    /// From now on, the log fails instead of waiting for disk space. Call it before [`close`](Self::close).
    pub fn wait_no_longer(&self) {
        self.housekeeper.wait_no_longer();
    }

    /// A handle for reading.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader::new(Arc::clone(&self.shared))
    }

    /// Writes and syncs the queued batches, returns the tickets, and stops. This waits for the thread, so do
    /// not call it in an async task or in the callbacks. After a failure, it returns immediately.
    pub fn close(self) {
        drop(self);
    }

    /// Queues a batch that fits, atomically.
    fn push(&mut self, batch: Batch<T>) -> Result<(), SubmitError<T>> {
        let records = self.gate.admit_all(batch.records)?;
        let bytes = batch_bytes(&records);
        self.queue.push(Batch { records, ticket: batch.ticket }, bytes);
        Ok(())
    }
}

impl<T: Send + 'static> Writer<T> {
    pub(crate) fn spawn(
        shared: Arc<Shared>,
        housekeeper: Arc<Housekeeper>,
        options: &Options,
        appender: Appender,
        on_durable: impl FnMut(DurableGroup<T>) + Send + 'static,
        on_failure: impl FnOnce(IoError) + Send + 'static,
    ) -> io::Result<Writer<T>> {
        let queue = Arc::new(Queue::new(options.queue_batches, options.queue_bytes));
        let gate = Gate::new(&shared);
        let group_bytes = options.group_bytes;
        let work = Arc::clone(&queue);
        let thread = thread::Builder::new()
            .name("wal-writer".into())
            .spawn(move || run(&work, appender, group_bytes, on_durable, on_failure))?;
        Ok(Writer { gate, queue, shared, housekeeper, thread: Some(thread) })
    }
}

impl<T> Drop for Writer<T> {
    fn drop(&mut self) {
        self.queue.close();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the log writer panicked");
        }
    }
}

fn batch_bytes(records: &[Record]) -> usize {
    records.iter().map(|record| record_size(record.payload().len())).sum()
}

/// The loop of the thread: writes groups until the queue is closed and empty, or an operation fails.
fn run<T>(
    queue: &Queue<Batch<T>>,
    mut appender: Appender,
    group_bytes: usize,
    mut on_durable: impl FnMut(DurableGroup<T>),
    on_failure: impl FnOnce(IoError),
) {
    let _abandon_even_on_panic = AbandonGuard(queue);
    while let Some(batches) = queue.take(group_bytes) {
        match commit(&mut appender, batches) {
            Ok(group) => on_durable(group),
            Err(error) => {
                tracing::error!(%error, source = %error.source, "the log failed; rejecting further writes");
                queue.abandon();
                on_failure(error);
                return;
            }
        }
    }
}

/// Makes batches durable with one write and one sync (and a few more for a segment roll).
fn commit<T>(appender: &mut Appender, batches: Vec<Batch<T>>) -> Result<DurableGroup<T>, IoError> {
    let started = Instant::now();
    let records = batches.iter().map(|batch| batch.records.len()).sum();
    let bytes = batches.iter().map(|batch| batch_bytes(&batch.records)).sum();
    appender.roll_if_requested()?;
    for record in batches.iter().flat_map(|batch| &batch.records) {
        appender.append(record)?;
    }
    appender.flush()?;
    let written = Instant::now();
    appender.sync()?;
    Ok(DurableGroup {
        tickets: batches.into_iter().map(|batch| batch.ticket).collect(),
        records,
        bytes,
        write_time: written - started,
        sync_time: written.elapsed(),
    })
}

struct AbandonGuard<'a, T>(&'a Queue<Batch<T>>);

impl<T> Drop for AbandonGuard<'_, T> {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

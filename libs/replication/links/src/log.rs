//! The replica's log on disk: `quorumkv-wal` with the replica's types.

use std::collections::VecDeque;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorumkv_protocol::entry::{Entry, Payload};
use quorumkv_protocol::mutation::Mutation;
use quorumkv_protocol::{Encoded, EntryId, Epoch, LogIndex, NodeId, frame};
use quorumkv_replica::{LogRead, LogRecord, Outgoing, PersistId, Recovered};
use quorumkv_wal as wal;
use thiserror::Error;

use crate::routes::Routes;

/// While a replica is being restored, the log may grow to this many times its usual size.
const RESTORE_FACTOR: u64 = 16;

/// The bytes to read at once when the log is replayed.
const REPLAY_BYTES: u64 = 4 << 20;

/// Settings of the log.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// Whether the log must exist already. A member that has lost its log has forgotten its votes.
    pub must_exist: bool,
    /// The options of the write-ahead log.
    pub files: wal::Options,
    /// The bytes to keep for replicas that lag.
    pub retain_bytes: u64,
    /// An index that the log is known to have reached durably; 0 if nothing is known. A log that ends before
    /// it is damaged.
    pub known_durable: u64,
}

/// Records that were written and synced together.
#[derive(Clone, Copy, Debug)]
pub struct Synced {
    /// How many.
    pub records: usize,
    /// Their size.
    pub bytes: usize,
    /// How long that took.
    pub took: Duration,
}

/// Called at most once, when nothing more can become durable: the reason. The process should exit.
pub type OnFailure = Arc<dyn Fn(&str) + Send + Sync>;

/// Returned by the log when a batch is durable.
#[derive(Debug)]
struct Ticket<P> {
    persist: Option<PersistId>,
    when_durable: Vec<Outgoing<P>>,
}

/// Writes the log.
pub struct LogWriter<P = Mutation> {
    writer: wal::Writer<Ticket<P>>,
    /// Batches that found the log's queue full, in order.
    waiting: VecDeque<wal::Batch<Ticket<P>>>,
    retain_bytes: u64,
    /// See [`allow_for_restores`](Self::allow_for_restores).
    restore_bytes: u64,
    spare_bytes: u64,
    on_failure: OnFailure,
    /// Whether the log has failed. It gets no more batches then.
    failed: bool,
    /// Whether the log is kept as short as the live replicas allow.
    saves_space: bool,
}

impl<P> fmt::Debug for LogWriter<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogWriter").field("waiting", &self.waiting.len()).finish_non_exhaustive()
    }
}

/// Why the log cannot be used.
#[derive(Debug, Error)]
pub enum OpenLogError {
    /// The log cannot be opened, or is damaged.
    #[error(transparent)]
    Open(#[from] wal::OpenError),
    /// The log cannot be read.
    #[error("cannot read back the log: {0}")]
    Read(#[from] ReadEntriesError),
    /// The log, or a part of it, is gone, and with it this node's votes.
    #[error("the log is missing, although this node belongs to a cluster")]
    Missing,
    /// The log begins only after the end of the state.
    #[error(
        "the log begins after entry {base}, but the state ends at {applied}: it was replaced by an older one"
    )]
    Gap {
        /// The entry before the first one in the log.
        base: EntryId,
        /// The last entry of the state.
        applied: EntryId,
    },
    /// The log's thread could not be started.
    #[error("cannot start the log's thread: {0}")]
    Thread(#[from] std::io::Error),
}

impl OpenLogError {
    /// Whether data of this node is lost permanently. The node may have made promises that it no longer
    /// knows.
    pub const fn is_loss(&self) -> bool {
        match self {
            Self::Open(error) => matches!(
                error,
                wal::OpenError::Damaged { .. }
                    | wal::OpenError::Absent { .. }
                    | wal::OpenError::Missing { .. }
                    | wal::OpenError::Foreign { .. }
                    | wal::OpenError::Size { .. }
            ),
            Self::Missing | Self::Gap { .. } => true,
            Self::Read(_) | Self::Thread(_) => false,
        }
    }
}

/// Why entries cannot be read.
#[derive(Debug, Error)]
pub enum ReadEntriesError {
    /// The log does not have the entries, or cannot be read.
    #[error(transparent)]
    Read(#[from] wal::ReadError),
    /// An undamaged record holds no entry, so another version of kvd wrote it.
    #[error("the entry at {index} is malformed: {source}")]
    Decode {
        /// The index of the record.
        index: u64,
        /// The reason.
        source: frame::FrameError,
    },
}

impl<P: Payload> LogWriter<P> {
    /// Opens the log of a replica whose state has applied everything up to `applied`.
    ///
    /// When batches are durable, `on_durable` gets the last of them, and then the messages are sent that
    /// depend on them.
    ///
    /// # Errors
    /// See [`OpenLogError`].
    pub fn open(
        dir: &Path,
        options: LogOptions,
        applied: EntryId,
        routes: Arc<Routes<P>>,
        mut on_durable: impl FnMut(Option<PersistId>, Synced) + Send + 'static,
        on_failure: OnFailure,
    ) -> Result<(Self, Recovered<P>), OpenLogError> {
        if options.must_exist && !has_files(dir) {
            return Err(OpenLogError::Missing);
        }
        // The state may be ahead of the log: entries are applied when a quorum holds them durably, and this
        // node's own sync may not have ended by then. So the state alone does not prove what the log must
        // hold.
        let (log, found) = wal::Log::open(dir, options.files, options.known_durable)?;
        let reader = log.reader();
        let on_group = move |group: wal::DurableGroup<Ticket<P>>| {
            let last = group.tickets.iter().filter_map(|ticket| ticket.persist).next_back();
            let (records, bytes) = (group.records, group.bytes);
            // Notify the owner first: a client that sees a write acknowledged with this vote and then reads
            // from this node must find the write durable.
            on_durable(last, Synced { records, bytes, took: group.write_time + group.sync_time });
            for message in group.tickets.into_iter().flat_map(|ticket| ticket.when_durable) {
                routes.send(message);
            }
        };
        let failed = Arc::clone(&on_failure);
        let writer = log.spawn(on_group, move |error| {
            failed(&format!("the log cannot be written: {error}: {}", error.source));
        })?;
        let (waiting, retain_bytes) = (VecDeque::new(), options.retain_bytes);
        let mut log_writer = Self {
            writer,
            waiting,
            retain_bytes,
            restore_bytes: 0,
            spare_bytes: u64::MAX,
            on_failure,
            failed: false,
            saves_space: false,
        };
        let recovered = log_writer.recover(&found, &reader, applied)?;
        Ok((log_writer, recovered))
    }

    /// Builds the replica's view of the log. A log that ends before the state is reset to follow it. That
    /// happens if the process exited between installing a snapshot and logging it, or before it synced
    /// entries that other nodes committed.
    fn recover(
        &mut self,
        found: &wal::Recovered,
        reader: &wal::Reader,
        applied: EntryId,
    ) -> Result<Recovered<P>, OpenLogError> {
        let promise = found.promise.map_or(Epoch::ZERO, epoch);
        let base = entry_id(found.base);
        if applied.index < base.index {
            return Err(OpenLogError::Gap { base, applied });
        }
        if reader.mark(applied.index.get()).map(entry_id) != Some(applied) {
            tracing::warn!(log = %entry_id(found.last), state = %applied, "the log ends before the state; resetting the log");
            self.submit(&[LogRecord::Base(applied)], None, Vec::new());
            let (base, last) = (applied, applied);
            return Ok(Recovered {
                promise,
                base,
                epochs: Vec::new(),
                last,
                applied,
                unapplied: Vec::new(),
                damaged: false,
            });
        }
        let last = entry_id(found.last);
        let mut unapplied: Vec<Arc<Entry<P>>> = Vec::new();
        let mut next = applied.index.next();
        while next <= last.index {
            unapplied.extend(read_entries(reader, next, REPLAY_BYTES)?);
            next = unapplied.last().map_or(next, |entry| entry.id.index.next());
        }
        let epochs = found.epochs.iter().map(|&(e, first)| (epoch(e), LogIndex::new(first))).collect();
        let base = entry_id(found.base);
        Ok(Recovered { promise, base, epochs, last, applied, unapplied, damaged: false })
    }

    /// Hands a batch to the log. The messages in `when_durable` are sent when it and all earlier batches are
    /// on disk.
    pub fn submit(
        &mut self,
        log: &[LogRecord<P>],
        persist: Option<PersistId>,
        when_durable: Vec<Outgoing<P>>,
    ) {
        let records = log.iter().map(record).collect();
        self.waiting.push_back(wal::Batch { records, ticket: Ticket { persist, when_durable } });
        self.push();
    }

    /// Submits the waiting batches, as far as the queue has capacity.
    pub fn push(&mut self) {
        while let Some(batch) = self.waiting.pop_front() {
            if self.failed {
                continue;
            }
            match self.writer.try_submit(batch) {
                Ok(()) => {}
                Err(wal::SubmitError::Full(batch)) => return self.waiting.push_front(batch),
                Err(wal::SubmitError::Closed) => self.fail("the log has stopped"),
                Err(wal::SubmitError::Invalid(reason)) => {
                    self.fail(&format!("the log rejected a record: {reason}"));
                }
            }
        }
    }

    fn fail(&mut self, reason: &str) {
        self.failed = true;
        (self.on_failure)(reason);
    }

    /// Whether the log keeps up. While it does not, no new requests should be accepted.
    pub fn keeps_up(&self) -> bool {
        self.waiting.is_empty()
    }

    /// A handle for reading.
    pub fn reader(&self) -> wal::Reader {
        self.writer.reader()
    }

    /// Whether the disk has no space for the next segment, or for a write.
    pub fn lacks_space(&self) -> bool {
        self.writer.lacks_space()
    }

    /// Whether the log waits for space, and so writes nothing.
    pub fn is_blocked(&self) -> bool {
        self.writer.is_blocked()
    }

    /// See [`wal::Writer::defer_spare`].
    pub fn defer_spare(&self, defers: bool) {
        self.writer.defer_spare(defers);
    }

    /// Whether to free space on a full disk: no entries are then retained for replicas that are down, and
    /// trimmed segments are removed.
    pub fn save_space(&mut self, saves_space: bool) {
        if std::mem::replace(&mut self.saves_space, saves_space) != saves_space {
            self.writer.save_space(saves_space);
        }
    }

    /// Lets the log grow to this size for a replica that is being restored, if that is more than usual. Copying a
    /// large state takes long, and the log has to hold all that is written meanwhile. No replica makes the log larger
    /// than the `spare` space of the disk, so a replica that lags never stops the writes.
    pub const fn allow_for_restores(&mut self, bytes: u64, spare: u64) {
        (self.restore_bytes, self.spare_bytes) = (bytes, spare);
    }

    /// Whether the log is so long that it pays to persist the state and trim the log. That is costly, because
    /// everything else has to wait for the disk. On a full disk, any log with a spare segment is long enough.
    pub fn is_long(&self) -> bool {
        let most = if self.saves_space || self.lacks_space() { 0 } else { self.retain_bytes / 2 * 3 };
        self.writer.reader().highest_beyond(most) > 0
    }

    /// Trims the log. Entries that a state durable up to `persisted` makes superfluous are dropped, except
    /// those kept for replicas that lag. Returns the entry before the first remaining one.
    ///
    /// Entries after `needed` are kept for a replica that is being restored, as long as the log does not grow
    /// out of proportion. Without them, the replica would have to be restored again and again as long as
    /// clients write.
    ///
    /// If the disk has no space for the next segment, nothing is kept for lagging replicas, because a trimmed
    /// segment can be used again.
    ///
    /// Files up to the one with the number `damaged` are always dropped as soon as they are superfluous.
    pub fn trim(&mut self, persisted: EntryId, needed: Option<LogIndex>, damaged: Option<u64>) -> EntryId {
        let reader = self.writer.reader();
        let retain_bytes = if self.writer.lacks_space() { 0 } else { self.retain_bytes };
        let retained = if self.saves_space { 0 } else { retain_bytes };
        let below = (reader.highest_beyond(retained) + 1).min(persisted.index.get() + 1);
        let allowed = if self.saves_space || self.writer.lacks_space() { 0 } else { self.restore_bytes };
        let most = retain_bytes.saturating_mul(RESTORE_FACTOR).max(allowed).min(self.spare_bytes);
        let needed = needed.filter(|_| reader.bytes() < most);
        let below = needed.map_or(below, |needed| below.min(needed.get() + 1));
        let below = damaged.map_or(below, |damaged| {
            below.max(reader.highest_upto(damaged) + 1).min(persisted.index.get() + 1)
        });
        self.writer.trim(below);
        entry_id(reader.base())
    }

    /// The number of the oldest remaining file.
    pub fn first_segment(&self) -> u64 {
        self.writer.reader().first_segment()
    }

    /// Begins a new file.
    pub fn roll(&mut self) {
        self.writer.roll();
        self.submit(&[], None, Vec::new());
    }

    /// Writes and syncs all submitted batches. Blocks.
    pub fn close(mut self) {
        self.writer.wait_no_longer();
        while let Some(batch) = self.waiting.pop_front() {
            if !self.failed && self.writer.submit(batch).is_err() {
                self.fail("the log has stopped");
            }
        }
        self.writer.close();
    }
}

/// Whether the directory has files of a log. If that is unknown, opening the log will report the problem.
fn has_files(dir: &Path) -> bool {
    let is_log = |file: std::io::Result<std::fs::DirEntry>| {
        file.map_or(true, |file| file.file_name().to_str().is_some_and(wal::is_segment))
    };
    match std::fs::read_dir(dir) {
        Ok(mut files) => files.any(is_log),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

/// Reads entries from `from` on: about `max_bytes` of them, and at least one if there is one.
///
/// # Errors
/// See [`ReadEntriesError`].
pub fn read_entries<P: Payload>(
    reader: &wal::Reader,
    from: LogIndex,
    max_bytes: u64,
) -> Result<Vec<Arc<Entry<P>>>, ReadEntriesError> {
    let decode = |entry: wal::Entry| {
        let body = Encoded::decode(entry.payload)
            .map_err(|source| ReadEntriesError::Decode { index: entry.mark.index, source })?;
        Ok(Arc::new(Entry { id: entry_id(entry.mark), body }))
    };
    reader.read(from.get(), max_bytes)?.into_iter().map(decode).collect()
}

/// Reads entries for another member. A failure is logged, and yields none.
#[must_use]
pub fn read_for_peer<P: Payload>(reader: &wal::Reader, read: &LogRead) -> Vec<Arc<Entry<P>>> {
    read_entries(reader, read.from, read.max_bytes as u64).unwrap_or_else(|error| {
        // After a trim, the member gets a snapshot instead.
        if !matches!(error, ReadEntriesError::Read(wal::ReadError::Trimmed { .. })) {
            tracing::warn!(to = %read.to, "cannot read entries for a member that lags: {error}");
        }
        Vec::new()
    })
}

/// Converts a record to the log's representation.
fn record<P>(record: &LogRecord<P>) -> wal::Record {
    match record {
        LogRecord::Promise(epoch) => wal::Record::Promise { epoch: wal_epoch(*epoch) },
        LogRecord::Entry(entry) => {
            wal::Record::Entry { mark: mark(entry.id), payload: entry.body.bytes().clone() }
        }
        LogRecord::Base(id) => wal::Record::Base { mark: mark(*id) },
    }
}

/// Converts an epoch to the log's representation.
#[must_use]
pub const fn wal_epoch(epoch: Epoch) -> wal::Epoch {
    wal::Epoch { counter: epoch.counter(), node: epoch.node().get() }
}

/// Converts an entry id to the log's representation.
#[must_use]
pub const fn mark(id: EntryId) -> wal::Mark {
    wal::Mark { epoch: wal_epoch(id.epoch), index: id.index.get() }
}

/// Converts an epoch from the log's representation.
#[must_use]
pub const fn epoch(epoch: wal::Epoch) -> Epoch {
    Epoch::new(epoch.counter, NodeId::new(epoch.node))
}

/// Converts an entry id from the log's representation.
#[must_use]
pub const fn entry_id(mark: wal::Mark) -> EntryId {
    EntryId::new(epoch(mark.epoch), LogIndex::new(mark.index))
}

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;

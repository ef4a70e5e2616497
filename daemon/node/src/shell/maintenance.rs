//! Disk maintenance: trims the log, monitors free space, and scrubs the log and the state.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvd_state::{Scrub, Scrubbed, Shortage, State};
use quorumkv_links::host::log_stall;
use quorumkv_protocol::client::DamagedPart;
use quorumkv_protocol::{EntryId, LogIndex};
use quorumkv_replica::{Stall, Status};
use quorumkv_wal::{DamagedSegment, VerifyError};
use tokio::sync::mpsc::UnboundedSender;

use crate::apply::{Applier, Job, LogWriter, SnapshotServer};
use crate::fatal::{DIRECTORY_GONE_ADVICE, die};
use crate::shared::{Done, Node, ScrubReport, Timed};

/// How often maintenance runs.
const INTERVAL: Duration = Duration::from_secs(1);

/// How often the size of the data is measured, which visits every file.
const MEASURE_INTERVAL: Duration = Duration::from_secs(60);

/// A full disk is reported for at least this long. Free space swings while the state is compacted, and writes
/// should not be accepted and refused in turn.
const MIN_FULL_TIME: Duration = Duration::from_secs(5);

/// The bytes of tables to scrub each time.
const SCRUB_BYTES: u64 = 8 << 20;

/// The pause after the last table, and after the last segment of the log, before the first is read again. It
/// is also the longest pause between parts.
const SCRUB_PAUSE: Duration = Duration::from_secs(10);

/// The pause after a part is this many times as long as its reading took, up to [`SCRUB_PAUSE`], because
/// clients need the CPU and the disk.
const SCRUB_PAUSE_RATIO: u32 = 99;

/// The log is not scrubbed if it grows so fast that all of it is replaced within this time.
const MIN_LOG_LIFETIME: Duration = Duration::from_secs(60);

/// Schedules the maintenance tasks, and handles their results.
#[derive(Debug)]
pub(super) struct Maintenance {
    node: Arc<Node>,
    snapshots: SnapshotServer,
    done: UnboundedSender<Done>,
    /// The directory on the disk that needs this much free space.
    directory: PathBuf,
    min_free_bytes: u64,
    /// When the disk last became full.
    full_since: Instant,
    /// The stall that was last logged.
    stall: Option<Stall>,
    done_at: Instant,
    /// Whether the state is being made durable, so that the log can be trimmed.
    persisting: bool,
    /// The scrub of the state; `None` while it runs.
    scrub: Option<Scrub>,
    /// When to continue with the tables.
    scrub_due: Instant,
    /// The last segment of the log that was scrubbed, and when to read the next one.
    verified: u64,
    verify_due: Instant,
    /// Where the log ended, and when.
    log_end: (u64, Instant),
    /// A damaged segment, until it is trimmed.
    damaged: Option<DamagedSegment>,
    /// When the size of the data was measured.
    measured: Option<Instant>,
}

fn timed<T>(read: impl FnOnce() -> T) -> Timed<T> {
    let started = Instant::now();
    (read(), started.elapsed())
}

/// When to continue after a part that took this long to read.
fn after(took: Duration) -> Instant {
    Instant::now() + (took * SCRUB_PAUSE_RATIO).min(SCRUB_PAUSE)
}

impl Maintenance {
    pub(super) fn new(
        node: Arc<Node>,
        snapshots: SnapshotServer,
        done: UnboundedSender<Done>,
        directory: PathBuf,
        min_free_bytes: u64,
    ) -> Self {
        let scrub = Scrub::new(node.state());
        Self {
            node,
            snapshots,
            done,
            directory,
            min_free_bytes,
            full_since: Instant::now(),
            stall: None,
            done_at: Instant::now(),
            persisting: false,
            scrub: Some(scrub),
            scrub_due: Instant::now(),
            verified: 0,
            verify_due: Instant::now(),
            log_end: (0, Instant::now()),
            damaged: None,
            measured: None,
        }
    }

    /// Runs the maintenance that is due.
    pub(super) fn tick(&mut self, status: &Status, log: &mut LogWriter, applier: &Applier) {
        let now = Instant::now();
        if now.duration_since(self.done_at) < INTERVAL {
            return;
        }
        self.done_at = now;
        log_stall(std::mem::replace(&mut self.stall, status.stall), status.stall);
        let is_applied =
            |damaged: &DamagedSegment| log.reader().highest_upto(damaged.sequence) <= status.applied.get();
        let must_go = self.damaged.as_ref().is_some_and(is_applied);
        log.save_space(self.node.state().needs_log_space());
        if (log.is_long() || must_go) && !self.persisting && !status.damaged {
            self.persisting = true;
            applier.submit(Job::Persist);
        }
        self.snapshots.expire();
        self.node.limits.snapshots.expire();
        self.node.metrics.access(&self.node.state().access());
        self.node.metrics.usage(self.node.state().lease_count(), self.node.state().history_bytes());
        self.node.metrics.cache(self.node.state().cached_bytes(), self.node.state().take_blocking_reads());
        self.check_free_space(log);
        self.scrub(log);
    }

    fn check_free_space(&mut self, log: &mut LogWriter) {
        let (directory, done, min_free) = (self.directory.clone(), self.done.clone(), self.min_free_bytes);
        let is_measured = self.measured.is_none_or(|at| at.elapsed() >= MEASURE_INTERVAL);
        if is_measured {
            self.measured = Some(Instant::now());
        }
        let (node, log_bytes) = (Arc::clone(&self.node), log.reader().bytes());
        // On a full disk, the next segment must not take the space in which deletes free more.
        let is_full = self.node.health.disk_shortage().is_some();
        log.defer_spare(is_full);
        let (is_log_blocked, log_lacks_space) = (log.is_blocked(), log.lacks_space() && !is_full);
        let status = move |state: &State| {
            if is_log_blocked || log_lacks_space {
                state.share_reserve();
            }
            state.disk_status(min_free)
        };
        self.node.tasks.spawn_blocking(move || match status(node.state()) {
            Ok(disk) => {
                let _ = done.send(Done::DiskChecked(disk.shortage));
                node.metrics.disk_free(disk.free_bytes);
                // A database may be removed while its files are counted. The next measurement will succeed.
                if is_measured && let Ok(state_bytes) = node.state().disk_bytes() {
                    node.metrics.data(state_bytes, log_bytes);
                }
            }
            // Open files keep working, but their data would be gone after a restart.
            Err(error) if error.kind() == io::ErrorKind::NotFound && !node.stopping.is_cancelled() => {
                die(&format!("the data directory {} is gone; {DIRECTORY_GONE_ADVICE}", directory.display()))
            }
            Err(error) => tracing::warn!("cannot read the free space of the disk: {error}"),
        });
    }

    /// Scrubs a part of the state's tables, and a segment of the log.
    fn scrub(&mut self, log: &LogWriter) {
        let Some(mut scrub) = self.scrub.take() else { return };
        let (reader, done, verified) = (log.reader(), self.done.clone(), self.verified);
        let now = Instant::now();
        let is_state_due = now >= self.scrub_due;
        let is_due = now >= self.verify_due && self.damaged.is_none();
        let is_log_due = !self.is_log_short_lived(log) && is_due;
        self.node.tasks.spawn_blocking(move || {
            let state = is_state_due.then(|| timed(|| scrub.step(SCRUB_BYTES)));
            let verify = || reader.verify_after(verified).map(|verified| verified.unwrap_or(0));
            let log = is_log_due.then(|| timed(verify));
            let _ = done.send(Done::Scrubbed(Box::new(ScrubReport { scrub, state, log })));
        });
    }

    /// Whether other entries will soon replace all of the log. It is then not read back, because clients need
    /// the disk. Its entries are soon durable in the state, which is scrubbed.
    fn is_log_short_lived(&mut self, log: &LogWriter) -> bool {
        let (reader, now) = (log.reader(), Instant::now());
        let (end, at) = std::mem::replace(&mut self.log_end, (reader.end(), now));
        let pace = (reader.end() - end) as f64 / now.duration_since(at).as_secs_f64();
        pace * MIN_LOG_LIFETIME.as_secs_f64() > reader.bytes() as f64
    }

    /// Schedules the next scrub. If the state is damaged, returns its database and a description.
    pub(super) fn on_scrubbed(&mut self, report: ScrubReport, log: &mut LogWriter) -> Option<(u64, String)> {
        let mut state_damage = None;
        let database = report.scrub.database();
        self.scrub = Some(report.scrub);
        match report.state {
            None => {}
            Some((Ok(Scrubbed::Continues), took)) => self.scrub_due = after(took),
            Some((Ok(Scrubbed::Intact), _)) => self.scrub_due = Instant::now() + SCRUB_PAUSE,
            Some((Ok(Scrubbed::Damaged(what)), _)) => state_damage = Some((database, what)),
            Some((Err(error), _)) => tracing::warn!("cannot scrub the state: {error}"),
        }
        match report.log {
            None => {}
            Some((Ok(verified), took)) => {
                self.verified = verified;
                self.verify_due = if verified == 0 { Instant::now() + SCRUB_PAUSE } else { after(took) };
            }
            Some((Err(VerifyError::Damaged(damaged)), _)) => self.log_damaged(damaged, log),
            Some((Err(VerifyError::Io(error)), _)) => tracing::warn!("cannot scrub the log: {error}"),
        }
        state_damage
    }

    /// Entries of the damaged segment that are not applied yet are still in memory. Once they are applied and
    /// the state is durable, the segment can be deleted.
    fn log_damaged(&mut self, damaged: DamagedSegment, log: &mut LogWriter) {
        tracing::error!("the log: {damaged}; it is removed as soon as the state holds its entries durably");
        self.node.health.damage_found(DamagedPart::Log, damaged.to_string());
        if damaged.is_active {
            log.roll();
        }
        self.damaged = Some(damaged);
    }

    /// Trims the log up to the entry that the state has `persisted`, if any. Returns the new base of the log.
    pub(super) fn on_persisted(
        &mut self,
        persisted: Option<EntryId>,
        slowest_follower: Option<LogIndex>,
        log: &mut LogWriter,
    ) -> Option<EntryId> {
        self.persisting = false;
        let persisted = persisted?;
        let damaged = self.damaged.as_ref();
        let needed = self.snapshots.oldest().into_iter().chain(slowest_follower).min();
        // A log beyond the state's size would take longer to send than a snapshot. But a replica that is being
        // restored would fall behind again during each further one.
        let (state_bytes, free_bytes) = self.node.metrics.state_and_free_bytes();
        let wanted = if self.snapshots.is_restoring() { u64::MAX } else { state_bytes };
        log.allow_for_restores(wanted, free_bytes.saturating_sub(self.min_free_bytes));
        let base = log.trim(persisted, needed, damaged.map(|damaged| damaged.sequence));
        if damaged.is_some_and(|damaged| log.first_segment() > damaged.sequence) {
            self.damaged = None;
            tracing::info!("the damaged part of the log was removed; it was no longer needed");
            self.node.health.damage_repaired(Some(DamagedPart::Log));
        }
        Some(base)
    }

    /// Publishes the result of a free-space check, and logs a change. Returns whether this node's disk counts
    /// as full.
    pub(super) fn on_disk_checked(&mut self, found: Option<Shortage>) -> bool {
        let before = self.node.health.disk_shortage();
        if before.is_none() && found.is_some() {
            self.full_since = Instant::now();
        }
        let own = found.or_else(|| before.filter(|_| self.full_since.elapsed() < MIN_FULL_TIME));
        self.node.health.set_disk(own);
        match own {
            _ if own == before => {}
            Some(shortage) => {
                tracing::warn!("{shortage}: writes are refused unless a majority of the nodes has space");
            }
            None => tracing::info!("the disk has free space again"),
        }
        own.is_some()
    }
}

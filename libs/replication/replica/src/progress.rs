//! The leader's knowledge of one replica's log, which decides the next append: etcd's `Progress`.

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::{EntryId, LogIndex};

use crate::input::Settings;
use crate::stall::StallTimer;
use crate::time::Timestamp;

/// The assumed throughput of a slow replica.
const SLOW_BYTES_PER_MICROSECOND: usize = 8;

/// More bytes than this may take a slow link longer than the timeout, and are costly to send again.
const SMALL_BYTES: usize = 8 << 10;

/// The replication progress of one replica.
#[derive(Debug)]
pub(crate) struct Progress {
    /// Everything up to here is durable there and equal to the leader's log.
    pub(crate) matched: LogIndex,
    /// The last index that its state has applied, as last reported.
    pub(crate) applied: LogIndex,
    /// The next index to send.
    pub(crate) next: LogIndex,
    pub(crate) phase: Phase,
    in_flight: VecDeque<SentAppend>,
    bytes_in_flight: usize,
    /// The correlation of the last probe.
    probe: u64,
    /// The correlation of the last heartbeat that it has answered. All that was sent before has arrived, or is lost.
    pub(crate) reached: u64,
    /// When the last answer that moved `matched` came, or the first append after a pause went.
    advanced: Timestamp,
    /// The last commit index sent to it.
    pub(crate) commit_sent: LogIndex,
    /// When the replica last answered anything.
    pub(crate) heard: Timestamp,
    /// `heard`, advanced by the leader's own pauses since.
    excused: Timestamp,
    /// How long it took to acknowledge the last streamed append, which includes its sync.
    pub(crate) latency: Option<Duration>,
    /// When the last heartbeat was sent that it has answered without having promised another epoch.
    pub(crate) confirmed: Timestamp,
    /// Whether entries for it are being read from the disk.
    pub(crate) reading: bool,
    /// Runs while such a read does not return.
    pub(crate) read: StallTimer,
    /// Since when these reads have failed.
    pub(crate) unreadable_since: Option<Timestamp>,
    /// Whether its disk is nearly full, as last reported.
    pub(crate) disk_full: bool,
    /// Runs while it answers, but acknowledges nothing of what is committed.
    pub(crate) stall: StallTimer,
    /// Whether its state is damaged, as last reported.
    pub(crate) damaged: bool,
    /// The configuration that removes it. Replication continues until that is committed.
    pub(crate) leaving: Option<LogIndex>,
}

/// An append without an answer.
#[derive(Debug)]
struct SentAppend {
    upto: LogIndex,
    bytes: usize,
    at: Timestamp,
    correlation: u64,
}

/// The replication mode of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// The match point is unknown: one append at a time until one is accepted.
    Probing {
        /// When the last probe was sent; `None` if the next may go at once.
        sent: Option<Timestamp>,
    },
    /// Appends are pipelined.
    Streaming,
    /// The replica needs a snapshot.
    Restoring {
        /// When the replica was last told to restore.
        notified: Timestamp,
    },
}

impl Progress {
    pub(crate) const fn new(next: LogIndex, now: Timestamp) -> Self {
        Self {
            matched: LogIndex::ZERO,
            applied: LogIndex::ZERO,
            next,
            phase: Phase::Probing { sent: None },
            in_flight: VecDeque::new(),
            bytes_in_flight: 0,
            probe: 0,
            reached: 0,
            advanced: now,
            commit_sent: LogIndex::ZERO,
            heard: now,
            excused: now,
            latency: None,
            confirmed: Timestamp::ZERO,
            reading: false,
            read: StallTimer::IDLE,
            unreadable_since: None,
            disk_full: false,
            stall: StallTimer::IDLE,
            damaged: false,
            leaving: None,
        }
    }

    /// Appends without an answer.
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// For how long it has not answered, without the leader's own pauses.
    pub(crate) fn silence(&self, now: Timestamp) -> Duration {
        now.since(self.heard.max(self.excused))
    }

    /// Discounts a pause of the leader, during which it could not hear the replica.
    pub(crate) fn excuse(&mut self, now: Timestamp, pause: Duration) {
        self.excused = now.min(self.heard.max(self.excused) + pause);
    }

    /// Starts probing after `here`.
    pub(crate) fn probe_after(&mut self, here: EntryId) {
        self.unreadable_since = None;
        self.next = here.index.next();
        self.phase = Phase::Probing { sent: None };
        self.forget_in_flight();
    }

    fn forget_in_flight(&mut self) {
        // The appends may only be slow, so an earlier measurement would be too short.
        self.latency = None;
        self.in_flight.clear();
        self.bytes_in_flight = 0;
    }

    /// Whether another append may be sent now.
    pub(crate) fn may_send(
        &self,
        last: LogIndex,
        now: Timestamp,
        timeout: Duration,
        settings: &Settings,
    ) -> bool {
        match self.phase {
            Phase::Probing { sent } => {
                sent.is_none_or(|sent| now.since(sent) >= self.answer_timeout(timeout))
            }
            Phase::Streaming => {
                // A heartbeat has to wait for all that was sent before it.
                let is_window_full =
                    !self.in_flight.is_empty() && self.bytes_in_flight >= settings.window_bytes;
                self.next <= last && self.in_flight.len() < settings.pipeline && !is_window_full
            }
            Phase::Restoring { .. } => false,
        }
    }

    /// The reply timeout, extended by the time to transfer and write the bytes in flight.
    fn answer_timeout(&self, timeout: Duration) -> Duration {
        timeout + Duration::from_micros((self.bytes_in_flight / SLOW_BYTES_PER_MICROSECOND) as u64)
    }

    /// Records a sent append with entries up to `upto`.
    pub(crate) fn sent(
        &mut self,
        upto: LogIndex,
        bytes: usize,
        committed: LogIndex,
        correlation: u64,
        now: Timestamp,
    ) {
        self.commit_sent = committed;
        self.unreadable_since = None;
        match &mut self.phase {
            Phase::Probing { sent } => {
                *sent = Some(now);
                (self.bytes_in_flight, self.probe) = (bytes, correlation);
            }
            Phase::Streaming => {
                if self.in_flight.is_empty() {
                    self.advanced = now;
                    self.bytes_in_flight = 0;
                }
                self.in_flight.push_back(SentAppend { upto, bytes, at: now, correlation });
                self.bytes_in_flight += bytes;
                self.next = upto.next();
            }
            Phase::Restoring { .. } => {}
        }
    }

    /// Records an acknowledgement up to `durable`.
    pub(crate) fn accepted(&mut self, durable: LogIndex, now: Timestamp) {
        self.matched = self.matched.max(durable);
        self.next = self.next.max(self.matched.next());
        self.phase = Phase::Streaming;
        self.advanced = now;
        while let Some(sent) = self.in_flight.pop_front_if(|sent| sent.upto <= durable) {
            self.latency = Some(now.since(sent.at));
            self.bytes_in_flight -= sent.bytes;
        }
    }

    /// Records a conflict at `at`; the logs may match at `hint`. Returns false if the reply is stale.
    pub(crate) fn diverged(&mut self, at: LogIndex, hint: EntryId) -> bool {
        let current = match self.phase {
            // The appends that followed the conflicting one are each rejected too.
            Phase::Probing { .. } => at == self.next.previous(),
            Phase::Streaming => at >= self.matched,
            Phase::Restoring { .. } => false,
        };
        if current {
            self.probe_after(hint);
        }
        current
    }

    /// Backs off, because the next entries cannot be sent now.
    pub(crate) fn pause(&mut self, now: Timestamp) {
        self.phase = Phase::Probing { sent: Some(now) };
        self.forget_in_flight();
    }

    /// Appends that were sent and not answered may be lost.
    pub(crate) fn disconnected(&mut self) {
        self.unreadable_since = None;
        match &mut self.phase {
            Phase::Streaming => {
                mutant!(LostAppendsNotResent => return self.forget_in_flight());
                self.next = self.matched.next();
                self.phase = Phase::Probing { sent: None };
            }
            Phase::Probing { sent } => *sent = None,
            Phase::Restoring { .. } => {}
        }
        self.forget_in_flight();
    }

    /// Advances the stall timer. The transfer of a snapshot neither begins a stall nor ends one.
    pub(crate) fn tick(&mut self, now: Timestamp, committed: LogIndex, settings: &Settings) {
        let is_due = self.matched < committed
            && now.since(self.heard) < settings.quorum_silence
            && (!matches!(self.phase, Phase::Restoring { .. }) || self.stall.has_expired(settings));
        self.stall.tick(now, is_due.then_some(self.matched.get()), settings);
        self.read.tick(now, self.reading.then_some(self.next.get()), settings);
    }

    /// Holds the timeout of a large append back until a later heartbeat is answered, because it is still on its way.
    pub(crate) fn await_arrival(&mut self, now: Timestamp) {
        if mutant!(SlowAppendsRepeated => true, else self.bytes_in_flight <= SMALL_BYTES) {
            return;
        }
        match (&mut self.phase, self.in_flight.front()) {
            (Phase::Probing { sent: Some(sent) }, _) if self.probe > self.reached => *sent = now,
            (Phase::Streaming, Some(oldest)) if oldest.correlation > self.reached => self.advanced = now,
            _ => {}
        }
    }

    /// Whether the appends in flight have timed out.
    pub(crate) fn is_stuck(&self, now: Timestamp, timeout: Duration) -> bool {
        mutant!(LostAppendsNotResent => return false);
        self.phase == Phase::Streaming
            && !self.in_flight.is_empty()
            && now.since(self.advanced) >= self.answer_timeout(timeout)
    }
}

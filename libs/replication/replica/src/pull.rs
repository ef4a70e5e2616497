//! Catch-up from another replica: by entries, or by a snapshot if the source has trimmed them.
//!
//! A candidate pulls the best log of its quorum; a follower pulls when its leader tells it to restore. This
//! module also serves entries, and [`push`](crate::push) serves snapshots.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorumkv_mutants::mutant;
use quorumkv_protocol::entry::Entry;
use quorumkv_protocol::peer::{PeerMessage, Propagate, PropagateReply, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{EntryId, Epoch, LogIndex, NodeId};

use crate::core::Core;
use crate::effects::{LogPurpose, LogRead, Task};
use crate::machine::Machine;
use crate::push::{MAX_WINDOW_BYTES, MAX_WINDOW_CHUNKS};
use crate::time::Timestamp;

/// A pull in progress.
#[derive(Debug)]
struct Pull {
    source: NodeId,
    epoch: Epoch,
    /// Whether the state is damaged, so that entries do not help.
    whole: bool,
    /// The next chunk to ask for, once a snapshot has begun.
    position: Option<SnapshotPosition>,
    phase: Phase,
    /// The chunks that have arrived while another was being stored.
    early: VecDeque<SnapshotChunk>,
    /// When the last fetch was sent, or a part of an answer arrived.
    asked: Timestamp,
    /// Fetches in a row without an answer.
    unanswered: u32,
    /// Whether a chunk could not be stored since the last fetch.
    rejected: bool,
    /// Since when the disk owes a chunk or the installation.
    storing_since: Option<Timestamp>,
    /// When the first chunk was submitted that could not be stored. Later chunks are no proof of progress: a
    /// snapshot that does not fit fails at the same place each time.
    failing_since: Option<Timestamp>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// A fetch is in flight.
    Asking,
    /// A chunk is being stored: this one, counted as in [`Chunks`].
    Writing(u64),
    /// The snapshot is being installed. This cannot be cancelled.
    Installing,
}

/// Counts the chunks submitted for storage. They are stored and reported in order, so the count distinguishes
/// a report from one that belongs to an earlier pull, even of the same snapshot.
#[derive(Default, Debug)]
struct Chunks {
    submitted: u64,
    reported: u64,
}

impl Chunks {
    /// Counts a report. Returns the pull that waits for it, if that is still active.
    fn reported<'a>(&mut self, pull: &'a mut Option<Pull>) -> Option<&'a mut Pull> {
        self.reported += 1;
        let is_this = |phase| {
            mutant!(ChunkOfEarlierPull => matches!(phase, Phase::Writing(_)),
                else phase == Phase::Writing(self.reported))
        };
        pull.as_mut().filter(|pull| is_this(pull.phase))
    }
}

/// Unanswered fetches after which a candidate looks for another source.
const MAX_UNANSWERED_FETCHES: u32 = 3;

/// The pause after a snapshot did not fit on a disk that is still full. The source cannot trim its log while it
/// serves one, so attempts without a pause would fill its disk too.
const FULL_DISK_BACKOFF: Duration = Duration::from_secs(30);

/// A snapshot beyond this index would exhaust the index space.
const MAX_SNAPSHOT_INDEX: LogIndex = LogIndex::new(1 << 62);

impl Pull {
    const fn new(source: NodeId, epoch: Epoch) -> Self {
        Self {
            source,
            epoch,
            whole: false,
            position: None,
            phase: Phase::Asking,
            early: VecDeque::new(),
            asked: Timestamp::ZERO,
            unanswered: 0,
            rejected: false,
            storing_since: None,
            failing_since: None,
        }
    }
}

/// This replica's pull from another, if there is one.
#[derive(Debug, Default)]
pub(crate) struct Puller {
    pull: Option<Pull>,
    chunks: Chunks,
}

impl Puller {
    /// Whether anything is being fetched.
    pub(crate) const fn is_active(&self) -> bool {
        self.pull.is_some()
    }

    /// Whether a snapshot is about to replace the log. Until then, the log must be neither changed nor
    /// reported.
    pub(crate) fn is_installing(&self) -> bool {
        self.pull.as_ref().is_some_and(|pull| pull.phase == Phase::Installing)
    }

    /// How long the current step of a snapshot has been waiting for the disk, or the time since its first failure.
    pub(crate) fn waiting(&self, now: Timestamp) -> Duration {
        self.pull
            .as_ref()
            .and_then(|pull| pull.failing_since.or(pull.storing_since))
            .map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Fetches what follows this node's log from `source`.
    pub(crate) fn begin<M: Machine>(&mut self, core: &mut Core<M>, source: NodeId, epoch: Epoch) {
        self.pull = Some(Pull::new(source, epoch));
        self.fetch(core);
    }

    /// Fetches the full state of `source` to replace a damaged one.
    pub(crate) fn begin_full<M: Machine>(&mut self, core: &mut Core<M>, source: NodeId, epoch: Epoch) {
        self.pull = Some(Pull { whole: true, ..Pull::new(source, epoch) });
        self.fetch(core);
    }

    /// Forgets the pull, unless its snapshot is being installed.
    pub(crate) fn cancel(&mut self) {
        if !self.is_installing() {
            self.pull = None;
        }
    }

    /// Ends the pull.
    pub(crate) fn end(&mut self) {
        self.pull = None;
    }

    /// Appends extend the log again, so a pull that only served that purpose is not needed.
    pub(crate) fn on_entries_appended(&mut self) {
        if self.pull.as_ref().is_some_and(|pull| mutant!(EntriesEndRepair => true, else !pull.whole)) {
            self.cancel();
        }
    }

    /// The source responded: fetch the next batch.
    pub(crate) fn advance<M: Machine>(&mut self, core: &mut Core<M>) {
        if let Some(pull) = &mut self.pull {
            pull.unanswered = 0;
        }
        self.fetch(core);
    }

    fn fetch<M: Machine>(&mut self, core: &mut Core<M>) {
        let after = core.log.last_id();
        self.fetch_after(core, after);
    }

    /// Asks the source for what follows an entry.
    pub(crate) fn fetch_after<M: Machine>(&mut self, core: &mut Core<M>, after: EntryId) {
        let Some(pull) = &mut self.pull else { return };
        pull.phase = Phase::Asking;
        pull.asked = core.now;
        pull.rejected = false;
        let fetch =
            Propagate::Fetch { epoch: pull.epoch, after, resume: pull.position.clone(), whole: pull.whole };
        core.out.send(pull.source, PeerMessage::Propagate(fetch));
    }

    fn is_asked(&self, from: NodeId, epoch: Epoch) -> bool {
        let is_asked =
            |pull: &Pull| pull.source == from && pull.epoch == epoch && pull.phase == Phase::Asking;
        self.pull.as_ref().is_some_and(is_asked)
    }

    /// Whether entries are expected from this node.
    pub(crate) fn wants_entries(&self, from: NodeId, epoch: Epoch) -> bool {
        self.is_asked(from, epoch) && self.pull.as_ref().is_some_and(|pull| !pull.whole)
    }

    /// Handles a snapshot chunk. If the source already follows a later epoch, returns that epoch, which
    /// supersedes this pull's.
    pub(crate) fn on_chunk<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        from: NodeId,
        epoch: Epoch,
        chunk: SnapshotChunk,
    ) -> Option<Epoch> {
        let is_wanted =
            |pull: &Pull| pull.source == from && pull.epoch == epoch && pull.phase != Phase::Installing;
        if !self.pull.as_ref().is_some_and(is_wanted) {
            return None;
        }
        if crc32c::crc32c(&chunk.data) != chunk.checksum {
            core.protocol_violation(from, "snapshot chunk has a checksum mismatch");
            return None;
        }
        let snapshot = chunk.position.snapshot;
        if snapshot.index > MAX_SNAPSHOT_INDEX {
            core.protocol_violation(from, "snapshot index is implausibly far ahead");
            return None;
        }
        if mutant!(SnapshotOfLaterEpoch => false, else snapshot.epoch > epoch) {
            // The source has followed a later leader since the request. Entries of that epoch must not enter
            // a log that is opened in this one.
            return Some(snapshot.epoch);
        }
        let early = &mut self.pull.as_mut()?.early;
        let bytes: usize = early.iter().map(|chunk| chunk.data.len()).sum();
        if bytes <= MAX_WINDOW_BYTES && early.len() <= MAX_WINDOW_CHUNKS {
            early.push_back(chunk);
        }
        self.store_next(core);
        None
    }

    /// Stores the next chunk if it has arrived, and drops those before it that are of no use.
    fn store_next<M: Machine>(&mut self, core: &mut Core<M>) {
        let Some(pull) = self.pull.as_mut().filter(|pull| pull.phase == Phase::Asking) else { return };
        let is_next = |SnapshotChunk { position, .. }: &SnapshotChunk| {
            let follows = position.cursor.is_empty() || pull.position.as_ref() == Some(position);
            // Otherwise it is a late answer: by now more is committed here.
            follows && core.needs_snapshot(position.snapshot)
        };
        let Some(chunk) = std::iter::from_fn(|| pull.early.pop_front()).find(is_next) else { return };
        pull.unanswered = 0;
        pull.position = Some(chunk.position.clone());
        pull.storing_since = Some(core.now);
        self.chunks.submitted += 1;
        pull.phase = Phase::Writing(self.chunks.submitted);
        core.out.effects.tasks.push(Task::WriteChunk(chunk));
    }

    /// A part of a large message has arrived, which on a slow link is the answer. A replica that repairs its state
    /// also gets appends, which prove nothing.
    pub(crate) fn on_heard(&mut self, node: NodeId, now: Timestamp) {
        if let Some(pull) = self.pull.as_mut().filter(|it| it.source == node && !it.whole && !it.rejected) {
            (pull.asked, pull.unanswered) = (now, 0);
        }
    }

    /// A chunk was stored: acknowledge it with a fetch of the next one, or install the snapshot.
    pub(crate) fn chunk_written<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        snapshot: EntryId,
        next: Option<Bytes>,
    ) {
        let Some(pull) = self.chunks.reported(&mut self.pull) else { return };
        match mutant!(SnapshotHalfApplied => None, else next) {
            Some(cursor) => {
                pull.position = Some(SnapshotPosition { snapshot, cursor });
                pull.storing_since = None;
                self.fetch(core);
                self.store_next(core);
            }
            None if core.needs_snapshot(snapshot) => {
                pull.phase = Phase::Installing;
                pull.storing_since = Some(core.now);
                core.out.effects.tasks.push(Task::Install { snapshot });
            }
            None => self.cancel(),
        }
    }

    /// A snapshot could not be stored: restart at the next fetch.
    pub(crate) fn chunk_rejected(&mut self) {
        if let Some(pull) = self.chunks.reported(&mut self.pull) {
            pull.position = None;
            pull.early.clear();
            pull.phase = Phase::Asking;
            pull.rejected = true;
            pull.failing_since = pull.failing_since.or(pull.storing_since);
        }
    }

    /// The source cannot serve now: the next tick asks again.
    pub(crate) fn on_unavailable(&mut self, from: NodeId, epoch: Epoch) {
        if self.is_asked(from, epoch)
            && let Some(pull) = &mut self.pull
        {
            pull.position = None;
        }
    }

    /// Retries an unanswered fetch. Returns true if the source is abandoned, which only a candidate does: a
    /// follower can only ask its leader, and keeps retrying until the leader changes.
    pub(crate) fn tick<M: Machine>(&mut self, core: &mut Core<M>, is_candidate: bool) -> bool {
        let Some(pull) = &mut self.pull else { return false };
        let backs_off = pull.rejected && core.disk_full && !is_candidate;
        let pause = if backs_off { FULL_DISK_BACKOFF } else { core.settings.resend };
        if pull.phase != Phase::Asking || core.now.since(pull.asked) < pause {
            return false;
        }
        pull.unanswered += 1;
        if pull.unanswered >= MAX_UNANSWERED_FETCHES && is_candidate {
            self.pull = None;
            return true;
        }
        self.fetch(core);
        false
    }
}

impl<M: Machine> Core<M> {
    /// Whether a snapshot has entries that are not committed locally, or repairs a damaged state.
    fn needs_snapshot(&self, snapshot: EntryId) -> bool {
        let repairs = self.integrity.is_repaired_by(snapshot.index) && self.log.holds(snapshot);
        snapshot.index > self.committed || repairs
    }

    /// Whether the state is fit to be copied.
    pub(crate) fn may_serve_state(&self) -> bool {
        mutant!(DamagedServes => true, else !self.integrity.may_be_incorrect())
    }

    /// Sends another replica the entries after `previous`.
    pub(crate) fn serve_entries(&mut self, from: NodeId, correlation: u64, epoch: Epoch, previous: EntryId) {
        let next = previous.index.next();
        if next > self.log.last() || next >= self.log.first_in_memory() {
            let entries = self.entries_from(next, self.settings.append_bytes);
            let fetched = PropagateReply::Fetched { epoch, previous, entries };
            return self.out.reply(from, correlation, fetched.into());
        }
        let purpose = LogPurpose::Fetch { correlation, epoch };
        let read = LogRead { from: next, max_bytes: self.settings.append_bytes, to: from, purpose };
        self.out.effects.tasks.push(Task::ReadLog(read));
    }

    /// Entries for another replica's fetch came from the disk.
    pub(crate) fn serve_fetched(
        &mut self,
        to: NodeId,
        correlation: u64,
        epoch: Epoch,
        entries: Vec<Arc<Entry<M::Payload>>>,
    ) {
        let previous = entries.first().and_then(|first| self.log.id_at(first.id.index.previous()));
        let reply = match previous {
            // The cluster may have been upgraded since the request.
            Some(previous) if epoch == self.promise && !self.is_outdated(to) => {
                PropagateReply::Fetched { epoch, previous, entries }
            }
            _ => PropagateReply::Unavailable { epoch },
        };
        self.out.reply(to, correlation, reply.into());
    }
}

//! The source's side of a snapshot transfer: it sends chunks ahead of the fetches, which acknowledge them
//! (docs/design/recovery.md#catching-up).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorumkv_mutants::mutant;
use quorumkv_protocol::peer::{PropagateReply, SnapshotChunk, SnapshotPosition};
use quorumkv_protocol::{Epoch, NodeId};

use crate::core::Core;
use crate::effects::Task;
use crate::machine::Machine;
use crate::time::Timestamp;

/// The bytes in flight are those that were acknowledged within this time, so that they follow the link's rate.
const WINDOW_TIME: Duration = Duration::from_secs(2);

/// The bounds on the bytes in flight. A receiver keeps that much in memory.
const MIN_WINDOW_BYTES: usize = 2 << 20;
pub(crate) const MAX_WINDOW_BYTES: usize = 32 << 20;
pub(crate) const MAX_WINDOW_CHUNKS: usize = 512;

/// Once chunks were sent in vain, only this fraction of the bytes acknowledged since may be in flight.
const CAUTIOUS_SHARE: usize = 8;

/// A chunk counts as lost when it would have arrived at half a megabit per second.
const MICROSECONDS_PER_BYTE: u64 = 16;

/// That time doubles with each repetition in a row, up to this many times.
const MAX_DOUBLINGS: u32 = 3;

/// Receivers of 0.3.0 drop the chunks that arrive while they store one.
const KEEPS_EARLY_CHUNKS: u16 = 6;

/// A transfer without any progress for this long is forgotten.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// A replica's request for the chunk at `resume`, or for the first.
#[derive(Debug)]
pub(crate) struct ChunkRequest {
    pub(crate) from: NodeId,
    pub(crate) correlation: u64,
    pub(crate) epoch: Epoch,
    pub(crate) resume: Option<SnapshotPosition>,
}

/// The transfer to one replica.
#[derive(Debug)]
struct Push {
    /// The latest request. All chunks before its position are stored.
    request: ChunkRequest,
    /// The chunks that were sent since: the position after each, unless it is the last, and its bytes.
    in_flight: VecDeque<(Option<SnapshotPosition>, usize)>,
    /// When the position last moved, or a chunk was sent while none was in flight.
    advanced: Timestamp,
    /// The acknowledgements within [`WINDOW_TIME`], with their bytes.
    recent: VecDeque<(Timestamp, usize)>,
    acknowledged_bytes: usize,
    is_cautious: bool,
    repetitions: u32,
}

/// A chunk that is being read. There is at most one for each replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Read {
    Wanted,
    /// Its transfer has ended, or has continued elsewhere.
    Obsolete,
}

/// The transfers from this replica.
#[derive(Debug, Default)]
pub(crate) struct Pusher {
    pushes: BTreeMap<NodeId, Push>,
    reads: BTreeMap<NodeId, Read>,
}

impl Push {
    fn new(request: ChunkRequest, now: Timestamp) -> Self {
        Self {
            is_cautious: request.resume.is_some(),
            request,
            in_flight: VecDeque::new(),
            advanced: now,
            recent: VecDeque::new(),
            acknowledged_bytes: 0,
            repetitions: 0,
        }
    }

    /// Drops the chunks before this position. Returns false if none of them leads there.
    fn acknowledge(&mut self, position: Option<&SnapshotPosition>, now: Timestamp) -> bool {
        let leads_there = |(next, _): &(Option<_>, _)| next.is_some() && next.as_ref() == position;
        let Some(last) = self.in_flight.iter().position(leads_there) else { return false };
        let bytes = self.in_flight.drain(..=last).map(|(_, bytes)| bytes).sum();
        self.recent.push_back((now, bytes));
        while self.recent.pop_front_if(|(at, _)| now.since(*at) > WINDOW_TIME).is_some() {}
        self.acknowledged_bytes += bytes;
        (self.advanced, self.repetitions) = (now, 0);
        true
    }

    fn is_overdue(&self, now: Timestamp, resend: Duration) -> bool {
        let Some(&(_, bytes)) = self.in_flight.front() else { return false };
        let transfer = (bytes as u64 * MICROSECONDS_PER_BYTE) << self.repetitions.min(MAX_DOUBLINGS);
        mutant!(SlowChunksRepeated => true,
            else now.since(self.advanced) >= resend + Duration::from_micros(transfer))
    }

    /// Whether a chunk may follow those in flight. The first travels alone, since the receiver may skip what follows.
    fn has_room(&self) -> bool {
        let rate: usize = self.recent.iter().map(|(_, bytes)| bytes).sum();
        let window = rate.clamp(MIN_WINDOW_BYTES, MAX_WINDOW_BYTES);
        let window =
            if self.is_cautious { window.min(self.acknowledged_bytes / CAUTIOUS_SHARE) } else { window };
        let bytes: usize = self.in_flight.iter().map(|(_, bytes)| bytes).sum();
        self.acknowledged_bytes > 0 && bytes < window && self.in_flight.len() < MAX_WINDOW_CHUNKS
    }
}

impl Pusher {
    /// Takes a request as an acknowledgement, as a repetition, or as the wish to continue elsewhere.
    pub(crate) fn on_request<M: Machine>(&mut self, core: &mut Core<M>, request: ChunkRequest) {
        let (to, now) = (request.from, core.now);
        self.pushes.retain(|_, push| now.since(push.advanced) < IDLE_TIMEOUT);
        let mut repetitions = 0;
        if let Some(push) = self.pushes.get_mut(&to).filter(|push| push.request.epoch == request.epoch) {
            let is_repeated = request.resume == push.request.resume;
            let continues = if is_repeated {
                !push.is_overdue(now, core.settings.resend)
            } else {
                push.acknowledge(request.resume.as_ref(), now)
            };
            if continues {
                push.request = request;
                return self.read_next(core, to);
            }
            repetitions = if is_repeated { push.repetitions + 1 } else { 0 };
        }
        self.end(to);
        self.pushes.insert(to, Push { repetitions, ..Push::new(request, now) });
        self.read_next(core, to);
    }

    /// Sends a chunk that was read, if there is one and the replica may still have it.
    pub(crate) fn on_read<M: Machine>(
        &mut self,
        core: &mut Core<M>,
        to: NodeId,
        chunk: Option<SnapshotChunk>,
    ) {
        if self.reads.remove(&to) == Some(Read::Wanted)
            && let Some(push) = self.pushes.get_mut(&to)
        {
            let ChunkRequest { correlation, epoch, .. } = push.request;
            // The cluster may have been upgraded since the request.
            let Some(chunk) = chunk.filter(|_| epoch == core.promise && !core.is_outdated(to)) else {
                self.end(to);
                return core.out.reply(to, correlation, PropagateReply::Unavailable { epoch }.into());
            };
            if push.in_flight.is_empty() {
                push.advanced = core.now;
            }
            let snapshot = chunk.position.snapshot;
            let next = chunk.next.clone().map(|cursor| SnapshotPosition { snapshot, cursor });
            push.in_flight.push_back((next, chunk.data.len()));
            core.out.reply(to, correlation, PropagateReply::Chunk { epoch, chunk }.into());
        }
        self.read_next(core, to);
    }

    /// Forgets the transfer to a replica, so that its next request is served at once.
    pub(crate) fn end(&mut self, to: NodeId) {
        self.pushes.remove(&to);
        self.reads.entry(to).and_modify(|read| *read = Read::Obsolete);
    }

    fn read_next<M: Machine>(&mut self, core: &mut Core<M>, to: NodeId) {
        let Some(push) = self.pushes.get(&to).filter(|_| !self.reads.contains_key(&to)) else { return };
        if !core.may_serve_state() {
            return self.end(to);
        }
        let keeps_early = core.peer_protocols.get(&to).is_none_or(|&spoken| spoken >= KEEPS_EARLY_CHUNKS);
        let resume = match push.in_flight.back() {
            None => push.request.resume.clone(),
            Some((next @ Some(_), _)) if keeps_early && push.has_room() => next.clone(),
            Some(_) => return,
        };
        self.reads.insert(to, Read::Wanted);
        core.out.effects.tasks.push(Task::ReadChunk { to, resume });
    }
}

//! Sets aside the events for which the replica would read the disk, until their keys are in memory
//! (docs/design/storage.md#cold-reads). To the protocol, that is a delay in the network.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use kvd_state::{Pin, State};
use quorumkv_protocol::command::Command;
use quorumkv_protocol::{ErrorCode, LeaseId};

use super::WarmLeases;
use super::lookups::{self, Lookup};
use super::read_ahead::{read_ahead, read_leases_ahead};
use crate::shared::{Event, Lane, Node, Prefetched, SLOW_DISK};

/// The maximum number of requests that one thread loads. Others load the rest meanwhile.
const MAX_BATCH: usize = 64;

/// Reads are refused while this many requests wait for the disk. Writes are bounded by their connections.
const MAX_REQUESTS: usize = 65_536;

/// Samples are dropped while this many wait. Their readers ask another node.
const MAX_SAMPLES: usize = 1024;

/// The events that wait for the disk.
#[derive(Debug)]
pub(crate) struct Prefetcher {
    node: Arc<Node>,
    /// The clients' requests of this turn.
    batch: VecDeque<Event>,
    /// The numbers of events that have not come back.
    requests: usize,
    samples: usize,
    /// The rows of the events that have come back in this turn.
    loaded: Vec<Prefetched>,
    warm_leases: WarmLeases,
}

impl Prefetcher {
    pub(crate) const fn new(node: Arc<Node>, warm_leases: WarmLeases) -> Self {
        Self { node, batch: VecDeque::new(), requests: 0, samples: 0, loaded: Vec::new(), warm_leases }
    }

    /// Whether no client's request waits.
    pub(crate) const fn is_empty(&self) -> bool {
        self.requests == 0
    }

    /// The progress of the disk, while events wait for it.
    pub(crate) fn progress(&self) -> Option<u64> {
        (self.requests + self.samples > 0).then(|| self.node.cold_reader.progress())
    }

    /// Whether the replica can evaluate a command without a wait for the disk.
    pub(crate) fn is_resident(&self, command: &Command) -> bool {
        let (state, mut missing) = (self.node.state(), Missing::Nothing);
        lookups::visit_command(command, state, &mut |lookup| missing.add(lookup, state));
        missing == Missing::Nothing
    }

    /// Returns the event if all of its keys are in memory. Otherwise it comes back in an [`Event::Prefetched`], unless
    /// too many wait.
    pub(crate) fn screen(&mut self, event: Event) -> Option<Event> {
        let missing = Missing::of(&event, self.node.state());
        match event {
            _ if missing == Missing::Nothing => return Some(event),
            Event::Peer(_) if self.samples >= MAX_SAMPLES => {}
            Event::Peer(_) => {
                self.samples += 1;
                self.start(Lane::Samples, VecDeque::from([event]));
            }
            Event::Read { reply, .. } if self.requests >= MAX_REQUESTS => {
                reply.fail(ErrorCode::Overloaded, SLOW_DISK);
            }
            // A scan would hold up the other requests of a batch.
            _ if missing == Missing::Ranges => {
                self.requests += 1;
                self.start(Lane::Clients, VecDeque::from([event]));
            }
            _ => {
                self.requests += 1;
                self.batch.push_back(event);
                if self.batch.len() >= MAX_BATCH {
                    self.start_batch();
                }
            }
        }
        None
    }

    /// These events have come back, and `expired` reads will not.
    pub(crate) fn on_loaded(&mut self, events: &[Event], expired: usize, rows: Prefetched) {
        let samples = events.iter().filter(|event| matches!(event, Event::Peer(_))).count();
        self.samples -= samples;
        self.requests -= events.len() - samples + expired;
        self.loaded.push(rows);
    }

    /// The replica has handled all events so far.
    pub(crate) fn end_turn(&mut self) {
        self.loaded.clear();
        self.start_batch();
    }

    /// Reads the keys of due leases ahead, and a later turn deletes them. This takes no slot, so that clients
    /// cannot delay an expiry.
    pub(crate) fn load_leases(&self, due: impl Iterator<Item = LeaseId>) {
        let (mut due, state) = (due.peekable(), self.node.state());
        if due.peek().is_some()
            && !state.fits_cache()
            && let Some(batch) = self.warm_leases.next_batch(due)
        {
            self.node.metrics.prefetched(1);
            let state = state.clone();
            self.node.tasks.spawn_blocking(move || read_leases_ahead(&state.reader(), batch));
        }
    }

    fn start_batch(&mut self) {
        if !self.batch.is_empty() {
            let batch = std::mem::take(&mut self.batch);
            self.start(Lane::Clients, batch);
        }
    }

    fn start(&self, lane: Lane, cold: VecDeque<Event>) {
        self.node.metrics.prefetched(cold.len());
        self.node.tasks.spawn(load(Arc::clone(&self.node), lane, cold));
    }
}

/// The most that an event needs from the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Missing {
    Nothing,
    Keys,
    Ranges,
}

impl Missing {
    fn of(event: &Event, state: &State) -> Self {
        let mut missing = Self::Nothing;
        lookups::visit(event, state, &mut |lookup| missing.add(lookup, state));
        missing
    }

    fn add(&mut self, lookup: Lookup, state: &State) {
        match lookup {
            Lookup::Key(key, need) if *self == Self::Nothing && !state.is_resident(key, need) => {
                *self = Self::Keys;
            }
            // Which blocks are cached is not known.
            Lookup::Scan(_) if !state.fits_cache() => *self = Self::Ranges,
            Lookup::Key(..) | Lookup::Scan(_) => {}
        }
    }
}

/// Loads the keys of the events, and returns these to the owner in order.
async fn load(node: Arc<Node>, lane: Lane, mut cold: VecDeque<Event>) {
    while !cold.is_empty() {
        let shared = Arc::clone(&node);
        let some = node.cold_reader.prefetch_with(lane, move |state, pin| {
            let (mut events, mut expired) = (Vec::with_capacity(cold.len()), 0);
            while let Some(event) = cold.pop_front_if(|_| !pin.is_full()) {
                match event {
                    Event::Read { deadline, reply, .. }
                        if deadline <= Instant::now() || reply.is_abandoned() =>
                    {
                        reply.fail(ErrorCode::Overloaded, SLOW_DISK);
                        expired += 1;
                    }
                    event => {
                        load_event(&event, state, pin, &|| shared.cold_reader.advance());
                        events.push(event);
                    }
                }
            }
            (events, expired, cold)
        });
        let ((events, expired, rest), rows) = some.await;
        cold = rest;
        // Not the clients' queue: its backpressure would keep the slot for as long as the log is behind.
        if node.peers.send(Event::Prefetched { events, expired, rows }).await.is_err() {
            return;
        }
    }
}

fn load_event(event: &Event, state: &State, pin: &mut Pin, advance: &dyn Fn()) {
    let mut scans = Vec::new();
    lookups::visit(event, state, &mut |lookup| match lookup {
        Lookup::Key(key, need) => {
            state.prefetch(key, need, pin);
            advance();
        }
        Lookup::Scan(scan) => scans.push(scan),
    });
    let is_expired = matches!(event, Event::Call(call) if call.deadline <= Instant::now());
    if !scans.is_empty() && !is_expired && !state.fits_cache() {
        read_ahead(&state.reader(), &scans, advance);
    }
}

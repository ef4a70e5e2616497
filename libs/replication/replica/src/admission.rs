//! Admission control for the leader's log: small writes enter at once, large ones are queued.
//!
//! A logged write must be replicated before it can be answered, so large writes wait here while many bytes
//! are in flight. This keeps appends fast whatever the value size, and no follower receives hundreds of
//! megabytes ahead of the next heartbeat. A write that times out in this queue is certainly not applied.

use std::collections::VecDeque;
use std::time::Duration;

use quorumkv_protocol::{ErrorCode, LogIndex};

use crate::core::Core;
use crate::effects::Token;
use crate::machine::{Machine, Request};
use crate::time::Timestamp;

/// A value is large if fewer than this many fit in the [window](crate::Settings::window_bytes).
const LARGE_VALUES_PER_WINDOW: usize = 256;

/// The uncommitted large values that the leader has logged in its epoch.
#[derive(Debug, Default)]
pub(crate) struct InFlightValues {
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The commit latency of the most recently committed one.
    pub(crate) last_latency: Duration,
}

#[derive(Debug)]
struct Entry {
    index: LogIndex,
    bytes: usize,
    since: Timestamp,
}

impl InFlightValues {
    /// Records a logged value.
    pub(crate) fn add(&mut self, index: LogIndex, bytes: usize, now: Timestamp) {
        self.entries.push_back(Entry { index, bytes, since: now });
        self.bytes += bytes;
    }

    /// Releases the values that are committed up to `upto`.
    pub(crate) fn committed(&mut self, upto: LogIndex, now: Timestamp) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= upto) {
            self.bytes -= entry.bytes;
            self.last_latency = now.since(entry.since);
        }
    }

    /// Whether a large value may be logged now. Always true if none is in flight.
    pub(crate) fn has_capacity<M: Machine>(&self, core: &Core<M>, bytes: usize) -> bool {
        let Self { entries, bytes: in_flight, .. } = self;
        // Half of the apply backlog is reserved for small writes, which are rejected when it is full.
        let apply_keeps_up =
            core.log.memory_bytes() <= core.settings.backlog_bytes / 2 + core.settings.cache_bytes;
        apply_keeps_up && (entries.is_empty() || in_flight + bytes <= core.settings.window_bytes)
    }
}

/// The size of the request's value.
pub(crate) fn value_bytes(request: &impl Request) -> usize {
    request.value_bytes().unwrap_or(0)
}

impl<M: Machine> Core<M> {
    /// Whether a value of this size is subject to admission control.
    pub(crate) const fn is_large(&self, bytes: usize) -> bool {
        bytes > self.settings.window_bytes / LARGE_VALUES_PER_WINDOW
    }

    /// Queues a write until the epoch is established or the write is admitted.
    pub(crate) fn queue(&mut self, token: Token, request: M::Request, deadline: Timestamp) {
        if self.queued.len() >= self.settings.reads {
            return self.refuse(token, ErrorCode::Overloaded);
        }
        // The wait may be long, so release the shared buffer. A large value already owns its memory.
        let request = if self.is_large(value_bytes(&request)) { request } else { request.detached() };
        self.queued.push((token, request, deadline));
    }
}

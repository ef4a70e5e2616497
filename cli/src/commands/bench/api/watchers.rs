//! What the watchers of a benchmark have received.

use std::time::Instant;

use hdrhistogram::Histogram;
use parking_lot::Mutex;

use crate::commands::bench::closed_loop::histogram;

/// The counters of all watchers.
pub(in crate::commands::bench) struct Watchers {
    /// The origin of the times in values, if latencies are measured.
    origin: Option<Instant>,
    state: Mutex<State>,
}

struct State {
    created: usize,
    events: u64,
    each: Vec<Digest>,
    latencies: Histogram<u64>,
}

/// A summary of a sequence of versions. Two sequences have the same if they have the same versions in the same
/// order.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Digest {
    pub(super) count: u64,
    hash: u64,
}

impl Digest {
    pub(super) const fn add(&mut self, version: u64) {
        self.count += 1;
        self.hash = (self.hash.rotate_left(5) ^ version).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    }
}

impl Watchers {
    /// With `origin`, each value begins with the microseconds from then until its put, in little endian.
    pub(super) fn new(count: usize, origin: Option<Instant>) -> Self {
        let state =
            State { created: 0, events: 0, each: vec![Digest::default(); count], latencies: histogram() };
        Self { origin, state: Mutex::new(state) }
    }

    /// Notes that the system has confirmed a watch.
    pub(in crate::commands::bench) fn confirm(&self) {
        self.state.lock().created += 1;
    }

    /// Notes the versions and values that a watcher has received.
    pub(in crate::commands::bench) fn deliver<'a>(
        &self,
        watcher: usize,
        events: impl Iterator<Item = (u64, &'a [u8])>,
    ) {
        let mut state = self.state.lock();
        for (version, value) in events {
            state.events += 1;
            if let Some(digest) = state.each.get_mut(watcher) {
                digest.add(version);
            }
            if let (Some(origin), Some(sent)) = (self.origin, value.first_chunk()) {
                state
                    .latencies
                    .saturating_record(micros_since(origin).saturating_sub(u64::from_le_bytes(*sent)).max(1));
            }
        }
    }

    pub(super) fn created(&self) -> u64 {
        self.state.lock().created as u64
    }

    pub(super) fn events(&self) -> u64 {
        self.state.lock().events
    }

    /// The number of watchers that have not received exactly these versions.
    pub(super) fn incomplete(&self, written: Digest) -> usize {
        self.state.lock().each.iter().filter(|digest| **digest != written).count()
    }

    pub(super) fn latencies(&self) -> Histogram<u64> {
        self.state.lock().latencies.clone()
    }
}

pub(super) fn micros_since(origin: Instant) -> u64 {
    u64::try_from(origin.elapsed().as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watcher_that_misses_repeats_or_reorders_an_event_is_incomplete() {
        let received: [&[u64]; 5] = [&[3, 4, 7], &[3, 7], &[3, 4, 4], &[4, 3, 7], &[3, 4, 7, 7]];
        let watchers = Watchers::new(received.len(), None);
        for (watcher, versions) in received.iter().enumerate() {
            watchers.deliver(watcher, versions.iter().map(|version| (*version, &b""[..])));
        }
        let mut written = Digest::default();
        received[0].iter().for_each(|version| written.add(*version));
        assert_eq!((watchers.events(), watchers.incomplete(written)), (15, 4));
    }
}

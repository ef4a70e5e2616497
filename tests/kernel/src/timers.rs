//! What is due at a later simulated time.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::handles::{ObjectId, ThreadId};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Timer {
    Timeout(ThreadId),
    /// The next segment of a socket is due.
    Transmit(ObjectId),
    Alarm(ObjectId),
}

pub(crate) type TimerId = (Duration, u64);

#[derive(Default)]
pub(crate) struct Timers {
    pub(crate) due: BTreeMap<TimerId, Timer>,
    count: u64,
}

impl Timers {
    pub(crate) fn add(&mut self, at: Duration, timer: Timer) -> TimerId {
        self.count += 1;
        self.due.insert((at, self.count), timer);
        (at, self.count)
    }

    pub(crate) fn cancel(&mut self, timer: Option<TimerId>) {
        timer.and_then(|timer| self.due.remove(&timer));
    }
}

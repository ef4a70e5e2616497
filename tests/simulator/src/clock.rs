//! Node clocks, which may jump and drift. A replica may assume only that time is monotonic.

use quorumkv_replica::Timestamp;

/// The rate of an accurate clock, in thousandths.
const ACCURATE: u64 = 1000;

/// The clock of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Its reading at the last change, and the simulated time of that change, in microseconds.
    shown: u64,
    since: u64,
    /// Its rate, in thousandths.
    rate: u64,
}

impl Clock {
    pub(crate) const fn accurate() -> Self {
        Self { shown: 0, since: 0, rate: ACCURATE }
    }

    /// Its reading at simulated time `now`.
    pub(crate) const fn read(&self, now: u64) -> Timestamp {
        Timestamp::from_micros(self.shown + (now - self.since) * self.rate / ACCURATE)
    }

    /// Jumps ahead and changes the rate.
    pub(crate) const fn change(&mut self, now: u64, jump: u64, rate: u64) {
        *self = Self { shown: self.read(now).as_micros() + jump, since: now, rate };
    }

    /// Restores the accurate rate.
    pub(crate) const fn heal(&mut self, now: u64) {
        self.change(now, 0, ACCURATE);
    }
}

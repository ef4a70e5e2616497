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
    /// How much it had gained on real time at the last change, not counting what it lost.
    gained: u64,
}

impl Clock {
    pub(crate) const fn accurate() -> Self {
        Self { shown: 0, since: 0, rate: ACCURATE, gained: 0 }
    }

    /// Its reading at simulated time `now`.
    pub(crate) const fn read(&self, now: u64) -> Timestamp {
        Timestamp::from_micros(self.shown + (now - self.since) * self.rate / ACCURATE)
    }

    /// How much it has gained on real time by `now`, rounded up.
    pub(crate) const fn gained(&self, now: u64) -> u64 {
        self.gained + ((now - self.since) * self.rate.saturating_sub(ACCURATE)).div_ceil(ACCURATE)
    }

    /// Jumps ahead and changes the rate.
    pub(crate) const fn change(&mut self, now: u64, jump: u64, rate: u64) {
        *self = Self {
            shown: self.read(now).as_micros() + jump,
            since: now,
            rate,
            gained: self.gained(now) + jump,
        };
    }

    /// Restores the accurate rate.
    pub(crate) const fn heal(&mut self, now: u64) {
        self.change(now, 0, ACCURATE);
    }
}

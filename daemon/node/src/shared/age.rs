//! The age of this node's state, which local reads report.

use std::time::{Duration, Instant};

/// A smaller change between the two clocks is an error of reading them.
const TOLERANCE: Duration = Duration::from_millis(1);

/// A reading of the clocks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clocks {
    now: Instant,
    /// For how long the machine has been suspended since it booted, which [`Instant`] does not count.
    suspended: Duration,
}

impl Clocks {
    pub(crate) fn read() -> Self {
        Self { suspended: time_suspended(), now: Instant::now() }
    }
}

#[cfg(target_os = "linux")]
fn time_suspended() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    // In this order, a preemption between the readings does not look like a suspension.
    read(ClockId::Boottime).saturating_sub(read(ClockId::Monotonic))
}

#[cfg(not(target_os = "linux"))]
const fn time_suspended() -> Duration {
    Duration::ZERO
}

/// When a quorum last confirmed that the state was up to date.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Age {
    confirmed: Option<Instant>,
    /// The first reading after the last suspension. No interval that began earlier can be measured.
    resumed: Clocks,
}

impl Age {
    pub(crate) const fn new(clocks: Clocks) -> Self {
        Self { confirmed: None, resumed: clocks }
    }

    /// The state has every entry that was committed before `confirmed`.
    pub(crate) fn confirm(&mut self, confirmed: Instant, clocks: Clocks) {
        if self.was_suspended(clocks) {
            self.resumed = clocks;
        }
        self.confirmed = Some(confirmed).filter(|&at| at >= self.resumed.now);
    }

    /// The age in milliseconds, rounded up, if it is known.
    pub(crate) fn millis(&self, clocks: Clocks) -> Option<u64> {
        let confirmed = self.confirmed.filter(|_| !self.was_suspended(clocks))?;
        u64::try_from(clocks.now.saturating_duration_since(confirmed).as_micros().div_ceil(1000)).ok()
    }

    fn was_suspended(&self, clocks: Clocks) -> bool {
        clocks.suspended > self.resumed.suspended + TOLERANCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_age_grows_during_a_pause_and_is_unknown_after_a_suspension() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let clocks = |second, slept| Clocks { now: at(second), suspended: Duration::from_secs(slept) };
        let mut age = Age::new(clocks(0, 0));
        assert_eq!(age.millis(clocks(1, 0)), None);
        age.confirm(at(1), clocks(2, 0));
        assert_eq!(age.millis(clocks(9, 0)), Some(8_000));
        assert_eq!(age.millis(clocks(9, 60)), None);
        age.confirm(at(8), clocks(10, 60));
        assert_eq!(age.millis(clocks(10, 60)), None, "the sample was sent before the suspension");
        age.confirm(at(11), clocks(12, 60));
        assert_eq!(age.millis(clocks(12, 60)), Some(1_000));
    }
}

//! The clocks of the keeper.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::core::Now;

/// A longer gap between two readings means that the process was paused, or the machine overloaded.
const MAX_STEP: Duration = Duration::from_secs(1);

/// The time since startup, excluding process pauses. Requests that arrived during a pause have yet to be
/// read, and their sessions must not expire before they are.
#[derive(Debug)]
pub(super) struct Clock {
    last: Instant,
    passed: Duration,
    /// The time since startup, including pauses.
    steady: Duration,
}

impl Clock {
    pub(super) fn new() -> Self {
        Self { last: Instant::now(), passed: Duration::ZERO, steady: Duration::ZERO }
    }

    /// The current time. Call this more than once per second.
    pub(super) fn now(&mut self) -> Now {
        self.at(Instant::now(), SystemTime::now())
    }

    fn at(&mut self, monotonic: Instant, wall: SystemTime) -> Now {
        let step = monotonic.saturating_duration_since(self.last);
        if step > MAX_STEP {
            tracing::warn!(?step, "process pause detected; extending sessions by its duration");
        }
        self.passed += step.min(MAX_STEP);
        self.last = monotonic;
        let since_1970 = wall.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.steady += step;
        Now {
            steady_ms: u64::try_from(self.steady.as_millis()).unwrap_or(u64::MAX),
            monotonic_ms: u64::try_from(self.passed.as_millis()).unwrap_or(u64::MAX),
            wall_ms: i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_of_the_process_does_not_count() {
        let mut clock = Clock::new();
        let start = clock.last;
        let mut at = |ms| clock.at(start + Duration::from_millis(ms), UNIX_EPOCH + Duration::from_millis(ms));
        assert_eq!(at(900), Now { monotonic_ms: 900, steady_ms: 900, wall_ms: 900 });
        assert_eq!(at(1_000), Now { monotonic_ms: 1_000, steady_ms: 1_000, wall_ms: 1_000 });
        assert_eq!(at(61_000), Now { monotonic_ms: 2_000, steady_ms: 61_000, wall_ms: 61_000 });
        assert_eq!(at(61_500), Now { monotonic_ms: 2_500, steady_ms: 61_500, wall_ms: 61_500 });
    }
}

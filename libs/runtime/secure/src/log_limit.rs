//! Limits how often similar events are logged, so that a client cannot fill the log.

use std::time::{Duration, Instant};

/// By default, the maximum number of similar events that are logged in one [`PERIOD`].
const MAX_LOGGED: u32 = 10;

const PERIOD: Duration = Duration::from_secs(60);

/// Decides which of many similar events are logged.
#[derive(Debug)]
pub struct LogLimit {
    max_logged: u32,
    period: Duration,
    /// When the first event of the present period was logged.
    since: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl Default for LogLimit {
    fn default() -> Self {
        Self::new(MAX_LOGGED, PERIOD)
    }
}

impl LogLimit {
    pub(crate) const fn new(max_logged: u32, period: Duration) -> Self {
        Self { max_logged, period, since: None, logged: 0, suppressed: 0 }
    }

    /// Whether to log another event. If so, returns how many were not logged before it.
    pub fn next(&mut self, now: Instant) -> Option<u64> {
        if self.since.is_none_or(|since| now.saturating_duration_since(since) >= self.period) {
            (self.since, self.logged) = (Some(now), 0);
        }
        if self.logged == self.max_logged {
            self.suppressed += 1;
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_beyond_the_limit_are_counted_and_not_logged() {
        let mut limit = LogLimit::default();
        let start = Instant::now();
        for _ in 0..MAX_LOGGED {
            assert_eq!(limit.next(start), Some(0));
        }
        for _ in 0..500 {
            assert_eq!(limit.next(start + PERIOD / 2), None);
        }
        assert_eq!(limit.next(start + PERIOD), Some(500));
        assert_eq!(limit.next(start + PERIOD), Some(0));
    }
}

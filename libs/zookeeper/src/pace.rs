//! Measures how fast ZooKeeper answers, and derives time limits from that.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The longest wait for one answer.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// How long to wait at first for a server that accepts a connection and then sends nothing. Then the next
/// server is tried.
const SILENT_SERVER_WAIT: Duration = Duration::from_secs(1);

/// The longest such wait while the speed of ZooKeeper is unknown. By then, the server may have recovered and
/// forgotten the connection.
const MAX_SILENT_SERVER_WAIT: Duration = Duration::from_secs(8);

/// The longest session timeout that is asked for beyond the configured one. It is also the longest that
/// ZooKeeper grants by default.
const MAX_SESSION: Duration = Duration::from_secs(40);

/// The number of consecutive answers in the longest call, which reads members one by one.
const ANSWERS_IN_A_CALL: u32 = 16;

/// The latest measurements, shared by everything that waits for ZooKeeper.
#[derive(Debug, Default)]
pub struct LatencyEstimator(Mutex<Measured>);

#[derive(Clone, Copy, Debug, Default)]
struct Measured {
    /// The time that an answer takes. The slowest recent answer counts, so that one quick answer promises
    /// nothing.
    usual: Duration,
    /// How many requests in a row were given up.
    timed_out: u32,
}

impl LatencyEstimator {
    /// An answer came after this time.
    pub fn answered(&self, took: Duration) {
        self.change(|measured| {
            let faded = measured.usual.saturating_sub(measured.usual / 8);
            *measured = Measured { usual: took.max(faded), timed_out: 0 };
        });
    }

    /// No answer came within [`Self::limit`]. The next limit is longer.
    pub fn timed_out(&self) {
        self.change(|measured| measured.timed_out = measured.timed_out.saturating_add(1));
    }

    /// The time limit for one answer: at least `at_least`, several times the usual time, and doubled for each
    /// request that was given up.
    pub fn limit(&self, at_least: Duration) -> Duration {
        let Measured { usual, timed_out } = self.measured();
        let max_wait = at_least.max(usual.saturating_mul(4));
        max_wait.saturating_mul(1 << timed_out.min(10)).min(MAX_WAIT.max(at_least))
    }

    /// The time limit for getting a session, and the session timeout to ask for: `configured`, or more if a
    /// session with such a slow ZooKeeper needs it (see `session`).
    pub fn for_session(&self, configured: Duration) -> (Duration, Duration) {
        let Measured { usual, timed_out } = self.measured();
        let usually = usual.saturating_mul(2);
        let doubled =
            SILENT_SERVER_WAIT.min(configured * 2 / 5).max(usually).saturating_mul(1 << timed_out.min(10));
        let within = doubled.min(MAX_SILENT_SERVER_WAIT.max(usually)).min(MAX_SESSION * 3 / 5);
        let needed = usual.saturating_mul(4).max(within * 5 / 3).min(MAX_SESSION);
        (within, configured.max(needed))
    }

    /// The time limit for a call with several answers that may take `within` at a near ZooKeeper.
    pub fn scale_timeout(&self, within: Duration) -> Duration {
        within.saturating_add(self.usual().saturating_mul(ANSWERS_IN_A_CALL))
    }

    /// The time that an answer usually takes.
    pub fn usual(&self) -> Duration {
        self.measured().usual
    }

    fn measured(&self) -> Measured {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Measured)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn limits_follow_what_is_measured() {
        let pace = LatencyEstimator::default();
        assert_eq!(pace.limit(3 * SECOND), 3 * SECOND, "nothing is known");
        pace.answered(SECOND / 1000);
        assert_eq!(pace.limit(3 * SECOND), 3 * SECOND);
        assert!(pace.scale_timeout(5 * SECOND) < 6 * SECOND);
        pace.answered(2 * SECOND);
        assert_eq!(pace.limit(3 * SECOND), 8 * SECOND);
        assert_eq!(pace.scale_timeout(5 * SECOND), 37 * SECOND);
        pace.answered(SECOND / 1000);
        assert_eq!(pace.limit(3 * SECOND), 7 * SECOND, "one quick answer promises little");
        for _ in 0..100 {
            pace.answered(SECOND / 1000);
        }
        assert_eq!(pace.limit(3 * SECOND), 3 * SECOND);
        pace.answered(100 * SECOND);
        assert_eq!(pace.limit(3 * SECOND), MAX_WAIT);
    }

    #[test]
    fn sessions_last_longer_where_answers_do() {
        let pace = LatencyEstimator::default();
        let configured = 6 * SECOND;
        assert_eq!(pace.for_session(configured), (SECOND, configured));
        assert_eq!(pace.for_session(SECOND), (SECOND * 2 / 5, SECOND));
        pace.timed_out();
        pace.timed_out();
        assert_eq!(pace.for_session(configured), (4 * SECOND, 4 * SECOND * 5 / 3));
        pace.answered(3 * SECOND);
        assert_eq!(pace.for_session(configured), (6 * SECOND, 12 * SECOND));
        assert_eq!(pace.for_session(60 * SECOND), (6 * SECOND, 60 * SECOND));
        (0..9).for_each(|_| pace.timed_out());
        assert_eq!(pace.for_session(configured).0, MAX_SILENT_SERVER_WAIT);
        pace.answered(20 * SECOND);
        assert_eq!(pace.for_session(configured), (24 * SECOND, MAX_SESSION));
    }

    #[test]
    fn what_was_given_up_is_waited_for_longer() {
        let pace = LatencyEstimator::default();
        let limits = [3, 6, 12, 24, 48, 60, 60].map(|limit| limit * SECOND);
        for limit in limits {
            assert_eq!(pace.limit(3 * SECOND), limit);
            pace.timed_out();
        }
        (0..u8::MAX).for_each(|_| pace.timed_out());
        assert_eq!(pace.limit(3 * SECOND), MAX_WAIT);
        pace.answered(SECOND);
        assert_eq!(pace.limit(3 * SECOND), 4 * SECOND);
    }
}

//! Estimates ZooKeeper's latency, and derives timeouts from it.

use std::time::Duration;

use parking_lot::Mutex;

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

/// The number of round trips in the longest call, which reads members one by one.
const ROUND_TRIPS_PER_CALL: u32 = 16;

/// The latest measurements, shared by everything that waits for ZooKeeper.
#[derive(Debug, Default)]
pub struct LatencyEstimator(Mutex<Estimate>);

#[derive(Clone, Copy, Debug, Default)]
struct Estimate {
    /// A decaying maximum of recent latencies, so that one fast reply does not lower the timeouts.
    usual: Duration,
    /// The number of consecutive timeouts.
    timed_out: u32,
}

impl LatencyEstimator {
    /// Records the latency of a reply.
    pub fn answered(&self, took: Duration) {
        self.change(|measured| {
            let decayed = measured.usual.saturating_sub(measured.usual / 8);
            *measured = Estimate { usual: took.max(decayed), timed_out: 0 };
        });
    }

    /// Records a timeout. The next [`Self::limit`] is longer.
    pub fn timed_out(&self) {
        self.change(|measured| measured.timed_out = measured.timed_out.saturating_add(1));
    }

    /// The timeout for one reply: at least `at_least`, several times the usual latency, and doubled for each
    /// consecutive timeout.
    pub fn limit(&self, at_least: Duration) -> Duration {
        let Estimate { usual, timed_out } = self.measured();
        let max_wait = at_least.max(usual.saturating_mul(4));
        max_wait.saturating_mul(1 << timed_out.min(10)).min(MAX_WAIT.max(at_least))
    }

    /// The timeout for getting a session, and the session timeout to ask for: `configured`, or more if a
    /// session with such a slow ZooKeeper needs it (see `session`).
    pub fn for_session(&self, configured: Duration) -> (Duration, Duration) {
        let Estimate { usual, timed_out } = self.measured();
        let usually = usual.saturating_mul(2);
        let doubled =
            SILENT_SERVER_WAIT.min(configured * 2 / 5).max(usually).saturating_mul(1 << timed_out.min(10));
        let within = doubled.min(MAX_SILENT_SERVER_WAIT.max(usually)).min(MAX_SESSION * 3 / 5);
        let needed = usual.saturating_mul(4).max(within * 5 / 3).min(MAX_SESSION);
        (within, configured.max(needed))
    }

    /// The timeout for a call with several round trips, given its timeout `within` at negligible latency.
    pub fn scale_timeout(&self, within: Duration) -> Duration {
        within.saturating_add(self.usual().saturating_mul(ROUND_TRIPS_PER_CALL))
    }

    /// The estimated latency.
    pub fn usual(&self) -> Duration {
        self.measured().usual
    }

    fn measured(&self) -> Estimate {
        *self.0.lock()
    }

    fn change(&self, change: impl FnOnce(&mut Estimate)) {
        change(&mut self.0.lock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn limits_follow_the_measured_latency() {
        let latency = LatencyEstimator::default();
        assert_eq!(latency.limit(3 * SECOND), 3 * SECOND, "nothing is known");
        latency.answered(SECOND / 1000);
        assert_eq!(latency.limit(3 * SECOND), 3 * SECOND);
        assert!(latency.scale_timeout(5 * SECOND) < 6 * SECOND);
        latency.answered(2 * SECOND);
        assert_eq!(latency.limit(3 * SECOND), 8 * SECOND);
        assert_eq!(latency.scale_timeout(5 * SECOND), 37 * SECOND);
        latency.answered(SECOND / 1000);
        assert_eq!(latency.limit(3 * SECOND), 7 * SECOND, "one quick answer promises little");
        for _ in 0..100 {
            latency.answered(SECOND / 1000);
        }
        assert_eq!(latency.limit(3 * SECOND), 3 * SECOND);
        latency.answered(100 * SECOND);
        assert_eq!(latency.limit(3 * SECOND), MAX_WAIT);
    }

    #[test]
    fn the_session_timeout_grows_with_latency() {
        let latency = LatencyEstimator::default();
        let configured = 6 * SECOND;
        assert_eq!(latency.for_session(configured), (SECOND, configured));
        assert_eq!(latency.for_session(SECOND), (SECOND * 2 / 5, SECOND));
        latency.timed_out();
        latency.timed_out();
        assert_eq!(latency.for_session(configured), (4 * SECOND, 4 * SECOND * 5 / 3));
        latency.answered(3 * SECOND);
        assert_eq!(latency.for_session(configured), (6 * SECOND, 12 * SECOND));
        assert_eq!(latency.for_session(60 * SECOND), (6 * SECOND, 60 * SECOND));
        (0..9).for_each(|_| latency.timed_out());
        assert_eq!(latency.for_session(configured).0, MAX_SILENT_SERVER_WAIT);
        latency.answered(20 * SECOND);
        assert_eq!(latency.for_session(configured), (24 * SECOND, MAX_SESSION));
    }

    #[test]
    fn each_timeout_doubles_the_limit() {
        let latency = LatencyEstimator::default();
        let limits = [3, 6, 12, 24, 48, 60, 60].map(|limit| limit * SECOND);
        for limit in limits {
            assert_eq!(latency.limit(3 * SECOND), limit);
            latency.timed_out();
        }
        (0..u8::MAX).for_each(|_| latency.timed_out());
        assert_eq!(latency.limit(3 * SECOND), MAX_WAIT);
        latency.answered(SECOND);
        assert_eq!(latency.limit(3 * SECOND), 4 * SECOND);
    }
}

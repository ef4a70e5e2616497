//! The progress of a connection. A node that is slow on one request may be busy with many, or with a large
//! one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorumkv_protocol::client::Needs;
use tokio::time::Instant;

/// Extra time for a request of this size on a slow link: a microsecond for each byte.
pub(crate) const fn allowance(bytes: usize) -> Duration {
    Duration::from_micros(bytes as u64)
}

/// The progress of a connection. Its task writes it; callers read it when their response is slow.
#[derive(Debug)]
pub(crate) struct Progress {
    opened: Instant,
    /// When requests of each kind were last answered, in milliseconds since the connection was opened.
    answered: [AtomicU64; 3],
    /// Bytes of the outstanding requests.
    outstanding_bytes: AtomicU64,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { opened: Instant::now(), answered: Default::default(), outstanding_bytes: AtomicU64::new(0) }
    }

    /// A request was answered.
    pub(crate) fn answered(&self, needs: Needs, at: Instant) {
        self.answered[needs as usize].store(self.since_opened(at), Ordering::Relaxed);
    }

    /// A part of a long request or answer was transferred.
    pub(crate) fn transferred(&self, at: Instant) {
        let at = self.since_opened(at);
        self.answered.iter().for_each(|answered| answered.store(at, Ordering::Relaxed));
    }

    pub(crate) fn set_outstanding_bytes(&self, bytes: usize) {
        self.outstanding_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// When a request that was made at `begun` becomes overdue, if the node responds to no others of its kind
    /// until then.
    pub(crate) fn due(&self, needs: Needs, begun: Instant, hedge_after: Duration) -> Instant {
        let answered = Duration::from_millis(self.answered[needs as usize].load(Ordering::Relaxed));
        let outstanding_bytes = Duration::from_micros(self.outstanding_bytes.load(Ordering::Relaxed));
        begun.max(self.opened + answered) + hedge_after + outstanding_bytes
    }

    fn since_opened(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.opened).as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_overdue_when_nothing_of_its_kind_is_answered() {
        let (progress, hedge_after) = (Progress::new(), Duration::from_secs(1));
        let begun = progress.opened + Duration::from_secs(5);
        assert_eq!(progress.due(Needs::Leader, begun, hedge_after), begun + hedge_after);
        let answered = begun + Duration::from_secs(3);
        progress.answered(Needs::Majority, answered);
        assert_eq!(progress.due(Needs::Leader, begun, hedge_after), begun + hedge_after);
        assert_eq!(progress.due(Needs::Majority, begun, hedge_after), answered + hedge_after);
        progress.transferred(answered);
        progress.set_outstanding_bytes(8 << 20);
        assert_eq!(
            progress.due(Needs::Leader, begun, hedge_after),
            answered + hedge_after + allowance(8 << 20)
        );
    }
}

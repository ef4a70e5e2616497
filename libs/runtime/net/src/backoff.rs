//! Exponential backoff between attempts.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Delays that double from `first` to `cap`, with jitter: each is shortened by up to half, so that callers
/// that failed together do not retry together.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    cap: Duration,
    /// It begins with the first failure, because every request has a backoff and few need it.
    delays: Option<Box<ExponentialBackoff>>,
}

impl Backoff {
    /// A backoff before its first pause.
    #[must_use]
    pub const fn new(first: Duration, cap: Duration) -> Self {
        Self { first, cap, delays: None }
    }

    /// The delay before the next attempt.
    pub fn pause(&mut self) -> Duration {
        // The jitter of backon lengthens a delay by up to its own length.
        let builder = ExponentialBuilder::new().with_min_delay(self.first / 2).with_max_delay(self.cap / 2);
        let begin = || Box::new(builder.with_jitter().without_max_times().build());
        self.delays.get_or_insert_with(begin).next().expect("the delays have no end")
    }

    /// Returns to the first delay. Call it after a success.
    pub fn reset(&mut self) {
        self.delays = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_to_the_cap_and_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(500));
        for full in [5, 10, 20, 40, 80, 160, 320, 500, 500] {
            let full = Duration::from_millis(full);
            let pause = backoff.pause();
            assert!(pause >= full.mul_f32(0.499) && pause <= full.mul_f32(1.001), "{pause:?} for {full:?}");
        }
        backoff.reset();
        assert!(backoff.pause() < Duration::from_millis(6));
    }

    #[test]
    fn two_callers_do_not_pause_alike() {
        let pauses = || {
            let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
            [(); 8].map(|()| backoff.pause())
        };
        assert_ne!(pauses(), pauses());
    }
}

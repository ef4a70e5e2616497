//! Decides how long to wait before something that has ended is started again. Pure: it uses no process and no
//! clock.

use std::time::Duration;

use tokio::time::Instant;

/// A process that has run for this long may be started again at once.
const STEADY_RUN: Duration = Duration::from_secs(10);

/// The shortest and the longest pause before a restart. The pause doubles each time that the process does not
/// run steadily.
pub const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(32);

/// The starts of one server.
#[derive(Debug)]
pub struct Restarts {
    /// When it was started, if it runs. Failed starts do not count.
    started: Option<Instant>,
    next: Duration,
}

impl Default for Restarts {
    fn default() -> Self {
        Self { started: None, next: MIN_PAUSE }
    }
}

impl Restarts {
    /// It was started.
    pub fn started(&mut self, now: Instant) {
        self.started = Some(now);
    }

    /// It has ended, or cannot be started. Returns how long to wait.
    pub fn ended(&mut self, now: Instant) -> Duration {
        let ran = self.started.take().map_or(Duration::ZERO, |started| now - started);
        let pause = if ran >= STEADY_RUN { MIN_PAUSE } else { self.next };
        self.next = (pause * 2).min(MAX_PAUSE);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_until_it_runs_steadily_and_starts_that_fail_do_not_count_as_that() {
        let mut restarts = Restarts::default();
        let mut now = Instant::now();
        restarts.started(now);
        now += STEADY_RUN;
        let mut seconds = Vec::new();
        // It has run, and then cannot be started any more.
        for _ in 0..8 {
            seconds.push(restarts.ended(now).as_secs());
            now += Duration::from_secs(60);
        }
        assert_eq!(seconds, [1, 2, 4, 8, 16, 32, 32, 32]);
        restarts.started(now);
        assert_eq!(restarts.ended(now + STEADY_RUN / 2), MAX_PAUSE, "it ends again and again");
        restarts.started(now);
        assert_eq!(restarts.ended(now + STEADY_RUN), MIN_PAUSE, "it ran");
    }
}

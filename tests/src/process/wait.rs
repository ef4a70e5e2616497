//! Polling for a condition.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

/// The default deadline, generous enough for a loaded machine.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The polling interval.
const POLL: Duration = Duration::from_millis(20);

/// A condition did not hold in time. The text includes the last observation.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TimedOut(String);

/// Calls `probe` until it succeeds; `what` completes the sentence "it is true that …".
///
/// # Errors
/// [`TimedOut`] with the last failure when that has not happened `within` this time.
pub async fn wait_until<T, E: Display>(
    within: Duration,
    what: &str,
    mut probe: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, TimedOut> {
    let deadline = Instant::now() + within;
    let mut last = "nothing was seen".to_owned();
    loop {
        match timeout_at(deadline, probe()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => last = format!("{error:#}"),
            Err(_) => break,
        }
        // `timeout_at` never fires for a probe that is immediately ready.
        if Instant::now() >= deadline {
            break;
        }
        sleep(POLL).await;
    }
    Err(TimedOut(format!("after {within:?} it is not true that {what}: {last}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn times_out_with_the_last_error() {
        let failed = wait_until(Duration::from_millis(50), "pigs fly", async || Err::<(), _>("they walk"));
        let error = tokio::time::timeout(WAIT_TIMEOUT, failed).await.expect("it ends").expect_err("it fails");
        assert!(error.to_string().contains("they walk"), "{error}");
    }
}

//! The times at which versions were committed.

use std::time::Duration;

use quorumkv_protocol::client::MAX_SCAN_ITEMS;
use quorumkv_protocol::history::CommitTime;
use quorumkv_protocol::{Request, Response, Version};

use crate::client::Client;
use crate::client::request::RequestError;

/// How long each further node has to improve on the first answer.
const REFINE_TIMEOUT: Duration = Duration::from_millis(500);

impl Client {
    /// Reads when each of these versions was committed. If the first node has only wide bounds, as for a time when it
    /// was down, the other endpoints are asked too.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub async fn commit_times(&self, versions: &[Version]) -> Result<Vec<CommitTime>, RequestError> {
        let mut times = Vec::with_capacity(versions.len());
        for page in versions.chunks(MAX_SCAN_ITEMS) {
            times.extend(self.page_of_times(page).await?);
        }
        Ok(times)
    }

    async fn page_of_times(&self, versions: &[Version]) -> Result<Vec<CommitTime>, RequestError> {
        let request = || Request::CommitTimes(versions.to_vec());
        let (first, response) = self.read(request()).await?;
        let mut times = match response {
            Response::CommitTimes(times) if times.len() == versions.len() => times,
            _ => return Err(RequestError::unexpected_answer(first)),
        };
        let client = self.with_timeout(self.timeout.min(REFINE_TIMEOUT));
        let vagueness = |time: &CommitTime| (time.uncertainty_ms(), time.latest_ms.unwrap_or(u64::MAX));
        for endpoint in self.endpoints().iter().filter(|&endpoint| *endpoint != first) {
            if times.iter().all(|time| time.is_precise()) {
                break;
            }
            if let Ok(Response::CommitTimes(others)) = client.request_at(endpoint, request()).await {
                // Bounds from two clocks are not intersected, since they may contradict each other.
                for (time, other) in times.iter_mut().zip(others) {
                    *time = std::cmp::min_by_key(*time, other, vagueness);
                }
            }
        }
        Ok(times)
    }
}

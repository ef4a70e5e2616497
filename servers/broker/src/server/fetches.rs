//! Reads the records for fetches, within one memory budget for all connections.
//!
//! A response takes a fraction of the remaining budget. So responses shrink while many consumers are slow,
//! and fetches wait only when the budget is exhausted.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use crate::core::{ClientRequest, FetchPlan};
use crate::storage::Store;
use crate::wire::records::FetchResponse;
use crate::wire::{ErrorCode, Response};

/// The budget for the records of all responses that are being read or sent.
const BUDGET_BYTES: usize = 256 << 20;

/// A response may take this fraction of the remaining budget, and at least the minimum share.
const SHARE_DIVISOR: usize = 8;
const MIN_SHARE_BYTES: usize = 1 << 20;

/// A consumer that has not read its response after this time is disconnected if less than `SCARCE_BYTES` of
/// the budget remain.
const SLOW_CONSUMER: Duration = Duration::from_secs(10);
const SCARCE_BYTES: usize = 16 << 20;

/// The first version whose clients know `KafkaStorageError`.
const STORAGE_ERROR_SINCE: i16 = 6;

/// The records and the budget.
#[derive(Clone, Debug)]
pub(super) struct Fetcher {
    store: Arc<Store>,
    budget: Arc<Semaphore>,
}

/// The outcome of a fetch.
#[derive(Debug)]
pub(super) enum FetchOutcome {
    /// The response, and the share of the budget that it holds until it is sent.
    Answer(Response, Option<OwnedSemaphorePermit>),
    /// Fewer bytes are available than the client waits for.
    DelayedFetch(Box<ClientRequest>),
}

/// The outcome of the reads of one fetch.
enum FillOutcome {
    Done {
        bytes: usize,
        available: usize,
    },
    /// The first batch is sent regardless of its size, and needs a share of this many bytes.
    Needs(usize),
}

impl Fetcher {
    pub(super) fn new(store: Arc<Store>) -> Self {
        Self { store, budget: Arc::new(Semaphore::new(BUDGET_BYTES)) }
    }

    /// Performs the reads of a fetch.
    pub(super) async fn fetch(&self, mut plan: FetchPlan, version: i16) -> io::Result<FetchOutcome> {
        if plan.reads.is_empty() {
            return Ok(FetchOutcome::Answer(Response::Fetch(plan.response), None));
        }
        let wanted = plan.reads.iter().map(|read| read.max_bytes).fold(0, usize::saturating_add);
        let fraction = (self.budget.available_permits() / SHARE_DIVISOR).max(MIN_SHARE_BYTES);
        let mut share_bytes = wanted.min(plan.max_bytes).min(fraction);
        loop {
            let permits = u32::try_from(share_bytes).map_err(io::Error::other)?;
            let share =
                Arc::clone(&self.budget).acquire_many_owned(permits).await.map_err(io::Error::other)?;
            let store = Arc::clone(&self.store);
            let read = move || (fill(&store, &mut plan, share_bytes, version), plan, share);
            let (filled, returned, mut share) = tokio::task::spawn_blocking(read).await?;
            match filled {
                FillOutcome::Needs(bytes) => (plan, share_bytes) = (returned, bytes),
                FillOutcome::Done { bytes, available } => {
                    return Ok(match returned.delayed {
                        Some((min_bytes, incoming)) if available < min_bytes => {
                            FetchOutcome::DelayedFetch(incoming)
                        }
                        _ => FetchOutcome::Answer(Response::Fetch(returned.response), share.split(bytes)),
                    });
                }
            }
        }
    }

    /// Returns when a response that is being sent has held its share for too long.
    pub(super) async fn too_slow(&self) {
        sleep(SLOW_CONSUMER).await;
        while self.budget.available_permits() >= SCARCE_BYTES {
            sleep(SLOW_CONSUMER).await;
        }
    }
}

/// Reads at most `share` bytes of records into the response. As in Kafka, the available bytes count up to
/// each partition's limit, regardless of batch boundaries. Blocks.
fn fill(store: &Store, plan: &mut FetchPlan, share: usize, version: i16) -> FillOutcome {
    let (mut bytes, mut available) = (0, 0_usize);
    for read in &plan.reads {
        let left = share.min(plan.max_bytes).saturating_sub(bytes);
        let mut found = store.read_within(read.partition, read.offset, left.min(read.max_bytes));
        if let Ok(first) = &found
            && bytes == 0
            && first.batches.len() < first.first_bytes
        {
            if first.first_bytes > share {
                return FillOutcome::Needs(first.first_bytes);
            }
            found = store.read_within(read.partition, read.offset, first.first_bytes);
        }
        let Ok(found) = found else {
            let (topic, partition) = read.at;
            refuse(&mut plan.response, topic, partition, version);
            available = usize::MAX;
            continue;
        };
        bytes += found.batches.len();
        let within = usize::try_from(found.available).unwrap_or(usize::MAX).min(read.max_bytes);
        available = available.saturating_add(within.max(found.batches.len()));
        plan.response.responses[read.at.0].partitions[read.at.1].records = Some(found.batches);
        if found.first_bytes > left {
            // The response is full, so waiting would add nothing.
            return FillOutcome::Done { bytes, available: usize::MAX };
        }
    }
    FillOutcome::Done { bytes, available }
}

/// Fails one partition with a retriable error. Meanwhile the damage is logged and repaired.
fn refuse(response: &mut FetchResponse, topic: usize, partition: usize, version: i16) {
    let is_known = version >= STORAGE_ERROR_SINCE;
    let error = if is_known { ErrorCode::KafkaStorageError } else { ErrorCode::NotLeaderOrFollower };
    response.responses[topic].partitions[partition].error_code = error.number();
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::core::{Principal, Read, RequestId};
    use crate::storage::tests::{ID, TestStore};
    use crate::wire::Request;
    use crate::wire::records::{FetchRequest, FetchableTopicResponse, PartitionData};

    /// Fetches from these offsets. Returns the error and the bytes of each, and the share of the budget.
    async fn fetch(
        fetcher: &Fetcher,
        offsets: &[i64],
        min_bytes: usize,
        max_bytes: usize,
    ) -> Option<(Vec<(i16, usize)>, Option<OwnedSemaphorePermit>)> {
        let partitions = vec![PartitionData::default(); offsets.len()];
        let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
        let read = |(at, &offset)| Read { at: (0, at), partition: ID, offset, max_bytes };
        let (request, host) = (Request::Fetch(FetchRequest::default()), Ipv4Addr::LOCALHOST.into());
        let incoming = ClientRequest {
            id: RequestId(1),
            version: 11,
            client: "".into(),
            host,
            principal: Principal::Unchecked,
            entropy: 0,
            request,
        };
        let plan = FetchPlan {
            response: FetchResponse { responses, ..Default::default() },
            reads: offsets.iter().enumerate().map(read).collect(),
            max_bytes: 50 << 20,
            delayed: Some((min_bytes, Box::new(incoming))),
        };
        let FetchOutcome::Answer(Response::Fetch(response), share) =
            fetcher.fetch(plan, 11).await.expect("read")
        else {
            return None;
        };
        let found = |it: &PartitionData| (it.error_code, it.records.as_ref().map_or(0, |found| found.len()));
        Some((response.responses[0].partitions.iter().map(found).collect(), share))
    }

    #[tokio::test]
    async fn a_fetch_waits_only_while_too_few_bytes_are_available() {
        let mut data = TestStore::new();
        data.append(0..15);
        let fetcher = Fetcher::new(Arc::clone(&data.store));
        for (offset, is_answered) in [(0, true), (9, true), (14, false)] {
            let fetched = fetch(&fetcher, &[offset], 250_000, 250_000).await;
            assert_eq!(fetched.is_some(), is_answered, "from {offset}");
        }
        let (found, _) = fetch(&fetcher, &[0, 0], 1, 10).await.expect("it is answered");
        assert!(found[0].1 > 100 << 10 && found[1].1 == 0, "only the first batch exceeds a limit: {found:?}");
    }

    #[tokio::test]
    async fn responses_shrink_while_others_hold_the_budget() {
        let mut data = TestStore::new();
        data.append(0..10);
        let fetcher = Fetcher::new(Arc::clone(&data.store));
        let others = u32::try_from(BUDGET_BYTES - (16 << 20)).expect("it fits");
        let _others = fetcher.budget.acquire_many(others).await;
        let (found, share) = fetch(&fetcher, &[0; 9], 1, 1 << 20).await.expect("it is answered");
        let bytes: usize = found.iter().map(|(_, bytes)| bytes).sum();
        assert!((1 << 20..=2 << 20).contains(&bytes), "{bytes} bytes");
        assert_eq!(fetcher.budget.available_permits(), (16 << 20) - bytes);
        drop(share);
        assert_eq!(fetcher.budget.available_permits(), 16 << 20);
    }

    #[tokio::test]
    async fn damage_fails_only_its_own_read() {
        let mut data = TestStore::new();
        data.append(0..12);
        data.flip(1_000);
        let fetcher = Fetcher::new(Arc::clone(&data.store));
        let (found, _) = fetch(&fetcher, &[0, 11], 1, 1 << 20).await.expect("it is answered");
        assert!(found[0] == (56, 0) && found[1].0 == 0 && found[1].1 > 0, "{found:?}");
    }
}

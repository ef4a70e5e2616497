//! Reads the records for fetches, within one memory budget for all connections.
//!
//! An answer takes a fraction of what is left of the budget. So answers get shorter while many consumers are
//! slow to take theirs, and fetches wait only when nothing is left.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

use crate::core::{Asked, Fetching};
use crate::storage::Store;
use crate::wire::records::FetchResponse;
use crate::wire::{ErrorCode, Response};

/// The records in all answers that are being read or sent.
const BUDGET_BYTES: usize = 256 << 20;

/// An answer may take this fraction of the budget that is left, and at least so many bytes.
const SHARE_DIVISOR: usize = 8;
const MIN_SHARE_BYTES: usize = 1 << 20;

/// A consumer that has not taken its answer after this time is disconnected if less than so many bytes of the
/// budget are left.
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
pub(super) enum Fetched {
    /// The answer, and the share of the budget that it holds until it is sent.
    Answer(Response, Option<OwnedSemaphorePermit>),
    /// Fewer bytes are available than the client waits for.
    Unfilled(Box<Asked>),
}

/// The outcome of the reads of one fetch.
enum Filled {
    Done {
        bytes: usize,
        available: usize,
    },
    /// The first batch, which is sent whatever its length is, needs a share of so many bytes.
    Needs(usize),
}

impl Fetcher {
    pub(super) fn new(store: Arc<Store>) -> Self {
        Self { store, budget: Arc::new(Semaphore::new(BUDGET_BYTES)) }
    }

    /// Reads what a fetch of this version has found.
    pub(super) async fn fetch(&self, mut fetching: Fetching, version: i16) -> io::Result<Fetched> {
        if fetching.reads.is_empty() {
            return Ok(Fetched::Answer(Response::Fetch(fetching.response), None));
        }
        let wanted = fetching.reads.iter().map(|read| read.max_bytes).fold(0, usize::saturating_add);
        let fraction = (self.budget.available_permits() / SHARE_DIVISOR).max(MIN_SHARE_BYTES);
        let mut share_bytes = wanted.min(fetching.max_bytes).min(fraction);
        loop {
            let permits = u32::try_from(share_bytes).map_err(io::Error::other)?;
            let share =
                Arc::clone(&self.budget).acquire_many_owned(permits).await.map_err(io::Error::other)?;
            let store = Arc::clone(&self.store);
            let read = move || (fill(&store, &mut fetching, share_bytes, version), fetching, share);
            let (filled, returned, mut share) = tokio::task::spawn_blocking(read).await?;
            match filled {
                Filled::Needs(bytes) => (fetching, share_bytes) = (returned, bytes),
                Filled::Done { bytes, available } => {
                    return Ok(match returned.unfilled {
                        Some((least, asked)) if available < least => Fetched::Unfilled(asked),
                        _ => Fetched::Answer(Response::Fetch(returned.response), share.split(bytes)),
                    });
                }
            }
        }
    }

    /// Returns when an answer that is being sent has held its share for too long.
    pub(super) async fn too_slow(&self) {
        sleep(SLOW_CONSUMER).await;
        while self.budget.available_permits() >= SCARCE_BYTES {
            sleep(SLOW_CONSUMER).await;
        }
    }
}

/// Puts records of at most `share` bytes into the answer. As in Kafka, the bytes that are available count up
/// to the limit of each partition, whether whole batches fill that or not. Blocks.
fn fill(store: &Store, fetching: &mut Fetching, share: usize, version: i16) -> Filled {
    let (mut bytes, mut available) = (0, 0_usize);
    for read in &fetching.reads {
        let left = share.min(fetching.max_bytes).saturating_sub(bytes);
        let mut found = store.read_within(read.partition, read.offset, left.min(read.max_bytes));
        if let Ok(first) = &found
            && bytes == 0
            && first.batches.len() < first.first_bytes
        {
            if first.first_bytes > share {
                return Filled::Needs(first.first_bytes);
            }
            found = store.read_within(read.partition, read.offset, first.first_bytes);
        }
        let Ok(found) = found else {
            refuse(&mut fetching.response, read.at, version);
            available = usize::MAX;
            continue;
        };
        bytes += found.batches.len();
        let within = usize::try_from(found.available).unwrap_or(usize::MAX).min(read.max_bytes);
        available = available.saturating_add(within.max(found.batches.len()));
        fetching.response.responses[read.at.0].partitions[read.at.1].records = Some(found.batches);
        if found.first_bytes > left {
            // The answer is full, so waiting would add nothing.
            return Filled::Done { bytes, available: usize::MAX };
        }
    }
    Filled::Done { bytes, available }
}

/// Gives one partition an error that clients retry. Its damage is logged and repaired meanwhile.
fn refuse(response: &mut FetchResponse, (topic, partition): (usize, usize), version: i16) {
    let is_known = version >= STORAGE_ERROR_SINCE;
    let error = if is_known { ErrorCode::KafkaStorageError } else { ErrorCode::NotLeaderOrFollower };
    response.responses[topic].partitions[partition].error_code = error.number();
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use crate::core::{Read, RequestId};
    use crate::storage::tests::{Data, ID};
    use crate::wire::Request;
    use crate::wire::records::{FetchRequest, FetchableTopicResponse, PartitionData};

    /// Fetches from these offsets. Returns the error and the bytes of each, and the share of the budget.
    async fn fetch(
        fetcher: &Fetcher,
        offsets: &[i64],
        (least, most): (usize, usize),
    ) -> Option<(Vec<(i16, usize)>, Option<OwnedSemaphorePermit>)> {
        let partitions = vec![PartitionData::default(); offsets.len()];
        let responses = vec![FetchableTopicResponse { partitions, ..Default::default() }];
        let read = |(at, &offset)| Read { at: (0, at), partition: ID, offset, max_bytes: most };
        let (request, host) = (Request::Fetch(FetchRequest::default()), Ipv4Addr::LOCALHOST.into());
        let asked = Asked { id: RequestId(1), version: 11, client: "".into(), host, entropy: 0, request };
        let fetching = Fetching {
            response: FetchResponse { responses, ..Default::default() },
            reads: offsets.iter().enumerate().map(read).collect(),
            max_bytes: 50 << 20,
            unfilled: Some((least, Box::new(asked))),
        };
        let Fetched::Answer(Response::Fetch(response), share) =
            fetcher.fetch(fetching, 11).await.expect("read")
        else {
            return None;
        };
        let found = |it: &PartitionData| (it.error_code, it.records.as_ref().map_or(0, |found| found.len()));
        Some((response.responses[0].partitions.iter().map(found).collect(), share))
    }

    #[tokio::test]
    async fn a_fetch_waits_only_while_too_few_bytes_are_available() {
        let mut data = Data::new();
        data.append(0..15);
        let fetcher = Fetcher::new(Arc::clone(&data.store));
        for (offset, is_answered) in [(0, true), (9, true), (14, false)] {
            let fetched = fetch(&fetcher, &[offset], (250_000, 250_000)).await;
            assert_eq!(fetched.is_some(), is_answered, "from {offset}");
        }
        let (found, _) = fetch(&fetcher, &[0, 0], (1, 10)).await.expect("it is answered");
        assert!(found[0].1 > 100 << 10 && found[1].1 == 0, "only the first batch exceeds a limit: {found:?}");
    }

    #[tokio::test]
    async fn answers_get_shorter_while_others_hold_the_budget() {
        let mut data = Data::new();
        data.append(0..10);
        let fetcher = Fetcher::new(Arc::clone(&data.store));
        let others = u32::try_from(BUDGET_BYTES - (16 << 20)).expect("it fits");
        let _others = fetcher.budget.acquire_many(others).await;
        let (found, share) = fetch(&fetcher, &[0; 9], (1, 1 << 20)).await.expect("it is answered");
        let bytes: usize = found.iter().map(|(_, bytes)| bytes).sum();
        assert!((1 << 20..=2 << 20).contains(&bytes), "{bytes} bytes");
        assert_eq!(fetcher.budget.available_permits(), (16 << 20) - bytes);
        drop(share);
        assert_eq!(fetcher.budget.available_permits(), 16 << 20);
    }

    #[tokio::test]
    async fn damage_fails_only_its_own_read() {
        let mut data = Data::new();
        data.append(0..12);
        data.flip(1_000);
        let fetcher = Fetcher::new(Arc::clone(&data.store));
        let (found, _) = fetch(&fetcher, &[0, 11], (1, 1 << 20)).await.expect("it is answered");
        assert!(found[0] == (56, 0) && found[1].0 == 0 && found[1].1 > 0, "{found:?}");
    }
}

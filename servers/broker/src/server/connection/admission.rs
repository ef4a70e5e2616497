//! Validates the records of a produce request outside the owner task, which decompression would stall.

use crate::core::settings::{Admission, MAX_BATCH_BYTES};
use crate::storage::Store;
use crate::storage::records::{self, Refusal};
use crate::wire::batch::Batch;
use crate::wire::records::{ProduceRequest, TopicProduceData};
use crate::wire::{ErrorCode, Response};

/// Uncompressed batches up to this total size are validated inline.
const INLINE_BYTES: usize = 64 << 10;

/// Maximum growth of a request through recompression, in bytes.
const MAX_GROWTH_BYTES: usize = 64 << 20;

/// The batches removed from a request: their topic and partition positions, and the reason.
#[derive(Default, Debug)]
pub(super) struct Refusals(Vec<((usize, usize), Refusal)>);

fn admission(store: &Store, topic: &TopicProduceData) -> Admission {
    store.admission(&topic.name, topic.topic_id).unwrap_or_default()
}

/// Whether validation is cheap enough to run inline.
pub(super) fn is_cheap(store: &Store, request: &ProduceRequest) -> bool {
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let batches = partitions.filter_map(|partition| partition.records.as_ref());
    batches.clone().all(|batch| Batch::read(batch).is_ok_and(|it| it.compression() == 0))
        && batches.map(|batch| batch.len()).sum::<usize>() <= INLINE_BYTES
        && request.topic_data.iter().all(|topic| admission(store, topic).compression.unwrap_or(0) == 0)
}

/// Returns the request with its batches in their stored form. A refused batch is removed, so the core fails
/// its partition and serves the others.
pub(super) fn validate(store: &Store, mut request: ProduceRequest) -> (ProduceRequest, Refusals) {
    let (mut refusals, mut growth, now_ms) = (Vec::new(), 0, crate::storage::now_ms());
    for (topic_at, topic) in request.topic_data.iter_mut().enumerate() {
        let admission = admission(store, topic);
        for (at, partition) in topic.partition_data.iter_mut().enumerate() {
            let Some(sent) = partition.records.take_if(|it| it.len() <= MAX_BATCH_BYTES) else { continue };
            let stored = records::validated(&sent, &admission, now_ms).and_then(|stored| {
                let more = stored.len().saturating_sub(sent.len());
                if more > 0 && stored.len() > admission.max_bytes {
                    return Err(Refusal::Grown);
                }
                if growth + more > MAX_GROWTH_BYTES {
                    return Err(Refusal::Deferred);
                }
                growth += more;
                Ok(stored)
            });
            match stored {
                Ok(stored) => partition.records = Some(stored),
                Err(refusal) => refusals.push(((topic_at, at), refusal)),
            }
        }
    }
    (request, Refusals(refusals))
}

impl Refusals {
    /// Puts the reasons into the core's response, which only reports that the records are missing.
    pub(super) fn explain(self, response: &mut Response) {
        let Response::Produce(response) = response else { return };
        for ((topic, partition), refusal) in self.0 {
            let found =
                response.responses.get_mut(topic).and_then(|it| it.partition_responses.get_mut(partition));
            if let Some(found) = found.filter(|it| it.error_code == ErrorCode::InvalidRecord.number()) {
                (found.error_code, found.error_message) =
                    (refusal.code().number(), Some(refusal.to_string()));
            }
        }
    }
}

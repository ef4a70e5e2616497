//! Compacts partitions in the background, one at a time.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::core::log::PartitionId;
use crate::storage::{Store, now_ms};

/// The pause between two rounds over all partitions.
const INTERVAL: Duration = Duration::from_secs(5);

/// How long a partition is skipped after its compaction has failed.
const BACKOFF: Duration = Duration::from_secs(60);

/// The backoff if the disk was full, since each attempt fills it again.
const STORAGE_FULL_BACKOFF: Duration = Duration::from_secs(600);

/// Maximum number of distinct keys per compaction. Their map takes 50 MiB.
const MAX_KEYS: usize = 1_800_000;

/// The partitions whose compaction has failed, and when they are retried.
type Failures = BTreeMap<PartitionId, Instant>;

pub(super) async fn run(store: Arc<Store>, stopping: CancellationToken) {
    let mut failures = Failures::new();
    while stopping.run_until_cancelled(sleep(INTERVAL)).await.is_some() {
        let (store, stopping) = (Arc::clone(&store), stopping.clone());
        failures = spawn_blocking(move || round(&store, failures, &stopping)).await.unwrap_or_default();
    }
}

fn round(store: &Arc<Store>, mut failures: Failures, stopping: &CancellationToken) -> Failures {
    failures.retain(|_, retry| Instant::now() < *retry);
    for id in store.compacted_partitions() {
        if failures.contains_key(&id) {
            continue;
        }
        let (topic, partition) = (format!("{:032x}", id.topic.0), id.index);
        match store.compact(id, now_ms(), MAX_KEYS, &|| stopping.is_cancelled()) {
            Ok(true) => tracing::debug!(topic, partition, "compacted a partition"),
            Ok(false) => {}
            Err(_) if stopping.is_cancelled() => break,
            Err(error) => {
                tracing::warn!(topic, partition, "cannot compact a partition: {error}");
                let is_full = error.kind() == io::ErrorKind::StorageFull;
                failures.insert(id, Instant::now() + if is_full { STORAGE_FULL_BACKOFF } else { BACKOFF });
            }
        }
    }
    failures
}
